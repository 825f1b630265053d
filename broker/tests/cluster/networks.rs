//! Network between test nodes that can be interrupted: network namespaces joined by a bridge.
//!
//! ```text
//!   the test, 10.0.0.254 ── bridge ── port0 ══ eth0, 10.0.0.1: a node
//!                              ├───── port1 ══ eth0, 10.0.0.2
//!                              └───── port2 ══ eth0, 10.0.0.3
//! ```
//!
//! The whole network is inside the network namespace of a test, and disappears with it.

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};

pub use dunlin_testkit::run_isolated;
use dunlin_testkit::{Daemon, binary};
use tempfile::TempDir;

use crate::nodes::{expect_voters, init_cluster};

/// Admin token, required for nodes that listen on other addresses than localhost.
pub const TOKEN: &str = "0123456789abcdef";

/// Network namespaces of three nodes.
pub struct Networks([Child; 3]);

impl Networks {
    pub fn new() -> Self {
        run("ip link set lo up");
        run("ip link add bridge type bridge");
        run("ip address add 10.0.0.254/24 dev bridge");
        run("ip link set bridge up");
        Networks([0, 1, 2].map(|place| {
            let mut keeper = Command::new("unshare")
                .args(["--net", "sh", "-c", "echo ready && exec cat"])
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .expect("unshare, of util-linux");
            let mut line = String::new();
            let said =
                BufReader::new(keeper.stdout.take().expect("it is piped")).read_line(&mut line);
            assert!(said.is_ok() && line == "ready\n", "no namespace: see above");
            let id = keeper.id();
            let there = format!("nsenter --net --target {id} ip");
            run(&format!(
                "ip link add port{place} type veth peer name eth0 netns {id}"
            ));
            run(&format!("ip link set port{place} master bridge up"));
            run(&format!(
                "{there} address add 10.0.0.{}/24 dev eth0",
                place + 1
            ));
            run(&format!("{there} link set eth0 up"));
            run(&format!("{there} link set lo up"));
            keeper
        }))
    }

    /// Starts a cluster with one node in each namespace.
    pub fn three(&self, settings: &str) -> [Daemon; 3] {
        let (directory, token) = init_cluster();
        let one = self.start(0, directory, settings);
        let join =
            format!("{settings}cluster.join = [\"10.0.0.1:7883\"]\ncluster.token = \"{token}\"\n");
        let directory = || TempDir::new().expect("a directory");
        let [two, three] = [1, 2].map(|place| self.start(place, directory(), &join));
        expect_voters(&one, 3);
        [one, two, three]
    }

    fn start(&self, place: usize, directory: TempDir, settings: &str) -> Daemon {
        let mut program = Command::new("nsenter");
        let keeper = self.0[place].id().to_string();
        program.args(["--net", "--target", &keeper, binary()]);
        let ip = format!("10.0.0.{}", place + 1);
        let toml = format!(
            "cluster.address = \"{ip}:7883\"\nadmin.address = \"{ip}:9001\"\nadmin.token = \"{TOKEN}\"\n\
             access.allow_anonymous = true\n{settings}\n[[listeners]]\naddress = \"{ip}:1883\"\n"
        );
        Daemon::within(program, directory, &toml)
    }
}

impl Drop for Networks {
    fn drop(&mut self) {
        for keeper in &mut self.0 {
            // The process that keeps the network namespace alive ends when its input is closed.
            drop(keeper.stdin.take());
            let _ = keeper.wait();
        }
    }
}

/// Blocks the traffic between this node and all others. The test still reaches every node.
pub fn isolate(place: usize) {
    let from = format!("iifname port{place}");
    let to = format!("oifname port{place}");
    drop_what_is([from, to]);
}

/// Blocks the traffic between two nodes.
pub fn partition(one: usize, other: usize) {
    let way = |from, to| format!("iifname port{from} oifname port{to}");
    drop_what_is([way(one, other), way(other, one)]);
}

fn drop_what_is(ways: [String; 2]) {
    run("nft add table bridge cut");
    run("nft add chain bridge cut forward { type filter hook forward priority 0; }");
    for way in ways {
        run(&format!("nft add rule bridge cut forward {way} drop"));
    }
}

/// Removes all network interruptions between the nodes.
pub fn heal() {
    run("nft delete table bridge cut");
}

pub fn run(command: &str) {
    let mut words = command.split(' ');
    let mut program = Command::new(words.next().expect("a program"));
    let status = program.args(words).status();
    let status = status.unwrap_or_else(|error| {
        panic!("{command}: {error}; run .ci/setup, which installs what tests need")
    });
    assert!(status.success(), "{command}: {status}");
}
