//! Handling of messages that another cluster node has refused.
//!
//! Messages that are queued for another node are in a session whose client is that node. If an ordinary client refuses
//! a message, the message is dropped. But messages between nodes were already acknowledged to their publishers, so they
//! are sent again later if the other node refused them for lack of disk space.
//!
//! Nodes accept messages of other nodes even while their disk is low on space. Older versions refuse them with 0x97,
//! which they also use if the queues of all subscribers are full. A probe distinguishes the two cases: it is a message
//! without subscribers, which an older node refuses only if its disk is low on space.

mod retry;

use dunlin_codec::{AckKind, Packet, Qos, ReasonCode};
use dunlin_metrics::{Counter, Incident};
use dunlin_router::NODE_CLIENT_ID_PREFIX;
use dunlin_session::{Delivery, Identifiers, Message, MessageParts, SessionId};
use dunlin_time::Monotonic;

use crate::client::Client;
use crate::output::Output;
use crate::worker::Worker;
use crate::worker::turn::Turn;
use retry::{Action, RefusedMessage, Retry};

/// Topic of the probe, a message that tests whether another node has free disk space. Subscriptions to `#` don't match
/// it [MQTT-4.7.2-1].
const PROBE_TOPIC: &str = "$node/room";

/// Messages to send again, if the client is another cluster node and has refused them for lack of disk space.
#[derive(Default)]
pub(crate) struct NodeRefusals(Option<Box<Retry>>);

impl NodeRefusals {
    /// Returns the time at which [`NodeRefusals::must_wait`] must be called even if no packet has arrived.
    pub fn deadline(&self) -> Option<Monotonic> {
        self.0.as_ref()?.deadline()
    }

    /// Handles an acknowledgement with which another node refuses a message. Returns whether the message stays in the
    /// queue and the acknowledgement must be ignored.
    pub fn keep_refused_message_for_retry(
        &mut self,
        client: &Client,
        turn: &Turn<'_, '_>,
        packet: &Packet<'_>,
    ) -> bool {
        let (kind, qos, ack) = match packet {
            Packet::Puback(ack) => (AckKind::Puback, Qos::AtLeastOnce, ack),
            Packet::Pubrec(ack) => (AckKind::Pubrec, Qos::ExactlyOnce, ack),
            _ => return false,
        };
        let delivery = client.mqtt.inflight_delivery(ack.packet_id);
        let Some(delivery) = delivery.filter(|it| ack.reason.is_error() && it.qos == qos) else {
            return false;
        };
        let topic = delivery.message.topic();
        if ack.reason != ReasonCode::QuotaExceeded {
            if topic != PROBE_TOPIC {
                let reason = format!("{} (0x{:02x})", ack.reason.name(), ack.reason as u8);
                report_dropped(client, turn.worker, topic, &reason);
            }
            return false;
        }
        let refused = RefusedMessage {
            kind,
            packet_id: ack.packet_id,
        };
        let now = turn.now.monotonic;
        let retry = self.0.get_or_insert_with(|| Retry::new(now).into());
        let was_disk_low = retry.is_disk_low;
        let is_kept = retry.refuse(refused, now);
        if retry.is_disk_low && !was_disk_low {
            tracing::warn!(
                node = node_name(client, turn.worker),
                "another node is low on disk space, queueing messages for it on this node: free disk space there"
            );
        }
        is_kept
    }

    /// For a connection from another cluster node, returns whether new messages must wait because that node has refused
    /// earlier ones for lack of disk space. As a side effect, retransmits the refused messages when it has space again.
    #[inline]
    pub fn must_wait(
        &mut self,
        client: &mut Client,
        output: &Output,
        turn: &mut Turn<'_, '_>,
    ) -> bool {
        self.0.is_some() && self.retry(client, output, turn)
    }

    #[cold]
    fn retry(&mut self, client: &mut Client, output: &Output, turn: &mut Turn<'_, '_>) -> bool {
        while let Some(retry) = &mut self.0 {
            let is_open = |packet_id| client.mqtt.inflight_delivery(packet_id).is_some();
            match retry.next(turn.now.monotonic, is_open) {
                Action::Nothing => return true,
                Action::Done => {
                    if retry.is_disk_low {
                        tracing::info!(
                            node = node_name(client, turn.worker),
                            "another node has free disk space again, sending it the messages that were queued \
                             on this node"
                        );
                    }
                    self.0 = None;
                }
                Action::Probe => {
                    output.write_message(&mut client.mqtt, turn, disk_space_probe_message(), false);
                    retry.probe_sent(client.mqtt.last_packet_id());
                }
                Action::Resend { send, give_up } => {
                    for refused in give_up {
                        drop_refused(client, turn, refused);
                    }
                    for refused in send {
                        let packet_id = refused.packet_id;
                        client
                            .mqtt
                            .resend_refused(turn.now.wall, packet_id, turn.out);
                    }
                }
            }
        }
        false
    }
}

/// Drops and reports a message that another node has refused although that node has free disk space. The refusal then
/// means that the queues of its subscribers there are full, so the message isn't sent again.
fn drop_refused(
    client: &mut Client,
    turn: &mut Turn<'_, '_>,
    RefusedMessage { kind, packet_id }: RefusedMessage,
) {
    if let Some(delivery) = client.mqtt.inflight_delivery(packet_id) {
        let reason = "the queues of its subscribers on that node are full";
        report_dropped(client, turn.worker, delivery.message.topic(), reason);
    }
    let reason = ReasonCode::QuotaExceeded;
    let outcome = client
        .mqtt
        .receive_ack(turn.now, kind, packet_id, reason, turn.out);
    // `receive_ack` can't fail: `keep_refused_message_for_retry` has checked that the QoS and the kind of
    // acknowledgement match.
    if let Ok(outcome) = outcome {
        client.record_ack(turn, &outcome);
    }
}

/// If `client` is another cluster node, removes the unacknowledged probe from its session, so that the probe isn't
/// retransmitted on the next connection. The probe is an empty message that the node refuses only if its disk is low on
/// space.
pub(crate) fn remove_disk_space_probe(client: &mut Client) {
    if client.is_node() {
        client
            .mqtt
            .remove_deliveries(|delivery| delivery.message.topic() == PROBE_TOPIC);
    }
}

/// Counts and logs a message that is dropped because another node can't accept it.
#[cold]
pub(crate) fn report_dropped(client: &Client, worker: &Worker, topic: &str, reason: &str) {
    let counters = &worker.counters;
    counters.add(Counter::DroppedByNode, 1);
    let client_id = &*client.session.client_id;
    counters
        .incidents()
        .record(client_id, ("node", topic), || Incident {
            event: "message for another node dropped",
            client_id: Some(client_id.into()),
            topic: Some(topic.into()),
            cause: format!(
                "{} cannot accept the message: {reason}",
                node_name(client, worker)
            ),
            ..Incident::default()
        });
}

/// Returns the name of the node that is the client, or its client ID if the name is unknown.
fn node_name(client: &Client, worker: &Worker) -> String {
    let client_id = &*client.session.client_id;
    let store_id = client_id.strip_prefix(NODE_CLIENT_ID_PREFIX);
    let store_id = store_id.and_then(|store_id| store_id.parse().ok());
    let cluster = worker.router.cluster();
    let name = cluster
        .zip(store_id)
        .and_then(|(cluster, store_id)| cluster.node_name(store_id));
    name.unwrap_or_else(|| client_id.into())
}

fn disk_space_probe_message() -> Delivery {
    let parts = MessageParts {
        publisher: SessionId::SERVER,
        qos: Qos::AtLeastOnce,
        retain: false,
        expires: None,
        topic: PROBE_TOPIC,
        forwarded: &[],
        provenance: &[],
        payload: &[],
    };
    Delivery {
        message: Message::new(parts, &mut Vec::new()),
        identifiers: Identifiers::None,
        group: None,
        qos: Qos::AtLeastOnce,
        retain: false,
        unchecked: false,
        stored: false,
    }
}
