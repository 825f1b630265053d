//! Nodes that crash, pause or lose their network, one after another, while clients publish and subscribe at all nodes.
//!
//! To test 20 faults of each kind, with pauses and network failures of 30 seconds: `DUNLIN_TEST_SCALE=20 cargo test
//! --release -p dunlin --test cluster failures -- --nocapture`

use std::time::Duration;

use dunlin_testkit::{Daemon, scaled};
use rustix::process::Signal;

use crate::load::{Load, NodeIndex, Round, lock_load};
use crate::networks::{self, Networks};
use crate::nodes::{own_status, three_nodes_with};

/// Broker settings with queues that hold all messages of a test. Clients that do not connect through a loopback address
/// are banned if more than 20 of their connections break within a minute.
pub const SETTINGS: &str = "sys.interval = \"0s\"\nbans.connects = 20\n\
    limits.queued_messages = \"unlimited\"\nlimits.queued_bytes = \"unlimited\"\n";

/// Time after which other nodes treat an unreachable node as failed.
const LEASE: Duration = Duration::from_secs(5);

/// A kind of node failure.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// The node is killed with SIGKILL, and started again.
    Crash,
    /// The node is paused with SIGSTOP, and continued with SIGCONT.
    Pause,
    /// The node cannot communicate with any other node.
    Isolation,
}

impl Fault {
    pub fn begin(self, node: &mut Daemon, place: NodeIndex) {
        match self {
            Fault::Crash => node.crash(),
            Fault::Pause => node.signal(Signal::STOP),
            Fault::Isolation => networks::isolate(place),
        }
    }

    pub fn end(self, node: &mut Daemon) {
        match self {
            Fault::Crash => node.start_again(),
            Fault::Pause => node.signal(Signal::CONT),
            Fault::Isolation => networks::heal(),
        }
    }
}

/// Lets one node of a cluster fail in each round, in the first one the Raft leader, and checks that clients lose no
/// messages.
fn play(mut nodes: [Daemon; 3], fault: Fault) {
    // The fault lasts longer than [`LEASE`], to include messages that a former Raft leader sends after it was replaced.
    let lasts = match fault {
        Fault::Crash => 11,
        _ if scaled(1) == 1 => 11,
        _ => 30,
    };
    let lasts = Duration::from_secs(lasts);
    let load = Load::new(nodes.each_ref().map(|node| node.listener(0)));
    let mut rounds = Vec::new();
    let sum = load.run(|| {
        for number in 0..scaled(1) {
            let leader = nodes.iter().position(|it| own_status(it)["leader"] == true);
            let leader = leader.expect("one leads");
            let place = (leader + number % 3) % 3;
            let round = load.fail_node(place, lasts, &mut nodes[place], fault);
            println!("{fault:?}, leader: {}: {round:?}", place == leader);
            rounds.push(round);
        }
    });
    println!(
        "{} x {fault:?}: {sum:?}\n{}",
        rounds.len(),
        Figures(&rounds)
    );
    let broken = (sum.lost, sum.duplicated, sum.out_of_order, sum.closed);
    assert_eq!(broken, (0, 0, 0, 0), "{sum:?}");
    // Other nodes must not wait for [`LEASE`], after which the node counts as failed, before they acknowledge messages.
    assert!(rounds.iter().all(|it| it.slowest_acknowledgement < LEASE));
}

/// Statistics about the effect of node faults on clients, for display.
struct Figures<'a>(&'a [Round]);

impl std::fmt::Display for Figures<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let of = |name: &str, mut all: Vec<Duration>, f: &mut std::fmt::Formatter<'_>| {
            all.sort_unstable();
            let (median, longest) = (all[all.len() / 2], all[all.len() - 1]);
            writeln!(f, "{name}: median {median:.1?}, longest {longest:.1?}")
        };
        let rounds = || self.0.iter();
        of(
            "longest acknowledgement elsewhere",
            rounds().map(|it| it.slowest_acknowledgement).collect(),
            f,
        )?;
        of(
            "clients served elsewhere",
            rounds().flat_map(|it| it.failover_times.clone()).collect(),
            f,
        )?;
        of(
            "all well again",
            rounds().map(|it| it.recovery_time).collect(),
            f,
        )
    }
}

#[test]
fn crashed_nodes() {
    let _alone = lock_load();
    play(three_nodes_with(SETTINGS), Fault::Crash);
}

#[test]
fn paused_nodes() {
    let _alone = lock_load();
    // If a pause lasts longer than 20 seconds, as in longer test runs, another node takes over the sessions of the
    // paused node. After the pause, the node restarts itself at the same address.
    networks::run_isolated("failures::paused_nodes", || {
        let networks = Networks::new();
        play(networks.three(SETTINGS), Fault::Pause);
    });
}

#[test]
fn isolated_nodes() {
    let _alone = lock_load();
    networks::run_isolated("failures::isolated_nodes", || {
        let networks = Networks::new();
        play(networks.three(SETTINGS), Fault::Isolation);
    });
}
