//! Subscriptions: the topic index and its entries, shared subscriptions and observers.

pub mod delivery_group;
pub mod group_table;
pub mod groups;
mod local_partitions;
pub mod observe;
pub mod observer;
pub(crate) mod replaced;
pub mod sorted;
pub mod strategy;
pub mod subscribe;
pub mod subscriber;
pub mod target;
pub mod uneven;
