//! Storage, limits and addresses of a queue.

use dunlin_codec::{Properties, Property, Publish, Qos, ReasonCode, SubscriptionOptions, Version};
use dunlin_testkit::{Client, Daemon, LISTENER, properties};
use rustix::process::Signal;

use crate::consumer::{Received, consumer, expect_numbers, publish, publish_numbers, queue, take};

#[test]
fn messages_wait_on_disk_for_the_first_worker() {
    let mut daemon = Daemon::with(&queue(""));
    publish_numbers(&daemon, "jobs/a", 0..5000);
    daemon.crash();
    daemon.start_again();
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 100);
    let first = Received::by(&mut worker).accept(&mut worker);
    assert_eq!((&*first.topic, first.attempt()), ("jobs/a", ("0", 1)));
    expect_numbers(&mut worker, 1..5000);
}

#[test]
fn acknowledged_messages_do_not_return_after_a_crash() {
    let mut daemon = Daemon::with(&queue("key = \"topic\""));
    publish(
        &daemon,
        &[("jobs/a", "1"), ("jobs/a", "2"), ("jobs/a", "3")],
    );
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 10);
    assert_eq!(take(&mut worker, 1), ["1"]);
    assert_eq!(Received::by(&mut worker).text, "2");
    daemon.crash();
    daemon.start_again();
    assert_eq!(
        take(&mut consumer(&daemon, "worker", "$queue/jobs", 10), 2),
        ["2", "3"]
    );
}

#[test]
fn each_message_goes_to_one_worker_with_any_address_and_version() {
    let daemon = Daemon::with(&queue("max_inflight = 1"));
    publish(
        &daemon,
        &[("jobs/a", "1"), ("jobs/a", "2"), ("jobs/a", "3")],
    );
    let mut workers = Vec::new();
    for (version, filter, text) in [
        (Version::Mqtt5, "$queue/jobs", "1"),
        (Version::Mqtt311, "$queue/jobs/jobs/+", "2"),
        (Version::Mqtt311, "$share/jobs/jobs/#", "3"),
    ] {
        let mut worker = Client::clean(&daemon, version, text);
        worker.subscribe(filter, Qos::AtLeastOnce);
        assert_eq!(Received::by(&mut worker).text, text);
        workers.push(worker);
    }
}

#[test]
fn a_worker_with_qos_0_is_refused() {
    let mut daemon = Daemon::with(&queue(""));
    publish(&daemon, &[("jobs/a", "kept")]);
    let mut careless = daemon.client("careless");
    let filters = ["$queue/jobs", "$share/jobs/jobs/#"];
    let filters = filters.map(|filter| (filter, SubscriptionOptions::default()));
    assert_eq!(
        careless.subscribe_all(&filters, Properties::EMPTY),
        [ReasonCode::ImplementationSpecificError; 2]
    );
    let line = daemon.expect_log("subscribe refused");
    assert!(line.contains("allow_qos0"), "{line}");
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 10);
    assert_eq!(take(&mut worker, 1), ["kept"]);
}

#[test]
fn a_worker_with_qos_0_gets_messages_only_while_the_queue_allows_it() {
    let mut daemon = Daemon::with(&queue("allow_qos0 = true"));
    let mut careless = daemon.client("careless");
    careless.subscribe("$queue/jobs", Qos::AtMostOnce);
    publish(&daemon, &[("jobs/a", "taken")]);
    assert_eq!(Received::by(&mut careless).text, "taken");

    daemon.configure(&format!("{}{LISTENER}", queue("")));
    daemon.signal(Signal::HUP);
    daemon.expect_log("subscription without effect");
    publish(&daemon, &[("jobs/a", "kept")]);
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 10);
    assert_eq!(take(&mut worker, 1), ["kept"]);
    careless.ping();
}

#[test]
fn a_worker_with_a_filter_leaves_other_messages_in_the_queue() {
    let daemon = Daemon::with(&queue(""));
    publish(
        &daemon,
        &[("jobs/a", "1"), ("jobs/b", "2"), ("jobs/a", "3")],
    );
    let mut only_b = consumer(&daemon, "b", "$queue/jobs/jobs/b", 10);
    assert_eq!(take(&mut only_b, 1), ["2"]);
    assert_eq!(
        take(&mut consumer(&daemon, "all", "$queue/jobs", 10), 2),
        ["1", "3"]
    );
    only_b.ping();
}

#[test]
fn a_shared_subscription_gets_each_message_once_and_keeps_topics_outside_the_queue() {
    let daemon = Daemon::with(&queue(""));
    let mut worker = consumer(&daemon, "worker", "$share/jobs/+/a", 10);
    let mut observer = consumer(&daemon, "observer", "jobs/#", 10);
    for (topic, text) in [
        ("jobs/a", "queued"),
        ("other/a", "shared"),
        ("jobs/a", "last"),
    ] {
        publish(&daemon, &[(topic, text)]);
        assert_eq!(take(&mut worker, 1), [text]);
    }
    assert_eq!(take(&mut observer, 2), ["queued", "last"]);
    worker.ping();
}

#[test]
fn addresses_are_ordinary_filters_until_a_reload_declares_the_name() {
    let mut daemon = Daemon::with("");
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 10);
    publish(
        &daemon,
        &[("jobs/a", "missed"), ("$queue/jobs", "ordinary")],
    );
    assert_eq!(take(&mut worker, 1), ["ordinary"]);
    daemon.configure(&format!("{}{LISTENER}", queue("")));
    daemon.signal(Signal::HUP);
    daemon.expect_log("configuration reloaded");
    daemon.expect_metric_at_least("subscriptions", 2);
    publish(&daemon, &[("jobs/a", "queued")]);
    assert_eq!(take(&mut worker, 1), ["queued"]);
}

#[test]
fn messages_survive_a_start_without_the_declaration() {
    let mut daemon = Daemon::with(&queue(""));
    publish(&daemon, &[("jobs/a", "kept")]);
    daemon.crash();
    daemon.configure(LISTENER);
    daemon.start_again();
    if !daemon.has_logged("no longer declared") {
        daemon.expect_log("no longer declared");
    }
    daemon.configure(&format!("{}{LISTENER}", queue("")));
    daemon.signal(Signal::HUP);
    assert_eq!(
        take(&mut consumer(&daemon, "worker", "$queue/jobs", 1), 1),
        ["kept"]
    );
}

#[test]
fn a_full_queue_refuses_messages_and_keeps_all_that_it_has_accepted() {
    let daemon = Daemon::with(&queue("max_bytes = \"64 KiB\""));
    let reasons = publish_numbers(&daemon, "jobs/a", 0..100);
    let accepted = reasons.iter().take_while(|it| !it.is_error()).count();
    assert!((40..70).contains(&accepted), "{accepted}");
    assert!(
        reasons[accepted..]
            .iter()
            .all(|it| *it == ReasonCode::QuotaExceeded),
        "{reasons:?}"
    );
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 10);
    expect_numbers(&mut worker, 0..accepted as u32);
    assert_eq!(
        publish_numbers(&daemon, "jobs/a", 100..101),
        [ReasonCode::Success]
    );
    expect_numbers(&mut worker, 100..101);
}

#[test]
fn a_full_queue_can_drop_its_oldest_messages_instead() {
    let daemon = Daemon::with(&queue(
        "max_bytes = \"64 KiB\"\nwhen_full = \"drop_oldest\"",
    ));
    assert!(
        publish_numbers(&daemon, "jobs/a", 0..500)
            .iter()
            .all(|it| !it.is_error())
    );
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 10);
    let oldest: u32 = take(&mut worker, 1)[0].parse().expect("a number");
    assert!((400..480).contains(&oldest), "{oldest}");
    expect_numbers(&mut worker, oldest + 1..500);
}

#[test]
fn old_messages_expire_without_a_worker() {
    let daemon = Daemon::with(&queue("max_age = \"1s\""));
    publish_numbers(&daemon, "jobs/a", 0..3000);
    daemon.expect_metric("messages_dropped_expired_total", 3000);
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 10);
    publish(&daemon, &[("jobs/a", "new")]);
    assert_eq!(take(&mut worker, 1), ["new"]);
}

#[test]
fn messages_of_all_qos_levels_are_stored_and_keep_their_properties() {
    let mut daemon = Daemon::with(&queue(""));
    let mut publisher = daemon.client("publisher");
    let own = [
        Property::UserProperty("delivery-count", "9"),
        Property::UserProperty("size", "4"),
    ];
    for qos in [Qos::AtMostOnce, Qos::ExactlyOnce, Qos::AtLeastOnce] {
        publisher.publish_packet(&Publish {
            topic: "jobs/a",
            payload: (qos as u8).to_string().as_bytes(),
            qos,
            properties: properties(&own).as_properties(),
            ..Publish::default()
        });
    }
    daemon.crash();
    daemon.start_again();
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 10);
    for text in ["0", "2", "1"] {
        let message = Received::by(&mut worker).accept(&mut worker);
        assert_eq!((message.attempt(), message.number("size")), ((text, 1), 4));
    }
}

#[test]
fn a_worker_can_finish_its_message_after_it_has_unsubscribed() {
    let daemon = Daemon::with(&queue("key = \"topic\""));
    publish(&daemon, &[("jobs/a", "1"), ("jobs/a", "2")]);
    let mut leaving = consumer(&daemon, "leaving", "$queue/jobs", 10);
    let message = Received::by(&mut leaving);
    leaving.unsubscribe(&["$queue/jobs"]);
    message.accept(&mut leaving);
    let mut next = consumer(&daemon, "next", "$queue/jobs", 10);
    assert_eq!(Received::by(&mut next).attempt(), ("2", 1));
    leaving.ping();
}

#[test]
fn a_member_becomes_a_worker_when_the_queue_of_its_name_gets_its_topics() {
    let daemon = Daemon::with(&queue(""));
    let mut member = consumer(&daemon, "member", "$share/jobs/mails/#", 10);
    daemon.configure(&(queue("").replace("jobs/#", "mails/#") + LISTENER));
    daemon.signal(Signal::HUP);
    daemon.expect_metric("queue_workers{queue=\"jobs\"}", 1);
    publish(&daemon, &[("mails/a", "mail")]);
    assert_eq!(take(&mut member, 1), ["mail"]);
}

#[test]
fn the_log_and_explanations_say_that_a_queue_or_stream_does_not_exist() {
    let mut daemon = Daemon::with(&queue(""));
    for (filter, action, text) in [
        ("$queue/job", "receive", "queue is called job,"),
        ("$stream/log@1h", "receive", "stream is called log,"),
        ("$queue/sensors/#", "publish", "queue is called sensors,"),
    ] {
        let _worker = consumer(&daemon, "worker", filter, 10);
        daemon.expect_log(&format!("no {text}"));
        let path = format!("/api/v1/explain?client=worker&action={action}&topic=sensors/1");
        let (_, explanation) = daemon.http("GET", &path, "");
        assert!(explanation.contains(&format!("No {text}")), "{explanation}");
    }
}
