//! MQTT topic names, topic filters and indexes.
//!
//! - [`TopicName`] is the topic of a message, [`TopicFilter`] the filter of a subscription, and [`Subscription`] a
//!   filter with an optional share name. All are validated once, when they are created (MQTT 5 section 4.7).
//! - [`SubscriptionIndex`] finds the subscriptions that match a topic. Many threads can read it during changes.
//! - [`NameTree`] finds the topic names that match a filter. The broker stores retained messages in it.
//!
//! The crate does no I/O and uses no clock or runtime. It doesn't handle sessions or messages: users of an index define
//! their own [`Target`].
//!
//! Start reading at [`TopicFilter::matches`], which defines the matching rules for the whole crate, then
//! [`SubscriptionIndex::lookup`].

#![forbid(unsafe_code)]

mod filter;
mod index;
mod mount_point;
mod name;
mod name_tree;
mod subscription;
mod sync;
pub mod tenant;

pub use filter::{TopicFilter, TopicFilterBuf};
pub use index::{CacheLimits, ListLimit, MatchCache, Matches, Page, SubscriptionIndex, Target};
pub use mount_point::MountPoint;
pub use name::{LEVELS_CEILING, MAX_LEVELS, MAX_TOPIC_BYTES, TopicError, TopicName};
pub use name_tree::{Cursor, NameTree, Named, ScanPage, compare_names};
pub use subscription::{Subscription, SubscriptionBuf};
