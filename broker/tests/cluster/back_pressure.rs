//! Publishers wait for the full queues of subscribers on other nodes.

use std::time::Duration;

use dunlin_codec::{Qos, Version};
use dunlin_testkit::flow::{Publisher, Subscriber, expect_all};

use crate::nodes::three_nodes_with;

#[test]
fn a_subscriber_on_another_node_may_pause() {
    let nodes =
        three_nodes_with("limits.queued_messages = 10\nlimits.backpressure_timeout = \"30s\"\n");
    // QoS 2 messages for a persistent session go through the queue between the nodes, the others are sent directly.
    for (qos, is_persistent, to) in [(Qos::AtLeastOnce, false, 1), (Qos::ExactlyOnce, true, 2)] {
        let publisher = Publisher {
            version: Version::Mqtt5,
            qos,
            bursts: vec![20; 15],
            payload_bytes: 0,
        };
        let subscriber = Subscriber {
            is_persistent,
            qos,
            pauses: [(5, Duration::from_millis(1500))].into(),
            ..Subscriber::with_receive_maximum(5)
        };
        expect_all(
            &nodes[0],
            &[publisher.clone(), publisher],
            &nodes[to],
            &subscriber,
        );
    }
    assert!(nodes[0].metric("queue_waits_total") > 0);
}
