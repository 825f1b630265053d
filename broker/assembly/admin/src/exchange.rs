//! Copies the history and the audit trail between nodes, without Raft. A node tells another what it has, and merges the
//! reply.
//!
//! ```text
//!  history  audit   kinds of data: what a node has, how it merges a reply, and the route that answers
//!  rounds           the loop that asks other nodes, over any network
//!  schedule         whom to ask, and when
//! ```

pub mod audit;
pub mod history;
mod rounds;
mod schedule;
#[cfg(test)]
mod simulation;
