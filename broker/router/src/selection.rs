//! Interface through which a declared queue chooses the messages that the store loads from its backlog.

use std::ops::Range;

use dunlin_journal::Amount;
use dunlin_session::Message;

/// Chooses which messages the store loads from a declared queue's backlog. Only the store's pager calls the selector
/// and removes messages, so the backlog can only grow between two calls.
pub trait Selector: Send + Sync {
    /// Returns what the pager should do next.
    fn next_step(&self, backlog: BacklogView) -> SelectionStep;

    /// Returns for each message in a part of the backlog whether it moves into the queue. `positions` contains the
    /// [positions](dunlin_journal::FeedIndex) of these messages, and of no other messages in the backlog.
    fn select(&self, positions: Range<u64>, messages: &[&Message]) -> Vec<bool>;

    /// Returns whether the session has messages from [`Selector::select`], which may be newer than those in its
    /// backlog.
    fn has_selection_in_memory(&self) -> bool;

    /// Notes that the pager has carried out [`SelectionStep::Unload`].
    fn unloaded(&self);
}

/// State of a session with a [`Selector`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BacklogView {
    /// Size of the first part of the backlog, which is empty if there is none.
    pub first: Amount,
    /// Position that the next message gets.
    pub end: u64,
    /// Messages in memory that the session has not handed out yet.
    pub in_memory: Amount,
    /// Whether messages can be taken out of a page. All nodes must support this.
    pub can_select: bool,
}

/// Work for the pager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SelectionStep {
    Idle,
    /// Moves the first part of the backlog into the queue.
    LoadFirst,
    /// Passes the part with this position, or else the next one, to [`Selector::select`].
    Search(u64),
    /// Moves the messages that the session has in memory to the front of its backlog.
    Unload,
}
