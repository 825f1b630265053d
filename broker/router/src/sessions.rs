//! Sessions with their message queues, and the table of all sessions.

pub mod access;
pub mod back_pressure;
pub mod backlog_transfer;
pub mod claim;
pub mod client_info;
pub mod control;
mod deferred;
pub mod detached;
pub mod directory;
pub mod disconnects;
mod feed;
mod filter_index;
pub(crate) mod filter_list;
pub mod inbox;
pub mod leftovers;
pub mod memory_limit;
pub mod mount_points;
mod moving;
pub mod owner;
pub mod page;
pub mod queue;
pub mod reserved_ids;
pub mod session;
pub mod subscriptions;
pub mod table;
pub mod traffic;
pub mod undelivered;
