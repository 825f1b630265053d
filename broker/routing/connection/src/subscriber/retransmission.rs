//! Retransmission of the messages that an earlier connection has left unacknowledged.

use dunlin_auth::Decision;
use dunlin_metrics::Counter;
use dunlin_router::BRIDGE_CLIENT_ID_PREFIX;

use super::releases;
use crate::client::Client;
use crate::read_access::session_listener;
use crate::worker::turn::Turn;

/// Returns whether the retransmission to one of this broker's bridges, webhooks or connectors must wait for a correction of
/// the system clock. They drop expired messages, while other clients must get them again in any case [MQTT-4.4.0-1].
pub(super) fn must_wait_for_clock(client: &Client, turn: &Turn<'_, '_>) -> bool {
    let router = &turn.worker.router;
    let mut inflight = client.mqtt.inflight_deliveries();
    client
        .session
        .client_id
        .starts_with(BRIDGE_CLIENT_ID_PREFIX)
        && router.is_waiting_for_clock()
        && inflight.any(|delivery| router.is_withheld(&client.session, delivery, turn.now.wall))
}

/// Retransmits the session's unacknowledged messages, except those that the client may no longer receive.
pub(super) fn retransmit_inflight(client: &mut Client, turn: &mut Turn<'_, '_>) {
    releases::give_up_on_pubcomp_after_client_reconnects(client, turn.worker);
    let now = turn.now;
    let has_read_checks = session_listener(&client.session).is_some();
    let Client {
        mqtt, permissions, ..
    } = client;
    let mount_point = mqtt.options().mount_point.clone();
    if permissions.is_restricted() || has_read_checks {
        // The session's subscriptions may have been made by another user or under older access rules.
        permissions.recheck_deliveries();
    }
    let denied = mqtt.remove_deliveries(|delivery| {
        // If a plugin can't decide, the message is retransmitted, because it was allowed when it was first sent.
        let decision = permissions.may_receive(delivery, now.monotonic);
        !mount_point.contains(delivery.message.topic_bytes())
            || !matches!(decision, Decision::Allow | Decision::Unavailable)
    });
    client.drop_inflight(turn, denied, Counter::DeliveriesDenied);
    let router = &turn.worker.router;
    let inflight = client.mqtt.inflight_deliveries();
    let expiring = inflight.filter(|delivery| delivery.message.expires().is_some());
    // If only some of the messages have seen a long downtime, the others must not seem to have expired.
    let wall = expiring
        .map(|delivery| router.time_for_delivery(&client.session, delivery, now.wall))
        .min();
    let too_large = client.mqtt.resume(wall.unwrap_or(now.wall), turn.out);
    if !too_large.is_empty() {
        client.report_too_large(&turn.worker.counters);
    }
    client.drop_inflight(turn, too_large, Counter::DroppedTooLarge);
}
