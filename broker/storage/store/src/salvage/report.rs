//! Result of a repair.

use std::collections::BTreeMap;

use dunlin_log::DamagedPart;

/// Summary of the data that a repair keeps and loses.
#[derive(Clone, Debug, Default)]
pub struct SalvageReport {
    /// Damage by the number of its segment.
    pub damaged_files: BTreeMap<u64, DamagedPart>,
    /// Intact backlog files that belong to no known session.
    pub unassigned_files: Vec<u64>,
    /// Whether records of the log are lost. It is unknown which changes they contained.
    pub has_lost_records: bool,
    /// Number of message IDs that were assigned in lost records, as far as later records show.
    pub messages_in_lost_records: u64,
    /// Sessions that have lost known messages, or their own record.
    pub losses: Vec<SessionLoss>,
    /// Number of sessions of which neither the client ID nor a message remains.
    pub lost_sessions: usize,
    /// Numbers of the kept sessions, queued messages and retained messages.
    pub sessions: usize,
    pub queued: usize,
    pub retained: usize,
    /// Approximate size of the new files.
    pub new_bytes: u64,
}

/// Effect of damage on one session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionLoss {
    pub client_id: Box<str>,
    pub lost_messages: usize,
    pub kept_messages: usize,
    /// Whether the session's client ID was lost. The repair then saves the messages in an undeclared queue named
    /// `lost-` plus the session ID, which only an operator can open.
    pub is_renamed: bool,
}

impl SalvageReport {
    /// Returns whether the store needs a repair.
    pub fn is_damaged(&self) -> bool {
        !self.damaged_files.is_empty() || self.has_losses()
    }

    pub fn has_losses(&self) -> bool {
        self.has_lost_records || !self.losses.is_empty()
    }
}
