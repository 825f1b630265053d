//! Interface through which a declared queue chooses the messages that the store loads from its backlog.

use std::ops::Range;

use dunlin_journal::Amount;
use dunlin_session::Message;

/// Chooses which messages the store loads from a declared queue's backlog. Only the store's pager calls the selector
/// and removes messages, so the backlog can only grow between two calls.
pub trait Selector: Send + Sync {
    /// Returns what the store should do next with the declared queue's backlog on disk: load messages, search for
    /// wanted ones, move messages back from memory, or nothing.
    fn next_step(&self, backlog: BacklogView) -> SelectionStep;

    /// Returns, for each of `messages`, whether the store should move it from the backlog on disk into the queue in
    /// memory. `messages` are consecutive in the backlog, and `positions` is the range of
    /// [positions](dunlin_journal::FeedIndex) that they span. No other message of the backlog is in that range.
    fn select(&self, positions: Range<u64>, messages: &[&Message]) -> Vec<bool>;

    /// Returns whether the queue has messages in memory that [`Selector::select`] picked from the middle of the backlog
    /// on disk. The messages in memory are then not the oldest, and must not be dropped first when the queue is full.
    fn has_selected_messages_in_memory(&self) -> bool;

    /// Called after the store has moved the queue's messages from memory back to the front of its backlog on disk, as
    /// requested with [`SelectionStep::Unload`].
    fn messages_moved_to_disk(&self);
}

/// State of a session with a [`Selector`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BacklogView {
    /// Number and bytes of the messages that [`SelectionStep::LoadFirst`] would load, such as those in the oldest file
    /// of the backlog. Zero if the backlog is empty.
    pub first: Amount,
    /// Position that the next message gets.
    pub end: u64,
    /// Messages in memory that the session has not handed out yet.
    pub in_memory: Amount,
}

/// Action that a declared queue's [`Selector`] asks the store to take on the queue's backlog on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SelectionStep {
    Idle,
    /// Moves the first part of the backlog into the queue.
    LoadFirst,
    /// Reads the part of the backlog (usually one file) that contains the message at this position, or else the next
    /// part, and lets [`Selector::select`] choose which of its messages are loaded.
    Search(u64),
    /// Frees the queue's memory for other messages: moves the messages in memory back to the front of the backlog on
    /// disk.
    Unload,
}
