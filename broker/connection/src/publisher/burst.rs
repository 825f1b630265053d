//! Publishing of a [`Burst`]: messages with the same topic and QoS that were received together.

use dunlin_codec::{Burst, BurstLimits, Qos, ReasonCode};
use dunlin_router::Publication;
use dunlin_session::{may_receive_burst, receive_in_burst};
use dunlin_topic::TopicName;

use super::{Publisher, QUEUES_FULL};
use crate::client::Client;
use crate::worker::release_conditions::AckedMessages;
use crate::worker::turn::Turn;

/// Returns the burst, a run of consecutive PUBLISH packets on `topic`, at the start of a client's input. No packet in
/// it exceeds a limit of the listener.
#[inline]
pub(crate) fn find_publish_run_on_topic<'p>(
    client: &Client,
    turn: &Turn<'_, '_>,
    input: &'p [u8],
    topic: TopicName<'_>,
) -> Option<Burst<'p>> {
    let (limits, options) = (turn.worker.burst_limits, client.mqtt.options());
    let maximum = options
        .maximum_payload_bytes
        .min(options.maximum_packet_size as usize);
    let limits = BurstLimits {
        packet_bytes: limits.packet_bytes.min(maximum),
        ..limits
    };
    Burst::find(input, topic.as_str(), client.mqtt.version(), limits)
}

impl Publisher {
    /// Publishes a burst, a run of consecutive PUBLISH packets on one topic, in a single step. The client must already
    /// be permitted to publish to `topic`. Returns `false`, and publishes nothing, if the messages must be handled one
    /// by one.
    #[inline(never)]
    pub fn publish_burst(
        &mut self,
        client: &mut Client,
        turn: &mut Turn<'_, '_>,
        topic: TopicName<'_>,
        burst: Burst<'_>,
    ) -> bool {
        // The store records the packet ID of a QoS 2 message from a persistent session together with the message.
        let has_stored_packet_ids = burst.qos == Qos::ExactlyOnce && client.session.is_stored();
        if client.is_node()
            || has_stored_packet_ids
            || !client.permissions.access.filters().is_empty()
            || turn.is_storage_low && burst.qos != Qos::AtMostOnce
            || !may_receive_burst(&client.mqtt, burst)
        {
            return false;
        }
        let payload = burst.payloads().next().unwrap_or_default();
        let publication = Publication {
            publisher: client.session.id,
            ..Publication::from_server(topic, burst.qos, false, payload)
        };
        let mut dispatch = turn.worker.dispatch.borrow_mut();
        let Some(published) = dispatch.publish_burst(publication, burst) else {
            return false;
        };
        let has_done_much = dispatch.should_yield();
        drop(dispatch);
        let now = turn.now.monotonic;
        turn.messages.received += burst.count as u64;
        turn.messages.received_bytes += burst.payload_bytes as u64;
        client.rates.charge_messages(burst.count, now);
        if !client
            .sampler
            .try_count_unsampled_messages(burst.count, now)
        {
            for payload in burst.payloads() {
                if client.sampler.is_due(now) {
                    super::sample(
                        client,
                        turn,
                        &Publication {
                            payload,
                            ..publication
                        },
                    );
                }
            }
        }
        if let Some(session) = published.slow_consumer {
            self.back_pressure
                .wait_for_consumer(&client.session, session, turn);
        }
        if burst.qos != Qos::AtMostOnce {
            acknowledge(client, turn, burst, &published.refused);
        }
        if has_done_much {
            self.back_pressure.yield_to_others();
        }
        true
    }
}

/// Sends PUBACK or PUBREC for all messages of a burst. `refused` has the positions of those that no subscriber has
/// accepted.
fn acknowledge(client: &mut Client, turn: &mut Turn<'_, '_>, burst: Burst<'_>, refused: &[usize]) {
    turn.conditions.acked.merge(AckedMessages {
        count: burst.count as u32,
        since_us: turn.worker.counters.turn_start_us(),
    });
    let mqtt = &mut client.mqtt;
    for (position, packet_id) in burst.packet_ids().enumerate() {
        let ack = receive_in_burst(mqtt, burst.qos, packet_id);
        if refused.binary_search(&position).is_ok() {
            mqtt.refuse_publish(ack, ReasonCode::QuotaExceeded, QUEUES_FULL, turn.out);
        } else {
            mqtt.acknowledge(ack, ReasonCode::Success, turn.out);
        }
    }
}
