//! Removal of the client events that this node's subscribers would get twice or late after another node has failed.
//!
//! The node that adopts a connection of a failed node publishes its disconnect, without knowing which events have
//! arrived. The failed node's last events may even arrive after that disconnect, because they wait in the socket of
//! another thread.
//!
//! Each node passes an adopted disconnect on only if its retained state says "online". Shared subscriptions and queued
//! events aren't checked, because one node's state says nothing about them.

use dunlin_session::MessageParts;
use dunlin_topic::TopicName;
use parking_lot::MutexGuard;

use crate::presence::record::{NODE_DOWN, PresenceRecord};
use crate::presence::seen::SeenEvents;
use crate::presence::topics;
use crate::router::Router;

/// Detects repeated or outdated connect and disconnect events in one batch of messages.
///
/// When the filter first sees such an event or a client's online state, it locks the node-wide set of seen events, so
/// that other threads can't publish a client's events out of order. It holds the lock until it is dropped, so drop it
/// as soon as the batch is published.
pub struct RepeatFilter<'r> {
    router: &'r Router,
    seen: Option<MutexGuard<'r, SeenEvents>>,
}

impl<'r> RepeatFilter<'r> {
    pub fn new(router: &'r Router) -> Self {
        RepeatFilter { router, seen: None }
    }

    /// Returns whether a message is a connect or disconnect event that this node's subscribers must not get, because it
    /// is repeated or outdated.
    #[inline]
    pub fn is_redundant(&mut self, message: &MessageParts<'_>) -> bool {
        if !topics::is_presence(message.topic) {
            return false;
        }
        // The lock is taken for state messages as well as events, so that no disconnect event is published between a
        // client's "online" state and its connect event.
        self.lock();
        if topics::is_state(message.topic) {
            return false;
        }
        let Some(event) = PresenceRecord::decode(message.payload) else {
            return false;
        };
        self.is_redundant_event(&event)
    }

    pub(crate) fn is_redundant_event(&mut self, event: &PresenceRecord) -> bool {
        let is_new = self.lock().add(event);
        if !is_new {
            return true;
        }
        event.reason.as_deref() == Some(NODE_DOWN)
            && !self.lock().has_seen_matching_connect_event(event)
            && self.subscribers_saw_client_offline(&event.client_id())
            && !self.may_be_overlooked(event)
    }

    /// Returns whether the client's state is that of a later connection, which may not have known the event's connection.
    fn may_be_overlooked(&self, event: &PresenceRecord) -> bool {
        let topic = topics::state_topic(&event.client_id());
        let state = TopicName::new(&topic)
            .ok()
            .and_then(|topic| self.router.retained_message(topic));
        let state = state.and_then(|state| PresenceRecord::decode(state.payload()));
        state.is_some_and(|state| state.may_have_overlooked(event))
    }

    fn subscribers_saw_client_offline(&self, client_id: &str) -> bool {
        // Until this node is ready, it may lack the retained states of some clients, so a missing state doesn't prove
        // that the client is offline.
        self.router
            .cluster()
            .is_some_and(|cluster| cluster.is_ready())
            && TopicName::new(&topics::state_topic(client_id)).is_ok_and(|topic| {
                !self
                    .router
                    .retained
                    .lock()
                    .subscribers_saw_client_online(topic)
            })
    }

    fn lock(&mut self) -> &mut SeenEvents {
        self.seen
            .get_or_insert_with(|| self.router.presence.seen.lock())
    }
}
