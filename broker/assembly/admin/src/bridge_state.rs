//! State of a bridge or webhook together with its queue in this broker.

use dunlin_bridge::BlockingMessage;
use dunlin_bridge_runner::BridgeStats;
use dunlin_codec::Qos;
use dunlin_config::remote_systems::local_client_id;
use dunlin_router::admission::Verdict;
use dunlin_router::{
    BRIDGE_CLIENT_ID_PREFIX, QueueUsage, Session, WhenFull, remedy_for_dead_letters,
};
use dunlin_text::display::{format_bytes, format_thousands};
use dunlin_text::timestamps::format_utc;

use crate::context::Admin;
use crate::forecast::{QueueForecast, seconds_since};
use crate::verdicts;

/// Maximum number of characters of a topic in the description of a blocking message.
const MAX_TOPIC_CHARS: usize = 200;
/// Parts of the errors with which PostgreSQL, Kafka and InfluxDB refuse a login. A connector that logs in during a
/// delivery reports only a text, so nothing else distinguishes these errors from those that a message causes.
const LOGIN_ERRORS: [&str; 3] = [
    "authentication failed for user",
    "SASL_AUTHENTICATION_FAILED",
    "status 401:",
];

/// Bridge or webhook that runs on this node.
#[derive(Debug, Default)]
pub struct BridgeState {
    pub stats: BridgeStats,
    /// Number of messages that wait for the remote system: those in the queue, and those that the bridge has taken from
    /// the queue but not yet delivered.
    pub queued: usize,
    /// Number of the messages in `queued` that the bridge has taken from the queue but not yet delivered.
    pub taken: usize,
    /// Whether the bridge is connected to its session in this broker.
    pub is_session_connected: bool,
    /// Maximum number of messages in the queue.
    pub queue_limit: usize,
    /// Size of the messages in the queue, without those that the bridge has already taken from it.
    pub bytes: usize,
    /// Maximum for `bytes`.
    pub bytes_limit: usize,
    /// Whether the queue stores QoS 0 messages like all others. Doesn't apply to MQTT bridges.
    pub queues_qos_0: bool,
    /// Whether the queue has no room for new messages.
    pub is_queue_full: bool,
    /// Whether the queue is full because `limits.disk` is reached.
    pub is_disk_full: bool,
    /// Whether the queue is full because the dead letters have used up their share of `limits.disk`.
    pub is_closed_by_dead_letters: bool,
    pub when_full: WhenFull,
    /// What happens to a new message with QoS 1; `None` unless the queue is full.
    pub verdict: Option<Verdict>,
    pub forecast: QueueForecast,
    /// Number of messages that didn't fit into the queue.
    pub queue_dropped: u64,
}

/// Returns the bridges and webhooks that run on this node.
pub fn all(admin: &Admin) -> Vec<BridgeState> {
    let stats = admin.bridges.borrow().stats().into_iter();
    stats.map(|it| BridgeState::read(admin, it)).collect()
}

/// Returns the statistics of a remote system, or those of its partitions, as far as they run on this node.
pub fn stats_by_name(admin: &Admin, name: &str) -> Vec<BridgeStats> {
    let mut all = admin.bridges.borrow().stats();
    all.retain(|stats| stats.name == name);
    all
}

/// Returns the number of queued messages of a session, as shown in lists of clients. For the session of a bridge or
/// webhook, this is [`BridgeState::queued`], so that all dashboard pages show the same number.
pub fn queued_messages(admin: &Admin, session: &Session) -> usize {
    let name = session.client_id.strip_prefix(BRIDGE_CLIENT_ID_PREFIX);
    match name.and_then(|name| admin.bridges.borrow().stats_of(name)) {
        Some(stats) => BridgeState::read(admin, stats).queued,
        None => admin.router.pending_messages(&session.client_id),
    }
}

/// Names a message, such as `topic "a/b", ID 0a…, accepted 2026-12-24 08:06:57 UTC`.
fn describe_message(message: &BlockingMessage) -> String {
    let topic: String = message.topic.chars().take(MAX_TOPIC_CHARS).collect();
    let id = message.id.as_ref().map(|id| format!(", ID {id}"));
    let time = message.timestamp.map(format_utc);
    let time = time.map(|time| format!(", accepted {time} UTC"));
    format!(
        "topic {topic:?}{}{}",
        id.unwrap_or_default(),
        time.unwrap_or_default()
    )
}

fn is_login_error(error: &str) -> bool {
    LOGIN_ERRORS.iter().any(|part| error.contains(part))
}

impl BridgeState {
    fn read(admin: &Admin, stats: BridgeStats) -> Self {
        let (router, client_id) = (&admin.router, local_client_id(&stats.session_name()));
        let limits = router.own_limits(&client_id);
        let mut state = BridgeState {
            stats,
            queue_limit: limits.messages,
            bytes_limit: limits.total_bytes(),
            when_full: limits.when_full,
            queues_qos_0: limits.upgrades_qos_0,
            queue_dropped: router.dropped_message_count(&client_id),
            ..BridgeState::default()
        };
        let Some(session) = router.session(&client_id) else {
            return state;
        };
        let QueueUsage { total, backlog } = session.usage();
        let (messages, bytes) = (total.messages, total.bytes);
        state.is_disk_full = limits.is_backlog_full(backlog);
        state.is_closed_by_dead_letters = session.is_closed_by_dead_letters();
        state.verdict = router
            .outcome_if_queue_is_full(&session, Qos::AtLeastOnce)
            .map(|(verdict, _)| verdict);
        state.is_queue_full = state.verdict.is_some();
        state.forecast = QueueForecast::read(admin, &session);
        // The oldest messages are no longer in the queue, because the bridge has taken them.
        let taken_age = state.stats.status.oldest_taken_ms.map(seconds_since);
        state.forecast.age = state.forecast.age.max(taken_age);
        state.hide_blocking_message_after_login_error();
        state.bytes = bytes;
        state.is_session_connected = session.is_connected();
        state.queued = if state.is_session_connected {
            messages + state.stats.status.taken as usize
        } else {
            router.pending_messages(&client_id)
        };
        state.taken = state.queued.saturating_sub(messages);
        state
    }

    /// Keeps operators from being advised to skip a message while the remote system refuses the login.
    fn hide_blocking_message_after_login_error(&mut self) {
        let status = &mut self.stats.status;
        if !status.connected && status.last_error.as_deref().is_some_and(is_login_error) {
            status.blocking = None;
        }
    }

    /// Returns whether the queue reaches its limit in bytes before its limit in messages, if messages keep their size.
    pub fn is_limited_by_bytes(&self) -> bool {
        let messages = (self.queued - self.taken) as u128;
        self.bytes as u128 * self.queue_limit as u128 > messages * self.bytes_limit as u128
            && self.bytes_limit < usize::MAX
    }

    /// Returns how full the queue is, in percent of its message limit or its byte limit, whichever gives more.
    pub fn queue_percent(&self) -> usize {
        let percent = |used: usize, limit: usize| used.saturating_mul(100) / limit.max(1);
        percent(self.queued, self.queue_limit).max(percent(self.bytes, self.bytes_limit))
    }

    /// Returns the last error. If the error is about a message that blocks the queue, the text names that message.
    pub fn error_text(&self) -> Option<String> {
        let status = &self.stats.status;
        let Some(blocking) = &status.blocking else {
            return status.last_error.clone();
        };
        let error = status.last_error.as_ref().filter(|_| !status.connected);
        let (error, message) = (
            error.unwrap_or(&blocking.reason),
            describe_message(blocking),
        );
        Some(match blocking.messages {
            1 => format!("{error} (failed message: {message})"),
            count => format!("{error} (first of {count} failed messages: {message})"),
        })
    }

    /// Returns the client ID of the session that has the queue.
    pub fn client_id(&self) -> String {
        local_client_id(&self.stats.session_name())
    }

    /// Returns whether the remote system is a webhook, which sends requests instead of keeping a connection.
    pub fn is_webhook(&self) -> bool {
        self.stats.kind == "webhook"
    }

    /// Returns whether the remote system is an MQTT broker. Webhooks and connectors differ: they get messages in
    /// batches, and their QoS 0 messages are queued while they fail.
    pub fn is_mqtt(&self) -> bool {
        !matches!(self.stats.kind, "webhook" | "connector")
    }

    /// Returns the configuration keys that limit the queue.
    pub fn queue_limit_setting_names(&self) -> &'static str {
        match self.stats.kind {
            _ if self.is_disk_full || self.is_closed_by_dead_letters => "limits.disk",
            "connector" => "queued_messages and queued_bytes of the connector",
            "webhook" => "queued_messages and queued_bytes of the webhook",
            _ => "limits.queued_messages, limits.queued_bytes",
        }
    }

    /// Returns the state in the API: `working`, `failing`, `connecting` before the first attempt of a bridge or connector
    /// has ended, or `idle` if a webhook has nothing to retry and no request has succeeded since its start or last failure.
    pub fn condition(&self) -> &'static str {
        let status = &self.stats.status;
        match (status.connected, &status.last_error) {
            (true, _) => "working",
            (false, Some(_)) if self.is_webhook() && status.is_error_over => "idle",
            (false, Some(_)) => "failing",
            (false, None) if self.is_webhook() => "idle",
            (false, None) => "connecting",
        }
    }

    /// Returns whether the remote system has failed or has queued messages.
    pub fn is_failing_or_busy(&self) -> bool {
        self.condition() == "failing" || self.queued > self.taken
    }

    /// Returns whether messages currently can't reach the remote system.
    pub fn is_down(&self) -> bool {
        matches!(self.condition(), "failing" | "connecting")
    }

    /// Returns the state for a sentence that begins with the name: "not connected" or "failing".
    pub fn down_text(&self) -> &'static str {
        if self.is_mqtt() || self.condition() == "connecting" {
            "not connected"
        } else {
            "failing"
        }
    }

    /// Returns the number of messages that were dropped in either direction, including those of the full queue.
    pub fn dropped(&self) -> u64 {
        let status = &self.stats.status;
        status.outgoing.dropped + status.incoming.dropped + self.queue_dropped
    }

    /// Returns the use of the queue with the limit that applies, such as "73 of 500" or "73, with 1 MiB of 8 MiB".
    pub fn queue_text(&self) -> String {
        let queued = format_thousands(self.queued as u64);
        if self.is_limited_by_bytes() {
            let [bytes, limit] = [self.bytes, self.bytes_limit].map(|it| format_bytes(it as u64));
            return format!("{queued}, with {bytes} of {limit}");
        }
        if self.queue_limit == usize::MAX {
            return queued;
        }
        let limit = format_thousands(self.queue_limit as u64);
        match self.queued.checked_sub(self.queue_limit) {
            None | Some(0) => format!("{queued} of {limit}"),
            Some(more) => format!("{limit} of {limit}, and {more} in flight"),
        }
    }

    /// Returns what happens to a new message with QoS 1 when the queue is full. If the queue is not full now, assumes
    /// that the remote system makes no progress.
    pub fn new_message_verdict_when_queue_full(&self) -> Verdict {
        self.verdict
            .unwrap_or_else(|| verdicts::when_stalled(self.when_full))
    }

    /// Describes in whole sentences what happens to new messages while the remote system is down or its queue is full.
    pub fn effect_text(&self) -> String {
        let queue = self.queue_text();
        if self.is_closed_by_dead_letters {
            format!(
                "Its dead letters have used up their share of limits.disk, so {}. Raise the limit and restart, or {}.",
                verdicts::effect(Verdict::Refuse),
                remedy_for_dead_letters(&self.stats.name)
            )
        } else if self.is_queue_full {
            let (keys, effect) = (
                self.queue_limit_setting_names(),
                verdicts::effect(self.new_message_verdict_when_queue_full()),
            );
            format!("Its queue is full ({queue}), so {effect} ({keys}).")
        } else if self.is_mqtt() {
            format!("QoS 1 and 2 are queued: {queue}. QoS 0 is dropped.")
        } else if self.queues_qos_0 {
            format!("Messages are queued: {queue}.")
        } else {
            format!("QoS 1 and 2 are queued: {queue}. QoS 0 is kept in memory while there is room.")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_message_is_blamed_for_a_wrong_password() {
        for (error, names_message) in [
            ("password authentication failed for user \"app\"", false),
            ("status 401: unauthorized", false),
            ("status 500: internal error", true),
        ] {
            let mut state = BridgeState::default();
            state.stats.status.last_error = Some(error.into());
            state.stats.status.blocking = Some(BlockingMessage::default());
            state.hide_blocking_message_after_login_error();
            let text = state.error_text().expect("an error");
            assert_eq!(text.contains("failed message"), names_message, "{text}");
        }
    }
}
