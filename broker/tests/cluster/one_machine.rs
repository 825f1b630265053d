//! Nodes on one machine without a configured `cluster.address` or `admin.address`.

use std::path::Path;
use std::process::Command;

use dunlin_testkit::{Daemon, LISTENER, binary};

use crate::networks::{run, run_isolated};
use crate::nodes::{cluster_address, cluster_command, expect_voters, init_cluster};

fn port(node: &Daemon) -> String {
    let address = cluster_address(node);
    address.rsplit(':').next().expect("a port").to_owned()
}

#[test]
fn nodes_that_start_at_the_same_time_find_each_other_again() {
    let (directory, token) = init_cluster();
    let one = Daemon::prepared(directory, LISTENER);
    let join = format!(
        "cluster.join = [\"127.0.0.1:{}\"]\ncluster.token = \"{token}\"\n",
        port(&one)
    );
    let mut nodes = [one, Daemon::with(&join), Daemon::with(&join)];
    expect_voters(&nodes[0], 3);
    let ports = [port(&nodes[1]), port(&nodes[2])];

    nodes.iter_mut().for_each(Daemon::crash);
    nodes.iter_mut().rev().for_each(Daemon::launch_again);
    nodes.iter_mut().for_each(Daemon::expect_start);
    assert_eq!([port(&nodes[1]), port(&nodes[2])], ports);
    let output = cluster_command(&nodes[0], &["voters", "3"]);
    assert!(output.starts_with("Number of voters set to 3."), "{output}");
}

/// Runs in its own network, because the commands use the default ports.
#[test]
fn the_cluster_of_the_manual_answers_without_its_first_node() {
    run_isolated(
        "one_machine::the_cluster_of_the_manual_answers_without_its_first_node",
        || {
            run("ip link set lo up");
            let commands = include_str!("../../docs/start/cluster.md")
                .split("```")
                .nth(1)
                .and_then(|block| block.strip_prefix("sh"));
            let script = format!(
                "trap 'kill -KILL $(jobs -p)' EXIT\n{}\nkill -KILL %1\nwait %1 || true\n\
             dunlin cluster status > after\nif dunlin ready; then exit 1; fi",
                commands.expect("commands")
            );
            let directory = tempfile::tempdir().expect("a directory");
            let binaries = Path::new(binary()).parent().expect("a directory").display();
            let path = format!("{binaries}:{}", std::env::var("PATH").expect("a path"));
            let mut shell = Command::new("bash");
            shell
                .args(["-ec", &script])
                .env("PATH", path)
                .current_dir(&directory);
            assert!(shell.status().expect("bash").success());
            let status = std::fs::read_to_string(directory.path().join("after")).expect("a file");
            for name in ["-one ", "-two ", "-three "] {
                assert!(status.contains(name), "{status}");
            }
        },
    );
}
