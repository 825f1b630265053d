mod recovery;
mod restart;

use std::sync::Arc;

use dunlin_log::{MemoryDisk, Options};
use dunlin_meta::DecodeError;
use raft::eraftpb::SnapshotMetadata;

use super::*;
use crate::metadata::error::Unreadable;
use crate::testing::id;

const NODE: NodeId = NodeId(NonZeroU64::MIN);

/// Handler of an old version, which can only decode entries starting with 0.
#[derive(Default)]
struct OldHandler {
    state: ClusterState,
    applied: Vec<u64>,
}

impl ConsensusHandler for OldHandler {
    fn send(&mut self, _: NodeId, _: Outgoing) {}

    fn apply(&mut self, entry: Committed) -> Result<(), MetadataError> {
        let Committed::Proposal(index, bytes) = entry else {
            return Ok(());
        };
        if bytes[0] != 0 {
            return Err(MetadataError::Unreadable(Unreadable {
                part: format!("entry {index}"),
                cause: DecodeError("unknown kind of entry"),
                others: Vec::new(),
            }));
        }
        self.applied.push(index);
        Ok(())
    }

    fn leadership_confirmed(&mut self, _: u64) {}

    fn install_snapshot(&mut self, _: u64) -> Option<ClusterState> {
        None
    }

    fn state(&self) -> &ClusterState {
        &self.state
    }
}

fn open(disk: &MemoryDisk) -> (Log, RestoredRaftLog) {
    let options = Options {
        low_space_bytes: 0,
        ..Options::default()
    };
    restore(Arc::new(disk.clone()), options).expect("a whole log")
}

#[test]
fn an_unreadable_entry_is_not_skipped_after_a_restart() {
    let disk = MemoryDisk::default();
    let mut handler = OldHandler::default();
    let (log, _) = open(&disk);
    let mut consensus =
        Consensus::new(NODE, 0, RestoredRaftLog::bootstrap(NODE), log).expect("a new log");
    consensus.bootstrap().expect("there is room");
    consensus.run(&mut handler).expect("nothing is unreadable");
    for proposal in [0, 1, 0] {
        assert!(consensus.propose(vec![proposal]));
    }
    let mut stops = |consensus: &mut Consensus| {
        // The only voter becomes leader immediately.
        let _ = consensus.raw.campaign();
        let error = consensus.run(&mut handler);
        assert!(matches!(error, Err(MetadataError::Unreadable(_))));
        std::mem::take(&mut handler.applied)
    };
    let applied = stops(&mut consensus);
    assert_eq!(applied.len(), 1);
    for _ in 0..2 {
        drop(consensus);
        let (log, restored) = open(&disk);
        consensus = Consensus::new(NODE, 0, restored, log).expect("it was saved");
        assert_eq!(stops(&mut consensus), applied);
    }
}

#[test]
fn the_index_of_an_accepted_snapshot_is_returned() {
    let (log, restored) = open(&MemoryDisk::default());
    let own = NodeId(NonZeroU64::new(9).expect("not 0"));
    let mut consensus = Consensus::new(own, 0, restored, log).expect("a new log");
    let mut receive = |from: u64, term, index| {
        let mut metadata = SnapshotMetadata {
            index,
            term,
            ..SnapshotMetadata::default()
        };
        metadata.mut_conf_state().set_voters(vec![1, 2]);
        metadata.mut_conf_state().set_learners(vec![9]);
        let mut message = Message {
            term,
            ..Message::default()
        };
        message.set_msg_type(MessageType::MsgSnapshot);
        message.mut_snapshot().set_metadata(metadata);
        let from = NodeId(NonZeroU64::new(from).expect("not 0"));
        let bytes = message::encode(&message);
        let taken = consensus.receive_snapshot(from, &bytes);
        taken.expect("this version wrote it")
    };
    assert_eq!(receive(1, 3, 20), Some(20));
    // Raft refuses a snapshot of a former leader, and an outdated one of the current leader.
    assert_eq!(receive(2, 2, 15), None);
    assert_eq!(receive(1, 3, 10), None);
    assert_eq!(receive(1, 3, 30), Some(30));
}

/// Returns a node that has joined a cluster but has an empty log.
fn follower() -> Consensus {
    let (log, restored) = open(&MemoryDisk::default());
    Consensus::new(NODE, 0, restored, log).expect("a new log")
}

#[test]
fn a_log_without_confirmed_entries_starts_a_recovery() {
    let mut consensus = follower();
    let mut receive = |term, commit| {
        let mut heartbeat = Message {
            term,
            commit,
            ..Message::default()
        };
        heartbeat.set_msg_type(MessageType::MsgHeartbeat);
        let leader = NodeId(NonZeroU64::new(2).expect("not 0"));
        let received = consensus.receive(leader, &message::encode(&heartbeat));
        assert_eq!(received, Ok(Received::Handled));
        consensus.awaited_nodes().is_some()
    };
    assert!(!receive(2, 0));
    // Raft ignores heartbeats of former leaders.
    assert!(!receive(1, 7));
    assert!(receive(2, 7));
}

#[test]
fn a_leader_chooses_its_successor_itself() {
    let mut request = Message::default();
    request.set_msg_type(MessageType::MsgTransferLeader);
    let (request, other) = (message::encode(&request), NodeId(NonZeroU64::MAX));
    assert_eq!(follower().receive(other, &request), Ok(Received::Handled));
    let (log, _) = open(&MemoryDisk::default());
    let mut leader =
        Consensus::new(NODE, 0, RestoredRaftLog::bootstrap(NODE), log).expect("a new log");
    leader.bootstrap().expect("there is room");
    leader
        .run(&mut OldHandler::default())
        .expect("there is room");
    assert_eq!(
        leader.receive(other, &request),
        Ok(Received::TransferRequest)
    );
}

/// Raft instances whose messages arrive at once.
struct Voters {
    nodes: Vec<(NodeId, Consensus)>,
    handler: Outbox,
}

#[derive(Default)]
struct Outbox {
    state: ClusterState,
    messages: Vec<(NodeId, Vec<u8>)>,
}

impl ConsensusHandler for Outbox {
    fn send(&mut self, to: NodeId, outgoing: Outgoing) {
        let (Outgoing::Message(message) | Outgoing::Snapshot(message)) = outgoing;
        self.messages.push((to, message));
    }

    fn apply(&mut self, _: Committed) -> Result<(), MetadataError> {
        Ok(())
    }

    fn leadership_confirmed(&mut self, _: u64) {}

    fn install_snapshot(&mut self, _: u64) -> Option<ClusterState> {
        None
    }

    fn state(&self) -> &ClusterState {
        &self.state
    }
}

impl Voters {
    /// Starts voters and waits for their first leader.
    fn new(count: u64) -> Self {
        let start = |number| {
            let mut restored = RestoredRaftLog::bootstrap(id(number));
            let mut conf = restored.entries.conf.clone();
            conf.set_voters((1..=count).collect());
            restored.entries.conf = conf;
            let (log, _) = open(&MemoryDisk::default());
            let consensus = Consensus::new(id(number), 0, restored, log).expect("a new log");
            (id(number), consensus)
        };
        let mut voters = Voters {
            nodes: (1..=count).map(start).collect(),
            handler: Outbox::default(),
        };
        voters.ticks_until_elected();
        voters
    }

    /// Delivers messages until there are no more. Messages for the node `deaf` are lost.
    fn deliver(&mut self, deaf: Option<NodeId>) {
        loop {
            let mut sent = Vec::new();
            for (from, consensus) in &mut self.nodes {
                consensus.run(&mut self.handler).expect("there is room");
                consensus.compact(&self.handler).expect("there is room");
                sent.extend(self.handler.messages.drain(..).map(|it| (*from, it)));
            }
            if sent.is_empty() {
                return;
            }
            for (from, (to, message)) in sent {
                let receiver = self.nodes.iter_mut().find(|(node, _)| *node == to);
                if let Some((_, consensus)) = receiver.filter(|_| deaf != Some(to)) {
                    consensus.receive(from, &message).expect("a valid message");
                }
            }
        }
    }

    fn leader(&self) -> Option<usize> {
        self.nodes.iter().position(|(_, it)| it.is_leader())
    }

    fn ticks_until_elected(&mut self) -> usize {
        let elected = (0..100).find(|ticks| {
            if *ticks > 0 {
                self.nodes.iter_mut().for_each(|(_, it)| it.tick());
            }
            self.deliver(None);
            self.leader().is_some()
        });
        elected.expect("a majority is up")
    }

    /// Removes the leader after it has appended an entry that the voter at `behind` has missed.
    fn lose_leader(&mut self, behind: usize) -> NodeId {
        let leader = self.leader().expect("a leader");
        let behind = self.nodes[(leader + 1 + behind) % self.nodes.len()].0;
        assert!(self.nodes[leader].1.propose(vec![0]));
        self.deliver(Some(behind));
        self.nodes.remove(leader).0
    }
}

#[test]
fn a_lost_leader_is_replaced_in_one_election() {
    for (count, behind) in [(3, 0), (3, 1), (5, 0), (5, 1), (5, 2), (5, 3)] {
        let mut voters = Voters::new(count);
        let term = voters.nodes[0].1.term();
        voters.lose_leader(behind);
        let ticks = voters.ticks_until_elected();
        assert!((ELECTION_TICKS..=18).contains(&ticks), "{ticks} ticks");
        assert_eq!(voters.nodes[0].1.term(), term + 1);
    }
}

#[test]
fn a_leader_that_has_exited_is_replaced_at_once() {
    for (behind, first) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
        let mut voters = Voters::new(3);
        let leader = voters.lose_leader(behind);
        // The first voter that gets the notice may campaign before the other one has it.
        for at in [first, 1 - first] {
            voters.nodes[at].1.process_exited(leader);
            voters.deliver(None);
        }
        let ticks = voters.ticks_until_elected();
        assert!(ticks <= 4, "{ticks} ticks");
    }
}

#[test]
fn a_silent_leader_that_one_voter_suspects_is_replaced_in_half_the_time() {
    for suspicious in [0, 1] {
        let mut voters = Voters::new(3);
        let (leader, _) = voters.nodes.remove(voters.leader().expect("a leader"));
        voters.nodes[suspicious].1.suspect(leader);
        let ticks = voters.ticks_until_elected();
        assert!((6..=8).contains(&ticks), "{ticks} ticks");
    }
}

#[test]
fn a_suspected_leader_that_sends_heartbeats_stays() {
    let mut voters = Voters::new(3);
    let leader = voters.leader().expect("a leader");
    let (leader, term) = (voters.nodes[leader].0, voters.nodes[leader].1.term());
    for _ in 0..3 * ELECTION_TICKS {
        for (_, consensus) in &mut voters.nodes {
            consensus.suspect(leader);
            consensus.tick();
            assert_eq!((consensus.leader(), consensus.term()), (Some(leader), term));
        }
        voters.deliver(None);
    }
}

#[test]
fn the_exit_of_another_node_causes_no_election() {
    let mut voters = Voters::new(3);
    let leader = voters.leader().expect("a leader");
    let expected = (Some(voters.nodes[leader].0), voters.nodes[leader].1.term());
    let (exited, _) = voters.nodes.remove((leader + 1) % 3);
    for _ in 0..3 * ELECTION_TICKS {
        for (_, consensus) in &mut voters.nodes {
            consensus.process_exited(exited);
            consensus.tick();
            assert_eq!((consensus.leader(), consensus.term()), expected);
        }
        voters.deliver(None);
    }
}

/// Passes entries with these terms and one byte of data to a follower. They follow the entry `previous`, which is given
/// by its index and term. Returns the index that the follower confirms.
fn append(
    follower: &mut Consensus,
    term: u64,
    previous: (u64, u64),
    entries: &[(u64, u8)],
) -> Result<u64, Rejected> {
    let mut message = Message {
        term,
        index: previous.0,
        log_term: previous.1,
        commit: previous.0 + entries.len() as u64,
        ..Message::default()
    };
    message.set_msg_type(MessageType::MsgAppend);
    for (index, &(term, byte)) in (previous.0 + 1..).zip(entries) {
        message.mut_entries().push(Entry {
            index,
            term,
            data: vec![0, byte].into(),
            ..Entry::default()
        });
    }
    follower.receive(NodeId(NonZeroU64::MAX), &message::encode(&message))?;
    let confirmed = follower.raw.raft.msgs.last().expect("a response").index;
    let mut handler = OldHandler::default();
    follower.run(&mut handler).expect("there is room");
    Ok(confirmed)
}

#[test]
fn a_leader_without_the_committed_entries_of_a_node_is_detected() {
    let mut node = follower();
    assert_eq!(
        append(&mut node, 2, (0, 0), &[(1, 1), (2, 2), (2, 3)]),
        Ok(3)
    );
    // Repeated entries are confirmed only as far as they were compared.
    assert_eq!(append(&mut node, 2, (0, 0), &[(1, 1)]), Ok(1));
    // A later leader has continued after the first entry.
    assert_eq!(
        append(&mut node, 3, (1, 1), &[(3, 9)]),
        Err(Rejected::Diverged(3))
    );
    assert_eq!(
        append(&mut node, 3, (3, 3), &[]),
        Err(Rejected::Diverged(3))
    );
    // The other history has had a leader in the same term.
    assert_eq!(
        append(&mut node, 2, (1, 1), &[(2, 2), (2, 9)]),
        Err(Rejected::Diverged(2))
    );
    // A former leader may have had other entries that were never committed.
    assert_eq!(append(&mut node, 1, (1, 1), &[(1, 9)]), Ok(0));
    assert_eq!(append(&mut node, 3, (2, 2), &[(2, 3)]), Ok(3));
    assert_eq!(append(&mut node, 3, (3, 2), &[(3, 4)]), Ok(4));
}
