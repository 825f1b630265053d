//! Publishing of a [`Burst`]: messages with the same topic and QoS that were received together.

use dunlin_codec::{Burst, BurstLimits, Qos, ReasonCode};
use dunlin_router::{Publication, Sender};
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
    /// Publishes a burst, a run of consecutive PUBLISH packets on one topic. The client must already be permitted to
    /// publish to `topic`. Returns the start of the burst that was published, if any. The other messages must be handled
    /// one by one.
    #[inline(never)]
    pub fn publish_burst<'p>(
        &mut self,
        client: &mut Client,
        turn: &mut Turn<'_, '_>,
        topic: TopicName<'_>,
        burst: Burst<'p>,
    ) -> Option<Burst<'p>> {
        // A tenant's clients have a mount point, with which no topic counts as permitted in advance.
        debug_assert!(
            client.rates.tenant().is_none(),
            "a burst would bypass the storage quota of its tenant"
        );
        // The store records the packet ID of a QoS 2 message from a persistent session together with the message.
        let has_stored_packet_ids = burst.qos == Qos::ExactlyOnce && client.session.is_stored();
        if client.is_node()
            || has_stored_packet_ids
            || !client.permissions.access.filters().is_empty()
            || turn.is_storage_low && burst.qos != Qos::AtMostOnce
            || !may_receive_burst(&client.mqtt, burst)
        {
            return None;
        }
        let payload = burst.payloads().next().unwrap_or_default();
        let publication = Publication {
            publisher: client.session.id,
            ..Publication::from_server(topic, burst.qos, false, payload)
        };
        let dispatch = &turn.worker.dispatch;
        let together = dispatch.borrow_mut().publish_burst(publication, burst);
        let burst = match together {
            Some(published) => {
                if let Some(session) = published.slow_consumer {
                    self.back_pressure
                        .wait_for_consumer(&client.session, session, turn);
                }
                if burst.qos != Qos::AtMostOnce {
                    acknowledge(client, turn, burst, &published.refused);
                }
                burst
            }
            None if burst.qos == Qos::AtLeastOnce => {
                self.publish_each(client, turn, publication, burst)?
            }
            None => return None,
        };
        count_and_sample(client, turn, publication, burst);
        if turn.worker.dispatch.borrow().should_yield() {
            self.back_pressure.yield_to_others();
        }
        Some(burst)
    }

    /// Publishes and acknowledges the messages of a QoS 1 burst whose recipients need a decision for each message, such
    /// as shared subscriptions and persistent sessions. Returns the start of the burst that was published, if any.
    fn publish_each<'p>(
        &mut self,
        client: &mut Client,
        turn: &mut Turn<'_, '_>,
        first: Publication<'_>,
        burst: Burst<'p>,
    ) -> Option<Burst<'p>> {
        // The commit for these messages must include the changes from the client's earlier acknowledgements.
        turn.record_buffered_store_changes();
        let worker = turn.worker;
        let principal = &client.permissions.principal;
        let sender = Sender {
            client_id: principal.client_id(),
            user_name: principal.username().unwrap_or_default(),
            large_packet: None,
            waits_at: self
                .back_pressure
                .queue_fill_level_that_blocks_publishing(client),
            is_closing: self.back_pressure.is_disabled(),
        };
        let (count, last) = worker
            .dispatch
            .borrow_mut()
            .publish_each(first, burst, &sender)?;
        if last.matched == 0 {
            client.report_emqx_message(&worker.counters, first.topic.as_str());
        }
        let before_last = count - 1;
        turn.conditions.acked.merge(AckedMessages {
            count: before_last as u32,
            since_us: worker.counters.turn_start_us(),
        });
        let mqtt = &mut client.mqtt;
        let mut packet_ids = burst.packet_ids();
        for packet_id in packet_ids.by_ref().take(before_last) {
            let puback = receive_in_burst(mqtt, burst.qos, packet_id);
            mqtt.acknowledge(puback, ReasonCode::Success, turn.out);
        }
        let puback = packet_ids
            .next()
            .map(|packet_id| receive_in_burst(mqtt, burst.qos, packet_id));
        self.finish_publish(client, turn, last, puback);
        Some(burst.truncated(count))
    }
}

/// Adds the messages of a published burst to the metrics, the rate limits and the topic statistics.
fn count_and_sample(
    client: &mut Client,
    turn: &mut Turn<'_, '_>,
    first: Publication<'_>,
    burst: Burst<'_>,
) {
    let now = turn.now.monotonic;
    turn.messages.received += burst.count as u64;
    turn.messages.received_bytes += burst.payload_bytes as u64;
    client.rates.charge_messages(burst.count, now);
    if client
        .sampler
        .try_count_unsampled_messages(burst.count, now)
    {
        return;
    }
    for payload in burst.payloads() {
        if client.sampler.is_due(now) {
            super::sample(client, turn, &Publication { payload, ..first });
        }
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
