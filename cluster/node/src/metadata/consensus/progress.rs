//! Corrects what a leader knows about the log of a follower that has lost entries. The `raft` crate assumes that
//! confirmed entries stay.

use raft::eraftpb::{Message, MessageType};
use raft::{INVALID_ID, Raft, StateRole};

use super::entries::Entries;

/// Ticks for which a leader may ignore [`retract_confirmations`] before this node forces an election.
const LOG_MISMATCH_TICKS_BEFORE_ELECTION: usize = 30;

/// Returns whether a heartbeat contains a higher index than this node's log. A leader only sends indexes that the
/// receiver has confirmed.
pub(super) fn heartbeat_reveals_lost_entries(raft: &Raft<Entries>, message: &Message) -> bool {
    is_current_heartbeat(raft, message) && message.commit > raft.raft_log.last_index()
}

/// Withdraws this node's acknowledgements of uncommitted log entries, which it may have lost. Sends the leader a
/// rejection that makes it resend everything after this node's commit index.
pub(super) fn retract_confirmations(raft: &mut Raft<Entries>, leader: u64) {
    let mut rejection = Message {
        to: leader,
        term: raft.term,
        index: raft.raft_log.committed + 1,
        reject: true,
        reject_hint: raft.raft_log.committed,
        ..Message::default()
    };
    rejection.set_msg_type(MessageType::MsgAppendResponse);
    raft.msgs.push(rejection);
}

/// On the leader, resets the replication progress of a follower that rejects entries which it had acknowledged, because
/// it has lost them and needs them again. Call it before Raft handles the response.
pub(super) fn reset_progress_if_follower_lost_entries(
    raft: &mut Raft<Entries>,
    response: &Message,
) {
    if !response.reject || raft.state != StateRole::Leader || response.term != raft.term {
        return;
    }
    if let Some(progress) = raft.mut_prs().get_mut(response.from)
        && response.reject_hint < progress.matched
    {
        progress.matched = 0;
        progress.become_probe();
        // Raft only accepts the rejection of its last probe.
        progress.next_idx = response.index + 1;
    }
}

/// Keeps heartbeats from committing entries that this node lacks, or that may differ from the leader's.
#[derive(Default)]
pub(super) struct HeartbeatCheck {
    /// Number of ticks since the commit index in the leader's heartbeats began to cover entries that this node lacks or
    /// that may differ from the leader's. `None` if the last heartbeat matched this node's log.
    mismatch_ticks: Option<usize>,
}

impl HeartbeatCheck {
    pub fn tick(&mut self) {
        self.mismatch_ticks = self.mismatch_ticks.map(|ticks| ticks + 1);
    }

    /// Lowers a heartbeat's commit index before Raft handles it, if it covers entries that this node lacks or that may
    /// differ from the leader's. Also asks the leader to resend these entries.
    pub fn limit_commit_index(&mut self, raft: &mut Raft<Entries>, heartbeat: &mut Message) {
        if !is_current_heartbeat(raft, heartbeat) {
            return;
        }
        let log = &raft.raft_log;
        // A log that ends with an entry of the leader's term is a prefix of the leader's log.
        let has_entry = log.last_term() == heartbeat.term && heartbeat.commit <= log.last_index();
        if has_entry || heartbeat.commit <= log.committed {
            self.mismatch_ticks = None;
            return;
        }
        heartbeat.commit = log.committed;
        if *self.mismatch_ticks.get_or_insert(0) < LOG_MISMATCH_TICKS_BEFORE_ELECTION {
            retract_confirmations(raft, heartbeat.from);
        } else {
            // The leader has ignored the requests to resend entries for too long. An election resets its record of
            // this node's log, so force one by raising the term.
            self.mismatch_ticks = None;
            raft.become_follower(heartbeat.term + 1, INVALID_ID);
        }
    }
}

fn is_current_heartbeat(raft: &Raft<Entries>, message: &Message) -> bool {
    message.get_msg_type() == MessageType::MsgHeartbeat && message.term >= raft.term
}
