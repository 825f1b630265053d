//! Tests of failure detection in an idle cluster. The clients of a run are too active for its nodes to become quiet.

use std::time::Duration;

use dunlin_meta::NodeId;
use dunlin_node::Metadata;

use super::{Cluster, SimulatedNode};
use crate::environment::{Environment, Settings};
use crate::features::Features;
use crate::incidents::NodeIndex;
use crate::network::NetworkConditions;
use crate::process::Process;
use crate::rng::Rng;

const NODES: usize = 3;
/// Interval at which the processes run. It is short, so that they meet their deadlines as real threads would.
const STEP: Duration = Duration::from_millis(5);
/// Time limit for each wait.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Shortest lease with which a node becomes quiet.
const MIN_LEASE: Duration = Duration::from_secs(5);
/// Tolerated difference between two clusters, in which the crash has different distances to a heartbeat and to a tick.
const MAX_DIFFERENCE: Duration = Duration::from_millis(500);

#[test]
fn an_idle_cluster_detects_the_loss_of_its_leader_as_fast_as_a_busy_one() {
    compare_detection(Victim::Leader);
}

#[test]
fn an_idle_cluster_detects_the_loss_of_a_follower_as_fast_as_a_busy_one() {
    compare_detection(Victim::Follower);
}

#[derive(Clone, Copy)]
enum Victim {
    Leader,
    Follower,
}

/// Times from a power failure until the reactions of the other nodes.
#[derive(Debug)]
struct Detection {
    has_leader: Duration,
    is_marked_down: Duration,
}

/// Cluster without clients.
struct TestCluster {
    cluster: Cluster,
    /// Whether the processes have activity in each step.
    is_busy: bool,
}

fn compare_detection(victim: Victim) {
    // The seed chooses the leases.
    let mut clusters = (0..32).map(|seed| (seed, TestCluster::start(seed)));
    let found = clusters.find(|(_, test)| has_long_leases(&test.cluster));
    let (seed, mut idle) = found.expect("a seed with long leases");
    idle.run_until("all nodes are quiet", |cluster| {
        metadata_logs(cluster).all(Metadata::postpones_ticks)
    });
    let crash_at = idle.cluster.now + Duration::from_secs(1);
    let idle = idle.cut_power(victim);

    let mut busy = TestCluster::start(seed);
    busy.is_busy = true;
    busy.run_until("the crash is due", |cluster| cluster.now >= crash_at);
    assert!(!metadata_logs(&busy.cluster).any(Metadata::postpones_ticks));
    let busy = busy.cut_power(victim);
    assert!(
        idle.has_leader.abs_diff(busy.has_leader) <= MAX_DIFFERENCE
            && idle.is_marked_down.abs_diff(busy.is_marked_down) <= MAX_DIFFERENCE,
        "seed {seed}: idle {idle:?}, busy {busy:?}"
    );
}

impl TestCluster {
    /// Starts a cluster, and waits until all nodes are ready and vote.
    fn start(seed: u64) -> Self {
        let mut settings = Settings::random(&mut Rng::new(seed), Features::default());
        settings.replication.copies = 2;
        settings.replication.min_copies = Some(1);
        let conditions = NetworkConditions {
            delay: Duration::from_micros(50),
            max_frames_in_flight: 10_000,
            bulk_bytes_per_second: 1 << 30,
            message_bytes_per_second: None,
        };
        let mut cluster = Cluster::new(NODES, Environment::new(seed, settings, conditions, None));
        cluster.bootstrap().expect("the first node starts");
        let mut test = TestCluster {
            cluster,
            is_busy: false,
        };
        test.run_until("the first node is ready", |cluster| is_ready(cluster, 0));
        for index in 1..NODES {
            test.cluster.join(index, 0);
            test.run_until("a new node is ready", |cluster| is_ready(cluster, index));
        }
        test.run_until("all nodes vote", |cluster| {
            cluster.voters().is_some_and(|voters| voters.len() == NODES)
        });
        // The last node may not have announced its lease yet.
        let end = test.cluster.now + Duration::from_secs(1);
        test.run_until("a second has passed", |cluster| cluster.now >= end);
        test
    }

    /// Cuts the power of a machine, so that only timeouts can reveal its loss.
    fn cut_power(mut self, victim: Victim) -> Detection {
        let leader = leader_index(&self.cluster).expect("a leader");
        let index = match victim {
            Victim::Leader => leader,
            Victim::Follower => (leader + 1) % NODES,
        };
        let start = self.cluster.now;
        self.cluster.cut_power(index);
        self.run_until("a running node leads", |cluster| {
            leader_index(cluster).is_some_and(|leader| leader != index)
        });
        let has_leader = self.cluster.now - start;
        self.run_until("the node is marked as down", |cluster| {
            cluster.nodes[index].is_marked_down
        });
        let marked = self.cluster.nodes.iter().filter(|node| node.is_marked_down);
        assert_eq!(marked.count(), 1);
        Detection {
            has_leader,
            is_marked_down: self.cluster.now - start,
        }
    }

    fn run_until(&mut self, what: &str, is_done: impl Fn(&Cluster) -> bool) {
        let cluster = &mut self.cluster;
        let deadline = cluster.now + TIMEOUT;
        while !is_done(cluster) {
            assert!(cluster.now < deadline, "timeout while waiting until {what}");
            let end = cluster.now + STEP;
            for node in &mut cluster.nodes {
                node.next_tick = end;
                if self.is_busy
                    && let Some(process) = node.running()
                {
                    process.node.ticks().note_activity();
                }
            }
            while cluster.step(end).expect("no node fails") {}
        }
    }
}

/// Returns the metadata logs of the running nodes.
fn metadata_logs(cluster: &Cluster) -> impl Iterator<Item = &Metadata> {
    let nodes = cluster.regular_nodes().iter();
    let processes = nodes.filter_map(SimulatedNode::running);
    processes.filter_map(Process::metadata)
}

/// Returns the leader, if all running nodes agree on it.
fn leader_index(cluster: &Cluster) -> Option<NodeIndex> {
    let mut leaders = metadata_logs(cluster).map(Metadata::leader);
    let leader: NodeId = leaders.next()??;
    if leaders.all(|other| other == Some(leader)) {
        cluster.index_of(leader)
    } else {
        None
    }
}

fn is_ready(cluster: &Cluster, index: NodeIndex) -> bool {
    cluster.nodes[index]
        .running()
        .is_some_and(Process::is_ready)
}

fn has_long_leases(cluster: &Cluster) -> bool {
    let state = cluster.state().expect("the cluster has started");
    let mut nodes = cluster.nodes.iter();
    nodes.all(|node| state.lease(node.id()) >= MIN_LEASE)
}
