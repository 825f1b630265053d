//! Failed deliveries from a queue: retries, the order of a key, and dead letters.

use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use dunlin_codec::{Connect, Property, Publish, Qos, ReasonCode, Version};
use dunlin_testkit::{Client, Daemon, properties};

use crate::consumer::{Received, consumer, publish, queue, take};

const KEYED: &str = "key = \"topic\"\nretry_delay = \"10ms\"\nmax_deliveries = 3\n";

#[test]
fn a_rejected_message_returns_after_a_growing_pause() {
    let daemon = Daemon::with(&queue("retry_delay = \"100ms\""));
    publish(&daemon, &[("jobs/a", "job")]);
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 10);
    let mut message = Received::by(&mut worker);
    for (count, pause_ms) in [(2, 100), (3, 200)] {
        let rejected_at = Instant::now();
        message.reject(&mut worker);
        message = Received::by(&mut worker);
        assert_eq!(message.attempt(), ("job", count));
        // The broker's clock has whole milliseconds.
        assert!(rejected_at.elapsed() >= Duration::from_millis(pause_ms - 5));
    }
}

#[test]
fn a_lost_connection_passes_a_message_on_before_the_next_of_its_key() {
    let daemon = Daemon::with(&queue(KEYED));
    publish(&daemon, &[("jobs/a", "1"), ("jobs/a", "2")]);
    let mut crashing = Client::resuming(&daemon, Version::Mqtt5, "crashing").0;
    crashing.subscribe("$queue/jobs", Qos::AtLeastOnce);
    assert_eq!(Received::by(&mut crashing).attempt(), ("1", 1));
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 10);
    crashing.lose();
    assert_eq!(
        Received::by(&mut worker).accept(&mut worker).attempt(),
        ("1", 2)
    );
    assert_eq!(
        Received::by(&mut worker).accept(&mut worker).attempt(),
        ("2", 1)
    );
    worker.disconnect();

    // The persistent session is still a worker, but doesn't repeat what another one has done.
    let mut returned = Client::resuming(&daemon, Version::Mqtt5, "crashing").0;
    publish(&daemon, &[("jobs/a", "3")]);
    assert_eq!(take(&mut returned, 1), ["3"]);
}

#[test]
fn a_hung_worker_delays_only_its_key_and_only_until_the_timeout() {
    let daemon = Daemon::with(&queue(&format!("{KEYED}ack_timeout = \"2s\"")));
    let mut hung = consumer(&daemon, "hung", "$queue/jobs", 1);
    publish(
        &daemon,
        &[
            ("jobs/a", "a1"),
            ("jobs/a", "a2"),
            ("jobs/b", "b1"),
            ("jobs/b", "b2"),
        ],
    );
    assert_eq!(Received::by(&mut hung).text, "a1");
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 10);
    assert_eq!(take(&mut worker, 4), ["b1", "b2", "a1", "a2"]);
    hung.expect_end(ReasonCode::ImplementationSpecificError);
}

#[test]
fn a_poison_message_leaves_the_queue_and_its_count_survives_a_crash() {
    let mut daemon = Daemon::with(&queue(KEYED));
    publish(&daemon, &[("jobs/a", "poison"), ("jobs/a", "next")]);
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 10);
    Received::by(&mut worker).reject(&mut worker);
    assert_eq!(Received::by(&mut worker).attempt(), ("poison", 2));
    // The PUBACK for this message shows that the failure is on disk.
    publish(&daemon, &[("jobs/a", "last")]);
    daemon.crash();
    daemon.start_again();
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 10);
    for count in [2, 3] {
        assert_eq!(
            Received::by(&mut worker).reject(&mut worker).attempt(),
            ("poison", count)
        );
    }
    assert_eq!(take(&mut worker, 2), ["next", "last"]);
    daemon.expect_log("message became a dead letter");
}

#[test]
fn mqtt_4_8_2_6_a_message_that_a_member_rejects_goes_to_no_other() {
    let daemon = Daemon::with(&queue(KEYED));
    publish(&daemon, &[("jobs/a", "rejected"), ("jobs/a", "next")]);
    let mut member = consumer(&daemon, "member", "$share/jobs/jobs/#", 10);
    Received::by(&mut member).reject(&mut member);
    assert_eq!(take(&mut member, 1), ["next"]);
}

#[test]
fn mqtt_4_4_0_1_a_retry_on_the_same_connection_is_a_new_publish() {
    let daemon = Daemon::with(&queue("ack_timeout = \"100ms\"\nretry_delay = \"0s\""));
    publish(&daemon, &[("jobs/a", "job")]);
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 10);
    let (first, second) = (worker.receive(), worker.receive());
    let (first, second) = (first.publish(), second.publish());
    assert_eq!((second.payload, second.dup), (first.payload, false));
    assert_ne!(second.packet_id, first.packet_id);
}

#[test]
fn each_kind_of_key_holds_back_only_its_own_messages() {
    // Publisher, topic and value of the User Property. Only the first two messages have the same key, and differ in all else.
    for (key, second) in [
        ("level:2", ("q", "jobs/a/2", "y")),
        ("client_id", ("p", "jobs/c/2", "y")),
        ("property:k", ("q", "jobs/c/2", "x")),
    ] {
        let daemon = Daemon::with(&queue(&format!("key = \"{key}\"")));
        let messages = [("p", "jobs/a/1", "x"), second, ("r", "jobs/b/3", "z")];
        for ((client_id, topic, value), text) in
            messages.into_iter().zip(["first", "second", "other"])
        {
            daemon.client(client_id).publish_packet(&Publish {
                topic,
                payload: text.as_bytes(),
                qos: Qos::AtLeastOnce,
                properties: properties(&[Property::UserProperty("k", value)]).as_properties(),
                ..Publish::default()
            });
        }
        let mut worker = consumer(&daemon, "worker", "$queue/jobs", 10);
        assert_eq!(take(&mut worker, 3), ["first", "other", "second"], "{key}");
    }
}

#[test]
fn a_message_that_is_too_large_for_all_workers_becomes_a_dead_letter() {
    let mut daemon = Daemon::with(&queue(KEYED));
    publish(
        &daemon,
        &[("jobs/a", &"x".repeat(2000)), ("jobs/a", "next")],
    );
    let limit = Property::MaximumPacketSize(NonZeroU32::new(500).expect("a size"));
    let mut worker = daemon.client_with(&Connect {
        version: Version::Mqtt5,
        client_id: "worker",
        clean_start: true,
        properties: properties(&[limit]).as_properties(),
        ..Connect::default()
    });
    worker.subscribe("$queue/jobs", Qos::AtLeastOnce);
    assert_eq!(take(&mut worker, 1), ["next"]);
    let line = daemon.expect_log("message became a dead letter");
    assert!(line.contains("Maximum Packet Size"), "{line}");
}

#[test]
fn a_puback_from_the_previous_connection_finishes_no_other_message() {
    for client_id in ["worker", ""] {
        let daemon = Daemon::with(&queue("max_inflight = 1\nretry_delay = \"1h\""));
        publish(&daemon, &[("jobs/a", "a"), ("jobs/b", "b")]);
        let mut broken = consumer(&daemon, client_id, "$queue/jobs", 10);
        let first = Received::by(&mut broken);
        broken.lose();
        let mut worker = consumer(&daemon, client_id, "$queue/jobs", 10);
        assert_eq!(Received::by(&mut worker).text, "b");
        first.accept(&mut worker);
        worker.disconnect();
        assert_eq!(
            take(&mut consumer(&daemon, "next", "$queue/jobs", 10), 1),
            ["b"]
        );
    }
}
