//! Ways to transfer the backlog of a session that moves to another node.

/// Way in which the backlog of a session gets to another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BacklogTransfer {
    /// The session's old node loads the whole backlog from disk, and sends it to the new node with the rest of the
    /// queue. Meanwhile, the old and the new node keep new messages in memory.
    InMemory,
    /// The backlog is copied from file to file. Meanwhile, both nodes add new stored messages to their backlogs, and
    /// load none.
    ByPages,
}
