//! Handling of clients that don't answer a PUBREL for a packet ID that they don't know. The broker sends such a PUBREL to
//! free the ID before it uses the ID for a QoS 2 message, and that message must not wait forever.

use std::time::Duration;

use crate::client::Client;
use crate::worker::Worker;

/// Time for which QoS 2 messages wait for the client's PUBCOMP.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// Number of connections that may end without the client's PUBCOMP before the broker stops waiting for it.
const MAX_CONNECTIONS_WITHOUT_PUBCOMP: u8 = 3;

/// Returns whether QoS 2 messages are currently held back until the client answers a PUBREL for a packet ID that it may
/// not know, which some clients never do. Always `false` for cluster nodes, because they do answer.
pub(super) fn may_never_get_pubcomp(client: &Client) -> bool {
    client
        .mqtt
        .connections_with_unanswered_pubrel_probe()
        .is_some()
        && !client.is_node()
}

/// Stops waiting for PUBCOMP if several connections of the client have ended without sending it. Call this before a
/// session is resumed.
pub(crate) fn give_up_on_pubcomp_after_client_reconnects(client: &mut Client, worker: &Worker) {
    if client.mqtt.connections_with_unanswered_pubrel_probe()
        > Some(MAX_CONNECTIONS_WITHOUT_PUBCOMP)
    {
        stop_waiting_for_pubcomp(client, worker);
    }
}

/// Stops waiting for the PUBCOMP that confirms that a packet ID is free, so that the delivery of QoS 2 messages
/// resumes.
#[cold]
pub(super) fn stop_waiting_for_pubcomp(client: &mut Client, worker: &Worker) {
    if may_never_get_pubcomp(client) {
        client.mqtt.stop_clearing_stale_packet_ids();
        client.report_unanswered_release(&worker.counters);
    }
}
