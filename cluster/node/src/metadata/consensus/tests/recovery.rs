//! Nodes that have lost their entries and votes.

use dunlin_log::OutdatedMark;

use super::*;

/// Starts a node with the first log entry only. The members after the voters are learners.
fn start(node: NodeId, voters: u64, members: u64, disk: &MemoryDisk) -> (NodeId, Consensus) {
    let mut restored = RestoredRaftLog::bootstrap(node);
    let mut conf = restored.entries.conf.clone();
    conf.set_voters((1..=voters).collect());
    conf.set_learners((voters + 1..=members).collect());
    restored.entries.conf = conf;
    let consensus = Consensus::new(node, node.0.get(), restored, open(disk).0);
    let mut consensus = consensus.expect("a new log");
    consensus.set_members((1..=members).map(id).collect());
    (node, consensus)
}

/// Returns a cluster whose first node is the leader.
fn cluster(voters: u64, members: u64) -> Voters {
    let start = |number| start(id(number), voters, members, &MemoryDisk::default());
    let mut cluster = Voters {
        nodes: (1..=members).map(start).collect(),
        handler: Outbox::default(),
    };
    cluster.nodes[0].1.raw.campaign().expect("a voter");
    run(&mut cluster, 5);
    assert_eq!(cluster.leader(), Some(0));
    cluster
}

/// Restarts a node with a log that has lost everything but its first entry.
fn forget(cluster: &mut Voters, place: usize) -> MemoryDisk {
    let (node, old) = &cluster.nodes[place];
    let voters = old.active_voters().len() as u64;
    let disk = MemoryDisk::default();
    cluster.nodes[place] = start(*node, voters, old.members.len() as u64, &disk);
    cluster.nodes[place].1.begin_recovery(RecoveryReason::Loss);
    disk
}

fn run(cluster: &mut Voters, ticks: usize) {
    for _ in 0..ticks {
        for place in 0..cluster.nodes.len() {
            cluster.nodes[place].1.tick();
            for (to, frame) in cluster.nodes[place].1.take_recovery_frames() {
                let Some((_, other)) = cluster.nodes.iter_mut().find(|(node, _)| *node == to)
                else {
                    continue;
                };
                if matches!(frame, ControlFrame::Campaign {}) {
                    other.campaign_as_learner();
                } else {
                    let status = other.log_status();
                    cluster.nodes[place].1.receive_log_status(to, status);
                }
            }
        }
        cluster.deliver(None);
    }
}

/// Commits an entry without the node `deaf`, and returns its index.
fn commit(cluster: &mut Voters, deaf: Option<NodeId>) -> u64 {
    assert!(cluster.nodes[0].1.propose(vec![7]));
    cluster.deliver(deaf);
    cluster.nodes[0].1.raw.raft.raft_log.committed
}

fn expect_recovery(cluster: &mut Voters, index: u64) {
    run(cluster, 100);
    for (node, consensus) in &cluster.nodes {
        assert!(consensus.has_caught_up_since_start(), "{node}");
        assert_eq!(consensus.awaited_nodes(), None, "{node}");
        let entry = consensus.raw.store().entry(index).expect("an entry");
        assert_eq!(*entry.data, [7], "{node}");
    }
}

#[test]
fn a_follower_recovers_without_an_election() {
    for knows_of_loss in [true, false] {
        let mut cluster = cluster(5, 5);
        cluster.nodes.pop();
        let index = commit(&mut cluster, None);
        let term = cluster.nodes[0].1.term();
        forget(&mut cluster, 1);
        cluster.nodes[1].1.recovery.take_if(|_| !knows_of_loss);
        expect_recovery(&mut cluster, index);
        assert_eq!(cluster.nodes[0].1.term(), term);
    }
}

#[test]
fn no_leader_is_elected_without_the_last_copy_of_an_entry() {
    let mut cluster = cluster(3, 3);
    let index = commit(&mut cluster, Some(id(3)));
    let disk = forget(&mut cluster, 1);
    let holder = cluster.nodes.remove(0);
    run(&mut cluster, 200);
    assert_eq!(cluster.leader(), None);
    assert_eq!(cluster.nodes[0].1.awaited_nodes(), Some(vec![id(1)]));
    assert!(OutdatedMark(&disk).exists().expect("a disk"));
    cluster.nodes.push(holder);
    expect_recovery(&mut cluster, index);
    assert!(!OutdatedMark(&disk).exists().expect("a disk"));
}

#[test]
fn a_replaced_leader_gets_no_majority_from_a_node_that_forgot_the_election() {
    let mut cluster = cluster(3, 3);
    let replaced = cluster.nodes.remove(0);
    let committed = replaced.1.raw.raft.raft_log.committed;
    cluster.ticks_until_elected();
    cluster.nodes[0] = replaced;
    forget(&mut cluster, 1);
    commit(&mut cluster, None);
    run(&mut cluster, 100);
    assert_eq!(cluster.nodes[0].1.raw.raft.raft_log.committed, committed);
}

#[test]
fn the_best_log_wins_if_all_are_in_doubt() {
    for (voters, members) in [(1, 1), (1, 2), (2, 2), (3, 3), (5, 5)] {
        let mut cluster = cluster(voters, members);
        let index = commit(&mut cluster, None);
        let last = cluster.nodes.len() - 1;
        for place in 0..last {
            forget(&mut cluster, place);
        }
        cluster.nodes[last].1.begin_recovery(RecoveryReason::Loss);
        expect_recovery(&mut cluster, index);
        assert!(
            cluster
                .leader()
                .is_some_and(|place| place < voters as usize)
        );
    }
}

#[test]
fn a_majority_with_torn_writes_elects_a_leader() {
    let mut cluster = cluster(3, 3);
    let index = commit(&mut cluster, None);
    cluster.nodes.remove(0);
    for (_, consensus) in &mut cluster.nodes {
        consensus.begin_recovery(RecoveryReason::TornWrite);
    }
    expect_recovery(&mut cluster, index);
}

#[test]
fn a_leader_that_ignores_retractions_is_replaced() {
    let mut cluster = cluster(3, 3);
    let raft = &mut cluster.nodes[1].1.raw.raft;
    let mut heartbeat = Message {
        term: raft.term,
        commit: 100,
        ..Message::default()
    };
    heartbeat.set_msg_type(MessageType::MsgHeartbeat);
    let mut check = HeartbeatCheck::default();
    for _ in 0..100 {
        check.limit_commit_index(raft, &mut heartbeat.clone());
        check.tick();
    }
    assert_eq!(raft.term, heartbeat.term + 1);
}
