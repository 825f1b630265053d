//! Delivery times of a queue whose consumer is on another node.

use std::thread::sleep;
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_testkit::Daemon;

use super::{declaring, expect_queue};

/// Time that a message waits in the queue, and again in the consumer. Only the sum exceeds the bucket of 0.4096 s.
const DELAY: Duration = Duration::from_millis(250);

/// Returns the number of a node's measured deliveries, with any labels.
fn deliveries(node: &Daemon) -> u64 {
    let (_, scraped) = node.http("GET", "/metrics", "");
    let lines = scraped
        .lines()
        .filter(|line| line.starts_with("dunlin_delivery_seconds_count"));
    let values = lines.filter_map(|line| line.rsplit(' ').next());
    values
        .map(|value| value.parse::<u64>().expect("a count"))
        .sum()
}

#[test]
fn a_slow_consumer_on_another_node_is_measured_once_from_acceptance_to_puback() {
    let nodes = declaring(r#"queues = [{ name = "jobs", topics = ["jobs/#"] }]"#);
    expect_queue(&nodes[1], |queue| queue["name"] == "jobs");
    nodes[0]
        .client("publisher")
        .publish("jobs/1", b"x", Qos::AtLeastOnce);
    sleep(DELAY);
    let mut consumer = nodes[1].client("consumer");
    consumer.subscribe("$queue/jobs", Qos::AtLeastOnce);
    let packet_id = consumer.receive().publish().packet_id.expect("QoS 1");
    sleep(DELAY);
    consumer.puback(packet_id);
    let labels = r#"publisher="node",recipient="queue""#;
    nodes[1].expect_metric(&format!("delivery_seconds_count{{{labels}}}"), 1);
    let within = |bound: &str| {
        nodes[1].metric(&format!(
            "delivery_seconds_bucket{{{labels},le=\"{bound}\"}}"
        ))
    };
    assert_eq!((within("0.4096"), within("52.4288")), (0, 1));
    assert_eq!(nodes.each_ref().map(deliveries), [0, 1, 0]);
}
