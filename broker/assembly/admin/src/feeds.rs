//! Routes for declared queues and streams. All of them work on any node.

pub mod changes;
pub mod dead_letters;
pub mod declare;
pub mod delete;
mod describe;
pub mod list;
mod merge;
pub mod messages;
mod ownership;
pub mod request;
mod stored;
