//! Consumers with a client ID of Node-RED. `broker/tests/clients` runs Node-RED itself.

use dunlin_codec::{Qos, ReasonCode, Version};
use dunlin_testkit::{Client, Daemon, LISTENER};

use crate::consumer::{Received, consumer, publish, queue, subscribe};

const GENERATED: &str = "noderedc6934f9e2b7373b2";

#[test]
fn jobs_get_a_topic_that_matches_the_filter_below_a_mount_point() {
    let daemon = Daemon::start(&format!(
        "{}{LISTENER}{LISTENER}mount_point = \"jobs/a/\"\n",
        queue("")
    ));
    let mut worker = Client::clean(&daemon.listener(1), Version::Mqtt5, GENERATED);
    for (filter, topic) in [
        ("$queue/jobs", "$queue/jobs"),
        ("$queue/jobs/+", "$queue/jobs/x"),
        ("$share/jobs/+", "x"),
    ] {
        worker.subscribe(filter, Qos::AtLeastOnce);
        publish(&daemon, &[("jobs/a/x", filter)]);
        let job = Received::by(&mut worker).accept(&mut worker);
        assert_eq!((job.topic.as_str(), job.attempt()), (topic, (filter, 1)));
        if topic != "x" {
            assert_eq!(job.property("original-topic"), "x");
        }
        worker.unsubscribe(&[filter]);
    }
}

#[test]
fn a_shared_subscription_that_node_red_cannot_match_is_refused() {
    let mut daemon = Daemon::with(&queue(""));
    publish(&daemon, &[("jobs/a", "kept")]);
    let mut node_red = daemon.client(GENERATED);
    assert_eq!(
        subscribe(&mut node_red, "$share/jobs/#", &[]),
        ReasonCode::ImplementationSpecificError
    );
    let line = daemon.expect_log("subscribe refused");
    assert!(line.contains("$share/NAME/FILTER"), "{line}");
    let mut worker = consumer(&daemon, "worker", "$share/jobs/#", 10);
    worker.expect_message("jobs/a", b"kept");
}
