//! Tests of the encoding of Raft messages and log records.

use std::sync::Arc;

use dunlin_log::{Log, MemoryDisk, Options, Urgency};
use dunlin_meta::wire::DecodeError;
use dunlin_meta::{ClusterIdentity, ClusterState, NodeId, NodeInfo, Proposal, Versions};
use protobuf::ProtobufEnum;
use raft::eraftpb::{ConfChangeTransition, SnapshotMetadata};

use super::disk::LogFiles;
use super::message::{decode, encode};
use super::*;
use crate::formats::golden::{expect_numbers, golden};

/// Returns two log entries: one with a proposal, and one that changes the voters.
fn entries() -> Vec<Entry> {
    let mut change = ConfChangeV2::default();
    change.set_transition(ConfChangeTransition::Explicit);
    for (node, kind) in [
        (1, ConfChangeType::AddNode),
        (2, ConfChangeType::RemoveNode),
        (3, ConfChangeType::AddLearnerNode),
    ] {
        let mut single = ConfChangeSingle::default();
        single.set_change_type(kind);
        single.node_id = node;
        change.mut_changes().push(single);
    }
    let mut members = Entry {
        term: 4,
        index: 301,
        data: change.write_to_bytes().expect("a change").into(),
        ..Entry::default()
    };
    members.set_entry_type(EntryType::EntryConfChangeV2);
    let proposal = Entry {
        term: 4,
        index: 300,
        data: vec![7, 8].into(),
        ..Entry::default()
    };
    vec![proposal, members]
}

/// Encoding of [`entries`]: number of entries, then term, index, variant and content of each.
const ENTRIES: &str = "02  04 ac 02 00 02 07 08  04 ad 02 01 02 03 00 01 01 02 02 03";

fn metadata() -> SnapshotMetadata {
    let mut metadata = SnapshotMetadata {
        index: 300,
        term: 4,
        ..SnapshotMetadata::default()
    };
    let conf = metadata.mut_conf_state();
    conf.set_voters(vec![1, 2]);
    conf.set_learners(vec![3]);
    conf.set_voters_outgoing(vec![4]);
    conf.set_learners_next(vec![5]);
    conf.auto_leave = true;
    metadata
}

/// Encoding of [`metadata`]: index, term, four lists of nodes, and whether the configuration change
/// completes automatically.
const METADATA: &str = "ac 02 04  02 01 02  01 03  01 04  01 05  01";

/// Number of each type of Raft message in the encoding.
const KINDS: [(MessageType, u8); 19] = [
    (MessageType::MsgHup, 0),
    (MessageType::MsgBeat, 1),
    (MessageType::MsgPropose, 2),
    (MessageType::MsgAppend, 3),
    (MessageType::MsgAppendResponse, 4),
    (MessageType::MsgRequestVote, 5),
    (MessageType::MsgRequestVoteResponse, 6),
    (MessageType::MsgSnapshot, 7),
    (MessageType::MsgHeartbeat, 8),
    (MessageType::MsgHeartbeatResponse, 9),
    (MessageType::MsgUnreachable, 10),
    (MessageType::MsgSnapStatus, 11),
    (MessageType::MsgCheckQuorum, 12),
    (MessageType::MsgTransferLeader, 13),
    (MessageType::MsgTimeoutNow, 14),
    (MessageType::MsgReadIndex, 15),
    (MessageType::MsgReadIndexResp, 16),
    (MessageType::MsgRequestPreVote, 17),
    (MessageType::MsgRequestPreVoteResponse, 18),
];

#[test]
fn raft_messages_have_the_bytes_of_version_1() {
    assert_eq!(KINDS.map(|(kind, _)| kind), MessageType::values());
    let from = NodeId(std::num::NonZeroU64::MIN);
    for (kind, number) in KINDS {
        let mut message = Message {
            from: 1,
            to: 2,
            term: 300,
            log_term: 4,
            index: 5,
            commit: 6,
            commit_term: 7,
            request_snapshot: 8,
            reject_hint: 9,
            priority: 10,
            reject: true,
            context: vec![1, 2].into(),
            ..Message::default()
        };
        message.set_msg_type(kind);
        message.set_entries(entries().into());
        let mut written = format!("{number:02x} ac 02 04 05 06 07 08 09 0a 01 02 01 02  {ENTRIES}");
        if kind == MessageType::MsgSnapshot {
            message.mut_snapshot().set_metadata(metadata());
            written = format!("{written}  {METADATA}");
        }
        assert_eq!(encode(&message), golden(&written), "{kind:?}");
        assert_eq!(decode(from, 2, &golden(&written)), Ok(message));
    }
}

/// Returns the state of a cluster with one member.
fn state() -> ClusterState {
    let first_node = NodeInfo {
        id: NodeId(std::num::NonZeroU64::MIN),
        name: "one".into(),
        addresses: Vec::new(),
        zone: String::new(),
        versions: Versions {
            oldest: 1,
            newest: 1,
        },
    };
    let cluster = ClusterIdentity {
        id: 1,
        client_id_key: [2; 16],
    };
    let mut state = ClusterState::default();
    let bootstrapped = state.apply(
        2,
        Proposal::Bootstrap {
            cluster,
            first_node,
        },
    );
    bootstrapped.expect("the first entry");
    state
}

#[test]
fn the_metadata_log_has_the_bytes_of_version_1() {
    let files = MemoryDisk::default();
    let open = |each: &mut dyn FnMut(&[u8])| {
        let read = &mut |_, record: &[u8]| {
            each(record);
            Ok(())
        };
        Log::open(
            Arc::new(files.clone()),
            Options::default(),
            read,
            &mut |_| (),
        )
        .expect("a log")
    };
    let mut disk = LogFiles::new(open(&mut |_| ()), 0).expect("a disk");
    let mut hard_state = raft::eraftpb::HardState::default();
    (hard_state.term, hard_state.vote, hard_state.commit) = (4, 1, 300);
    disk.write(&hard_state, &entries(), true).expect("room");
    let bootstrapped = Entries::bootstrap(1);
    disk.snapshot(&bootstrapped, &state()).expect("room");
    drop(disk);

    let mut records = Vec::new();
    drop(open(&mut |record| records.push(record.to_vec())));
    let chunk = "01 00  01 02 01 00x15 02x16 01 03 01  02 01 'one' 00 00 01 01 01 01 00 00 00 00 00  05 01 01 00 00 00  08";
    let expected = [
        // Record with term, vote and commit index, followed by the entries.
        format!("01  04 01 ac 02  {ENTRIES}"),
        // Start of a snapshot: index 1 of term 1, with node 1 as the only voter.
        "02  01 01  01 01  00 00 00 00".to_owned(),
        // Chunk of the snapshot: its length and content.
        format!("03 {:02x}  {chunk}", golden(chunk).len()),
        "04".to_owned(),
        // Term, vote and commit index after the snapshot, without entries.
        "01  01 00 01  00".to_owned(),
    ];
    assert_eq!(records, expected.map(|written| golden(&written)));

    let (_, restored) = restore(Arc::new(files), Options::default()).expect("a log");
    assert_eq!(restored.entries.snapshot_index(), 1);
    assert_eq!(restored.entries.hard_state.term, 1);
}

#[test]
fn each_kind_of_record_has_expected_bytes() {
    expect_numbers(vec![1, 2, 3, 4], |kind| {
        let files = Arc::new(MemoryDisk::default());
        let (log, _) = restore(files.clone(), Options::default()).expect("an empty log");
        log.append(&[kind], Urgency::Now);
        assert!(log.commit().expect("memory"));
        drop(log);
        let opened = restore(files, Options::default()).map(drop);
        let is_unknown = |why: String| why.contains("unknown kind of record");
        if opened.is_err_and(|error| is_unknown(error.to_string())) {
            Err(DecodeError("unknown kind of record"))
        } else {
            Ok(())
        }
    });
}
