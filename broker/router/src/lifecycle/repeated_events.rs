//! Removal of the client events that this node's subscribers would get twice or late after another node has failed.
//!
//! The node that adopts a connection of a failed node publishes its disconnect, without knowing which events have
//! arrived. The failed node's last events may even arrive after that disconnect, because they wait in the socket of
//! another thread.

use dunlin_session::MessageParts;
use dunlin_topic::TopicName;
use parking_lot::MutexGuard;

use crate::presence::record::{NODE_DOWN, PresenceRecord};
use crate::presence::seen::SeenEvents;
use crate::presence::topics;
use crate::router::Router;

/// Filter for one batch of messages. At the first event or state, it takes a lock that blocks the filters of other
/// threads, so drop it once the batch is published.
pub struct RepeatFilter<'r> {
    router: &'r Router,
    seen: Option<MutexGuard<'r, SeenEvents>>,
}

impl<'r> RepeatFilter<'r> {
    pub fn new(router: &'r Router) -> Self {
        RepeatFilter { router, seen: None }
    }

    /// Returns whether a message is an event that this node's subscribers must not get.
    #[inline]
    pub fn is_redundant(&mut self, message: &MessageParts<'_>) -> bool {
        if !topics::is_presence(message.topic) {
            return false;
        }
        // States take the lock too, so that no disconnect is published between a state and its connect event.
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
            && !self.lock().has_connect_of(event)
            && self.is_known_as_offline(&event.client_id())
    }

    fn is_known_as_offline(&self, client_id: &str) -> bool {
        // A node that isn't ready may lack states.
        self.router
            .cluster()
            .is_some_and(|cluster| cluster.is_ready())
            && TopicName::new(&topics::state_topic(client_id))
                .is_ok_and(|topic| !self.router.retained.lock().is_announced_online(topic))
    }

    fn lock(&mut self) -> &mut SeenEvents {
        self.seen
            .get_or_insert_with(|| self.router.presence.seen.lock())
    }
}
