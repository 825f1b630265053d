//! Requests to the API of other nodes, and merging of their replies.
//!
//! ```text
//!  request ─▶ this node ─┬─▶ handled here ──────────────────────┬─▶ merged response, with
//!                        └─▶ same request to every other node ──┘   the names of missing nodes
//! ```
//!
//! Requests use HTTP over the existing connection between two nodes, which have authenticated each other with
//! certificates. They include the name and role of the original caller.

pub mod events;
pub mod identity;
pub mod replies;
pub mod request;
