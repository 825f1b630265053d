//! Queues that are longer than the memory allows.

use std::process::Command;

use dunlin_codec::{Packet, Qos, Version};
use dunlin_testkit::backlog::{PAYLOAD_BYTES, drain, fill};
use dunlin_testkit::{Client, Daemon, LISTENER, Program, Wait, binary};
use tempfile::TempDir;

pub fn resume(daemon: &Daemon) -> Client {
    Client::resuming(daemon, Version::Mqtt5, "away").0
}

/// Returns a broker whose offline client has this many messages queued.
pub fn with_backlog(settings: &str, messages: u32) -> Daemon {
    let daemon = Daemon::with(settings);
    let mut client = resume(&daemon);
    client.subscribe("t", Qos::AtLeastOnce);
    client.disconnect();
    fill(&mut daemon.client("publisher"), 0..messages);
    daemon
}

#[test]
fn a_queue_can_be_larger_than_the_memory() {
    const MESSAGES: u32 = 24_000;
    let mut daemon = with_backlog("limits.memory = \"256 MiB\"\n", MESSAGES);
    assert!(u64::from(MESSAGES) * PAYLOAD_BYTES > 256 << 20);
    daemon.crash();
    daemon.start_again();
    daemon.expect_metric("queued_messages", MESSAGES.into());
    drain(&mut resume(&daemon), 0..5000);
    daemon.crash();
    daemon.start_again();
    let mut client = resume(&daemon);
    fill(&mut daemon.client("publisher"), MESSAGES..MESSAGES + 100);
    drain(&mut client, 5000..MESSAGES + 100);
    client.ping();
    Wait::seconds(30).until("the disk is freed", || {
        daemon.metric("store_bytes") < 20 << 20
    });
}

#[test]
fn a_retained_message_does_not_overtake_a_backlog() {
    let daemon = with_backlog("", 2000);
    (daemon.client("publisher")).publish_retained("r", b"newest", Qos::AtLeastOnce);
    let mut client = resume(&daemon);
    // SUBSCRIBE to `r` with QoS 1. The client's own method would expect the SUBACK before the queued messages.
    client.send_bytes(&[0x82, 7, 0, 1, 0, 0, 1, b'r', 1]);
    let mut last = 0;
    loop {
        let frame = client.receive();
        let Packet::Publish(publish) = frame.packet() else {
            continue;
        };
        if publish.topic == "r" {
            break;
        }
        last = u32::from_be_bytes(*publish.payload.first_chunk().expect("a number"));
        client.puback(publish.packet_id.expect("QoS 1"));
    }
    assert_eq!(last, 1999);
}

#[test]
fn a_backup_restores_a_backlog_without_loading_it() {
    let daemon = with_backlog("", 5000);
    drain(&mut resume(&daemon), 0..1000);
    let (file, directory) = (daemon.file("backup"), TempDir::new().expect("a directory"));
    let run = |arguments: &[&str]| {
        let mut command = Command::new(binary());
        Program::start(command.args(arguments).arg(&file).current_dir(&directory)).succeed()
    };
    run(&["backup", "--admin", &daemon.admin().to_string()]);
    run(&["restore"]);
    let restored = Daemon::prepared(directory, LISTENER);
    assert!(restored.metric("store_messages") < 2000);
    let mut client = resume(&restored);
    drain(&mut client, 1000..5000);
    client.ping();
}

#[test]
fn a_purged_qos_2_message_is_not_queued_although_its_packet_id_stays_in_use() {
    let daemon = Daemon::with("");
    let mut client = resume(&daemon);
    client.subscribe("t", Qos::ExactlyOnce);
    let mut publisher = daemon.client("publisher");
    publisher.publish("t", b"x", Qos::ExactlyOnce);
    client.receive().publish();
    client.lose();
    daemon.expect_metric("queued_messages", 1);
    let mut purge = Command::new(binary());
    purge.args(["purge", "away", "--admin", &daemon.admin().to_string()]);
    Program::start(&mut purge).succeed();
    daemon.expect_metric("queued_messages", 0);
}

#[test]
fn a_purge_empties_a_backlog_for_good_and_keeps_the_session() {
    let mut daemon = with_backlog("", 2000);
    // These messages stay in flight.
    let mut client = resume(&daemon);
    client.receive().publish();
    drop(client);
    daemon.expect_metric("clients_connected", 0);
    let mut purge = Command::new(binary());
    purge.args(["purge", "away", "--admin", &daemon.admin().to_string()]);
    assert_eq!(
        Program::start(&mut purge).succeed(),
        ["2000 queued messages deleted."]
    );
    assert_eq!(daemon.metric("messages_dropped_purged_total"), 2000);
    assert_eq!(daemon.metric("messages_dropped_queue_full_total"), 0);
    daemon.crash();
    daemon.start_again();
    assert_eq!(daemon.metric("queued_messages"), 0);
    fill(&mut daemon.client("publisher"), 0..1);
    drain(&mut resume(&daemon), 0..1);
}

#[test]
fn store_check_finds_damage_in_a_backlog() {
    let mut daemon = with_backlog("", 2000);
    daemon.crash();
    let (data, marker) = (daemon.file("dunlin-data"), 1000u32.to_be_bytes().repeat(8));
    for path in data
        .read_dir()
        .expect("a directory")
        .flatten()
        .map(|it| it.path())
    {
        let mut bytes = std::fs::read(&path).unwrap_or_default();
        // Only files of backlogs have the version 2.
        let is_backlog = bytes.starts_with(b"dunlnlog\x02");
        if let Some(at) = is_backlog
            .then(|| bytes.windows(32).position(|it| it == marker))
            .flatten()
        {
            bytes[at] ^= 1;
            std::fs::write(path, bytes).expect("a file");
        }
    }
    let output = Command::new(binary())
        .args(["store", "check"])
        .arg(data)
        .output();
    let error = String::from_utf8(output.expect("a program").stderr).expect("text");
    assert!(
        error.contains("queued messages are damaged: 1 in "),
        "{error}"
    );
}

fn join_group(daemon: &Daemon, client_id: &str) -> Client {
    let mut client = Client::resuming(daemon, Version::Mqtt5, client_id).0;
    client.subscribe("$share/workers/t", Qos::AtLeastOnce);
    client
}

/// Returns a broker that has restarted after a crash, with 2,000 messages for the offline member `away`.
fn with_backlog_of_member(settings: &str) -> Daemon {
    let mut daemon = Daemon::with(settings);
    join_group(&daemon, "away").disconnect();
    daemon.expect_metric("clients_connected", 0);
    fill(&mut daemon.client("publisher"), 0..2000);
    assert!(daemon.metric("backlog_bytes") > 20 << 20);
    daemon.crash();
    daemon.start_again();
    daemon
}

#[test]
fn a_member_of_a_shared_subscription_has_a_backlog_that_it_leaves_to_others() {
    // With this strategy, a connected member keeps its backlog while the heir joins.
    let daemon = with_backlog_of_member("sessions.shared_strategy = \"topic\"\n");
    let mut client = resume(&daemon);
    drain(&mut client, 0..700);
    join_group(&daemon, "heir").disconnect();
    daemon.expect_metric("clients_connected", 1);
    // A clean start ends the session.
    let _clean = daemon.client("away");
    drop(client);
    let mut heir = Client::resuming(&daemon, Version::Mqtt5, "heir").0;
    drain(&mut heir, 700..2000);
    heir.ping();
    assert_eq!(daemon.metric("messages_dropped_session_ended_total"), 0);
    Wait::seconds(30).until("the disk is freed", || {
        daemon.metric("store_bytes") < 20 << 20
    });
}

#[test]
fn the_backlog_of_an_offline_member_moves_to_a_connected_one() {
    let daemon = with_backlog_of_member("");
    drain(&mut join_group(&daemon, "other"), 0..2000);
    resume(&daemon).ping();
}

#[test]
fn the_backlog_of_a_stalled_member_moves_to_one_that_has_room() {
    let daemon = Daemon::with("limits.backpressure_timeout = \"0s\"\n");
    let mut stalled = crate::shared::member(&daemon, "stalled");
    fill(&mut daemon.client("publisher"), 0..1500);
    assert!(daemon.metric("backlog_bytes") > 0);
    let mut other = join_group(&daemon, "other");
    drain(&mut other, 1..1500);
    drain(&mut stalled, 0..1);
}
