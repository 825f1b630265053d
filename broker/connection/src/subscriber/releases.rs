//! Handling of clients that don't answer a PUBREL for a packet ID that they don't know. The broker sends such a PUBREL to
//! free the ID before it uses the ID for a QoS 2 message, and that message must not wait forever.

use std::time::Duration;

use crate::client::Client;
use crate::worker::Worker;

/// Time for which QoS 2 messages wait for the client's PUBCOMP.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);
/// Number of connections that may end without the client's PUBCOMP before the broker stops waiting for it.
const MAX_UNANSWERED_CONNECTIONS: u8 = 3;

/// Returns whether messages wait for an answer that the client may never send. Other nodes always answer.
pub(super) fn may_never_get_pubcomp(client: &Client) -> bool {
    client.mqtt.unanswered_releases().is_some() && !client.is_node()
}

/// Gives up if the client seems to disconnect instead of answering. Call it before a session is resumed.
pub(crate) fn stop_waiting_after_reconnects(client: &mut Client, worker: &Worker) {
    if client.mqtt.unanswered_releases() > Some(MAX_UNANSWERED_CONNECTIONS) {
        stop_waiting_for_pubcomp(client, worker);
    }
}

/// Sends QoS 2 messages without releasing their packet IDs first, if the client has not answered.
#[cold]
pub(super) fn stop_waiting_for_pubcomp(client: &mut Client, worker: &Worker) {
    if may_never_get_pubcomp(client) {
        client.mqtt.give_up_releases();
        client.report_unanswered_release(&worker.counters);
    }
}
