//! Sends the messages of declared queues and streams to the client.

use dunlin_auth::Decision;
use dunlin_codec::Qos;
use dunlin_metrics::Counter;
use dunlin_queues::{FeedKind, Item, Outcome, Start, packet_id_of_delivery};
use dunlin_router::MemoryPressure;
use dunlin_router::ports::Urgency;
use dunlin_session::{Delivery, Failure, Message, Provenance, SendOutcome};
use dunlin_topic::{MountPoint, tenant};

use crate::client::Client;
use crate::client::consumer::Consumer;
use crate::client::consumers::{Consumers, UnackedDelivery};
use crate::listener::StreamKey;
use crate::output::Output;
use crate::subscriber::feeds::{ACCESS_RETRY_INTERVAL, sync_consumers_with_subscriptions};
use crate::subscriber::latency::sample_from_feed;
use crate::subscriber::writing::write;
use crate::worker::trace_notes::DeliveryNote;
use crate::worker::turn::Turn;

/// Number of unacknowledged messages at which the reader of a stream gets no more while memory is short. Each such message
/// needs memory for bookkeeping.
const MAX_INFLIGHT_ON_LOW_MEMORY: usize = 128;

/// Sends messages as far as the client's Receive Maximum and the socket permit. With `only`, serves one kind of feed.
///
/// # Errors
/// The client has stopped acknowledging the messages of a queue.
#[inline(never)]
pub(crate) fn deliver(
    client: &mut Client,
    output: &Output,
    turn: &mut Turn<'_, '_>,
    only: Option<FeedKind>,
) -> Result<(), Failure> {
    let retry_at = client.consumers.as_mut().map(|it| &mut it.retry_at);
    if retry_at.is_some_and(|at| at.take_if(|at| *at <= turn.now.monotonic).is_some()) {
        sync_consumers_with_subscriptions(client, turn.worker, Start::Earliest);
    }
    let Some(mut consumers) = client.consumers.take() else {
        return Ok(());
    };
    let (worker, mut result) = (turn.worker, Ok(()));
    // Rotate the consumers for fairness, because the first one can use up the client's send quota.
    let shift = usize::from(only.is_none() && !consumers.list.is_empty());
    consumers.list.rotate_left(shift);
    // No partition of a stream sends before SUBACK, which waits for all of them.
    let opening = consumers
        .list
        .iter()
        .filter(|consumer| consumer.suback_deadline().is_some());
    let opening = Vec::from_iter(opening.map(|consumer| consumer.subscription.clone()));
    for index in 0..consumers.list.len() {
        let consumer = &mut consumers.list[index];
        if !opening.contains(&consumer.subscription)
            && only.is_none_or(|kind| kind == consumer.address.id.kind())
        {
            result = result.and(consumer.receive(&worker.feeds, turn.context, || {
                worker.router.next_unique_id()
            }));
            send_pending(client, output, turn, &mut consumers, index);
        }
    }
    consumers.report_acks_and_store_positions(&worker.router, &client.session, Urgency::Later);
    client.consumers = Some(consumers)
        .filter(|it| !it.list.is_empty() || !it.inflight.is_empty() || it.retry_at.is_some());
    result
}

/// Returns the `key` of a stream's message for a reader, with the names that the reader's tenant or listener uses.
fn key_of<'m>(message: &'m Message, source: StreamKey, mount_point: &MountPoint) -> &'m str {
    match source {
        StreamKey::Topic => mount_point.strip_prefix(message.parts().topic),
        StreamKey::ClientId => {
            let provenance = Provenance::decode(message.provenance());
            let client_id = provenance.map_or("", |provenance| provenance.client_id);
            match (mount_point.tenant(), tenant::split(client_id)) {
                (None, _) => client_id,
                (Some(own), Some((name, local))) if own == name => local,
                // A tenant doesn't learn the names of publishers outside of it.
                (Some(_), _) => "",
            }
        }
    }
}

fn send_pending(
    client: &mut Client,
    output: &Output,
    turn: &mut Turn<'_, '_>,
    consumers: &mut Consumers,
    index: usize,
) {
    let Consumers {
        list,
        inflight,
        annotator,
        retry_at,
    } = consumers;
    let (consumer, now, counters) = (&mut list[index], turn.now.monotonic, &turn.worker.counters);
    while consumer.is_retired()
        && let Some(item) = consumer.pending.pop_front()
    {
        consumer.settle(item.number, Outcome::Returned);
    }
    let (kind, is_restricted) = (
        consumer.address.id.kind(),
        client.permissions.is_restricted(),
    );
    let is_short =
        kind == FeedKind::Stream && turn.worker.router.memory_pressure() > MemoryPressure::Normal;
    let max_inflight = if is_short {
        MAX_INFLIGHT_ON_LOW_MEMORY
    } else {
        usize::MAX
    };
    let stream_key = match kind {
        FeedKind::Stream if !consumer.pending.is_empty() => {
            client.listener.limits.load().stream_key
        }
        _ => None,
    };
    while retry_at.is_none()
        && output.accepts_messages()
        && client.mqtt.send_quota() > 0
        && inflight.len() < max_inflight
    {
        let Some(item) = consumer.pending.front() else {
            return consumer.note_idle();
        };
        if turn.is_output_full() {
            return turn.schedule_next_poll();
        }
        let (number, message) = (
            item.number,
            match kind {
                _ if !client.mqtt.version().has_properties() => item.message.clone(),
                FeedKind::Queue => annotator.for_consumer(&item.message, item.deliveries),
                FeedKind::Stream => annotator.annotate_stream_message(
                    &item.message,
                    consumer.address.id.partition_index(),
                    item.number,
                    stream_key.map(|source| {
                        key_of(&item.message, source, &client.mqtt.options().mount_point)
                    }),
                ),
            },
        );
        let (identifiers, qos) = (consumer.identifiers.clone(), consumer.qos);
        let delivery = Delivery {
            message,
            identifiers,
            group: None,
            qos,
            retain: false,
            unchecked: false,
            stored: false,
        };
        let is_inside = client
            .mqtt
            .options()
            .mount_point
            .contains(delivery.message.topic_bytes());
        let decision = if is_restricted || delivery.message.topic_bytes().starts_with(b"$") {
            client.permissions.may_receive(&delivery, now)
        } else {
            Decision::Allow
        };
        if kind == FeedKind::Queue && qos == Qos::AtLeastOnce {
            client.mqtt.prefer_packet_id(packet_id_of_delivery(number));
        }
        let sent = match decision {
            Decision::Allow if is_inside && consumer.needs_matching_topics => {
                let mount_point = &client.mqtt.options().mount_point;
                let original = mount_point.strip_prefix(item.message.topic());
                let topic = consumer.topic_for_client(&item.message, mount_point);
                let topic = mount_point.add_prefix(&topic);
                match annotator.with_topic(&delivery.message, &topic, original) {
                    Some(message) => Some(write(
                        client,
                        output,
                        turn,
                        Delivery {
                            message,
                            ..delivery
                        },
                    )),
                    None => Some(SendOutcome::TooLarge),
                }
            }
            Decision::Allow if is_inside => Some(write(client, output, turn, delivery)),
            Decision::Unavailable => return *retry_at = Some(now + ACCESS_RETRY_INTERVAL),
            _ => {
                counters.add(Counter::DeliveriesDenied, 1);
                client.report_undelivered(counters, delivery.message.topic());
                None
            }
        };
        if sent == Some(SendOutcome::Sent) && client.is_traced(&turn.worker.traces) {
            trace_delivery(client, turn, consumer, item);
        }
        let accepted_ms = item.message.accepted_ms();
        let measurement = sample_from_feed(turn.worker, consumer, &item.message);
        consumer.pending.pop_front();
        match sent {
            Some(SendOutcome::Sent) if qos == Qos::AtMostOnce => {
                if let Some(measurement) = measurement {
                    turn.worker.delivery_meter.finish(measurement);
                }
                consumer.settle(number, Outcome::Accepted);
            }
            Some(SendOutcome::Sent) => {
                // If the connection ends, the queue or stream delivers the message again, so the session needs no copy.
                let bytes = client
                    .mqtt
                    .free_last_sent_message_and_count_bytes(annotator.empty_placeholder_message());
                inflight.push_back(UnackedDelivery {
                    packet_id: client.mqtt.last_packet_id(),
                    consumer: consumer.number,
                    number,
                    bytes,
                    accepted_ms,
                    measurement,
                });
            }
            // Return the message to the queue as `Unreadable`. An expired message needs no outcome of its own, because
            // the queue notices the expiry and drops it.
            Some(SendOutcome::Expired) | None => consumer.settle(number, Outcome::Unreadable),
            Some(SendOutcome::TooLarge) if kind == FeedKind::Queue => {
                consumer.settle(number, Outcome::TooLarge)
            }
            Some(SendOutcome::TooLarge) => {
                counters.add(Counter::DroppedTooLarge, 1);
                client.report_too_large(counters);
            }
        }
    }
}

/// Tells active traces where the message that was just written comes from.
#[cold]
fn trace_delivery(client: &Client, turn: &mut Turn<'_, '_>, consumer: &Consumer, item: &Item) {
    let feed = &consumer.address.id;
    let mount_point = &client.mqtt.options().mount_point;
    turn.trace_notes.add_delivery(DeliveryNote {
        packet_id: (consumer.qos != Qos::AtMostOnce).then(|| client.mqtt.last_packet_id()),
        topic: consumer
            .topic_for_client(&item.message, mount_point)
            .into_owned(),
        text: match feed.kind() {
            FeedKind::Queue => format!("from {feed}, delivery {}", item.deliveries),
            FeedKind::Stream => format!("from {feed}, offset {}", item.number),
        },
    });
}
