//! Scheduled backups of a cluster.

use std::fs;

use dunlin_testkit::{Daemon, LISTENER};

use crate::backup::{dunlin, output, restore};
use crate::failover::{WAIT, create_session, resume};
use crate::nodes::three_nodes_with;
use crate::replication::expect_replicas;

fn set(node: &Daemon, key: &str, value: &str) {
    let admin = node.admin().to_string();
    output(dunlin(
        node.file(""),
        &[
            "config",
            "set",
            &format!("{key}={value}"),
            "--admin",
            &admin,
        ],
    ));
}

#[test]
fn one_node_makes_each_backup_and_others_take_over() {
    let mut nodes =
        three_nodes_with("cluster.name = 'n{node}'\ncluster.lease = '3s'\nbackup.node = 'n2'\n");
    expect_replicas(&nodes[0], 3);
    create_session(&nodes[2], "sleeper");
    let completed = |node: &Daemon| node.metric("backup_completed_total");
    set(&nodes[0], "backup.interval", "1d");
    WAIT.until("all nodes know of a backup", || {
        let is_done = |node: &Daemon| {
            node.http("GET", "/metrics", "")
                .1
                .contains("\ndunlin_backup_overdue_seconds 0\n")
        };
        nodes.iter().any(|node| completed(node) > 0) && nodes.iter().all(is_done)
    });
    assert_eq!(nodes.each_ref().map(completed), [0, 0, 1]);

    // The preferred node is down, and the next one cannot write.
    nodes[0].write("dunlin-data/backups", "not a directory");
    set(&nodes[0], "backup.interval", "3s");
    nodes[2].crash();
    WAIT.until("the last node takes over", || completed(&nodes[1]) > 0);
    let entries = fs::read_dir(nodes[1].file("dunlin-data/backups")).expect("a directory");
    let mut files = entries.flatten().map(|entry| entry.path());
    let file = files.find(|path| path.extension() == Some("backup".as_ref()));
    fs::copy(file.expect("a backup"), nodes[1].file("backup")).expect("a copy");
    resume(
        &Daemon::prepared(restore(&nodes[1], &[]), LISTENER),
        "sleeper",
    );
}
