//! Nodes that join a cluster, leave it, are removed, and come back.

use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::{Duration, Instant};

use dunlin_codec::Qos;
use dunlin_testkit::backlog::{drain, fill};
use dunlin_testkit::{Daemon, Program, binary};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::failover::{WAIT, create_session, resume};
use crate::load::StopOnDrop;
use crate::nodes::{
    cluster_address, cluster_command, connect_persistent, expect_voters, init_cluster, node,
    own_status, three_nodes, three_nodes_with,
};

#[test]
fn two_nodes_continue_without_the_third_and_it_rejoins() {
    let mut nodes = three_nodes();
    let mut subscriber = nodes[2].client("subscriber");
    subscriber.subscribe("t", Qos::AtLeastOnce);
    nodes[0].signal(Signal::TERM);
    assert!(nodes[0].wait().success());
    let mut publisher = nodes[1].client("publisher");
    publisher.publish("t", b"1", Qos::AtLeastOnce);
    subscriber.expect_message("t", b"1");
    nodes[0].start_again();
    let mut publisher = nodes[0].client("publisher");
    publisher.publish("t", b"2", Qos::ExactlyOnce);
    subscriber.expect_message("t", b"2");
}

#[test]
fn every_voter_accepts_new_nodes() {
    let mut nodes = three_nodes();
    let admin = nodes[1].admin();
    let begin = Instant::now();
    // To create tokens, a node needs the key of the cluster's certificate authority. It receives the key shortly after
    // it becomes a voter.
    while nodes[1].http("POST", "/api/v1/cluster/token", "").0 != 200 {
        assert!(
            begin.elapsed() < Duration::from_secs(10),
            "{admin} lets nobody in"
        );
        std::thread::sleep(Duration::from_millis(50));
    }
    nodes[0].signal(Signal::TERM);
    assert!(nodes[0].wait().success());
    let token = cluster_command(&nodes[1], &["token"]);
    let status = cluster_command(&nodes[1], &["status", "--json"]);
    let status: serde_json::Value = serde_json::from_str(&status).expect("JSON");
    let this = status["nodes"]
        .as_array()
        .expect("nodes")
        .iter()
        .find(|node| node["this"] == true);
    let address = this.expect("itself")["addresses"][0]
        .as_str()
        .expect("an address");
    let join = format!(
        "cluster.join = [\"{address}\"]\ncluster.token = \"{}\"\n",
        token.trim()
    );
    let fourth = Daemon::start(&node(0, &join));
    fourth.client("client").ping();
}

fn remove(leads: bool) {
    let mut nodes = three_nodes();
    let is_it = |node: &Daemon| own_status(node)["leader"] == leads;
    let at = nodes.iter().position(is_it).expect("one of them");
    let id = own_status(&nodes[at])["id"]
        .as_str()
        .expect("an id")
        .to_owned();
    let [one, other] = [(at + 1) % 3, (at + 2) % 3];
    cluster_command(&nodes[one], &["remove", &id]);
    let (code, words) = nodes[at].last_words();
    assert_eq!(code, Some(1), "{words}");
    assert!(
        words.contains("this node was removed from its cluster"),
        "{words}"
    );
    expect_voters(&nodes[one], 2);
    let mut subscriber = nodes[other].client("subscriber");
    subscriber.subscribe("t", Qos::AtLeastOnce);
    nodes[one]
        .client("publisher")
        .publish("t", b"1", Qos::AtLeastOnce);
    subscriber.expect_message("t", b"1");
}

#[test]
fn a_removed_node_stops_and_the_others_continue() {
    remove(false);
}

#[test]
fn a_removed_leader_stops_and_the_others_continue() {
    remove(true);
}

#[test]
fn a_cluster_acknowledges_while_it_grows_and_shrinks_and_says_what_it_survives() {
    const TWO_NODES: &str =
        "may have to wait if a node fails; acknowledged data survives the loss of 1 disk";
    let (directory, token) = init_cluster();
    let first = Daemon::prepared(directory, &node(0, ""));
    let seed = cluster_address(&first);
    let join = format!("cluster.join = [\"{seed}\"]\ncluster.token = \"{token}\"\n");
    create_session(&first, "patient");
    let mut publisher = first.client("publisher");
    let acknowledged = AtomicU32::new(0);
    let is_over = AtomicBool::new(false);
    let expect_status_and_progress = |text: &str| {
        WAIT.matching(
            || cluster_command(&first, &["status"]),
            |said| said.contains(text),
        );
        let before = acknowledged.load(Relaxed);
        WAIT.until("a new message is acknowledged", || {
            acknowledged.load(Relaxed) > before + 1
        });
    };
    let second = std::thread::scope(|scope| {
        let _over = StopOnDrop(&is_over);
        scope.spawn(|| {
            while !is_over.load(Relaxed) {
                let number = acknowledged.load(Relaxed);
                fill(&mut publisher, number..number + 1);
                acknowledged.store(number + 1, Relaxed);
                std::thread::sleep(Duration::from_millis(20));
            }
        });
        expect_status_and_progress(
            "may have to wait if a node fails; acknowledged data may be lost with one disk",
        );
        let second = Daemon::start(&node(0, &join));
        expect_status_and_progress(TWO_NODES);
        let _third = Daemon::start(&node(0, &format!("cluster.name = \"third\"\n{join}")));
        expect_status_and_progress(
            "continue if 1 node fails; acknowledged data survives the loss of 2 disks",
        );
        cluster_command(&first, &["remove", "third"]);
        expect_status_and_progress(TWO_NODES);
        second
    });
    drain(
        &mut resume(&second, "patient"),
        0..acknowledged.into_inner(),
    );
}

#[test]
fn a_survivor_recreates_the_cluster_and_keeps_its_sessions() {
    // With replicas, the first node would recover the session of the third one itself.
    let [mut one, two, mut three] = three_nodes_with("cluster.copies = 1\n");
    let (mut client, _) = connect_persistent(&three, "survives");
    client.subscribe("t", Qos::AtLeastOnce);
    one.crash();
    three.crash();
    drop((client, two));
    let recover = |daemon: &Daemon, arguments: &[&str]| {
        let mut command = Command::new(binary());
        let output = command
            .args(["cluster", "recover", "--config"])
            .arg(daemon.file("dunlin.toml"))
            .args(arguments)
            .current_dir(daemon.file("."))
            .output();
        String::from_utf8(output.expect("it runs").stdout).expect("text")
    };
    let warning = recover(&one, &[]);
    assert!(warning.contains("Add --yes"), "{warning}");
    let others = warning
        .lines()
        .next()
        .and_then(|line| line.split_once("data: "));
    assert_eq!(
        others.map(|(_, names)| names.split(", ").count()),
        Some(2),
        "{warning}"
    );
    let said = recover(&one, &["--yes"]);
    let token = said
        .split("--token ")
        .nth(1)
        .and_then(|rest| rest.lines().next());
    one.start_again();
    expect_voters(&one, 1);
    // The first node has recreated the cluster alone. Now a second node with its old data joins it, and must keep its
    // sessions.
    std::fs::remove_dir_all(three.file("dunlin-data/cluster")).expect("a folder");
    let address = cluster_address(&one);
    let join = format!(
        "cluster.join = [\"{address}\"]\ncluster.token = \"{}\"\n",
        token.expect("a token")
    );
    three.configure(&node(0, &join));
    three.start_again();
    let mut publisher = one.client("publisher");
    publisher.publish("t", b"1", Qos::AtLeastOnce);
    let (mut client, present) = connect_persistent(&one, "survives");
    assert!(present);
    client.expect_message("t", b"1");
}

#[test]
fn files_created_by_root_belong_to_the_owner_of_the_data_directory() {
    const OTHER_USER: u32 = 4711;
    let directory = TempDir::new().expect("a directory");
    let data = directory.path().join("dunlin-data");
    std::fs::create_dir(&data).expect("a directory");
    if chown(&data, Some(OTHER_USER), Some(OTHER_USER)).is_err() {
        return; // Skip the test, because only root can change the owner of files.
    }
    // The user that owns the data directory needs access to the parent directory.
    let open = std::fs::Permissions::from_mode(0o755);
    std::fs::set_permissions(&directory, open).expect("it is ours");
    let dunlin = |arguments: &[&str]| {
        let mut command = Command::new(binary());
        let done = command.args(arguments).current_dir(&directory).status();
        assert!(done.expect("it runs").success());
        for file in ["cluster", "cluster/token"] {
            let file = data.join(file).metadata().expect("a file");
            assert_eq!((file.uid(), file.gid()), (OTHER_USER, OTHER_USER));
        }
    };
    dunlin(&["cluster", "init"]);
    dunlin(&["cluster", "recover", "--yes"]);
}

#[test]
fn a_node_with_a_used_token_joins_after_its_token_file_changes() {
    let (directory, _) = init_cluster();
    let one = Daemon::prepared(directory, &node(0, ""));
    let directory = TempDir::new().expect("a directory");
    let token = cluster_command(&one, &["token"]);
    std::fs::write(directory.path().join("token"), token).expect("a file");
    let settings = format!(
        "cluster.join = [\"{}\"]\ncluster.token_file = \"{{dir}}/token\"\n",
        cluster_address(&one)
    );
    let mut two = Daemon::prepared(directory, &node(0, &settings));
    two.crash();
    // Without its data directory, the process starts as a new node.
    std::fs::remove_dir_all(two.file("dunlin-data")).expect("it was a member");
    two.launch_again();
    let line = two.expect_log("cannot join the cluster, retrying");
    let used = "this token has been used; make a new one with `dunlin cluster token`";
    assert!(line.contains(used), "{line}");
    two.write("token", &cluster_command(&one, &["token"]));
    two.expect_start();
    two.client("client").ping();
}

#[test]
fn the_token_of_a_running_node_is_hidden_from_other_accounts() {
    let (directory, token) = init_cluster();
    let mut serve = Command::new("sh");
    serve
        .args(["-c", "echo process $$; exec \"$0\" \"$@\"", binary()])
        .args(["serve", "--data-dir", "new", "--join", "127.0.0.1:1"])
        .args(["--token", &token])
        .env("DUNLIN__ADMIN__ADDRESS", "off")
        .current_dir(&directory);
    let mut serve = Program::start(&mut serve);
    let id = serve.line_with("process ").replace("process ", "");
    // A log message suggests options that, unlike `--token`, don't show the token in the list of processes.
    serve.line_with("use --token-file or the variable DUNLIN__CLUSTER__TOKEN");
    let process = std::path::PathBuf::from(format!("/proc/{id}"));
    let read = |name: &str| std::fs::read(process.join(name)).expect("it runs");
    let command_line = String::from_utf8_lossy(&read("cmdline")).replace('\0', " ");
    assert!(
        command_line.contains("--join 127.0.0.1:1"),
        "{command_line}"
    );
    assert!(!command_line.contains(&token), "{command_line}");
    assert_eq!(read("comm"), b"dunlin\n");
}
