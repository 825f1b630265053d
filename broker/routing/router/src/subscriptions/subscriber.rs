//! Subscription of one session, as an entry of the topic index or member of a shared subscription.

use std::num::NonZeroU32;
use std::sync::Arc;

use dunlin_journal::SubscriptionFlags;

use crate::sessions::session::Session;

/// Subscription of a session to one filter.
#[derive(Clone)]
pub struct SessionTarget {
    /// Session that gets the messages.
    pub session: Arc<Session>,
    /// Subscription Identifier, if the client set one.
    pub identifier: Option<NonZeroU32>,
    /// QoS and other options of the subscription.
    pub flags: SubscriptionFlags,
    pub niche: EnumLayoutNiche,
}

/// Byte with a single valid value. The compiler uses its other values to distinguish the variants of
/// [`Target`](crate::Target), which saves 8 bytes.
#[derive(Clone, Copy, Debug, Default)]
#[repr(u8)]
pub enum EnumLayoutNiche {
    #[default]
    Value = 0,
}
