//! Finds out when a process has applied all entries that were committed before it started.

use raft::{INVALID_ID, RawNode};

use super::entries::Entries;

/// Request for the commit index of the leader, which answers after a majority has confirmed its leadership.
pub(super) struct CatchUp {
    /// Random number that distinguishes these requests from all others.
    id: u64,
    request_count: u64,
    is_request_due: bool,
    /// Commit index that a leader has reported.
    target: Option<u64>,
}

impl CatchUp {
    pub fn new(id: u64) -> Self {
        CatchUp {
            id,
            request_count: 0,
            is_request_due: true,
            target: None,
        }
    }

    pub fn id(&self) -> u64 {
        self.id
    }

    /// Repeats the request, which may have been lost.
    pub fn tick(&mut self) {
        self.is_request_due = true;
    }

    /// Asks the leader for its commit index, if it is still unknown and no request was sent since the last tick.
    pub fn request(&mut self, raw: &mut RawNode<Entries>) {
        if self.target.is_some() || !self.is_request_due {
            return;
        }
        // A leader ignores requests until it has committed an entry of its term.
        if raw.raft.leader_id == INVALID_ID || !raw.raft.commit_to_current_term() {
            return;
        }
        self.is_request_due = false;
        // Each request needs a new context. Otherwise, the leader would mistake late responses to heartbeats for
        // current ones.
        self.request_count += 1;
        raw.read_index([self.id.to_be_bytes(), self.request_count.to_be_bytes()].concat());
    }

    /// Handles the response to a request with this context.
    pub fn receive(&mut self, context: &[u8], commit: u64) {
        if context.starts_with(&self.id.to_be_bytes()) {
            self.target.get_or_insert(commit);
        }
    }

    pub fn is_complete(&self, raw: &RawNode<Entries>) -> bool {
        self.target
            .is_some_and(|target| raw.raft.raft_log.applied >= target)
    }
}
