//! Backups of running clusters, restored to other numbers of nodes.

use std::io::Read;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::thread;

use dunlin_codec::{Qos, Version};
use dunlin_testkit::durable::{END, Subscriber};
use dunlin_testkit::managed::{log_in, resume_with_will, succeed, user};
use dunlin_testkit::{Daemon, LISTENER, Program, binary, free_port};
use tempfile::TempDir;

use crate::failover::{WAIT, create_session, resume};
use crate::load::{StopOnDrop, lock_load};
use crate::nodes::{node, own_status, three_nodes_with};
use crate::replication::expect_replicas;
use crate::secret;

pub fn dunlin(directory: impl AsRef<Path>, arguments: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.args(arguments).current_dir(directory);
    command
}

/// Runs a command that must succeed, and returns its output.
pub fn output(mut command: Command) -> String {
    Program::start(&mut command).succeed().join("\n")
}

/// Returns the join token in the output of a command.
pub fn token_in(output: &str) -> &str {
    let rest = output.split("--token ").nth(1).expect("a token");
    rest.split_whitespace().next().expect("a token")
}

pub fn backup(node: &Daemon, file: &str) -> Command {
    dunlin(
        node.file(""),
        &["backup", file, "--admin", &node.admin().to_string()],
    )
}

/// Restores the file `backup` of a node in a new directory.
pub fn restore(node: &Daemon, options: &[&str]) -> TempDir {
    let directory = TempDir::new().expect("a directory");
    let mut command = dunlin(&directory, &["restore"]);
    command.arg(node.file("backup")).args(options);
    output(command);
    directory
}

/// Starts a cluster with `cluster.secret` in these directories. The last node has the address that sorts last.
pub fn start_with_secret(directories: Vec<TempDir>, settings: &str) -> Vec<Daemon> {
    let mut seeds: Vec<_> = directories.iter().map(|_| free_port()).collect();
    seeds.sort_by_key(u16::to_string);
    thread::scope(|scope| {
        let starting = directories
            .into_iter()
            .enumerate()
            .map(|(place, directory)| {
                let configuration = settings.to_owned() + &secret::configuration(&seeds, place);
                scope.spawn(move || Daemon::prepared(directory, &configuration))
            });
        let starting: Vec<_> = starting.collect();
        starting
            .into_iter()
            .map(|it| it.join().expect("it starts"))
            .collect()
    })
}

#[test]
fn a_backup_right_after_a_removal_succeeds() {
    let nodes = three_nodes_with("cluster.name = \"n{node}\"\n");
    expect_replicas(&nodes[0], 3);
    create_session(&nodes[2], "away");
    crate::nodes::cluster_command(&nodes[0], &["remove", "n2"]);
    output(backup(&nodes[0], "backup"));
    let restored = Daemon::prepared(restore(&nodes[0], &[]), LISTENER);
    resume(&restored, "away");
}

#[test]
fn a_backup_under_load_is_restored_to_one_node_and_to_five() {
    const SUBSCRIBERS: usize = 9;
    let _load = lock_load();
    let mut nodes = three_nodes_with("cluster.name = \"n{node}\"\n");
    expect_replicas(&nodes[0], 3);
    let subscriber = |number: usize| Subscriber::new(format!("s{number}"), Version::Mqtt5);
    // One set of clients for each restore.
    let mut subscribers = [(); 2].map(|()| Vec::from_iter((0..SUBSCRIBERS).map(subscriber)));
    for set in &mut subscribers {
        for (number, subscriber) in set.iter_mut().enumerate() {
            subscriber.subscribe(nodes[number % 3].listener(0));
        }
    }
    let qos = |publisher: usize| [Qos::AtLeastOnce, Qos::ExactlyOnce][publisher % 2];
    let (acknowledged, is_over) = ([(); 6].map(|()| AtomicU32::new(0)), AtomicBool::new(false));
    let due = thread::scope(|scope| {
        let _over = StopOnDrop(&is_over);
        for (publisher, count) in acknowledged.iter().enumerate() {
            let mut client = nodes[publisher / 2].client(&format!("p{publisher}"));
            let (topic, is_over) = (format!("load/{publisher}"), &is_over);
            scope.spawn(move || {
                while !is_over.load(Relaxed) {
                    client.publish(
                        &topic,
                        count.load(Relaxed).to_string().as_bytes(),
                        qos(publisher),
                    );
                    count.fetch_add(1, Relaxed);
                }
            });
        }
        WAIT.until("load", || {
            acknowledged.iter().all(|it| it.load(Relaxed) > 50)
        });
        let due = acknowledged.each_ref().map(|it| it.load(Relaxed));
        assert!(output(backup(&nodes[1], "backup")).contains("3 stores"));
        due
    });
    nodes.iter_mut().for_each(Daemon::crash);
    let single = vec![Daemon::prepared(restore(&nodes[1], &[]), LISTENER)];
    let parts = (1..=5).map(|part| restore(&nodes[1], &["--part", &format!("{part}/5")]));
    let five = start_with_secret(parts.collect(), "");
    for (restored, subscribers) in [single, five].iter().zip(&mut subscribers) {
        restored[0]
            .client("last")
            .publish(END, b"", Qos::AtLeastOnce);
        for subscriber in subscribers {
            subscriber.run(restored[0].listener(0));
            assert!(subscriber.has_ended());
            for (publisher, due) in due.into_iter().enumerate() {
                let delivered = subscriber.delivered(&format!("load/{publisher}"));
                let is_complete = delivered.starts_with(&Vec::from_iter(0..due));
                let has_no_repeats = delivered.is_sorted_by(|one, next| one < next);
                assert!(
                    is_complete && has_no_repeats,
                    "{due} of p{publisher}: {delivered:?}"
                );
            }
        }
    }
}

#[test]
fn a_restored_broker_brings_its_data_into_a_new_cluster() {
    let single = Daemon::with("");
    succeed(&single, "POST", "users", &user("ada"));
    succeed(&single, "POST", "users", &user("bob"));
    let (mut client, _) = resume_with_will(&single, "ada", 0);
    client.subscribe("queued", Qos::AtLeastOnce);
    client.disconnect();
    let mut publisher = log_in(&single, "bob");
    publisher.publish("queued", b"1", Qos::AtLeastOnce);
    publisher.publish_retained("kept", b"2", Qos::AtLeastOnce);
    output(backup(&single, "backup"));
    let expect_data = |node: &Daemon| {
        let (mut client, is_present) = resume_with_will(node, "ada", 0);
        assert!(is_present);
        client.expect_message("queued", b"1");
        let mut client = log_in(node, "bob");
        client.subscribe("kept", Qos::AtLeastOnce);
        client.expect_message("kept", b"2");
    };

    let (first, port) = (restore(&single, &[]), free_port());
    let created = output(dunlin(&first, &["cluster", "init"]));
    let _first = Daemon::prepared(first, &node(port, ""));
    let join = format!(
        "cluster.join = [\"127.0.0.1:{port}\"]\ncluster.token = \"{}\"\n",
        token_in(&created)
    );
    expect_data(&Daemon::start(&node(0, &join)));

    let empty = || TempDir::new().expect("a directory");
    let nodes = start_with_secret(vec![empty(), empty(), restore(&single, &[])], "");
    assert!(nodes[2].has_logged("creating one on this node"));
    expect_data(&nodes[0]);
}

#[test]
fn a_node_with_a_part_accepts_no_clients_until_the_other_parts_are_ready() {
    let single = Daemon::with("");
    let clients = ["a", "b", "c", "d", "e", "f"];
    clients
        .iter()
        .for_each(|client| create_session(&single, client));
    output(backup(&single, "backup"));
    let (first, port) = (restore(&single, &["--part", "1/2"]), free_port());
    let created = output(dunlin(&first, &["cluster", "init"]));
    assert!(created.contains("with a restored part"), "{created}");
    let join = format!(
        "cluster.join = [\"127.0.0.1:{port}\"]\ncluster.token = \"{}\"\n",
        token_in(&created)
    );
    let mut waiting = Daemon::with("");
    waiting.crash();
    std::fs::remove_dir_all(waiting.file("dunlin-data")).expect("a directory");
    std::fs::rename(
        first.path().join("dunlin-data"),
        waiting.file("dunlin-data"),
    )
    .expect("a directory");
    waiting.configure(&node(port, ""));
    waiting.begin_again();
    waiting.expect_log("waiting for the nodes with the other parts of a backup, 1 of 2");
    assert_eq!(waiting.http("GET", "/readyz", "").0, 503);
    let _second = Daemon::prepared(restore(&single, &["--part", "2/2"]), &node(0, &join));
    waiting.expect_start();
    clients
        .iter()
        .for_each(|client| resume(&waiting, client).ping());
    assert!(!waiting.file("dunlin-data/restored-part").exists());
}

#[test]
fn a_backup_needs_every_store_and_includes_those_of_failover_instances() {
    let mut nodes = three_nodes_with("cluster.name = \"n{node}\"\ncluster.takeover = \"8s\"\n");
    create_session(&nodes[2], "client");
    expect_replicas(&nodes[0], 3);
    // The first store is larger than all buffers, so the backup has not reached the last one while nobody reads it.
    let (mut bulk, _) = crate::nodes::connect_persistent(&nodes[0], "bulk");
    bulk.subscribe("bulk", Qos::AtLeastOnce);
    bulk.disconnect();
    let mut publisher = nodes[0].client("publisher");
    (0..80).for_each(|_| publisher.publish("bulk", &[0; 200_000], Qos::AtLeastOnce));
    publisher.publish("t", b"1", Qos::ExactlyOnce);
    let mut saving = backup(&nodes[0], "-");
    let saving = saving.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut saving = saving.expect("it runs");
    let begun = saving
        .stdout
        .as_mut()
        .expect("it is piped")
        .read_exact(&mut [0]);
    begun.expect("the start of a backup");
    WAIT.until("a replica", || {
        own_status(&nodes[2])["replicas"][0].is_string()
    });
    nodes[2].crash();
    let failed = saving.wait_with_output().expect("a child");
    let said = String::from_utf8_lossy(&failed.stderr);
    assert!(
        !failed.status.success() && said.contains("cannot get the store of n2"),
        "{said}"
    );
    let said = Program::start(&mut backup(&nodes[0], "backup")).fail();
    assert!(
        said.contains("n2") && !nodes[0].file("backup").exists(),
        "{said}"
    );

    resume(&nodes[0], "client").lose();
    nodes[0]
        .client("publisher")
        .publish("t", b"2", Qos::ExactlyOnce);
    assert!(output(backup(&nodes[0], "backup")).contains("n2 beside"));
    let restored = Daemon::prepared(restore(&nodes[0], &[]), LISTENER);
    let mut client = resume(&restored, "client").completing_releases();
    client.expect_message("t", b"1");
    client.expect_message("t", b"2");
}
