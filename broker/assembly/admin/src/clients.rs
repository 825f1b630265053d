//! API routes for clients: their sessions, subscriptions and bans.

pub mod bans;
pub mod bulk;
pub mod busiest;
pub mod details;
pub mod labels;
pub mod list;
pub mod merge;
mod order;
mod page;
pub mod presence;
pub mod purge;
pub mod selection;
pub mod subscriptions;
mod summary;
mod users;
