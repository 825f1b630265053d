//! Metrics of a node about its cluster, and those of its failover instances.

use std::time::{Duration, Instant};

use dunlin_codec::{Connect, Property, Qos, Version};
use dunlin_testkit::http::{HttpServer, ServerAction, response};
use dunlin_testkit::managed::get;
use dunlin_testkit::{Daemon, families, properties, send_signal};
use rustix::process::Signal;

use crate::failover::{WAIT, create_session, expect_even_replicas, follower, instances, resume};
use crate::nodes::{NO_FAILOVER, three_nodes_with};

/// Number of messages in the queue, and in that of the webhook.
const MESSAGES: u64 = 24;

fn scrape(node: &Daemon) -> String {
    let (status, text) = node.http("GET", "/metrics", "");
    assert_eq!(status, 200, "{text}");
    text
}

/// Returns the values of all series of a metric.
fn values(scraped: &str, name: &str) -> Vec<u64> {
    let start = format!("dunlin_{name}");
    let series = scraped.lines().filter_map(|line| line.strip_prefix(&start));
    let series = series.filter(|rest| rest.starts_with([' ', '{']));
    let values = series.filter_map(|rest| rest.rsplit(' ').next());
    values
        .map(|value| value.parse().expect("a number"))
        .collect()
}

/// Waits until the scrapes of these nodes together have everything in the cluster exactly once.
fn expect_sums(nodes: &[&Daemon]) {
    // The webhook is not a client.
    let expected = [
        ("clients_connected", 1),
        ("sessions", 1),
        ("queue_messages", MESSAGES),
        ("bridge_queued_messages", MESSAGES),
        ("bridge_failing", 1),
        ("cluster_homes", 3),
        ("cluster_is_leader", 1),
        ("node_info", nodes.len() as u64),
    ];
    let sums = || {
        let scraped = String::from_iter(nodes.iter().map(|node| scrape(node)));
        expected.map(|(name, _)| (name, values(&scraped, name).iter().sum::<u64>()))
    };
    WAIT.matching(sums, |sums| *sums == expected);
}

#[test]
fn scrapes_have_everything_once_through_a_failover_and_a_failback() {
    let server =
        HttpServer::start(|_| ServerAction::Send(response("503 Service Unavailable", "", "")));
    // The long lease keeps the third node from replacing the hanging instance.
    let mut nodes = three_nodes_with(&format!(
        r#"cluster.name = "n{{node}}"
cluster.lease = "30s"
queues = [{{ name = "jobs", topics = ["t/#"], key = "topic", partitions = 6 }}]
webhooks = [{{ name = "app", url = "http://{}/", topics = ["t/#"] }}]
"#,
        server.address
    ));
    expect_even_replicas(&nodes);
    WAIT.until("the partitions are spread", || {
        let has_two = |node: &Daemon| values(&scrape(node), "queue_messages").len() == 2;
        nodes.iter().all(has_two)
    });
    let failed_at = WAIT.some("the webhook runs", || {
        let has_webhook = |node: &Daemon| scrape(node).contains("bridge=\"app\"");
        nodes.iter().position(has_webhook)
    });
    let parent_at = follower(&nodes, failed_at);
    let positions = [failed_at, parent_at, 3 - failed_at - parent_at];
    let [failed, parent, other] = nodes.get_disjoint_mut(positions).expect("three");
    create_session(failed, "patient");
    let mut publisher = other.client("publisher");
    for key in 0..MESSAGES {
        publisher.publish(&format!("t/{key}"), b"x", Qos::ExactlyOnce);
    }
    publisher.disconnect();
    let _direct = resume(failed, "patient");
    expect_sums(&[failed, parent, other]);

    failed.crash();
    let _relayed = resume(other, "patient");
    expect_sums(&[parent, other]);
    let label = format!("failover_for=\"n{failed_at}\"");
    let up = format!("failover_instance_up{{{label}}}");
    parent.expect_metric(&up, 1);
    assert_eq!(
        parent.metric(&format!("node_info{{node=\"n{parent_at}\"}}")),
        1
    );
    let scraped = scrape(parent);
    families::expect_clean(&scraped);
    let mut rows = families::rows(&scraped);
    rows.retain(|row| row.contains("`dunlin_failover_"));
    assert!(
        families::table("In a cluster").contains(&rows[0]),
        "{rows:?}"
    );
    assert_eq!(values(&scraped, "retained_messages").len(), 1);
    assert_eq!(values(&scraped, "scrub_damaged_files").len(), 2);
    // The failed node and its instance share one queue.
    assert_eq!(values(&scrape(other), "cluster_queued_messages").len(), 2);
    // Loaded subscriptions have their own counter, so that the rate of created ones has no spike.
    assert!(parent.metric(&format!("subscriptions_loaded_total{{{label}}}")) > 0);

    let [instance] = instances(parent)[..] else {
        panic!("not one instance");
    };
    send_signal(instance, Signal::STOP);
    let begin = Instant::now();
    assert_eq!(parent.metric(&up), 0);
    // The scrape outlasts the 2 seconds that the state of a queue may take, but not the 4 after which the link fails.
    let waited = begin.elapsed();
    assert!((2..4).contains(&waited.as_secs()), "{waited:?}");
    let subject = format!("n{failed_at} beside n{parent_at}");
    WAIT.until("an alarm names the instance", || {
        let alarms = get(parent, "alarms?state=active");
        let mut alarms = alarms["alarms"].as_array().expect("a list").iter();
        alarms.any(|alarm| alarm["kind"] == "node_unreachable" && alarm["subject"] == *subject)
    });
    send_signal(instance, Signal::CONT);
    let alarm = format!("dunlin_alarm{{{label},kind=\"bridge_disconnected\",subject=\"app\"");
    WAIT.until(&alarm, || scrape(parent).contains(&alarm));

    failed.start_again();
    WAIT.until("the failback", || !scrape(parent).contains("failover_for"));
    let _returned = resume(failed, "patient");
    expect_sums(&[failed, parent, other]);
}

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
    let from_node = "delivery_seconds_count{publisher=\"node\",recipient=\"subscriber\"}";
    nodes[1].expect_metric(from_node, 1);
    assert_eq!(nodes[0].metric(from_node), 0);

    let (_, scraped) = nodes[0].http("GET", "/metrics", "");
    families::expect_clean(&scraped);
    let mut rows = families::rows(&scraped);
    rows.retain(|row| row.contains("dunlin_cluster_"));
    let mut expected = families::table("In a cluster");
    expected.retain(|row| !row.contains("`dunlin_failover_"));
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
    WAIT.until("the link ends", || {
        nodes[0].metric("cluster_link_up{node=\"dunlin-2\"}") == 0
    });
    // Messages for the stopped node that are published from now on are queued until it connects again.
    std::thread::sleep(Duration::from_millis(500));
    publisher.publish("a", b"y", Qos::AtLeastOnce);
    let queued = "cluster_queued_messages{node=\"dunlin-2\"}";
    nodes[0].expect_metric_at_least(queued, 1);
    // The metric contains the age of the oldest queued message, which keeps increasing.
    nodes[0].expect_metric_at_least("cluster_queue_age_seconds{node=\"dunlin-2\"}", 1);
}
