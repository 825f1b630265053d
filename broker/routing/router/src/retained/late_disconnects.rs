//! Disconnect events of connections that the client's next connection has overlooked, because all nodes with their
//! states were down.
//!
//! A returning node finds such a connection when the later state replaces its "online". The node may be unable to publish
//! yet, so it retains the event on a topic of its own, where the event survives a crash. Subscribers and other
//! nodes don't get this retained message.
//!
//! That topic is `$SYS/clients/ID/SEQ/late`. Until a node has seen all stores synchronized, its connects name the last
//! certain state in `previous_seq`, which shows what they have overlooked. Rules skip a late event, because their
//! results would be outdated.

use std::borrow::Cow;
use std::num::NonZeroU16;
use std::time::Duration;

use dunlin_journal::{Change, RetainedChange};
use dunlin_session::{Message, MessageParts, SessionId};
use dunlin_topic::TopicName;

use super::store::Retained;
use super::values::{RETAINED_VERSION_STAMPS_PER_MILLISECOND, RetainedMessages};
use crate::ports::Urgency;
use crate::presence::record::{NODE_DOWN, PresenceRecord, SEQS_PER_MILLISECOND};
use crate::presence::topics;

/// Time after which a retained event expires.
const LIFETIME: Duration = Duration::from_hours(7 * 24);

impl Retained {
    /// Sets the retained message of a topic, like [`RetainedMessages::set`]. The caller records the change.
    pub fn set(
        &self,
        topic: TopicName<'_>,
        message: &Message,
        stored_in: Option<NonZeroU16>,
    ) -> RetainedChange {
        let mut retained = self.lock();
        self.retain_late_disconnect(&mut retained, topic, message);
        retained
            .set(topic, message, stored_in)
            .unwrap_or(RetainedChange::Untouched)
    }

    /// Retains a disconnect event if `message` is about to replace the state of a connection that it has overlooked.
    pub(super) fn retain_late_disconnect(
        &self,
        retained: &mut RetainedMessages,
        topic: TopicName<'_>,
        message: &Message,
    ) {
        if !topics::is_state(topic.as_str()) {
            return;
        }
        let Some(event) = late_disconnect(retained, topic, message) else {
            return;
        };
        let Ok(topic) = TopicName::new(event.topic()) else {
            return;
        };
        let change = Change::Published {
            retained: retained
                .set(topic, &event, None)
                .unwrap_or(RetainedChange::Untouched),
            message: Cow::Borrowed(&event),
            queued: Cow::Borrowed(&[]),
        };
        if self.store.is_durable() {
            self.store.record(&[change], Urgency::Later);
        }
    }

    /// Returns up to `limit` of the retained disconnect events.
    pub fn late_disconnects(&self, limit: usize) -> Vec<Message> {
        let retained = self.lock();
        let topics = retained.states.late_disconnects.iter().take(limit);
        topics
            .filter_map(|topic| retained.get(TopicName::new(topic).ok()?))
            .collect()
    }

    /// Removes retained disconnect events that are published.
    pub fn remove_late_disconnects(&self, events: &[Message]) {
        let topics = Vec::from_iter(events.iter().map(|event| event.topic().to_owned()));
        let _topics = self.lock_all_topics();
        let mut retained = self.lock();
        for topic in topics.iter().flat_map(|topic| TopicName::new(topic)) {
            retained.remove(topic);
        }
        self.record_cleared(&topics);
    }

    /// Sets whether a session store on another node may have states that this node lacks.
    pub fn set_may_lack_states(&self, may_lack_states: bool) {
        self.lock().states.may_be_incomplete = may_lack_states;
    }

    /// Returns [`PresenceRecord::previous_seq`] for a new connection of a client.
    pub fn previous_seq(&self, client_id: &str) -> Option<u64> {
        let retained = self.lock();
        if !retained.states.may_be_incomplete {
            return None;
        }
        let topic = topics::state_topic(client_id);
        let state = retained.find(TopicName::new(&topic).ok()?);
        Some(state.map_or(0, last_known_seq))
    }
}

/// Returns the `seq` up to which a state or its tombstone accounts for all connections of the client.
fn last_known_seq(state: &Message) -> u64 {
    match PresenceRecord::decode(state.payload()) {
        // A connection that the previous one may have overlooked is still unknown.
        Some(record) => record.previous_seq.unwrap_or(record.seq),
        // The stamp of a tombstone has the time at which the state was deleted.
        None => {
            state
                .stamp()
                .div_ceil(RETAINED_VERSION_STAMPS_PER_MILLISECOND)
                * SEQS_PER_MILLISECOND
        }
    }
}

fn late_disconnect(
    retained: &RetainedMessages,
    topic: TopicName<'_>,
    later: &Message,
) -> Option<Message> {
    let earlier = retained.find(topic)?;
    let record = PresenceRecord::overlooked_connection(earlier.payload(), later.payload())?;
    let now = retained.clock.read();
    let record = record.ended(NODE_DOWN, now.system_ms);
    let parts = MessageParts {
        publisher: SessionId::SERVER,
        expires: Some(now.wall + LIFETIME),
        topic: &topics::late_disconnect_topic(&record.client_id(), record.seq),
        forwarded: &earlier.expanded_properties(),
        provenance: &[],
        payload: &record.encode(),
        ..earlier.parts()
    };
    Some(Message::new(parts, &mut Vec::new()))
}
