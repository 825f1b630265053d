//! Alarms that nodes export for alerts.

use dunlin_testkit::{Daemon, Wait};
use rustix::process::Signal;

use crate::nodes::{connect_persistent, three_nodes_with};

/// Returns the first metrics of a node that contain `part`.
fn metrics_with(node: &Daemon, part: &str) -> String {
    Wait::seconds(60).every_ms(200).matching(
        || node.http("GET", "/metrics", "").1,
        |metrics| metrics.contains(part),
    )
}

#[test]
fn a_planned_stop_has_no_alert_but_a_lost_majority_names_the_nodes() {
    let mut nodes = three_nodes_with("cluster.name = \"dunlin-{node}\"\n");
    // With a session, the stop starts a failover instance.
    connect_persistent(&nodes[2], "device").0.disconnect();
    nodes[2].signal(Signal::TERM);
    assert!(nodes[2].wait().success());
    for node in &nodes[..2] {
        let metrics = metrics_with(node, r#"dunlin_alarms_active{kind="node_unreachable"} 1"#);
        let alert = r#"dunlin_alarm{kind="node_unreachable""#;
        assert!(!metrics.contains(alert), "{metrics}");
    }

    nodes[1].crash();
    let alert = r#"dunlin_alarm{kind="majority_lost",subject="dunlin-1, dunlin-2","#;
    let metrics = metrics_with(&nodes[0], alert);
    let consequence = r#"dunlin_alarm{kind="cluster_leader""#;
    assert!(!metrics.contains(consequence), "{metrics}");
}
