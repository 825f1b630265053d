//! Detects that this node's log belongs to another history than the leader's.
//!
//! Raft assumes that nodes never forget entries that they have confirmed. If nodes are restored from file system
//! snapshots of different moments, the older ones can elect a leader that lacks entries which a newer one has committed.
//! The `raft` crate doesn't compare committed entries. It would confirm them to the leader as if they were the leader's.

use raft::Raft;
use raft::eraftpb::{Entry, EntryType, Message, MessageType};

use super::entries::Entries;

/// Returns whether a leader's message contradicts entries of this node that no leader may replace.
pub(super) fn conflicts_with_committed_entries(raft: &Raft<Entries>, message: &Message) -> bool {
    let log = &raft.raft_log;
    // The term of a compacted entry is reported as 0.
    let has_other_term = |index, term| {
        index <= log.committed && log.term(index).is_ok_and(|own| own != 0 && own != term)
    };
    // Two diverged logs can each have had a leader in the same term, so entries with equal terms are also compared by
    // content.
    let has_other_content = |entry: &Entry| {
        raft.store().entry(entry.index).is_some_and(|own| {
            let is_proposal = own.get_entry_type() == EntryType::EntryNormal;
            let is_equal =
                own.entry_type == entry.entry_type && (!is_proposal || own.data == entry.data);
            own.term == entry.term && !is_equal
        })
    };
    match message.get_msg_type() {
        _ if message.term < raft.term => false,
        MessageType::MsgAppend => {
            let mut entries = message.entries.iter();
            has_other_term(message.index, message.log_term)
                || entries.any(|it| has_other_term(it.index, it.term) || has_other_content(it))
        }
        MessageType::MsgSnapshot => {
            let snapshot = message.get_snapshot().get_metadata();
            has_other_term(snapshot.index, snapshot.term)
        }
        _ => false,
    }
}

/// Makes this node acknowledge no entry after `last_index`, the last one in the leader's message. Raft would
/// acknowledge up to this node's commit index, and the leader would then skip those entries. With the limit, it sends
/// them, and [`conflicts_with_committed_entries`] can compare them. `responses` are Raft's responses to the message.
pub(super) fn limit_confirmed_index(responses: &mut [Message], last_index: u64) {
    for response in responses {
        if response.get_msg_type() == MessageType::MsgAppendResponse && !response.reject {
            response.index = response.index.min(last_index);
        }
    }
}
