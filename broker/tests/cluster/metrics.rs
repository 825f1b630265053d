//! Metrics of a node about its cluster.

use dunlin_codec::{Connect, Property, Qos, Version};
use dunlin_testkit::{families, properties};

use crate::nodes::{NO_FAILOVER, three_nodes_with};

#[test]
fn metrics_cover_the_cluster_and_messages_from_other_nodes() {
    let mut nodes = three_nodes_with(&format!(
        "{NO_FAILOVER}cluster.name = \"dunlin-{{node}}\"\n"
    ));
    let mut subscriber = nodes[1].client("subscriber");
    subscriber.subscribe("a", Qos::AtLeastOnce);
    let lasting = properties(&[Property::SessionExpiryInterval(300)]);
    let mut away = nodes[2].client_with(&Connect {
        version: Version::Mqtt5,
        client_id: "away",
        properties: lasting.as_properties(),
        ..Connect::default()
    });
    away.subscribe("a", Qos::AtLeastOnce);
    let mut publisher = nodes[0].client("publisher");
    publisher.publish("a", b"x", Qos::AtLeastOnce);
    subscriber.expect_message("a", b"x");
    let from_node = "delivery_seconds_count{publisher=\"node\"}";
    assert_eq!(nodes[1].metric(from_node), 1);
    assert_eq!(nodes[0].metric(from_node), 0);

    let (_, scraped) = nodes[0].http("GET", "/metrics", "");
    families::expect_clean(&scraped);
    let mut rows = families::rows(&scraped);
    rows.retain(|row| row.contains("dunlin_cluster_"));
    let expected = families::table("In a cluster");
    assert!(rows == expected, "the table is to be:\n{}", rows.join("\n"));

    let ready = "cluster_members{state=\"ready\"}";
    assert_eq!(nodes[0].metric(ready), 3);
    let leaders = nodes.iter().map(|node| node.metric("cluster_is_leader"));
    assert_eq!(leaders.sum::<u64>(), 1);
    nodes[2].crash();
    let down = "cluster_members{state=\"down\"}";
    nodes[0].expect_metric(down, 1);
    // Wait until the connection to the stopped node is closed, because a message sent earlier would be in flight,
    // and have no age in the queue.
    crate::failover::WAIT.until("the link ends", || {
        nodes[0].metric("cluster_link_up{node=\"dunlin-2\"}") == 0
    });
    // Messages for the stopped node that are published from now on are queued until it connects again.
    std::thread::sleep(std::time::Duration::from_millis(500));
    publisher.publish("a", b"y", Qos::AtLeastOnce);
    let queued = "cluster_queued_messages{node=\"dunlin-2\"}";
    nodes[0].expect_metric_at_least(queued, 1);
    // The metric contains the age of the oldest queued message, which keeps increasing.
    nodes[0].expect_metric_at_least("cluster_queue_age_seconds{node=\"dunlin-2\"}", 1);
}
