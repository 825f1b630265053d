//! Reports of messages that another cluster node has refused.
//!
//! Messages that are queued for another node are in a session whose client is that node. A node accepts them even if its
//! disk is low on space or its queues are full, so it only refuses messages that it can never accept.

use dunlin_codec::{Packet, Qos};
use dunlin_metrics::{Counter, Incident};
use dunlin_router::NODE_CLIENT_ID_PREFIX;

use crate::client::Client;
use crate::worker::Worker;

/// Reports a message as dropped if `packet` is an acknowledgement with which another node refuses it.
pub(crate) fn report_if_refused(client: &Client, worker: &Worker, packet: &Packet<'_>) {
    let (qos, ack) = match packet {
        Packet::Puback(ack) => (Qos::AtLeastOnce, ack),
        Packet::Pubrec(ack) => (Qos::ExactlyOnce, ack),
        _ => return,
    };
    if ack.reason.is_error()
        && let Some(delivery) = client.mqtt.inflight_delivery(ack.packet_id)
        && delivery.qos == qos
    {
        let reason = format!("{} (0x{:02x})", ack.reason.name(), ack.reason as u8);
        report_dropped(client, worker, delivery.message.topic(), &reason);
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
