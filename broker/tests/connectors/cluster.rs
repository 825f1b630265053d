//! A connector runs on one node of a cluster, and continues on another one after a failure.

use std::fs;
use std::process::Command;

use dunlin_codec::Qos;
use dunlin_testkit::{Daemon, LISTENER, Wait, binary, free_port};
use serde_json::Value;

use crate::database::{BLOCKING_NUMBER, Database, now_ms};
use crate::{BATCH, connector, dist, publish, state};

/// Starts three nodes with the same connector, and waits until each has both replicas.
fn three_nodes(connector: &str) -> [Daemon; 3] {
    let directory = tempfile::tempdir().expect("a directory");
    let mut init = Command::new(binary());
    init.args(["cluster", "init", "--nodes", "2"]);
    let output = init.current_dir(&directory).output().expect("it runs");
    let output = String::from_utf8(output.stdout).expect("text");
    let token = output.split("--token ").nth(1).expect("a token").trim();
    let node = |port: u16, more: &str| {
        format!(
            "cluster.address = \"127.0.0.1:{port}\"\ncluster.takeover = \"1s\"\n{more}{LISTENER}{connector}"
        )
    };
    let port = free_port();
    let first = Daemon::prepared(directory, &node(port, ""));
    let join = format!("cluster.join = [\"127.0.0.1:{port}\"]\ncluster.token = \"{token}\"\n");
    let [second, third] = [(); 2].map(|()| Daemon::start(&node(0, &join)));
    Wait::seconds(60).every_ms(100).ok(|| {
        let (_, status) = first.http("GET", "/api/v1/cluster", "");
        let status: Value = serde_json::from_str(&status).expect("JSON");
        let nodes = status["nodes"].as_array().into_iter().flatten();
        if status["voters"] == 3 && nodes.filter(|it| it["replicas"][1].is_string()).count() == 3 {
            return Ok(());
        }
        Err(status)
    });
    [first, second, third]
}

#[test]
fn a_failover_repeats_at_most_one_batch_and_the_return_none() {
    let database = Database::start();
    // The first node runs the connector, because it starts before the others.
    let [mut first, second, third] = three_nodes(&connector(&database));
    publish(&second, 0..100);
    assert_eq!(database.expect_all(100), 0);
    first.expect_metric(
        "bridge_messages_total{bridge=\"db\",direction=\"out\"}",
        100,
    );
    database.set_down(true);
    publish(&second, 100..2000);
    database.set_down(false);
    database.wait_for(700);
    first.crash();
    let crashed_ms = now_ms();
    publish(&second, 2000..2100);
    let published_ms = now_ms();
    let duplicates = database.expect_all(2100);
    // These messages have waited on the second node, and keep the time at which that node accepted them.
    for point in database.wait_for(2099) {
        let accepted = if point.number < 2000 {
            0..=crashed_ms
        } else {
            crashed_ms..=published_ms
        };
        assert!(
            accepted.contains(&point.timestamp_ms),
            "{point:?} is not in {accepted:?}"
        );
    }
    assert!(duplicates <= BATCH, "{duplicates}");
    // The failover instance uses the plugin that its node has compiled, and has no cache of its own.
    let instances = [&second, &third].map(|node| fs::read_dir(node.file("dunlin-data/stand-ins")));
    let instances = instances.into_iter().flatten().flatten().flatten();
    let caches: Vec<_> = instances
        .map(|it| it.path().join("plugins").exists())
        .collect();
    assert_eq!(caches, [false]);
    first.start_again();
    publish(&second, 2100..2200);
    assert_eq!(database.expect_all(2200), duplicates);
    first.expect_metric("bridge_connected{bridge=\"db\"}", 1);

    // Any node can skip a message that blocks the connector.
    publish(&second, BLOCKING_NUMBER..BLOCKING_NUMBER + 1);
    publish(&second, 2200..2210);
    Wait::seconds(60).until("the message blocks", || {
        state(&third)["blocking_message"]["topic"] == "t"
    });
    let (status, body) = third.http("POST", "/api/v1/bridges/db/skip", "");
    assert_eq!(status, 200, "{body}");
    assert_eq!(database.expect_all(2210), duplicates);
    assert_eq!(state(&third)["out"]["skipped"], 1);
}

#[test]
fn messages_that_rules_derive_on_another_node_arrive_once_and_in_order() {
    let database = Database::start();
    let rules = format!(
        "[[plugins]]\nname = \"rules\"\npath = {:?}\ngrants.broker = true\nlimits.deadline = \"5s\"\n\
         config.rules = [{{ filter = \"batch\", split = \"{{payload}}\", topic = \"t\" }}]\n",
        dist("rules")
    );
    let [first, second, _third] = three_nodes(&(connector(&database) + &rules));
    // This subscription brings the originals to the first node, too.
    let mut watcher = first.client("watcher");
    watcher.subscribe("batch", Qos::AtMostOnce);
    let mut client = second.client("publisher");
    for (numbers, qos) in [(0..200, Qos::AtLeastOnce), (200..400, Qos::ExactlyOnce)] {
        let (count, batch) = (numbers.end, format!("{:?}", Vec::from_iter(numbers)));
        client.publish("batch", batch.as_bytes(), qos);
        watcher.expect_message("batch", batch.as_bytes());
        assert_eq!(database.expect_all(count), 0);
    }
}
