//! Replicas that fall behind: they catch up, hold acknowledgements, or are promoted. Also three copies, and placement.

use std::fs;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use dunlin_codec::Qos;
use dunlin_testkit::backlog::{drain, fill};
use dunlin_testkit::{Client, Daemon};
use rustix::process::Signal;

use crate::failover::{WAIT, create_session, expect_even_replicas, follower, instances, resume};
use crate::nodes::{
    ONE_DISK_SUFFICES, TWO_COPIES, cluster_address, cluster_command, connect_persistent,
    expect_voters, node, own_status, three_nodes_with,
};
use crate::replication::expect_replicas;
use crate::secret::bootstrapped;

const NAMES: &str = "cluster.name = \"n{node}\"\n";
const UNLIMITED: &str = "limits.queued_bytes = \"unlimited\"\n";

/// Gives the first node so much data that it waits half a minute for its follower, and the session `patient`, which
/// subscribes to `t`. Returns the three nodes as owner, follower and third node, and a client of the owner.
fn large_store(nodes: &mut [Daemon; 3]) -> ([&mut Daemon; 3], Client) {
    expect_even_replicas(nodes);
    create_session(&nodes[0], "patient");
    let (mut ballast, _) = connect_persistent(&nodes[0], "ballast");
    ballast.subscribe("ballast", Qos::AtLeastOnce);
    ballast.disconnect();
    let mut publisher = nodes[0].client("publisher");
    for _ in 0..320 {
        publisher.publish("ballast", &[7; 500_000], Qos::AtLeastOnce);
    }
    publisher.publish("t", b"replicated", Qos::ExactlyOnce);
    expect_even_replicas(nodes);
    let at = follower(nodes, 0);
    (
        nodes.get_disjoint_mut([0, at, 3 - at]).expect("three"),
        publisher,
    )
}

/// Returns the identity of the oldest file of a backlog in a directory, which a new copy of the store would replace or
/// rewrite. Compaction leaves these files alone.
fn first_backlog_file(node: &Daemon, directory: &str) -> Option<(u64, i64, i64)> {
    let files = fs::read_dir(node.file(&format!("dunlin-data/{directory}"))).ok()?;
    let is_attachment = |path: &PathBuf| {
        let mut start = [0; 9];
        let read = fs::File::open(path).and_then(|mut file| file.read_exact(&mut start));
        read.is_ok() && start == *b"dunlnlog\x02"
    };
    let paths = files.flatten().map(|file| file.path());
    let file = paths.filter(is_attachment).min()?.metadata().ok()?;
    Some((file.ino(), file.mtime(), file.mtime_nsec()))
}

/// Returns the directory of the large replica on a node.
fn large_replica(node: &Daemon) -> Option<String> {
    let mut stores = (1..=3).map(|store| format!("copies/{store}"));
    stores.find(|it| first_backlog_file(node, it).is_some())
}

/// Lets the owner acknowledge a message that its follower lacks, and kills the owner.
fn lose_owner_while_degraded(owner: &mut Daemon, follower: &Daemon, publisher: &mut Client) {
    follower.signal(Signal::STOP);
    publisher.publish("t", b"degraded", Qos::ExactlyOnce);
    owner.crash();
    follower.signal(Signal::CONT);
}

/// With default settings, publishes while one follower is stopped, and then deletes the disk of the owner.
fn lose_disk_while_a_follower_is_stopped(is_leader: bool) {
    /// Time after which the stopped node would be marked as down.
    const LEASE: Duration = Duration::from_secs(5);
    let mut nodes = bootstrapped("");
    expect_replicas(&nodes[0], 3);
    nodes.sort_by_cached_key(|node| own_status(node)["leader"] != is_leader);
    let [stopped, owner, _] = &mut nodes;
    create_session(owner, "patient");
    let mut publisher = owner.client("publisher");
    fill(&mut publisher, 0..10);

    stopped.signal(Signal::STOP);
    let begin = Instant::now();
    fill(&mut publisher, 10..20);
    let waited = begin.elapsed();
    assert!(waited < LEASE, "{waited:?}");

    owner.crash();
    stopped.signal(Signal::CONT);
    fs::remove_dir_all(owner.file("dunlin-data")).expect("a directory");
    owner.start_again();
    drain(&mut resume(owner, "patient"), 0..20);
}

#[test]
fn messages_are_acknowledged_on_two_disks_while_a_follower_is_stopped() {
    lose_disk_while_a_follower_is_stopped(false);
}

#[test]
fn messages_are_acknowledged_on_two_disks_while_the_leader_is_stopped() {
    lose_disk_while_a_follower_is_stopped(true);
}

#[test]
fn pauses_failovers_and_restarts_copy_no_store() {
    let mut nodes = three_nodes_with(&format!(
        "{NAMES}{UNLIMITED}{TWO_COPIES}{ONE_DISK_SUFFICES}"
    ));
    let ([owner, follower, third], mut publisher) = large_store(&mut nodes);
    let replica = large_replica(follower).expect("a replica");
    let before = (
        first_backlog_file(owner, "."),
        first_backlog_file(follower, &replica),
    );

    follower.signal(Signal::STOP);
    publisher.publish("t", b"paused", Qos::ExactlyOnce);
    assert!(cluster_command(owner, &["status"]).contains("Replication of n0 is degraded"));
    follower.signal(Signal::CONT);
    expect_replicas(owner, 3);
    owner.crash();
    let mut client = resume(third, "patient");
    for payload in ["replicated", "paused"] {
        assert_eq!(client.receive().publish().payload, payload.as_bytes());
    }
    drop(client);
    owner.start_again();
    expect_replicas(owner, 3);
    owner.signal(Signal::TERM);
    assert!(
        owner
            .last_words()
            .1
            .contains("handed persistent sessions over")
    );
    owner.start_again();
    expect_replicas(owner, 3);

    assert_eq!(
        (
            first_backlog_file(owner, "."),
            first_backlog_file(follower, &replica)
        ),
        before
    );
    assert_eq!(large_replica(third), None);
}

#[test]
fn min_copies_holds_acknowledgements_without_a_current_replica() {
    let mut nodes = three_nodes_with(&format!("{NAMES}{UNLIMITED}{TWO_COPIES}"));
    let ([owner, follower, _], mut publisher) = large_store(&mut nodes);
    follower.signal(Signal::STOP);
    scope(|scope| {
        let published = scope.spawn(|| publisher.publish("t", b"held", Qos::AtLeastOnce));
        sleep(Duration::from_millis(2_500));
        assert!(!published.is_finished());
        follower.signal(Signal::CONT);
    });
    owner.expect_log("holding acknowledgements");
    owner.crash();
    let mut client = resume(follower, "patient");
    for payload in ["replicated", "held"] {
        assert_eq!(client.receive().publish().payload, payload.as_bytes());
    }
}

#[test]
fn an_operator_promotes_an_outdated_replica() {
    let mut nodes = three_nodes_with(&format!(
        "{NAMES}{UNLIMITED}{TWO_COPIES}{ONE_DISK_SUFFICES}"
    ));
    let ([owner, follower, third], mut publisher) = large_store(&mut nodes);
    lose_owner_while_degraded(owner, follower, &mut publisher);
    WAIT.until("the status names the command", || {
        let status = cluster_command(third, &["status"]);
        status.contains("dunlin cluster promote n0`")
            && status.contains("Start the node, or remove it")
    });
    let preview = cluster_command(third, &["promote", "n0"]);
    assert!(
        preview.contains("may lack changes that were acknowledged since 20")
            && preview.contains("--yes"),
        "{preview}"
    );
    assert!(!follower.has_logged("now serves the sessions"));
    cluster_command(third, &["promote", "n0", "--yes"]);
    follower.expect_log("the best remaining replica of these sessions was outdated");
    owner.start_again();
    resume(owner, "patient")
        .completing_releases()
        .expect_message("t", b"replicated");
}

#[test]
fn a_node_without_log_files_gets_its_sessions_from_an_outdated_replica() {
    let mut nodes = bootstrapped(&format!("{UNLIMITED}{TWO_COPIES}{ONE_DISK_SUFFICES}"));
    let ([owner, follower, _], mut publisher) = large_store(&mut nodes);
    lose_owner_while_degraded(owner, follower, &mut publisher);
    for entry in fs::read_dir(owner.file("dunlin-data"))
        .expect("a directory")
        .flatten()
    {
        if entry
            .path()
            .extension()
            .is_some_and(|extension| extension == "log")
        {
            fs::remove_file(entry.path()).expect("a file");
        }
    }
    owner.start_again();
    resume(owner, "patient")
        .completing_releases()
        .expect_message("t", b"replicated");
}

#[test]
fn an_empty_node_waits_until_an_operator_promotes_the_outdated_replica() {
    let mut nodes = bootstrapped(&format!("{UNLIMITED}{TWO_COPIES}{ONE_DISK_SUFFICES}"));
    let ([owner, follower, third], mut publisher) = large_store(&mut nodes);
    lose_owner_while_degraded(owner, follower, &mut publisher);
    fs::remove_dir_all(owner.file("dunlin-data")).expect("a directory");
    // An earlier attempt to join would be refused for another reason, and the next one is only logged after 10 seconds.
    WAIT.until("the owner is down", || {
        cluster_command(third, &["status"])
            .contains("remove it for good with `dunlin cluster remove dunlin-0`")
    });
    owner.launch_again();
    let line = owner.expect_log("the sessions of dunlin-0 have no current replica");
    assert!(line.contains("dunlin cluster promote"), "{line}");
    assert!(instances(follower).is_empty());

    cluster_command(third, &["promote", "dunlin-0", "--yes"]);
    follower.expect_log("the best remaining replica of these sessions was outdated");
    owner.expect_start();
    resume(owner, "patient")
        .completing_releases()
        .expect_message("t", b"replicated");
}

#[test]
fn three_copies_survive_the_loss_of_two_nodes() {
    let mut nodes = Vec::from(three_nodes_with(NAMES));
    for name in ["3", "4"] {
        let (token, seed) = (
            cluster_command(&nodes[0], &["token"]),
            cluster_address(&nodes[0]),
        );
        let join = format!(
            "cluster.join = [{seed:?}]\ncluster.token = {:?}\n",
            token.trim()
        );
        nodes.push(Daemon::start(&node(
            0,
            &(NAMES.replace("{node}", name) + &join),
        )));
    }
    expect_voters(&nodes[0], 5);
    create_session(&nodes[0], "patient");
    nodes[0]
        .client("publisher")
        .publish("t", b"kept", Qos::ExactlyOnce);
    WAIT.until("each node has two replicas", || {
        let lists: Vec<_> = nodes
            .iter()
            .map(|node| own_status(node)["replicas"].to_string())
            .collect();
        (0..5).all(|at| lists.concat().matches(&format!("n{at}")).count() == 2)
    });
    let first = follower(&nodes, 0);
    for at in [0, first] {
        nodes[at].crash();
    }
    let survivor = (1..5).find(|at| *at != first).expect("three are left");
    resume(&nodes[survivor], "patient").expect_message("t", b"kept");
}
