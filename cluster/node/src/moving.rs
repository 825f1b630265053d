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
