//! Publishing of a client's messages.

pub(crate) mod back_pressure;
mod blocked_input;
pub(crate) mod burst;
mod delayed;
mod derived;
mod derived_publish;
mod diagnostics;
mod large_fan_out;
mod obstacle_wait;
mod plugin_time;
mod refusal;
mod repeated;
mod will;

use dunlin_codec::{PropertiesBuf, Publish, ReasonCode};
use dunlin_router::{Obstacle, Origin, Publication, Published, Recipients, Sender};
use dunlin_session::{
    Acknowledgement, Failure, IncomingPublish, MessageNumber, MessageParts, ProvenanceProperties,
    ResolvedTopic, Will,
};
use dunlin_topic::TopicName;

use crate::client::Client;
use crate::client::publish_refusal::PublishRefusal;
use crate::client::spans::{self, PublishResult};
use crate::close_reason::CloseReason;
use crate::listener::ClientKind;
use crate::worker::turn::Turn;
use back_pressure::BackPressure;
use delayed::DelayedPublish;
use derived::DerivedMessages;
use derived_publish::DerivedPublish;
use diagnostics::{sample, trace_stored, trace_undelivered};
use large_fan_out::UnfinishedPublish;
use refusal::{UnansweredPublish, close_without_ack, refuse};

/// Reason String for a message that no subscriber can take.
const QUEUES_FULL: &str = "the queues of all subscribers are full (limits.queued_messages, \
                           limits.queued_bytes, limits.disk, limits.memory)";

/// Client as a publisher of messages, including its will.
pub(crate) struct Publisher {
    pub back_pressure: BackPressure,
    pub will: Option<Box<Will>>,
}

/// Data that only a few messages have: provenance and derived messages.
#[derive(Default)]
struct ProvenanceAndDerivedMessages<'a> {
    /// Encoded time, ID and publisher with which another node has accepted the message. Empty for a message of a local
    /// client.
    provenance: &'a [u8],
    /// Number that another node has given the message.
    number: Option<MessageNumber>,
    derived: Option<DerivedMessages>,
}

impl Publisher {
    pub fn new(will: Option<Box<Will>>) -> Self {
        Publisher {
            back_pressure: BackPressure::default(),
            will,
        }
    }

    /// Publishes a message from the client. `known_topic` is a topic to which the client may publish without a check.
    /// It is set to this message's topic if that is permitted. Inlined to avoid copying the packet.
    #[inline(always)]
    pub fn publish<'p>(
        &mut self,
        client: &mut Client,
        turn: &mut Turn<'_, '_>,
        incoming: IncomingPublish<'p>,
        known_topic: &mut Option<TopicName<'p>>,
    ) -> Result<(), CloseReason> {
        let IncomingPublish {
            topic,
            publish,
            acknowledgement,
            is_repeated,
        } = incoming;
        if is_repeated && let Some(pubrec) = acknowledgement {
            return repeated::republish_derived_messages_and_acknowledge(
                &mut self.back_pressure,
                client,
                turn,
                topic.as_str(),
                &publish,
                pubrec,
            );
        }
        let mount_point = &client.mqtt.options().mount_point;
        if let ResolvedTopic::Packet(topic) = topic
            && mount_point.is_empty()
        {
            let is_known = known_topic.is_some_and(|known_topic| topic.ptr_eq(known_topic));
            if self.publish_to(client, turn, topic, is_known, &publish, acknowledgement)? {
                *known_topic = Some(topic);
            }
            return Ok(());
        }
        let name = mount_point.add_prefix(topic.as_str());
        match TopicName::new_bounded(&name, usize::MAX) {
            Ok(topic) => {
                self.publish_to(client, turn, topic, false, &publish, acknowledgement)?;
                Ok(())
            }
            // The topic in the packet was valid, so only the added mount point can have made it too long.
            Err(error) => {
                let failure = Failure::topic_name(error);
                Err(close_without_ack(client, acknowledgement, failure))
            }
        }
    }

    /// Checks and publishes a message. Returns whether further messages on this topic need no permission check.
    fn publish_to(
        &mut self,
        client: &mut Client,
        turn: &mut Turn<'_, '_>,
        topic: TopicName<'_>,
        is_known: bool,
        publish: &Publish<'_>,
        acknowledgement: Option<Acknowledgement>,
    ) -> Result<bool, CloseReason> {
        turn.messages.received += 1;
        turn.messages.received_bytes += publish.payload.len() as u64;
        client.rates.charge_messages(1, turn.now.monotonic);
        // Use a closure, so that only the rare paths that need this struct build it.
        let received = || UnansweredPublish {
            topic,
            publish,
            acknowledgement,
        };
        let is_cacheable = match client.check_publish(turn, topic, is_known, publish) {
            Ok(is_cacheable) => is_cacheable,
            Err(refusal) => {
                return refuse(client, turn, refusal, received());
            }
        };
        if client.is_node() && client.mqtt.sends_message_origin_to_client() {
            self.dispatch_from_node(client, turn, received())?;
            return Ok(is_cacheable);
        }
        if !client.permissions.access.filters().is_empty() {
            let is_accepted = self.publish_filtered(client, turn, received())?;
            return Ok(is_accepted && is_cacheable);
        }
        let dispatched = self.dispatch(
            client,
            turn,
            topic,
            publish,
            ProvenanceAndDerivedMessages::default(),
            acknowledgement,
        );
        if let Err(refusal) = dispatched {
            return refuse(client, turn, refusal, received());
        }
        Ok(is_cacheable)
    }

    /// Passes a permitted message to the filter plugins, and publishes the result. Returns `false` if it is refused.
    #[inline(never)]
    fn publish_filtered(
        &mut self,
        client: &mut Client,
        turn: &mut Turn<'_, '_>,
        received: UnansweredPublish<'_>,
    ) -> Result<bool, CloseReason> {
        let UnansweredPublish {
            topic,
            publish,
            acknowledgement,
        } = received;
        let dispatched = client
            .apply_filters(turn, topic, publish)
            .and_then(|changed| {
                let changed = changed.unwrap_or_default();
                let extras = ProvenanceAndDerivedMessages {
                    derived: DerivedMessages::new(
                        changed.derived,
                        publish.properties,
                        turn.worker,
                        turn.now.wall,
                    ),
                    ..Default::default()
                };
                if acknowledgement.is_some()
                    && let Some(derived) = &extras.derived
                {
                    derived.check_room(client, turn.worker, publish.qos)?;
                }
                let name = changed.topic.as_deref();
                let name = name.and_then(|name| TopicName::new_bounded(name, usize::MAX).ok());
                let properties = changed.properties.as_ref();
                let publish = Publish {
                    payload: changed.payload.as_deref().unwrap_or(publish.payload),
                    properties: properties.map_or(publish.properties, PropertiesBuf::as_properties),
                    ..*publish
                };
                let topic = name.unwrap_or(topic);
                Ok(self.dispatch(client, turn, topic, &publish, extras, acknowledgement)?)
            });
        match dispatched {
            Ok(()) => Ok(true),
            Err(refused) => refuse(client, turn, refused, received),
        }
    }

    /// Publishes a message that another node has forwarded. Its properties contain its provenance: the time, ID and
    /// publisher with which it was first accepted.
    #[inline(never)]
    fn dispatch_from_node(
        &mut self,
        client: &mut Client,
        turn: &mut Turn<'_, '_>,
        received: UnansweredPublish<'_>,
    ) -> Result<(), CloseReason> {
        let Some((own, others)) =
            ProvenanceProperties::split_from_other_properties(received.publish.properties)
        else {
            let failure = Failure::new(
                ReasonCode::ProtocolError,
                "a message of another node has no provenance",
            );
            return Err(close_without_ack(client, received.acknowledgement, failure));
        };
        let mut provenance = Vec::new();
        own.provenance.inspect(|it| it.encode(&mut provenance));
        let properties = others.as_properties();
        let publish = &Publish {
            properties,
            ..*received.publish
        };
        let extras = ProvenanceAndDerivedMessages {
            provenance: &provenance,
            number: own.number,
            derived: None,
        };
        match self.dispatch(
            client,
            turn,
            received.topic,
            publish,
            extras,
            received.acknowledgement,
        ) {
            Ok(()) => Ok(()),
            Err(refusal) => refuse(
                client,
                turn,
                refusal,
                UnansweredPublish {
                    publish,
                    ..received
                },
            )
            .map(drop),
        }
    }

    /// Passes a permitted message to the router.
    #[inline(always)]
    fn dispatch(
        &mut self,
        client: &mut Client,
        turn: &mut Turn<'_, '_>,
        topic: TopicName<'_>,
        publish: &Publish<'_>,
        ProvenanceAndDerivedMessages {
            provenance,
            number,
            derived,
        }: ProvenanceAndDerivedMessages<'_>,
        acknowledgement: Option<Acknowledgement>,
    ) -> Result<(), PublishRefusal> {
        let worker = turn.worker;
        let mut dispatch = worker.dispatch.borrow_mut();
        let mut publication = Publication {
            topic,
            publisher: client.session.id,
            qos: publish.qos,
            retain: publish.retain,
            expires: None,
            forwarded: &[],
            provenance,
            payload: publish.payload,
            origin: origin(client, publish, acknowledgement, number),
        };
        let mut forwarded = if publish.retain {
            client.permissions.encode_publisher_properties()
        } else {
            Vec::new()
        };
        let properties = publish.properties;
        if !properties.is_empty() {
            let summary = properties.publish_summary();
            publication.expires = summary
                .message_expiry_interval
                .map(|interval| MessageParts::expires_at(interval, turn.now.wall));
            publication.forwarded = if summary.all_forwardable && forwarded.is_empty() {
                properties.as_bytes()
            } else {
                properties.copy_forwarded(&mut forwarded);
                &forwarded
            };
        } else if !forwarded.is_empty() {
            publication.forwarded = &forwarded;
        }
        if publish.retain && acknowledgement.is_some() {
            check_retained(client, turn, &publication)?;
        }
        if client.sampler.is_due(turn.now.monotonic) {
            sample(client, turn, &publication);
        }
        let origin = publication.origin;
        let principal = &client.permissions.principal;
        let sender = Sender {
            client_id: principal.client_id(),
            user_name: principal.username().unwrap_or_default(),
            large_packet: turn.large_packet.as_ref(),
            waits_at: self
                .back_pressure
                .queue_fill_level_that_blocks_publishing(client),
            is_closing: self.back_pressure.is_disabled(),
        };
        let published = dispatch.publish_from_sender(&publication, &sender);
        let has_done_much = dispatch.should_yield();
        drop(dispatch);
        if !properties.is_empty() && worker.spans.is_some() {
            let result = published
                .as_ref()
                .map_or(PublishResult::Delayed, PublishResult::Routed);
            spans::record_processed(worker, client, topic.as_str(), publish, result);
        }
        if turn.trace_notes.is_enabled()
            && let Ok(published) = &published
        {
            trace_stored(turn, topic, published);
        }
        // A message with subscribers needs no hint, because its application uses the topic on purpose.
        if let Ok(published) = &published
            && published.matched == 0
            && published.is_complete()
        {
            client.report_emqx_message(&worker.counters, topic.as_str());
        }
        match published {
            Ok(published) if published.is_refused => return Err(PublishRefusal::QueueFull),
            Ok(published) if let Some(derived) = derived => {
                let deferred_ack = acknowledgement.map(|one| client.mqtt.defer(one));
                let messages = DerivedPublish::new(published, publish.qos, deferred_ack, derived);
                self.back_pressure.publish_derived(client, turn, messages);
            }
            Ok(published) if !published.is_complete() => {
                let message = UnfinishedPublish::new(client, turn, published, acknowledgement);
                self.back_pressure.wait_for_fan_out(message);
            }
            Ok(published) => self.finish_publish(client, turn, published, acknowledgement),
            Err(delayed) => {
                let deferred_ack = acknowledgement.map(|one| client.mqtt.defer(one));
                // Apart from the store, only a lack of credit delays the message of a closing connection.
                if self.back_pressure.is_disabled() && !matches!(delayed.obstacle, Obstacle::Store)
                {
                    self.back_pressure
                        .drop_without_credit(client, &worker.counters);
                } else {
                    let delayed = DelayedPublish::new(delayed, origin, deferred_ack, derived);
                    self.back_pressure
                        .block_input_until_published(&worker.counters, delayed);
                }
            }
        }
        if has_done_much {
            self.back_pressure.yield_to_others();
        }
        Ok(())
    }

    #[inline(always)]
    fn finish_publish(
        &mut self,
        client: &mut Client,
        turn: &mut Turn<'_, '_>,
        mut published: Published,
        acknowledgement: Option<Acknowledgement>,
    ) {
        if turn.trace_notes.is_enabled() {
            trace_undelivered(turn, &published);
        }
        if let Some(session) = published.slow_consumer.take() {
            self.back_pressure
                .wait_for_consumer(&client.session, session, turn);
        }
        let Some(acknowledgement) = acknowledgement else {
            return;
        };
        let reason = published.reason();
        turn.conditions.hold_for_commit(published.commit);
        let arrived_us = turn.worker.counters.turn_start_us();
        turn.conditions.acked.add(arrived_us);
        if reason == ReasonCode::QuotaExceeded && !client.is_node() {
            client
                .mqtt
                .refuse_publish(acknowledgement, reason, QUEUES_FULL, turn.out);
        } else {
            client.mqtt.acknowledge(acknowledgement, reason, turn.out);
        }
    }
}

/// Refuses a message that can't be retained because of a limit. Another node has already accepted its messages.
#[cold]
fn check_retained(
    client: &Client,
    turn: &Turn<'_, '_>,
    publication: &Publication<'_>,
) -> Result<(), PublishRefusal> {
    let is_bridge = client.mqtt.is_bridge() || client.kind != ClientKind::Ordinary;
    let mount_point = &client.mqtt.options().mount_point;
    let topic = mount_point.strip_prefix(publication.topic.as_str());
    // A refused connection state would keep a bridge from forwarding anything. A bridge with MQTT 3 can't learn the reason,
    // so it would stop retaining all its messages.
    let would_break_bridge = is_bridge && topic.starts_with("$SYS/")
        || client.mqtt.is_bridge() && !client.mqtt.version().has_reason_codes();
    if client.is_node() || would_break_bridge {
        return Ok(());
    }
    let router = &turn.worker.router;
    router
        .check_retained(&publication.parts())
        .map_err(|limit| {
            router.count_refusal_for_tenant(publication.topic.as_str(), limit);
            PublishRefusal::NotRetained(limit)
        })
}

/// Builds the [`Origin`] that tells the router whether a client or another node has sent a message. For QoS 2 from a
/// node or a stored session, it includes the packet ID, which the store saves with the message to detect
/// retransmissions.
fn origin(
    client: &Client,
    publish: &Publish<'_>,
    acknowledgement: Option<Acknowledgement>,
    number: Option<MessageNumber>,
) -> Origin {
    let received = acknowledgement.and_then(|acknowledgement| acknowledgement.qos_2_packet_id());
    if client.is_node() {
        return Origin::Node {
            packet_id: received,
            recipients: Recipients::of_received(publish),
            number,
        };
    }
    match received.filter(|_| client.session.is_stored()) {
        Some(packet_id) => Origin::Received {
            packet_id,
            even_if_refused: !client.mqtt.version().has_reason_codes(),
        },
        None => Origin::Untracked,
    }
}
