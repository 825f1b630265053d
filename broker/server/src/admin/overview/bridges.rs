//! Problems of bridges and webhooks.

use super::problem::Problem;
use crate::admin::bridge_state::BridgeState;
use crate::text::display::{capitalize, format_thousands};

/// Percentage of the queue limit from which the queue of a working bridge is reported.
const MIN_QUEUE_PERCENT: usize = 80;

/// Returns the problem of a bridge or webhook that fails or can't keep up.
pub fn find(bridge: &BridgeState) -> Option<Problem> {
    let (name, status) = (&bridge.stats.name, &bridge.stats.status);
    let subject = format!("{} \"{name}\"", capitalize(bridge.stats.kind));
    let is_nearly_full = bridge.is_queue_full
        || bridge.bytes_percent >= MIN_QUEUE_PERCENT
        || bridge.queued.saturating_mul(100) / bridge.queue_limit.max(1) >= MIN_QUEUE_PERCENT;
    let (kind, title, mut text) = match &status.last_error {
        Some(error) if !status.connected => (
            "bridge_disconnected",
            format!("{subject} is {}", bridge.down_text()),
            format!(
                "Last error: {error}. The broker keeps retrying. {}",
                bridge.effect_text()
            ),
        ),
        _ if is_nearly_full => (
            "bridge_queue_nearly_full",
            format!("{subject} cannot keep up"),
            format!(
                "{} does not accept messages fast enough. Queued: {}. A full queue drops new messages ({}).",
                bridge.stats.address,
                bridge.queue_text(),
                bridge.limit_keys()
            ),
        ),
        _ => return None,
    };
    if bridge.dropped() > 0 {
        text += &format!(" Dropped so far: {}.", format_thousands(bridge.dropped()));
    }
    Some(Problem::new(kind, name, title, text, &["bridges"]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_webhook_is_not_called_a_bridge() {
        let mut webhook = BridgeState {
            queue_limit: 500,
            queued: 73,
            ..BridgeState::default()
        };
        (webhook.stats.kind, webhook.stats.name) = ("webhook", "alarms".into());
        assert_eq!((webhook.condition(), find(&webhook)), ("idle", None));
        webhook.stats.status.last_error = Some("status 500".into());
        let problem = find(&webhook).expect("a problem");
        assert_eq!(problem.title, "Webhook \"alarms\" is failing");
        assert!(problem.text.contains("73 of 500"), "{}", problem.text);
        (webhook.stats.status.connected, webhook.queued) = (true, 400);
        let title = find(&webhook).map(|problem| problem.title);
        assert_eq!(title.as_deref(), Some("Webhook \"alarms\" cannot keep up"));
    }

    #[test]
    fn a_connector_has_its_own_queue_limits() {
        let mut connector = BridgeState {
            queue_limit: 500,
            bytes_percent: 90,
            ..BridgeState::default()
        };
        (connector.stats.kind, connector.stats.name) = ("connector", "kafka".into());
        connector.stats.status.connected = true;
        let problem = find(&connector).expect("a problem");
        assert_eq!(problem.title, "Connector \"kafka\" cannot keep up");
        assert!(problem.text.contains("queued_bytes of the connector"));
    }
}
