//! Encoding of Raft messages and entries, version 1. The `protobuf` parser never handles data from
//! other nodes (RUSTSEC-2024-0437).

use std::num::NonZeroU64;

use dunlin_meta::NodeId;
use dunlin_meta::wire::{DecodeError, Reader, Wire, put_bytes};
use protobuf::{Message as _, ProtobufEnum};
use raft::eraftpb::{
    ConfChangeSingle, ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState, Entry,
    EntryType, HardState, Message, MessageType, SnapshotMetadata,
};

/// Reason why a Raft message from another node was not handled.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Rejected {
    /// This version cannot decode the message. Raft tolerates lost messages.
    Message(DecodeError),
    /// This version cannot decode an entry in the message, so this node cannot follow the metadata
    /// log any further.
    Entries(DecodeError),
    /// The log of the leader with this term contradicts entries that this node has committed.
    Diverged(u64),
}

impl From<DecodeError> for Rejected {
    fn from(cause: DecodeError) -> Self {
        Rejected::Message(cause)
    }
}

/// Maximum number of log entries in a Raft message or in a record on disk. More are a decoding
/// error.
const MAX_ENTRIES: u64 = 1 << 20;

/// Encodes a Raft message without sender and receiver, which the link between the nodes determines.
pub(crate) fn encode(message: &Message) -> Vec<u8> {
    let mut out = vec![message.get_msg_type().value() as u8];
    let numbers = [
        message.term,
        message.log_term,
        message.index,
        message.commit,
        message.commit_term,
        message.request_snapshot,
        message.reject_hint,
        message.priority as u64,
    ];
    numbers.iter().for_each(|number| number.put(&mut out));
    out.push(message.reject.into());
    put_bytes(&message.context, &mut out);
    put_entries(&message.entries, &mut out);
    if message.get_msg_type() == MessageType::MsgSnapshot {
        put_metadata(message.get_snapshot().get_metadata(), &mut out);
    }
    out
}

pub(crate) fn decode(from: NodeId, to: u64, bytes: &[u8]) -> Result<Message, Rejected> {
    let mut input = Reader(bytes);
    let kind = MessageType::from_i32(input.byte()?.into());
    let mut message = Message::default();
    message.set_msg_type(kind.ok_or(DecodeError("unknown Raft message"))?);
    message.from = from.0.get();
    message.to = to;
    message.term = input.read()?;
    message.log_term = input.read()?;
    message.index = input.read()?;
    message.commit = input.read()?;
    message.commit_term = input.read()?;
    message.request_snapshot = input.read()?;
    message.reject_hint = input.read()?;
    message.priority = input.read::<u64>()? as i64;
    message.reject = input.byte()? != 0;
    message.context = input.bytes()?.to_vec().into();
    let entries = read_entries(&mut input).map_err(Rejected::Entries)?;
    message.set_entries(entries.into());
    if message.get_msg_type() == MessageType::MsgSnapshot {
        message
            .mut_snapshot()
            .set_metadata(read_metadata(&mut input)?);
    }
    Ok(message)
}

pub(super) fn put_entries(entries: &[Entry], out: &mut Vec<u8>) {
    (entries.len() as u64).put(out);
    for entry in entries {
        entry.term.put(out);
        entry.index.put(out);
        match entry.get_entry_type() {
            EntryType::EntryNormal => {
                out.push(0);
                put_bytes(&entry.data, out);
            }
            EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                out.push(1);
                put_change(&entry.data, out);
            }
        }
    }
}

pub(super) fn read_entries(input: &mut Reader<'_>) -> Result<Vec<Entry>, DecodeError> {
    let count: u64 = input.read()?;
    if count > MAX_ENTRIES {
        return Err(DecodeError("too many entries"));
    }
    (0..count).map(|_| read_entry(input)).collect()
}

fn read_entry(input: &mut Reader<'_>) -> Result<Entry, DecodeError> {
    let mut entry = Entry {
        term: input.read()?,
        index: input.read()?,
        ..Entry::default()
    };
    match input.byte()? {
        0 => entry.data = input.bytes()?.to_vec().into(),
        1 => {
            entry.set_entry_type(EntryType::EntryConfChangeV2);
            let change = read_change(input)?.write_to_bytes();
            entry.data = change
                .map_err(|_| DecodeError("invalid change of members"))?
                .into();
        }
        _ => return Err(DecodeError("unknown kind of entry")),
    }
    Ok(entry)
}

/// Encodes a change of voters. `data` contains the change as protobuf, written by this node's Raft
/// instance or by [`read_entry`].
fn put_change(data: &[u8], out: &mut Vec<u8>) {
    let change = ConfChangeV2::parse_from_bytes(data).unwrap_or_default();
    out.push(change.get_transition().value() as u8);
    (change.get_changes().len() as u64).put(out);
    for single in change.get_changes() {
        out.push(single.get_change_type().value() as u8);
        single.node_id.put(out);
    }
}

fn read_change(input: &mut Reader<'_>) -> Result<ConfChangeV2, DecodeError> {
    let mut change = ConfChangeV2::default();
    let transition = ConfChangeTransition::from_i32(input.byte()?.into());
    change.set_transition(transition.ok_or(DecodeError("unknown transition"))?);
    for _ in 0..input.read::<u64>()? {
        let mut single = ConfChangeSingle::default();
        let kind = ConfChangeType::from_i32(input.byte()?.into());
        single.set_change_type(kind.ok_or(DecodeError("unknown change of members"))?);
        single.node_id = input.read()?;
        change.mut_changes().push(single);
    }
    Ok(change)
}

pub(super) fn put_metadata(metadata: &SnapshotMetadata, out: &mut Vec<u8>) {
    metadata.index.put(out);
    metadata.term.put(out);
    let conf = metadata.get_conf_state();
    let lists = [
        conf.get_voters(),
        conf.get_learners(),
        conf.get_voters_outgoing(),
        conf.get_learners_next(),
    ];
    lists.iter().for_each(|nodes| nodes.to_vec().put(out));
    out.push(conf.auto_leave.into());
}

pub(super) fn read_metadata(input: &mut Reader<'_>) -> Result<SnapshotMetadata, DecodeError> {
    let mut metadata = SnapshotMetadata {
        index: input.read()?,
        term: input.read()?,
        ..SnapshotMetadata::default()
    };
    let mut conf = ConfState::default();
    conf.set_voters(input.read::<Vec<u64>>()?);
    conf.set_learners(input.read::<Vec<u64>>()?);
    conf.set_voters_outgoing(input.read::<Vec<u64>>()?);
    conf.set_learners_next(input.read::<Vec<u64>>()?);
    conf.auto_leave = input.byte()? != 0;
    metadata.set_conf_state(conf);
    Ok(metadata)
}

pub(super) fn put_hard_state(hard_state: &HardState, out: &mut Vec<u8>) {
    [hard_state.term, hard_state.vote, hard_state.commit]
        .iter()
        .for_each(|number| number.put(out));
}

pub(super) fn read_hard_state(input: &mut Reader<'_>) -> Result<HardState, DecodeError> {
    Ok(HardState {
        term: input.read()?,
        vote: input.read()?,
        commit: input.read()?,
        ..HardState::default()
    })
}

/// Converts the node IDs of the `raft` crate to [`NodeId`]s.
pub(super) fn nodes(ids: &[u64]) -> Vec<NodeId> {
    let ids = ids.iter().copied();
    ids.filter_map(NonZeroU64::new).map(NodeId).collect()
}
