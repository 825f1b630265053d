//! Memory limit of the broker process.

use std::io::{Read, Write};
use std::sync::mpsc;
use std::time::Duration;

use dunlin_codec::{Connect, Packet, Property, Publish, Qos, ReasonCode, Version};
use dunlin_testkit::http::{HttpServer, ServerAction, response};
use dunlin_testkit::{Client, Daemon, LISTENER, Wait, id, properties};

/// Settings with a memory limit that is sufficient for an idle broker. The kernel can map over 50 MiB of a debug build.
const BUDGET: &str = "limits.memory = \"96 MiB\"\nlimits.queued_bytes = \"unlimited\"\nlimits.queued_messages = \"unlimited\"\n";

/// Persistence is disabled, because the broker doesn't drop queues that are stored on disk.
#[test]
fn the_largest_queues_are_dropped_first() {
    let mut daemon = Daemon::with(&format!(
        "store = \"memory\"\nlimits.when_full = \"drop_new\"\n{BUDGET}"
    ));
    let properties = properties(&[Property::SessionExpiryInterval(300)]);
    for (client_id, filter) in [("small", "small"), ("large", "large")] {
        let mut client = daemon.client_with(&Connect {
            version: Version::Mqtt5,
            client_id,
            properties: properties.as_properties(),
            ..Connect::default()
        });
        client.subscribe(filter, Qos::AtLeastOnce);
        client.disconnect();
    }
    let mut publisher = daemon.client("publisher");
    publisher.publish("small", b"stays", Qos::AtLeastOnce);
    // Payloads of this size are accepted even when memory is scarce. All packets in this loop have 120 MiB together.
    let payload = vec![0; 15 * 1024];
    for _ in 0..165 {
        for n in 1..=50 {
            publisher.send(&Packet::Publish(Publish {
                topic: "large",
                payload: &payload,
                qos: Qos::AtLeastOnce,
                packet_id: Some(id(n)),
                ..Publish::default()
            }));
        }
        for n in 1..=50 {
            assert_eq!(publisher.receive().puback().0, n);
        }
    }
    daemon.expect_log("over limits.memory");
    let dropped = daemon.expect_log("limits.memory exceeded, dropped queued messages of a client");
    assert!(dropped.contains("large"), "{dropped}");
    daemon.expect_log("within limits.memory again");
    daemon.expect_status("/readyz", 200);
    let mut small = daemon.client_with(&Connect {
        version: Version::Mqtt5,
        client_id: "small",
        properties: properties.as_properties(),
        ..Connect::default()
    });
    small.expect_message("small", b"stays");
    publisher.ping();
}

#[test]
fn packets_that_are_never_finished_stop_growing() {
    let mut daemon = Daemon::with(BUDGET);
    let mut bystander = daemon.client("bystander");
    let mut hoarders: Vec<_> = (0..550).map(|_| daemon.dial()).collect();
    for (id, hoarder) in hoarders.iter_mut().enumerate() {
        let connect = *b"\x10\x0F\x00\x04MQTT\x04\x02\x00\x00\x00\x03";
        hoarder.write_all(&connect).expect("it reads");
        write!(hoarder, "{id:03}").expect("it reads");
        hoarder.read_exact(&mut [0; 4]).expect("a CONNACK");
        let publish = b"\x30\xF0\xFF\x3F\x00\x01t";
        hoarder.write_all(publish).expect("it reads");
    }
    // Each of 550 clients sends most of a PUBLISH of 1 MiB, which needs no reservation. Together, this is five times the
    // memory limit.
    let piece = vec![0; 64 * 1024];
    for _ in 0..14 {
        for hoarder in &mut hoarders {
            // Ignore errors, because the broker disconnects clients that continue to send while memory is scarce.
            let _ = hoarder.write_all(&piece);
        }
        if daemon.metric("short_of_memory") == 1 {
            break;
        }
    }
    daemon.expect_log("over limits.memory");
    // The clients fall silent, and the broker disconnects them until enough memory is free.
    daemon.expect_log("within limits.memory again");
    daemon.expect_status("/readyz", 200);
    assert!(daemon.metric("connections_short_of_memory_total") > 0);
    bystander.ping();
    // Input that was still in the sockets can exceed the limit once more.
    let mut client = Wait::seconds(10).some("a new client is accepted", || {
        let (client, reason) = daemon.ask(&Connect {
            version: Version::Mqtt5,
            client_id: "new",
            ..Connect::default()
        });
        (reason == ReasonCode::Success).then_some(client)
    });
    client.ping();
}

/// Settings that allow packets of at least 22 MiB, depending on the memory of the idle broker.
const LARGE_PACKETS: &str = "limits.memory = \"192 MiB\"\nlimits.packet_size = \"128 MiB\"\n";

/// Returns a client that has sent the first MiB of a PUBLISH of `mebibytes`, which is a multiple of 2.
fn begin_packet(daemon: &Daemon, mebibytes: u8) -> Client {
    let mut client = Client::clean(&daemon.listener(0), Version::Mqtt5, "unfinished");
    let mut start = vec![0x30, 0x80, 0x80, 0x80, mebibytes / 2, 0, 1, b't'];
    start.resize(1 << 20, 0);
    client.send_bytes(&start);
    client
}

#[test]
fn a_packet_that_can_never_fit_is_refused_before_it_is_received() {
    let mut daemon = Daemon::with(LARGE_PACKETS);
    begin_packet(&daemon, 100).expect_end(ReasonCode::PacketTooLarge);
    daemon.expect_log("but limits.memory allows");
    daemon.client("other").ping();
}

#[test]
fn large_messages_wait_for_each_other() {
    let mut daemon = Daemon::with(LARGE_PACKETS);
    let (mut subscriber, _) = Client::resuming(&daemon.listener(0), Version::Mqtt311, "offline");
    subscriber.subscribe("t", Qos::AtLeastOnce);
    subscriber.disconnect();
    // Ten of these messages exceed the limit even without copies.
    let payload = &vec![7; 20 << 20];
    std::thread::scope(|scope| {
        for n in 0..10 {
            let mut publisher = daemon.client(&format!("publisher-{n}"));
            publisher.set_timeout(Duration::from_secs(120));
            scope.spawn(move || publisher.publish("t", payload, Qos::AtLeastOnce));
        }
    });
    daemon.client("end-of-log").disconnect();
    daemon.expect_log("end-of-log");
    assert!(!daemon.has_logged("over limits.memory"));
    let (mut subscriber, _) = Client::resuming(&daemon.listener(0), Version::Mqtt311, "offline");
    subscriber.expect_message("t", payload);
}

#[test]
fn large_messages_of_streams_wait_for_slow_readers() {
    const STREAMS: usize = 40;
    let stream = |n| format!("{{ name = 's{n}', topics = ['t{n}'] }},");
    let streams = String::from_iter((0..STREAMS).map(stream));
    let mut daemon = Daemon::with(&format!("{LARGE_PACKETS}streams = [{streams}]\n"));
    // Together, these messages exceed the limit.
    let payload = &vec![7; 5 << 20];
    let mut publisher = daemon.client("publisher");
    publisher.set_timeout(Duration::from_secs(120));
    for n in 0..STREAMS {
        publisher.publish(&format!("t{n}"), payload, Qos::AtLeastOnce);
    }
    let mut readers = Vec::from_iter((0..STREAMS).map(|n| daemon.client(&format!("reader-{n}"))));
    std::thread::scope(|scope| {
        for (n, reader) in readers.iter_mut().enumerate() {
            reader.set_timeout(Duration::from_secs(120));
            scope.spawn(move || {
                reader.subscribe(&format!("$stream/s{n}@earliest"), Qos::AtLeastOnce);
                // This pause is what makes the reader slow.
                std::thread::sleep(Duration::from_secs(4));
                reader.expect_message(&format!("t{n}"), payload);
            });
        }
    });
    daemon.client("end-of-log").disconnect();
    daemon.expect_log("end-of-log");
    assert!(!daemon.has_logged("all clients are refused"));
}

#[test]
fn a_stalled_packet_gives_up_its_memory_for_another_one() {
    let mut daemon = Daemon::with(LARGE_PACKETS);
    // The memory of the idle broker depends on the build.
    begin_packet(&daemon, 100).expect_end(ReasonCode::PacketTooLarge);
    let line = daemon.expect_log("but limits.memory allows ");
    let (_, rest) = line.split_once("allows ").expect("a size");
    let digits = String::from_iter(rest.chars().take_while(char::is_ascii_digit));
    let max_bytes: usize = digits.parse().expect("a size");
    let mebibytes = max_bytes * 3 / 4 / (2 << 20) * 2;
    let mut stalled = begin_packet(&daemon, mebibytes as u8);
    daemon.expect_metric_at_least("bytes_received_total", 2 << 20);
    let mut publisher = daemon.client("publisher");
    publisher.set_timeout(Duration::from_secs(120));
    publisher.publish("t", &vec![7; mebibytes << 20], Qos::AtLeastOnce);
    stalled.expect_end(ReasonCode::ServerBusy);
    daemon.expect_log("other packets wait for its memory (limits.memory)");
}

#[test]
fn the_partitions_of_a_webhook_share_the_memory_for_batches() {
    let (sizes, received) = mpsc::channel();
    let server = HttpServer::start(move |request| {
        let payload = request.body.iter().filter(|byte| **byte == b'#');
        let _ = sizes.send(payload.count());
        ServerAction::Send(response("200 OK", "", ""))
    });
    let expect_payload = |bytes: usize| {
        let mut total = 0;
        while total < bytes {
            let batch = received.recv_timeout(Duration::from_secs(20));
            let batch = batch.expect("a request");
            assert!(batch <= 128 << 10, "{batch}");
            total += batch;
        }
    };
    // Each partition gets 256 KiB, which fill before a batch does.
    let daemon = Daemon::start(&format!(
        "limits.memory = \"256 MiB\"\n{LISTENER}[[webhooks]]\nname = \"app\"\nurl = \"http://{}\"\ntopics = [\"t\"]\n\
         partitions = 32\nbatch_messages = 10000\nbatch_delay = \"1h\"\n",
        server.address
    ));
    assert!(daemon.has_logged("limits.memory reduces the buffers"));
    let mut publisher = daemon.client("publisher");
    for _ in 0..4000 {
        publisher.publish("t", b"#", Qos::AtMostOnce);
    }
    expect_payload(3000);
    for _ in 0..100 {
        publisher.publish("t", &[b'#'; 10_000], Qos::AtMostOnce);
    }
    expect_payload(800_000);
}

/// Retained messages and sessions share one memory limit, which still applies after a restart.
#[test]
fn existing_sessions_resume_while_new_sessions_and_topics_are_refused() {
    let settings = "limits.memory = \"96 MiB\"\nlimits.retained_bytes = \"1 GiB\"\n";
    let mut daemon = Daemon::with(settings);
    let expiry = properties(&[Property::SessionExpiryInterval(300)]);
    let persistent = |client_id| Connect {
        version: Version::Mqtt5,
        client_id,
        properties: expiry.as_properties(),
        ..Connect::default()
    };
    daemon.client_with(&persistent("known")).disconnect();

    let mut publisher = daemon.client("publisher");
    // Payloads of this size are accepted even when memory is scarce.
    let payload = vec![0; 15 * 1024];
    let retain = |publisher: &mut Client, topic: &str| {
        publisher.send(&Packet::Publish(Publish {
            topic,
            payload: &payload,
            qos: Qos::AtLeastOnce,
            retain: true,
            packet_id: Some(id(1)),
            ..Publish::default()
        }));
        publisher.receive().puback().1
    };
    let is_refused = (0..200).any(|round| {
        for n in 0..50 {
            let topic = format!("r/{round}/{n}");
            publisher.send(&Packet::Publish(Publish {
                topic: &topic,
                payload: &payload,
                retain: true,
                ..Publish::default()
            }));
        }
        // A refusal can precede the next measurement of memory.
        retain(&mut publisher, &format!("r/{round}")) == ReasonCode::QuotaExceeded
            && daemon.metric("memory_pressure") >= 2
    });
    assert!(is_refused);
    daemon.expect_log("memory is short");
    let (_, reason) = daemon.ask(&persistent("new"));
    assert_eq!(reason, ReasonCode::QuotaExceeded);
    for _ in 0..2 {
        daemon.expect_status("/readyz", 200);
        let mut known = daemon.client_with(&persistent("known"));
        // When memory is scarce, an existing retained message can still be replaced.
        assert!(!retain(&mut known, "r/0").is_error());
        known.subscribe("t", Qos::AtLeastOnce);
        known.send(&Packet::Publish(Publish {
            topic: "t",
            payload: b"to itself",
            ..Publish::default()
        }));
        known.expect_message("t", b"to itself");
        known.disconnect();
        daemon.crash();
        daemon.start_again();
    }
}
