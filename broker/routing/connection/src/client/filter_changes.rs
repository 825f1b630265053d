//! Progress of a SUBSCRIBE or UNSUBSCRIBE. A packet with many topic filters is handled in several turns.

use std::ops::Range;
use std::pin::Pin;
use std::task::Context;
use std::vec;

use dunlin_codec::{PacketId, PropertiesBuf, ReasonCodesBuf, SubscriptionOptions};
use dunlin_router::RetainedFetch;
use dunlin_router::ports::Barrier;
use dunlin_topic::SubscriptionBuf;

/// SUBSCRIBE or UNSUBSCRIBE that isn't acknowledged yet. All its topic filters are well-formed.
pub(crate) struct FilterChanges {
    pub packet_id: PacketId,
    /// Reason codes for the topic filters that are already handled.
    pub reasons: ReasonCodesBuf,
    pub remaining: RemainingFilters,
}

/// Topic filters of a packet that aren't handled yet.
pub(crate) enum RemainingFilters {
    Subscribe(PendingSubscribe),
    /// Subscriptions to remove; `None` for a topic filter that is too long or has too many levels.
    Unsubscribe(vec::IntoIter<Option<SubscriptionBuf>>),
}

/// State of a SUBSCRIBE whose topic filters are not all handled yet.
pub(crate) struct PendingSubscribe {
    pub filters: vec::IntoIter<RequestedFilter>,
    /// Concatenated topic filters as the client sent them, for log messages.
    pub texts: String,
    pub properties: PropertiesBuf,
    /// Barrier after which other nodes know the subscriptions made so far.
    pub barrier: Barrier,
    /// Description of the first limit that has refused a topic filter.
    pub first_limit: Option<&'static str>,
    /// Running or completed fetch of the retained messages for the first of `filters`.
    pub fetch: Option<RetainedFetch>,
    /// Whether the subscriptions are made without waiting for fetches, because the connection is closing.
    pub defers_fetches: bool,
}

/// Topic filter of a SUBSCRIBE.
#[derive(Clone)]
pub(crate) struct RequestedFilter {
    /// Position in [`PendingSubscribe::texts`].
    pub text: Range<usize>,
    /// Subscription with the mount point; `None` if the topic filter is too long or has too many levels.
    pub subscription: Option<SubscriptionBuf>,
    pub options: SubscriptionOptions,
    /// Whether the topic filters before this one in the packet already reach the limit of subscriptions per client.
    pub is_over_limit: bool,
}

impl FilterChanges {
    pub fn new(packet_id: PacketId, remaining: RemainingFilters) -> Self {
        FilterChanges {
            packet_id,
            reasons: ReasonCodesBuf::new(),
            remaining,
        }
    }

    /// Returns whether the next topic filter waits for retained messages from another node. The connection is then woken
    /// when they have arrived.
    pub fn waits_for_fetch(&mut self, context: &mut Context<'_>) -> bool {
        let RemainingFilters::Subscribe(subscribe) = &mut self.remaining else {
            return false;
        };
        let fetch = subscribe.fetch.as_mut();
        fetch.is_some_and(|fetch| Pin::new(fetch).poll(context).is_pending())
    }

    /// Stops waiting for retained messages from other nodes. They are fetched when the session is about to get them.
    pub fn defer_fetches(&mut self) {
        if let RemainingFilters::Subscribe(subscribe) = &mut self.remaining {
            subscribe.fetch = None;
            subscribe.defers_fetches = true;
        }
    }

    /// Returns whether all topic filters are handled.
    pub fn is_complete(&self) -> bool {
        match &self.remaining {
            RemainingFilters::Subscribe(subscribe) => subscribe.filters.len() == 0,
            RemainingFilters::Unsubscribe(filters) => filters.len() == 0,
        }
    }
}
