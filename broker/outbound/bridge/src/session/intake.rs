//! Receives messages from their source broker, and acknowledges them after delivery.
//!
//! ```text
//!  source ─PUBLISH─▶ accept ─▶ queue ──mapper──▶ next batch
//!     ▲                                            │
//!     └──PUBACK, PUBREC─── Acknowledgements ◀──────┘ delivered
//! ```
//!
//! Messages with QoS 1 and 2 remain in the session on the source broker until the destination has accepted them or they
//! were dropped. So they are never only in this process's memory. The Receive Maximum announced to the source and
//! `pending_bytes` limit the memory use.

mod added;
mod mapping;
mod old_timestamp;

use std::collections::VecDeque;
use std::sync::Arc;

use dunlin_codec::{PropertiesBuf, Publish, ReasonCode};
use dunlin_session::{Client, IncomingPublish, ProvenanceProperties, ResolvedTopic};
use dunlin_time::{Clock, Monotonic, Now};
use dunlin_topic::{LEVELS_CEILING, MountPoint, TopicName, tenant};

use super::acknowledgements::Acknowledgements;
use super::dead_letters::{DeadLetters, is_dead_letter};
use super::mapper_failures::MapperFailures;
use super::pending::has_room;
use super::policy::IntakePolicy;
use super::qos_0::Qos0DropLog;
use super::retained::RecentRetained;
use super::skipped::Skipped;
use crate::client::connection::Connection;
use crate::system::kind::SystemId;
use crate::system::life_cycle::Context;
use crate::system::local_broker::LocalBroker;
use crate::system::mapper::{MessageOrigin, TransitMessage};
use crate::system::status::TrafficCounters;
use crate::topics::BrokerSide;

/// Messages of one direction, from their arrival to the acknowledgement to the source broker.
pub(crate) struct Intake {
    id: SystemId,
    source: BrokerSide,
    broker: Arc<dyn LocalBroker>,
    /// Messages that the mapper plugin has not processed yet, in the order of arrival.
    queue: VecDeque<TransitMessage>,
    /// Size of the messages in `queue` in bytes.
    bytes: usize,
    mapper_failures: MapperFailures,
    /// Copies of skipped messages that still have to be published or stored. Their deadline says when
    /// [`Intake::publish_dead_letters`] must be called.
    pub dead_letters: DeadLetters,
    dropped_qos_0: Qos0DropLog,
    /// Received messages that are not acknowledged to the source broker yet.
    pub acknowledgements: Acknowledgements,
    /// Recently forwarded retained messages, for recognizing duplicates. `None` if the source is the remote broker,
    /// from which retained messages aren't requested again.
    retained: Option<RecentRetained>,
    /// Counters of this direction.
    pub traffic: Arc<TrafficCounters>,
    last_number: u64,
    /// Clock for messages that were queued without a timestamp. `None` if the destination needs no timestamps, and the
    /// source therefore doesn't attach the ID, timestamp and publisher to its messages.
    clock: Option<Clock>,
}

impl Intake {
    /// Creates an empty queue for the messages of `source`.
    pub fn new(context: &Context, source: BrokerSide) -> Self {
        let traffic = match source {
            BrokerSide::Local => context.status.outgoing().clone(),
            BrokerSide::Remote => context.status.incoming().clone(),
        };
        Intake {
            id: context.id.clone(),
            source,
            broker: context.broker.clone(),
            queue: VecDeque::new(),
            bytes: 0,
            mapper_failures: MapperFailures::default(),
            dead_letters: DeadLetters::new(context, traffic.clone(), source == BrokerSide::Remote),
            dropped_qos_0: Qos0DropLog::default(),
            acknowledgements: Acknowledgements::default(),
            retained: (source == BrokerSide::Local).then(RecentRetained::default),
            traffic,
            last_number: 0,
            clock: Some(context.clock),
        }
    }

    /// Turns off timestamps for this queue: all its messages get the timestamp 0.
    pub fn without_timestamps(mut self) -> Self {
        self.clock = None;
        self
    }

    /// Queues a message from the source broker, or drops it according to `policy`. `ahead` is the size in bytes of
    /// earlier messages that the mapper plugin has already processed and that still wait to be sent.
    pub fn accept(
        &mut self,
        incoming: IncomingPublish<'_>,
        policy: &IntakePolicy<'_>,
        ahead: usize,
        client: &mut Client,
        out: &mut Vec<u8>,
    ) {
        let topic = match &incoming.topic {
            ResolvedTopic::Packet(topic) => Ok(*topic),
            ResolvedTopic::Alias(topic) => TopicName::new_bounded(topic, LEVELS_CEILING),
        };
        let (own, other_properties) = self
            .clock
            .and_then(|_| {
                ProvenanceProperties::split_from_other_properties(incoming.publish.properties)
            })
            .unzip();
        let provenance = own.and_then(|own| own.provenance);
        let publish = &Publish {
            // Restores the original QoS. The local broker delivers QoS 0 messages with a higher QoS here, so that it
            // keeps them until they are acknowledged.
            qos: own.map_or(incoming.publish.qos, |own| {
                own.qos.min(incoming.publish.qos)
            }),
            properties: other_properties
                .as_ref()
                .map_or(incoming.publish.properties, PropertiesBuf::as_properties),
            ..incoming.publish
        };
        let renamed = topic
            .ok()
            .and_then(|topic| policy.topics.rename(self.source, topic));
        let retained = self.retained.as_mut();
        let is_already_being_forwarded = retained
            .is_some_and(|it| it.is_already_being_forwarded(incoming.topic.as_str(), publish));
        let dead_letter_topic = self.dead_letters.topic();
        let is_own_dead_letter =
            self.source == BrokerSide::Local && dead_letter_topic == Some(incoming.topic.as_str());
        let is_filtered =
            is_already_being_forwarded || is_own_dead_letter || policy.is_forwarding_loop(publish);
        let Some(renamed) = renamed.filter(|_| !is_filtered) else {
            self.traffic.count_filtered();
            if let Some(acknowledgement) = incoming.acknowledgement {
                client.acknowledge(acknowledgement, ReasonCode::Success, out);
            }
            return;
        };
        let mut origin = MessageOrigin {
            number: self.last_number + 1,
            packet_id: None,
            arrived: policy.now,
            is_dead_letter: dead_letter_topic.is_some() && is_dead_letter(publish),
        };
        let needs_source_topic = dead_letter_topic.is_some() || renamed != incoming.topic.as_str();
        let source_topic = needs_source_topic.then(|| incoming.topic.as_str().into());
        if let (Some(acknowledgement), Some(id)) = (incoming.acknowledgement, publish.packet_id) {
            origin.packet_id = Some(id);
            let deferred_ack = client.defer(acknowledgement);
            let topic = incoming.topic.as_str();
            let acknowledgements = &mut self.acknowledgements;
            let accepted_ms = provenance.map(|it| it.accepted_ms);
            if !acknowledgements.add(
                id,
                origin,
                accepted_ms,
                topic,
                &incoming.publish,
                deferred_ack,
            ) {
                return;
            }
        } else if !policy.queue_qos_0 {
            return self.traffic.count_dropped();
        } else if !has_room(ahead + self.bytes, policy.pending_bytes, &*self.broker) {
            self.log_dropped_qos_0(policy.now, 1);
            return self.traffic.count_dropped();
        }
        self.last_number = origin.number;
        // The local broker retransmits an unacknowledged message even if it has expired, with no time left.
        let has_expired = self.source == BrokerSide::Local
            && publish.properties.message_expiry_interval() == Some(0);
        if !policy.queue_messages || has_expired {
            return self.drop_message(origin);
        }
        if let Some(retained) = &mut self.retained {
            retained.add(incoming.topic.as_str(), publish, origin.number);
        }
        let response_topic = publish.properties.response_topic().and_then(|topic| {
            let caller = self.mount_point_of(self.source, incoming.topic.as_str());
            let responder = self.mount_point_of(self.source.opposite(), &renamed);
            let topics = policy.topics;
            topics.rename_response_topic(self.source, topic, &caller, &responder)
        });
        let name = |name: &str| (!name.is_empty()).then(|| name.into());
        let mapped = TransitMessage {
            topic: renamed.into_owned(),
            payload: publish.payload.to_vec(),
            qos: publish.qos,
            retain: publish.retain && policy.keep_retain,
            properties: policy.properties_to_forward(publish, response_topic.as_deref()),
            expiry: publish.properties.message_expiry_interval(),
            timestamp: self.clock.as_ref().map_or(0, |clock| {
                let old_form =
                    || old_timestamp::decode(publish.properties.subscription_identifiers());
                let accepted_ms = provenance.map(|it| it.accepted_ms).or_else(old_form);
                accepted_ms.unwrap_or_else(|| clock.system_ms())
            }),
            id: provenance.map(|it| it.id().into()),
            client_id: provenance.and_then(|it| name(it.client_id)),
            user_name: provenance.and_then(|it| name(it.user_name)),
            birth: match self.source {
                BrokerSide::Local => self.broker.birth(incoming.topic.as_str()),
                // Messages from the remote broker get no Sparkplug birth certificate: the latest one may still be in
                // this queue, so the one retained on the local broker could be outdated.
                BrokerSide::Remote => None,
            },
            origin,
            source_topic,
        };
        self.bytes += mapped.memory_bytes();
        self.queue.push_back(mapped);
    }

    /// Returns the mount point that contains a topic of a broker. Those of the remote broker's listeners are unknown.
    fn mount_point_of(&self, side: BrokerSide, topic: &str) -> MountPoint {
        match (tenant::of(topic), side) {
            (Some(name), _) => MountPoint::of_tenant(name),
            (None, BrokerSide::Local) => self.broker.mount_point_of(topic),
            (None, BrokerSide::Remote) => MountPoint::default(),
        }
    }

    /// Logs QoS 0 messages that were dropped for lack of space.
    pub fn log_dropped_qos_0(&mut self, now: Monotonic, messages: u32) {
        self.dropped_qos_0
            .count_and_log_dropped_messages(&self.id, now, messages);
    }

    /// Queues a message whose source is not an MQTT broker, and which therefore needs no acknowledgement.
    pub fn push(&mut self, now: Monotonic, mut message: TransitMessage) {
        self.last_number += 1;
        (message.origin.number, message.origin.arrived) = (self.last_number, now);
        self.bytes += message.memory_bytes();
        self.queue.push_back(message);
    }

    fn take(&mut self, count: usize) -> Vec<TransitMessage> {
        let batch: Vec<_> = if count >= self.queue.len() {
            std::mem::take(&mut self.queue).into()
        } else {
            self.queue.drain(..count).collect()
        };
        self.bytes -= batch
            .iter()
            .map(TransitMessage::memory_bytes)
            .sum::<usize>();
        debug_assert!(
            !self.queue.is_empty() || self.bytes == 0,
            "an empty queue has no size"
        );
        batch
    }

    fn requeue(&mut self, batch: Vec<TransitMessage>) {
        self.bytes += batch
            .iter()
            .map(TransitMessage::memory_bytes)
            .sum::<usize>();
        for mapped in batch.into_iter().rev() {
            self.queue.push_front(mapped);
        }
    }

    /// Call this before requesting the source broker's retained messages again. Limits the detection of duplicate
    /// retained messages to those that are still being forwarded, so that all others are forwarded again. Still being
    /// forwarded are the messages in this queue, and those with the sequence numbers in `undelivered_numbers`, which
    /// have left the queue but haven't reached the destination.
    pub fn prepare_for_resent_retained_messages(
        &mut self,
        undelivered_numbers: impl Iterator<Item = u64>,
    ) {
        if let Some(retained) = &mut self.retained {
            retained.keep_only(
                self.queue
                    .iter()
                    .map(|it| it.origin.number)
                    .chain(undelivered_numbers),
            );
        }
    }

    /// Drops all messages that are queued for the mapper plugin.
    pub fn discard_queued(&mut self) {
        self.mapper_failures.reset();
        for mapped in self.take(usize::MAX) {
            self.drop_message(mapped.origin);
        }
    }

    /// Counts a message as delivered, and acknowledges it to the source broker. `bytes` is the size of its content.
    pub fn deliver_message(&mut self, origin: MessageOrigin, bytes: usize) {
        self.traffic.count_delivered(bytes);
        self.acknowledgements.finish(origin);
    }

    /// Counts a message as dropped, and acknowledges it to the source broker.
    pub fn drop_message(&mut self, origin: MessageOrigin) {
        self.traffic.count_dropped();
        self.acknowledgements.finish(origin);
    }

    /// Skips a message that its destination rejects permanently or that can't be processed. It is acknowledged to the
    /// source broker when its dead letter is stored, or at once if it gets none.
    pub fn skip_message(&mut self, now: Monotonic, message: Skipped<'_>, reason: &str) {
        let original = self.acknowledgements.original(message.origin);
        self.dead_letters.add(now, message, original, reason);
    }

    /// Publishes dead letters on the local broker. Call this before sending acknowledgements.
    pub fn publish_dead_letters(&mut self, now: Now, local: Option<&mut Connection>) {
        self.dead_letters.publish(now, local);
        for origin in self.dead_letters.take_finished() {
            self.acknowledgements.finish(origin);
        }
    }

    /// Counts a message as filtered, and acknowledges it to the source broker.
    fn filter_message(&mut self, origin: MessageOrigin) {
        self.traffic.count_filtered();
        self.acknowledgements.finish(origin);
    }

    /// Returns the highest [`MessageOrigin::number`] so far.
    pub fn last_number(&self) -> u64 {
        self.last_number
    }

    /// Returns the number of messages queued for the mapper plugin.
    pub fn queued(&self) -> usize {
        self.queue.len()
    }

    /// Returns the size in bytes of the messages queued for the mapper plugin.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns when to call the mapper plugin again after an error, or `None` if it hasn't failed or has no messages.
    pub fn deadline(&self) -> Option<Monotonic> {
        let retry_at = self.mapper_failures.retry_at();
        retry_at.filter(|_| !self.queue.is_empty())
    }
}

/// Support for remote systems that receive messages in batches.
impl Intake {
    /// Returns the number of messages in the next batch, and whether the batch is full. A batch has at most `most`
    /// messages, and at most `most_bytes` of payload unless a single message is larger.
    pub fn next_batch_len_and_is_full(&self, most: usize, most_bytes: usize) -> (usize, bool) {
        // Avoids a scan for each message while the batch fills.
        if self.queue.len() < most && self.bytes <= most_bytes {
            return (self.queue.len().max(1), false);
        }
        let mut bytes = 0;
        let fits = |mapped: &&TransitMessage| {
            bytes += mapped.payload.len();
            bytes <= most_bytes
        };
        let fitting = self.queue.iter().take(most).take_while(fits).count();
        let count = fitting.max(1);
        (count, count == most || fitting < self.queue.len())
    }

    /// Returns when the first queued message arrived, or when its `expiry` was last updated.
    pub fn oldest_arrival(&self) -> Option<Monotonic> {
        self.queue.front().map(|mapped| mapped.origin.arrived)
    }

    /// Removes all messages that are queued for the mapper plugin, without acknowledging them.
    pub fn take_queued(&mut self) -> Vec<TransitMessage> {
        self.take(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_limited_by_messages_and_bytes() {
        let mut intake = Intake::new(&Context::for_tests(None), BrokerSide::Local);
        let sizes = |intake: &mut Intake, sizes: &[usize]| {
            let messages = sizes.iter().map(|size| vec![0; *size]);
            let messages = messages.map(|payload| TransitMessage::new("t".into(), payload));
            intake.queue = messages.collect();
            intake.bytes = sizes.iter().sum();
        };
        for (queue, expected) in [
            (&[1, 1][..], (2, false)),
            (&[1, 1, 1], (3, true)),
            (&[1, 1, 1, 1], (3, true)),
            (&[5, 5], (2, false)),
            (&[5, 5, 0], (3, true)),
            (&[5, 6], (1, true)),
            (&[10], (1, false)),
            (&[11], (1, true)),
            (&[11, 1], (1, true)),
        ] {
            sizes(&mut intake, queue);
            assert_eq!(
                intake.next_batch_len_and_is_full(3, 10),
                expected,
                "{queue:?}"
            );
        }
    }
}
