//! Nodes that restart with an intact log.

use super::*;

/// Size that the nodes assume for their last snapshot.
const SNAPSHOT_BYTES: usize = 60 << 20;

/// Starts one of three voters, with the log on `disk` if there is one.
fn start(node: NodeId, disk: &MemoryDisk) -> (NodeId, Consensus) {
    start_with_voters(node, disk, &[1, 2, 3])
}

/// Starts one of three nodes. A new log has these `voters`, and the other nodes as learners.
fn start_with_voters(node: NodeId, disk: &MemoryDisk, voters: &[u64]) -> (NodeId, Consensus) {
    let (log, mut restored) = open(disk);
    let is_new = restored.is_empty();
    if is_new {
        restored = RestoredRaftLog::bootstrap(node);
        let mut conf = restored.entries.conf.clone();
        conf.set_voters(voters.to_vec());
        conf.set_learners((1..=3).filter(|number| !voters.contains(number)).collect());
        restored.entries.conf = conf;
    }
    let mut consensus = Consensus::new(node, node.0.get(), restored, log).expect("a whole log");
    if is_new {
        let written = consensus
            .disk
            .snapshot(consensus.raw.store(), &ClusterState::default());
        written.expect("there is room");
    }
    consensus.disk.set_snapshot_bytes(SNAPSHOT_BYTES);
    (node, consensus)
}

fn commit_entries(voters: &mut Voters, count: usize) {
    let leader = voters.leader().expect("a leader");
    for _ in 0..count {
        assert!(voters.nodes[leader].1.propose(vec![0]));
    }
    voters.deliver(None);
}

#[test]
fn a_restarted_node_keeps_its_log_and_catches_up_without_a_snapshot() {
    let disks = [(); 3].map(|()| MemoryDisk::default());
    let nodes = (1..)
        .zip(&disks)
        .map(|(number, disk)| start(id(number), disk));
    let mut voters = Voters {
        nodes: nodes.collect(),
        handler: Outbox::default(),
    };
    voters.ticks_until_elected();
    commit_entries(&mut voters, 10);
    let follower = (voters.leader().expect("a leader") + 1) % 3;
    let (node, stopped) = voters.nodes.remove(follower);
    let saved = stopped.last_index();
    drop(stopped);
    for _ in 0..20 {
        commit_entries(&mut voters, 1_000);
    }

    voters.nodes.insert(follower, start(node, &disks[follower]));
    assert_eq!(voters.nodes[follower].1.last_index(), saved);
    // `Voters` delivers no snapshots, so only entries can bring the node up to date.
    for _ in 0..3 * HEARTBEAT_TICKS {
        voters
            .nodes
            .iter_mut()
            .for_each(|(_, consensus)| consensus.tick());
        voters.deliver(None);
    }
    let restarted = &voters.nodes[follower].1;
    assert_eq!(restarted.applied_index(), saved + 20_000);
    assert!(restarted.has_caught_up_since_start());
}

#[test]
fn new_voters_elect_a_leader_after_a_crash_without_the_first_one() {
    let disks = [(); 3].map(|()| MemoryDisk::default());
    let nodes = (1..)
        .zip(&disks)
        .map(|(number, disk)| start_with_voters(id(number), disk, &[1]));
    let mut voters = Voters {
        nodes: nodes.collect(),
        handler: Outbox::default(),
    };
    voters.ticks_until_elected();
    voters.nodes[0].1.change_members(&[id(2), id(3)], &[], &[]);
    voters.deliver(None);

    let survivors = [2, 3].map(|number| start(id(number), &disks[number as usize - 1].copy()));
    voters.nodes = survivors.into();
    voters.ticks_until_elected();
}
