//! Nodes on one machine without a configured `cluster.address`.

use crate::daemon::{Daemon, LISTENER};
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
