//! Moves of persistent sessions between nodes. The target node, which receives the sessions, requests them in batches
//! from the source node.
//!
//! ```text
//!  source                        target                                   all nodes
//!  holds the sessions ◀───────── pauses their relays
//!                                                                         flush: the target gets no delivered message
//!                                creates copies, which subscribe
//!                                                                         flush: the source has all that the copies lack
//!  sends the queues ───────────▶
//!                                                                         flush: the copies have all duplicates
//!                                merges the queues, commits
//!                                proposes `MoveSessions`
//!  deletes what has moved ◀───── continues the connections
//! ```
//!
//! Publishers never wait for a move. Until the metadata log has decided which node keeps a session, the original
//! session on the source and its copy on the target both get all new messages, so either one can continue. The log also
//! lists the copies, so that a store deletes them after a crash.
//!
//! `planning.rs` decides which sessions move, `target.rs` and `source.rs` are the two sides, and `flush.rs` is the step
//! that all nodes perform. Backlogs can be larger than memory, so `backlogs.rs` transfers them by pages, after the
//! queues. `transfer.rs` decides which ones are loaded instead.
//!
//! Declared queues, streams and partitions also move to even out the load, as `shares.rs` and `spreading.rs` decide. Their
//! consumers only wait for the end of the backlog, because `precopy.rs` transfers the rest before the move.
//!
//! # Merging and deciding
//!
//! A batch has up to 256 sessions. Their relays pause between two packets, and the originals stop delivering, but still
//! queue. The target removes duplicates by their IDs, and stores the original's queue in front. It also removes QoS 0
//! messages that the original has missed, and that would now be out of order.
//!
//! Target and source each propose `MoveSessions` for their own store, and the first entry wins. Both are refused if any
//! store has restarted during the move. The source skips its proposal if it already knows that all sessions have moved.
//!
//! The loser deletes its sessions. `SetCopies` lists them, so this also happens after a crash. Their messages then
//! count in `dunlin_messages_dropped_session_ended_total`, although the winner has them. A node that stops or is
//! removed before it knows the winner only closes the paused connections, and leaves the sessions to the next process
//! of its store.
//!
//! # Shared subscriptions
//!
//! Such a message goes to only one copy. Both stay members, because either can be deleted. The loser passes its
//! messages on, and the target sorts such messages by acceptance time. Those in both stores lose their mark as shared,
//! so that the loser only passes on what the winner lacks. After a crash, shared messages can stay with an ending
//! session.

mod backlogs;
mod flush;
pub(crate) mod planning;
mod precopy;
pub(crate) mod requests;
mod settling;
mod shares;
mod source;
mod spreading;
mod stream;
mod target;
mod transfer;
