//! Damage on one node loses nothing while another one has an intact copy.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use dunlin_testkit::backlog::{drain, fill};
use dunlin_testkit::damage::{FileKind, damage_message, find_message, scrub};
use dunlin_testkit::{Daemon, binary};
use rustix::process::Signal;

use crate::failover::{WAIT, create_session, expect_even_replicas, follower, resume};
use crate::nodes::{NO_FAILOVER, TWO_COPIES, cluster_command, three_nodes_with};
use crate::replication::expect_replicas;

const MESSAGES: u32 = 300;
/// Setting with which a queue keeps only about 130 messages in memory.
const SMALL_FILES: &str = "limits.disk = \"16MiB\"\n";
/// A message that is in the file of a backlog with [`SMALL_FILES`].
const PAGED: u32 = 200;

/// Returns the owner of the empty session `away`, the node with its first replica, and the third node.
fn cluster(settings: &str) -> [Daemon; 3] {
    let common = "cluster.name = \"n{node}\"\nscrub.interval = \"0s\"\n";
    let mut nodes = three_nodes_with(&format!("{common}{settings}"));
    expect_even_replicas(&nodes);
    create_session(&nodes[0], "away");
    let holder = follower(&nodes, 0);
    nodes.swap(1, holder);
    nodes
}

/// Like [`cluster`], with queued messages, of which the third node has no copy.
fn filled_cluster(settings: &str) -> [Daemon; 3] {
    let nodes = cluster(&format!("{TWO_COPIES}{settings}"));
    fill(&mut nodes[0].client("publisher"), 0..MESSAGES);
    nodes
}

fn data(node: &Daemon) -> PathBuf {
    node.file("dunlin-data")
}

/// Returns the replica of the first node's store.
fn replica(holder: &Daemon) -> PathBuf {
    data(holder).join("copies/1")
}

fn truncate(owner: &Daemon) {
    let (path, at) = find_message(&data(owner), FileKind::Records, 20);
    let file = File::options().write(true).open(path).expect("a file");
    file.set_len(at).expect("a shorter file");
}

#[test]
fn a_rolled_back_directory_gets_the_later_messages_from_the_replica() {
    let [mut owner, _holder, third] = cluster(NO_FAILOVER);
    let mut publisher = owner.client("publisher");
    fill(&mut publisher, 0..20);
    let older = owner.file("older");
    owner.signal(Signal::STOP);
    let copied = Command::new("cp")
        .arg("-a")
        .arg(data(&owner))
        .arg(&older)
        .status();
    owner.signal(Signal::CONT);
    assert!(copied.expect("a process").success());
    fill(&mut publisher, 20..MESSAGES);
    owner.crash();
    fs::remove_dir_all(data(&owner)).expect("a directory");
    fs::rename(older, data(&owner)).expect("a directory");
    owner.start_again();
    drain(&mut resume(&third, "away"), 0..MESSAGES);
}

#[test]
fn a_truncated_log_waits_for_the_node_with_its_replica() {
    let [mut owner, mut holder, third] = filled_cluster(NO_FAILOVER);
    let name = crate::nodes::own_status(&holder)["name"].clone();
    owner.crash();
    holder.crash();
    truncate(&owner);
    owner.begin_again();
    WAIT.ok(|| {
        let (status, text) = owner.http("GET", "/readyz", "");
        assert_eq!(status, 503, "{text}");
        let names_node = text.contains(name.as_str().expect("a name"));
        (names_node && text.contains("copy"))
            .then_some(())
            .ok_or(text)
    });
    WAIT.ok(|| {
        let status = cluster_command(&third, &["status"]);
        let has_reason = status.contains("n0 is not ready: ") && status.contains("copy");
        has_reason.then_some(()).ok_or(status)
    });
    holder.start_again();
    owner.expect_start();
    drain(&mut resume(&third, "away"), 0..MESSAGES);
}

#[test]
fn a_lost_node_is_removed_while_all_others_wait_for_it() {
    remove_lost_node(None);
}

#[test]
fn a_waiting_node_accepts_the_token_that_it_has_created_earlier() {
    remove_lost_node(Some(&("0".repeat(48) + "\n")));
}

#[test]
fn a_lost_node_is_removed_while_all_others_wait_for_its_store() {
    let mut nodes = three_nodes_with("cluster.name = \"n{node}\"\ncluster.copies = 1\n");
    // Until then, the others take the store of a new node for one in memory.
    WAIT.until("all nodes have announced their stores", || {
        let has_store = |node| crate::nodes::own_status(node)["wanted_copies"] == 1;
        nodes.iter().all(has_store)
    });
    nodes.iter_mut().for_each(Daemon::crash);
    let [mut first, mut second, _lost] = nodes;
    first.begin_again();
    second.begin_again();
    WAIT.ok(|| local_command(&first, &["status"]));
    assert_eq!(first.http("GET", "/readyz", "").0, 503);
    WAIT.ok(|| local_command(&first, &["remove", "n2"]));
    first.expect_start();
    second.expect_start();
}

/// Runs `dunlin cluster` without a token. Returns its output, or its error.
fn local_command(node: &Daemon, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(binary());
    command.arg("cluster").args(arguments);
    let output = command
        .args(["--admin", &node.admin().to_string()])
        .output();
    let output = output.expect("it runs");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    let has_succeeded = output.status.success();
    has_succeeded
        .then(|| text(output.stdout))
        .ok_or_else(|| text(output.stderr))
}

/// Removes a lost node with a command to a waiting one, which has `kept_token` in its data directory.
fn remove_lost_node(kept_token: Option<&str>) {
    let mut nodes = three_nodes_with("cluster.name = \"n{node}\"\n");
    expect_replicas(&nodes[0], 3);
    create_session(&nodes[0], "away");
    fill(&mut nodes[0].client("publisher"), 0..MESSAGES);
    for node in &nodes {
        node.signal(Signal::STOP);
    }
    // Without end marks, no copy can tell whether it is complete, as after a power failure with torn writes.
    for node in &mut nodes {
        node.crash();
        let replicas = fs::read_dir(data(node).join("copies")).expect("a directory");
        let replicas = replicas.map(|entry| entry.expect("an entry").path());
        for copy in replicas.chain([data(node)]) {
            let _ = fs::remove_file(copy.join("end"));
        }
    }
    let [mut owner, mut holder, _lost] = nodes;
    if let Some(token) = kept_token {
        owner.write("dunlin-data/admin-token", token);
    } else {
        fs::remove_file(data(&owner).join("admin-token")).expect("a file");
    }
    owner.begin_again();
    holder.begin_again();
    WAIT.ok(|| {
        let text = local_command(&owner, &["status", "--json"])?;
        let status: serde_json::Value = serde_json::from_str(&text).map_err(|_| text.clone())?;
        let mut members = status["nodes"].as_array().into_iter().flatten();
        let are_down = members.all(|member| member["status"] == "down");
        (are_down && status["nodes"].is_array())
            .then_some(())
            .ok_or(text)
    });
    let path = "/api/v1/cluster/remove/n2";
    assert_eq!(
        owner.http("POST", &format!("{path}?background=true"), "").0,
        503
    );
    let (status, ..) = owner.http_with("POST", path, "Authorization: none\r\n", "");
    assert_eq!(status, 401);
    local_command(&owner, &["remove", "n2"]).expect("it is removed");
    owner.expect_start();
    holder.expect_start();
    drain(&mut resume(&holder, "away"), 0..MESSAGES);
}

#[test]
fn a_damaged_replica_does_not_block_its_owner() {
    let [mut owner, mut holder, third] = filled_cluster("");
    damage_message(&replica(&holder), FileKind::Records, 20);
    owner.crash();
    WAIT.ok(|| {
        let status = cluster_command(&third, &["status"]);
        let waits = status.contains("has damaged files") && status.contains("waiting for n0");
        waits.then_some(()).ok_or(status)
    });
    holder.expect_log("damaged");
    WAIT.until("the alarm", || {
        let (_, metrics) = holder.http("GET", "/metrics", "");
        metrics.contains("dunlin_alarms_active{kind=\"failover_waiting\"} 1")
    });
    owner.start_again();
    drain(&mut resume(&third, "away"), 0..MESSAGES);
}

#[test]
fn a_failover_instance_waits_for_the_owners_copy_of_a_damaged_backlog() {
    let [mut owner, holder, third] = filled_cluster(SMALL_FILES);
    damage_message(&replica(&holder), FileKind::Backlog, PAGED);
    owner.crash();
    let mut client = resume(&holder, "away");
    let received = PAGED - 8;
    drain(&mut client, 0..received);
    WAIT.ok(|| {
        let status = cluster_command(&third, &["status"]);
        let waits = status.contains("has damaged files") && status.contains("wait for n0");
        waits.then_some(()).ok_or(status)
    });
    drop(client);
    owner.start_again();
    drain(&mut resume(&owner, "away"), received..MESSAGES);
}

#[test]
fn a_scrub_repairs_the_stores_and_replicas_of_all_nodes() {
    let [mut owner, holder, third] = filled_cluster(SMALL_FILES);
    let own = damage_message(&data(&owner), FileKind::Backlog, PAGED - 40);
    let copied = damage_message(&replica(&holder), FileKind::Backlog, PAGED);
    let (missing, _) = find_message(&replica(&holder), FileKind::Backlog, PAGED + 30);
    fs::remove_file(&missing).expect("a file");
    let (code, output) = scrub(&third);
    assert_eq!(code, Some(0), "{output}");
    for file in [own, format!("copies/1/{copied}")] {
        assert!(output.contains(&format!("repaired  {file}")), "{output}");
    }
    assert!(missing.exists(), "{output}");
    assert!((1..1 << 20).contains(&owner.metric("repair_fetched_bytes_total")));
    owner.crash();
    drain(&mut resume(&holder, "away"), 0..MESSAGES);
    let (code, output) = scrub(&third);
    assert!(
        code == Some(1) && output.contains("No result from n0: it is "),
        "{output}"
    );
}

#[test]
fn the_damaged_last_replica_of_a_removed_node_is_repaired() {
    let [mut owner, holder, third] = cluster(&format!("{TWO_COPIES}auto_repair = true\n"));
    let mut publisher = owner.client("publisher");
    // The damaged message has a batch of its own.
    for numbers in [0..20, 20..21, 21..40] {
        fill(&mut publisher, numbers);
    }
    damage_message(&replica(&holder), FileKind::Records, 20);
    owner.crash();
    WAIT.matching(
        || cluster_command(&third, &["status"]),
        |status| status.contains("waiting for n0"),
    );
    cluster_command(&third, &["remove", "n0"]);
    let mut client = resume(&third, "away");
    drain(&mut client, 0..20);
    drain(&mut client, 21..40);
}
