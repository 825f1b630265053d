//! Problems of bridges, webhooks and connectors.

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::overview::Problem;
use dunlin_router::admission::Verdict;
use dunlin_text::display::{capitalize, format_thousands};

use crate::bridge_state::BridgeState;

/// Percentage of the queue limit from which a queue is reported.
const NEARLY_FULL_QUEUE_PERCENT: usize = 80;

/// Returns the problems of a remote system that fails or can't keep up. A failure, a nearly full queue and the loss of
/// messages are separate problems, so that each raises its own alarm.
pub fn find(bridge: &BridgeState) -> Vec<Problem> {
    let (name, status) = (&bridge.stats.name, &bridge.stats.status);
    let subject = format!("{} \"{name}\"", capitalize(bridge.stats.kind));
    let (queue, keys) = (bridge.queue_text(), bridge.queue_limit_setting_names());
    let (does, title) = match bridge.new_message_verdict_when_queue_full() {
        Verdict::Accept | Verdict::Wait => ("makes publishers wait", "slows its publishers down"),
        Verdict::DropNew | Verdict::Disconnect => ("drops new messages", "loses messages"),
        Verdict::DropOldest => ("drops its oldest messages", "loses messages"),
        Verdict::Refuse => ("refuses new messages", "stops its publishers"),
    };
    let mut problems = Vec::new();
    let mut add = |kind, title: String, mut text: String| {
        if bridge.dropped() > 0 {
            text += &format!(" Dropped so far: {}.", format_thousands(bridge.dropped()));
        }
        problems.push(Problem::new(kind, name, title, text, &["bridges"]));
    };
    let error = bridge.error_text().unwrap_or_default();
    let advice = status.blocking.as_ref().map(|_| {
        format!(" If a message causes the error, `dunlin bridges --skip {name}` skips it.")
    });
    let advice = advice.unwrap_or_default();
    let is_failing = bridge.condition() == "failing";
    if is_failing {
        let effect = bridge.effect_text();
        add(
            AlarmKind::BridgeDisconnected,
            format!("{subject} is {}", bridge.down_text()),
            format!("Last error: {error}. The broker keeps retrying. {effect}{advice}"),
        );
    }
    if bridge.is_closed_by_dead_letters {
        add(
            AlarmKind::BridgeQueueNearlyFull,
            format!("{subject} has no room for dead letters"),
            bridge.effect_text(),
        );
    } else if bridge.is_queue_full || bridge.queue_percent() >= NEARLY_FULL_QUEUE_PERCENT {
        let address = &bridge.stats.address;
        let (state, cause) = if is_failing {
            (
                "is running out of queue space",
                format!("{address} accepts no messages."),
            )
        } else if status.blocking.is_some() {
            ("cannot keep up", format!("Last error: {error}.{advice}"))
        } else {
            (
                "cannot keep up",
                format!("{address} does not accept messages fast enough."),
            )
        };
        add(
            AlarmKind::BridgeQueueNearlyFull,
            format!("{subject} {state}"),
            format!(
                "{cause} Queued: {queue}. A full queue {does} ({keys}). `dunlin bridges --purge {name}` empties it."
            ),
        );
    }
    if bridge.is_queue_full {
        add(
            AlarmKind::BridgeQueueFull,
            format!("{subject} {title}"),
            bridge.effect_text(),
        );
    }
    if bridge.stats.dead_letters > 0 {
        let text = format!(
            "Skipped messages use disk space until you retry or discard them. List them with \
             `dunlin bridges --dead-letters {name}`."
        );
        let title = format!("{subject} has dead letters");
        problems.push(Problem::new(
            AlarmKind::BridgeDeadLetters,
            name,
            title,
            text,
            &["bridges", name, "dead-letters"],
        ));
    }
    problems
}

#[cfg(test)]
mod tests {
    use super::*;

    fn titles(bridge: &BridgeState) -> Vec<String> {
        find(bridge).into_iter().map(|it| it.title).collect()
    }

    #[test]
    fn a_webhook_is_not_called_a_bridge() {
        let mut webhook = BridgeState {
            queue_limit: 500,
            queued: 73,
            ..BridgeState::default()
        };
        (webhook.stats.kind, webhook.stats.name) = ("webhook", "alarms".into());
        assert_eq!((webhook.condition(), find(&webhook)), ("idle", Vec::new()));
        webhook.stats.status.last_error = Some("status 500".into());
        assert_eq!(titles(&webhook), ["Webhook \"alarms\" is failing"]);
        let text = find(&webhook).remove(0).text;
        assert!(text.contains("73 of 500"), "{text}");
        (webhook.stats.status.connected, webhook.queued) = (true, 400);
        assert_eq!(titles(&webhook), ["Webhook \"alarms\" cannot keep up"]);
    }

    #[test]
    fn a_queue_that_dead_letters_have_closed_is_not_to_be_purged() {
        let mut webhook = BridgeState {
            is_queue_full: true,
            is_closed_by_dead_letters: true,
            ..BridgeState::default()
        };
        (webhook.stats.kind, webhook.stats.name) = ("webhook", "app".into());
        webhook.stats.status.last_error = Some("status 400".into());
        let problems = find(&webhook);
        assert_eq!(problems.len(), 3);
        for text in problems.into_iter().map(|it| it.text) {
            for part in [
                "dead letters",
                "limits.disk",
                "--retry app",
                "--discard app",
            ] {
                assert!(text.contains(part), "{text}");
            }
            assert!(!text.contains("--purge"), "{text}");
        }
    }

    #[test]
    fn a_failure_hides_neither_the_limit_in_bytes_nor_the_loss_of_messages() {
        let mut connector = BridgeState {
            queue_limit: 2_000_000,
            queued: 66_437,
            bytes: 120 << 20,
            bytes_limit: 128 << 20,
            ..BridgeState::default()
        };
        (connector.stats.kind, connector.stats.name) = ("connector", "kafka".into());
        connector.stats.status.last_error = Some("down".into());
        let kinds = |it: &BridgeState| {
            find(it)
                .into_iter()
                .filter_map(|it| it.kind)
                .collect::<Vec<_>>()
        };
        let all = [
            "bridge_disconnected",
            "bridge_queue_nearly_full",
            "bridge_queue_full",
        ];
        assert_eq!(kinds(&connector), all[..2]);
        let text = find(&connector).remove(1).text;
        for part in [
            "66,437, with 120 MiB of 128 MiB",
            "queued_bytes of the connector",
        ] {
            assert!(text.contains(part), "{text}");
        }
        connector.is_queue_full = true;
        assert_eq!(kinds(&connector), all);
    }
}
