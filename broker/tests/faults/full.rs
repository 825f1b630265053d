//! A disk that fills up under load, and gets free space again.

use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use dunlin_codec::{Connect, Packet, Publish, Qos, ReasonCode, Version};
use dunlin_testkit::durable::{END, Publisher, Subscriber, Until};
use dunlin_testkit::fleet::Device;
use dunlin_testkit::managed::{delete, succeed};
use dunlin_testkit::{Client, Daemon, LISTENER, binary, id};
use serde_json::json;
use tempfile::TempDir;

use crate::small_disk::SmallDisk;

/// Size of the test's disk in bytes.
const DISK: u64 = 32 << 20;
/// Time limit for a publisher to get an acknowledgement.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Number of acknowledgements to wait for, to be sure that there is load.
const ENOUGH_LOAD: usize = 200;

#[test]
fn no_space_is_left() {
    test_full_disk("no space left", 0, 0);
}

#[test]
fn less_than_the_reserve_is_left() {
    test_full_disk("less than the reserve", 8 << 20, 6 << 20);
}

#[test]
fn a_broker_that_starts_on_a_full_disk_delivers_and_deletes() {
    let disk = SmallDisk::new(DISK);
    let mut daemon = start(&disk, 8 << 20);
    succeed(&daemon, "PUT", "streams/log", &json!({ "topics": ["t"] }));
    let device = Device::new("away", "away").persistent();
    let mut away = device.connect(&daemon);
    away.subscribe("t", Qos::ExactlyOnce);
    away.disconnect();
    let mut publisher = daemon.client("publisher");
    let payloads = [1, 2, 3].map(|byte| [byte; 10_000]);
    for payload in &payloads {
        publisher.publish("t", payload, Qos::ExactlyOnce);
    }
    daemon.crash();
    disk.fill(0);
    daemon.start_again();
    // The other program also takes the space that the start has released.
    disk.fill(0);

    let mut away = device.connect(&daemon);
    let mut reader = daemon.client("reader");
    reader.subscribe("$stream/log@earliest", Qos::AtLeastOnce);
    for payload in &payloads {
        assert_eq!(away.receive().publish().payload, payload);
        reader.expect_message("t", payload);
    }
    delete(&daemon, "streams/log");
    daemon.expect_status("/readyz", 503);
    until_ready(&disk, &daemon);
}

#[test]
fn a_retained_message_can_be_cleared_on_a_full_disk() {
    let disk = SmallDisk::new(DISK);
    let mut daemon = start(&disk, 8 << 20);
    let mut publisher = daemon.client("publisher");
    publisher.publish_retained("t", b"value", Qos::AtLeastOnce);
    disk.fill(6 << 20);
    daemon.expect_log("disk full, refusing");
    // The second message has nothing to clear.
    for expected in [false, true] {
        publisher.send(&Packet::Publish(Publish {
            topic: "t",
            qos: Qos::AtLeastOnce,
            retain: true,
            packet_id: Some(id(9)),
            ..Publish::default()
        }));
        let (_, reason) = publisher.receive().puback();
        assert_eq!(reason == ReasonCode::QuotaExceeded, expected);
    }
}

/// Tests a broker on a disk that is filled up to `left` free bytes. The setting `limits.disk_reserve` has `reserve`
/// bytes.
fn test_full_disk(name: &str, reserve: u64, left: u64) {
    let disk = SmallDisk::new(DISK);
    let mut daemon = start(&disk, reserve);
    let mut away = Subscriber::new("away".into(), Version::Mqtt5);
    away.subscribe(daemon.listener(0));
    let mut publishers = [Qos::AtLeastOnce, Qos::ExactlyOnce]
        .map(|qos| Publisher::new(format!("{qos:?}"), Version::Mqtt5, qos, 64));
    let (acknowledged, acknowledgements) = channel();
    let first = under_load(&mut publishers, &mut daemon, &acknowledged, |daemon| {
        expect_some(&acknowledgements);
        disk.fill(left);
        daemon.expect_status("/readyz", 503);
        expect_refusals(daemon);
        expect_answer(daemon, left);
        let ready = until_ready(&disk, daemon);
        while acknowledgements.try_recv().is_ok() {}
        expect_some(&acknowledgements);
        // Fill the disk a second time, and kill the broker while it is full.
        disk.fill(left);
        daemon.expect_status("/readyz", 503);
        ready
    });
    daemon.start_again();
    let second = under_load(&mut publishers, &mut daemon, &acknowledged, |daemon| {
        daemon.expect_status("/readyz", 503);
        until_ready(&disk, daemon)
    });
    daemon.start_again();
    let lost = finish(&mut publishers, &mut away, &daemon, &acknowledged);
    println!(
        "{name}: {} acknowledged, {} refused, lost {lost}; ready {:.3} s after room was made, and \
         {:.3} s after a start on the full disk",
        publishers
            .iter()
            .map(|one| one.acknowledged().len())
            .sum::<usize>(),
        publishers.iter().map(Publisher::refused).sum::<u32>(),
        first.as_secs_f64(),
        second.as_secs_f64(),
    );
    assert_eq!(lost, 0);
}

fn start(disk: &SmallDisk, reserve: u64) -> Daemon {
    let settings = format!(
        "data_dir = \"{}\"\nsys.interval = \"0s\"\nlimits.disk_reserve = {reserve}\n\
         limits.queued_messages = \"unlimited\"\nlimits.queued_bytes = \"unlimited\"\n{LISTENER}",
        disk.path("data").display()
    );
    Daemon::within(
        disk.program(binary()),
        TempDir::new().expect("a directory"),
        &settings,
    )
}

/// Calls a function while all publishers are running, then kills the broker.
fn under_load<T>(
    publishers: &mut [Publisher],
    daemon: &mut Daemon,
    acknowledged: &Sender<()>,
    work: impl FnOnce(&mut Daemon) -> T,
) -> T {
    let address = daemon.listener(0);
    thread::scope(|scope| {
        for publisher in publishers {
            scope.spawn(|| publisher.run(address, Until::Killed, acknowledged));
        }
        let result = work(daemon);
        daemon.crash();
        result
    })
}

fn expect_some(acknowledgements: &Receiver<()>) {
    for _ in 0..ENOUGH_LOAD {
        acknowledgements
            .recv_timeout(TIMEOUT)
            .expect("an acknowledgement");
    }
}

/// Checks how a broker without free disk space answers its clients.
fn expect_refusals(daemon: &mut Daemon) {
    let why = "the disk of data_dir is full\n";
    assert_eq!(daemon.http("GET", "/readyz", ""), (503, why.into()));
    assert_eq!(daemon.http("GET", "/livez", "").0, 200);
    daemon.expect_log("disk full, refusing QoS 1, QoS 2 and retained messages");
    assert_eq!(daemon.metric("short_of_storage"), 1);
    let refused = daemon.metric("publishes_storage_full_total");

    let mut newer = daemon.client("newer");
    newer.send(&publish(Qos::AtLeastOnce, false));
    assert_eq!(newer.receive().puback(), (1, ReasonCode::QuotaExceeded));
    newer.send(&publish(Qos::ExactlyOnce, false));
    assert_eq!(newer.receive().pubrec(), (1, ReasonCode::QuotaExceeded));
    // The broker refuses this message too, but clients get no error for messages at QoS 0.
    newer.send(&publish(Qos::AtMostOnce, true));
    newer.ping();
    daemon.expect_metric_at_least("publishes_storage_full_total", refused + 3);

    let mut older = daemon.client_with(&Connect {
        version: Version::Mqtt311,
        client_id: "older",
        clean_start: true,
        ..Connect::default()
    });
    older.subscribe("full", Qos::ExactlyOnce);
    // The refused messages were not retained, and new messages at QoS 0 are still delivered.
    newer.publish("full", b"flows", Qos::AtMostOnce);
    older.expect_message("full", b"flows");
    older.send(&publish(Qos::AtLeastOnce, false));
    older.expect_close();
}

/// Checks that a new persistent session is refused if the disk has no free space. If `left` is not 0, the broker may
/// also accept it, unless the publishers have used up that space.
fn expect_answer(daemon: &Daemon, left: u64) {
    let (_client, reason) = daemon.ask(&Connect {
        version: Version::Mqtt311,
        client_id: "lasting",
        clean_start: false,
        ..Connect::default()
    });
    match reason {
        ReasonCode::ServerUnavailable => {}
        reason => assert!(left > 0 && reason == ReasonCode::Success, "{reason:?}"),
    }
}

fn publish(qos: Qos, retain: bool) -> Packet<'static> {
    Packet::Publish(Publish {
        topic: "full",
        payload: b"refused",
        qos,
        retain,
        packet_id: (qos != Qos::AtMostOnce).then(|| id(1)),
        ..Publish::default()
    })
}

/// Frees disk space, and checks that the broker becomes ready and stores messages again without a restart. Returns the
/// time until it is ready.
fn until_ready(disk: &SmallDisk, daemon: &Daemon) -> Duration {
    disk.free();
    let start = Instant::now();
    daemon.expect_status("/readyz", 200);
    let ready = start.elapsed();
    let mut client: Client = daemon.client("after");
    client.publish_retained("full", b"taken", Qos::AtLeastOnce);
    client.publish_retained("full", b"", Qos::AtLeastOnce);
    ready
}

/// Completes the open QoS 1 and QoS 2 exchanges of all publishers, and waits until all messages are delivered. Returns
/// how many acknowledged messages are lost.
fn finish(
    publishers: &mut [Publisher],
    away: &mut Subscriber,
    daemon: &Daemon,
    acknowledged: &Sender<()>,
) -> usize {
    for publisher in publishers.iter_mut() {
        publisher.run(daemon.listener(0), Until::Settled, acknowledged);
    }
    let mut client = daemon.client("end");
    client.publish(END, b"the last", Qos::ExactlyOnce);
    away.run(daemon.listener(0));
    assert!(away.has_ended(), "the broker closed");
    let lost = |publisher: &Publisher| {
        let delivered: Vec<_> = away.delivered(publisher.topic()).to_vec();
        let unique: BTreeSet<_> = delivered.iter().copied().collect();
        if publisher.qos() == Qos::ExactlyOnce {
            assert_eq!(delivered.len(), unique.len(), "doubled at QoS 2");
        }
        publisher.acknowledged().difference(&unique).count()
    };
    publishers.iter().map(lost).sum()
}
