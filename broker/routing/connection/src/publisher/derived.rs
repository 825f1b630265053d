//! Messages that filter plugins have derived from a message of a client.

use std::vec;

use dunlin_auth::{CachedDecision, Decision, DerivedMessage};
use dunlin_codec::{Properties, PropertiesBuf, Property, Publish, Qos};
use dunlin_router::{Delayed, Origin, Publication, Published, QueueFillLevel, Sender};
use dunlin_session::{BRIDGE_PROPERTY, Message, MessageLimit, MessageParts};
use dunlin_time::WallTime;
use dunlin_topic::TopicName;

use crate::client::Client;
use crate::client::publish_refusal::PublishRefusal;
use crate::worker::Worker;

/// Messages that filter plugins have derived from a client's message, and that aren't published yet. The plugin host
/// limits their number and size.
pub(crate) struct DerivedMessages {
    remaining: vec::IntoIter<DerivedMessage>,
    /// Bridges that the client's message has crossed. These bridges don't forward the derived messages, which prevents
    /// loops.
    bridges: PropertiesBuf,
    expires: Option<WallTime>,
    /// Arrival of the original message, in microseconds of the process clock.
    pub arrived_us: u64,
    /// Whether the client's message has passed the checks of its tenant's quota and of the disk space, and gets an
    /// acknowledgement. The derived messages then skip these checks.
    pub is_promised: bool,
}

impl DerivedMessages {
    /// Prepares derived messages. `original` has the properties of the client's message. Returns `None` if there are no
    /// messages.
    pub fn new(
        messages: Vec<DerivedMessage>,
        original: Properties<'_>,
        worker: &Worker,
        now: WallTime,
    ) -> Option<Self> {
        if messages.is_empty() {
            return None;
        }
        let mut bridges = PropertiesBuf::new();
        for property in original.iter() {
            if let Property::UserProperty(BRIDGE_PROPERTY, _) = property {
                // `push` can't fail, because the property comes from a valid packet.
                let _ = bridges.push(property);
            }
        }
        let interval = original.message_expiry_interval();
        Some(DerivedMessages {
            remaining: messages.into_iter(),
            is_promised: false,
            bridges,
            arrived_us: worker.counters.turn_start_us(),
            expires: interval.map(|interval| MessageParts::expires_at(interval, now)),
        })
    }

    /// Checks, before the client's message is published and acknowledged, that no shortage keeps out a derived message
    /// above QoS 0. `original` is the QoS of the client's message.
    ///
    /// # Errors
    /// The client's message must be refused, so that the client can repeat it.
    pub fn check_room(
        &self,
        client: &Client,
        worker: &Worker,
        original: Qos,
    ) -> Result<(), PublishRefusal> {
        // If a queue refuses a derived message, an original with QoS 1 can still be refused afterwards.
        let checks_queues = original == Qos::ExactlyOnce;
        for message in self.remaining.as_slice() {
            if message.qos == Qos::AtMostOnce || !(message.retain || checks_queues) {
                continue;
            }
            let name = client.mqtt.options().mount_point.add_prefix(&message.topic);
            let Ok(topic) = TopicName::new_bounded(&name, usize::MAX) else {
                continue;
            };
            let publication = Publication {
                publisher: client.session.id,
                ..Publication::from_server(topic, message.qos, message.retain, &message.payload)
            };
            if message.retain {
                let checked = worker.router.check_retained(&publication.parts());
                checked.map_err(PublishRefusal::NotRetained)?;
            }
            if checks_queues && worker.dispatch.borrow_mut().would_refuse(&publication) {
                return Err(PublishRefusal::QueueFull);
            }
        }
        Ok(())
    }

    /// Passes the next message to the router, or returns `None` if there is none. Reports and skips messages that
    /// exceed a limit.
    pub fn publish_next(
        &mut self,
        client: &mut Client,
        worker: &Worker,
        waits_at: Option<QueueFillLevel>,
    ) -> Option<Result<Published, Delayed>> {
        for message in &mut self.remaining {
            let name = client.mqtt.options().mount_point.add_prefix(&message.topic);
            let topic = match check_limits(client, worker, &message, &name, self.is_promised) {
                Ok(topic) => topic,
                Err(refusal) => {
                    client.report_refused(&worker.counters, &refusal.into(), &name);
                    continue;
                }
            };
            let publication = Publication {
                // Use the client's session as the publisher, because order and flow control between nodes are based on it.
                publisher: client.session.id,
                expires: self.expires,
                forwarded: self.bridges.as_properties().as_bytes(),
                ..Publication::from_server(topic, message.qos, message.retain, &message.payload)
            };
            let principal = &client.permissions.principal;
            let sender = Sender {
                client_id: principal.client_id(),
                user_name: principal.username().unwrap_or_default(),
                large_packet: None,
                waits_at,
                // The client's own message is already accepted, so this one must not be dropped.
                is_closing: false,
            };
            let result = worker
                .dispatch
                .borrow_mut()
                .publish_from_sender(&publication, &sender);
            return Some(result.inspect(|it| report_if_refused(client, worker, it, &name)));
        }
        None
    }

    /// Publishes all remaining messages that plugins have derived from a client's message, without waiting for full
    /// queues or a busy store. Used when the client's connection has ended.
    pub fn publish_now(&mut self, client: &mut Client, worker: &Worker) {
        while let Some(result) = self.publish_next(client, worker, None) {
            let mut published =
                result.unwrap_or_else(|it| publish_even_if_store_busy(worker, &it.message));
            worker
                .dispatch
                .borrow_mut()
                .finish_fan_out_blocking(&mut published);
        }
    }
}

/// Publishes a derived message even if the store is busy, because the client's message from which it was derived is already
/// accepted.
pub(super) fn publish_even_if_store_busy(worker: &Worker, message: &Message) -> Published {
    let mut dispatch = worker.dispatch.borrow_mut();
    dispatch.publish_message(message, Origin::Untracked)
}

/// Counts and logs a derived message if a full queue has refused it.
pub(super) fn report_if_refused(
    client: &Client,
    worker: &Worker,
    published: &Published,
    topic: &str,
) {
    if published.is_refused {
        client.report_refused(&worker.counters, &PublishRefusal::QueueFull.into(), topic);
    }
}

/// Checks a message against the client's limits for sizes and storage. `name` is its topic with the mount point.
fn check_limits<'t>(
    client: &mut Client,
    worker: &Worker,
    message: &DerivedMessage,
    name: &'t str,
    is_promised: bool,
) -> Result<TopicName<'t>, PublishRefusal> {
    if !is_promised {
        client.check_quota(message.qos, message.retain, &message.payload)?;
    }
    let router = &worker.router;
    let is_storage_low =
        !is_promised && router.is_storage_low_for(name, message.retain, &message.payload);
    let (terms, permissions) = client.publish_limits_and_permissions(is_storage_low);
    // The operator has chosen the QoS and the RETAIN flag, so the listener doesn't restrict them.
    let checked = terms
        .options
        .check_message(Qos::AtMostOnce, false, &message.topic);
    let topic = checked
        .and_then(|_| TopicName::new_bounded(name, usize::MAX).map_err(MessageLimit::Topic))
        .map_err(PublishRefusal::Limit)?;
    if message.payload.len() > terms.options.maximum_packet_size as usize {
        return Err(PublishRefusal::PayloadTooLarge);
    }
    let publish = Publish {
        qos: message.qos,
        retain: message.retain,
        payload: &message.payload,
        ..Publish::default()
    };
    let principal = &permissions.principal;
    terms.check(principal.client_id(), topic, false, &publish, |request| {
        // A plugin may build the derived topic from text that the client has supplied. If the result is a tenant's
        // topic, require that the client itself may publish there. Other derived topics need no permission.
        let decision = if permissions
            .access
            .needs_tenant_grant(principal, name.as_bytes())
        {
            permissions.access.authorize(principal, request).decision
        } else {
            Decision::Allow
        };
        CachedDecision {
            decision,
            is_cacheable: false,
        }
    })?;
    Ok(topic)
}
