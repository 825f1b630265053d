//! Permissions of consumers, and mount points.

use dunlin_codec::{Connect, Qos, ReasonCode, Version};
use dunlin_testkit::{Client, Daemon, LISTENER};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::consumer::{Received, consumer, publish, queue, stream, subscribe, take};

fn with_rules(rules: &str) -> Daemon {
    let directory = TempDir::new().expect("a directory");
    std::fs::write(
        directory.path().join("acl"),
        format!("topic write #\n{rules}"),
    )
    .expect("a file");
    let feeds = queue("") + &stream("");
    Daemon::prepared(
        directory,
        &format!("access.acl_file = \"{{dir}}/acl\"\n{feeds}{LISTENER}"),
    )
}

fn reload(daemon: &mut Daemon, rules: &str) {
    daemon.write("acl", &format!("topic write #\n{rules}"));
    daemon.signal(Signal::HUP);
    daemon.expect_log("configuration reloaded");
}

#[test]
fn the_permission_to_read_all_topics_does_not_include_consuming() {
    let daemon = with_rules("topic read #\n");
    let mut client = daemon.client("client");
    for filter in [
        "$queue/jobs",
        "$queue/jobs/jobs/a",
        "$share/jobs/jobs/#",
        "$stream/log@1h",
    ] {
        assert_eq!(
            subscribe(&mut client, filter, &[]),
            ReasonCode::NotAuthorized,
            "{filter}"
        );
    }
}

#[test]
fn a_message_waits_until_a_worker_may_read_its_topic() {
    let mut daemon = with_rules("topic read $queue/jobs\ntopic read jobs/open\n");
    publish(&daemon, &[("jobs/secret", "secret"), ("jobs/open", "open")]);
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 10);
    assert_eq!(take(&mut worker, 1), ["open"]);
    reload(&mut daemon, "topic read $queue/jobs\ntopic read jobs/#\n");
    assert_eq!(Received::by(&mut worker).attempt(), ("secret", 1));
}

#[test]
fn a_reader_only_gets_topics_that_it_may_read() {
    let daemon = with_rules("topic read $stream/log\ntopic read log/open\n");
    publish(&daemon, &[("log/secret", "secret"), ("log/open", "open")]);
    assert_eq!(
        take(
            &mut consumer(&daemon, "reader", "$stream/log@earliest", 10),
            1
        ),
        ["open"]
    );
}

#[test]
fn a_worker_gets_nothing_while_it_lacks_the_permission() {
    let allowed = "topic read $queue/jobs\ntopic read #\n";
    let mut daemon = with_rules(allowed);
    let mut worker = consumer(&daemon, "worker", "$queue/jobs", 10);
    worker.subscribe("marker", Qos::AtLeastOnce);
    reload(&mut daemon, "topic read #\n");
    worker.ping();
    publish(&daemon, &[("jobs/a", "job"), ("marker", "marker")]);
    assert_eq!(take(&mut worker, 1), ["marker"]);
    worker.ping();
    reload(&mut daemon, allowed);
    assert_eq!(take(&mut worker, 1), ["job"]);
}

#[test]
fn a_consumer_only_gets_the_topics_below_its_mount_point() {
    let feeds = queue("") + &stream("");
    let daemon = Daemon::start(&format!(
        "{feeds}{LISTENER}{LISTENER}mount_point = \"jobs/a/\"\n{LISTENER}mount_point = \"log/a/\"\n"
    ));
    publish(
        &daemon,
        &[
            ("jobs/b/x", "other"),
            ("jobs/a/x", "own"),
            ("log/b/x", "other"),
            ("log/a/x", "own"),
        ],
    );
    for (listener, filter) in [(1, "$queue/jobs"), (2, "$stream/log@earliest")] {
        let connect = Connect {
            version: Version::Mqtt5,
            clean_start: true,
            ..Connect::default()
        };
        let mut client = Client::accepted(&daemon.listener(listener), &connect);
        client.subscribe(filter, Qos::AtLeastOnce);
        client.expect_message("x", b"own");
    }
}

#[test]
fn a_shared_subscription_for_other_topics_needs_no_permission_for_the_queue_of_its_name() {
    let daemon = with_rules("topic read #\n");
    let mut member = consumer(&daemon, "member", "$share/jobs/sensors/#", 10);
    publish(&daemon, &[("sensors/a", "shared")]);
    assert_eq!(take(&mut member, 1), ["shared"]);
}
