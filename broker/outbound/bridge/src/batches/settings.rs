//! Settings that all remote systems have in common that receive messages in batches.

use std::num::NonZeroU32;
use std::time::Duration;

use dunlin_codec::{PropertiesBuf, Property, Qos};
use dunlin_session::PROVENANCE_PROPERTY;
use dunlin_session::client::Options;

use crate::backoff::RestartDelay;
use crate::client::capabilities::Capabilities;
use crate::client::handshake::Handshake;
use crate::error::SettingsError;
use crate::session::dead_letters::check_dead_letter_topic;
use crate::session::local::CONNECT_TIMEOUT;
use crate::system::kind::SystemId;
use crate::topics::{Direction, TopicRule};

/// Maximum value of the setting `batch_messages`, the number of messages per batch.
const MAX_BATCH_MESSAGES: u16 = 10_000;
/// Maximum value of the setting `batch_delay`.
const MAX_BATCH_DELAY: Duration = Duration::from_secs(3600);
/// Maximum value of the setting `concurrency`.
const MAX_CONCURRENCY: u16 = 256;
/// Minimum limit for unacknowledged messages from the local broker if `concurrency` is above 1. With small batches, the
/// messages of one slow topic would otherwise use up the limit and block other topics.
const MIN_CONCURRENT_WINDOW: u16 = 1000;

/// Settings of a remote system that receives messages in batches, without those of its protocol.
#[derive(Clone, PartialEq, Eq)]
pub struct BatchSettings {
    /// Name of the remote system in logs and in the default client ID.
    pub name: String,
    /// Topic filters with their maximum QoS. Shared subscriptions are supported. At least one is required.
    pub topics: Vec<(String, Qos)>,
    /// Maximum number of messages per batch, without those added by a mapper plugin. 1 to 10,000, default 100. Up to
    /// twice as many unacknowledged QoS 1 and 2 messages are kept in memory for each concurrent request.
    pub batch_messages: u16,
    /// Maximum payload size in bytes of a batch with more than one message. Default 1 MiB.
    pub batch_bytes: usize,
    /// Maximum time that a message waits for a batch to fill. 0 sends available messages at once. At most 1 h, default
    /// 100 ms.
    pub batch_delay: Duration,
    /// Maximum number of concurrent requests. Each topic is in at most one of them. 1 to 256, default 1. Connectors
    /// always send one request at a time.
    pub concurrency: u16,
    /// Delay before a batch is sent again. Default 1 s, growing to 30 s. A delay that the remote system has requested
    /// replaces this delay, but can't reduce it below `restart.base`.
    pub restart: RestartDelay,
    /// Client ID on the local broker. Default: the kind of the remote system, a dot, and its name.
    pub local_client_id: Option<String>,
    /// User name on the local broker.
    pub local_username: Option<String>,
    /// Password on the local broker.
    pub local_password: Option<Vec<u8>>,
    /// Expiry in seconds of the session on the local broker. Default `u32::MAX`, which means no expiry.
    pub session_expiry: u32,
    /// Keep Alive of the connection to the local broker in seconds, at least 5. Default 60.
    pub keep_alive: u16,
    /// Limit in bytes for the messages that were received from the local broker and wait in memory for delivery to the
    /// remote system. Above the limit, QoS 0 messages are dropped. Default 8 MiB.
    pub pending_bytes: usize,
    /// Memory of the unacknowledged messages at which the local broker stops sending, if this can happen before two
    /// batches are full. Default `None`.
    pub window_bytes: Option<usize>,
    /// Maximum size in bytes of packets from the local broker, which skips larger messages. At least 256, default 16
    /// MiB.
    pub max_incoming_packet_bytes: u32,
    /// Topic on the local broker for messages that are skipped, because they are rejected permanently or can't be
    /// processed. Without one, they are dropped.
    pub dead_letter_topic: Option<String>,
}

impl Default for BatchSettings {
    fn default() -> Self {
        BatchSettings {
            name: String::new(),
            topics: Vec::new(),
            batch_messages: 100,
            batch_bytes: 1024 * 1024,
            batch_delay: Duration::from_millis(100),
            concurrency: 1,
            restart: RestartDelay {
                base: Duration::from_secs(1),
                cap: Some(Duration::from_secs(30)),
            },
            local_client_id: None,
            local_username: None,
            local_password: None,
            session_expiry: u32::MAX,
            keep_alive: 60,
            pending_bytes: 8 * 1024 * 1024,
            window_bytes: None,
            max_incoming_packet_bytes: 16 * 1024 * 1024,
            dead_letter_topic: None,
        }
    }
}

impl BatchSettings {
    /// Returns the topic filters on the local broker, as [`SystemSettings::local_topics`] needs them.
    ///
    /// [`SystemSettings::local_topics`]: crate::SystemSettings::local_topics
    pub fn local_topics(&self) -> Vec<(String, Direction)> {
        let topics = self.topics.iter();
        topics
            .map(|(filter, _)| (filter.clone(), Direction::Out))
            .collect()
    }

    /// Lowers the limits, so that one batch is delivered while the next one arrives within `window_bytes`.
    pub(crate) fn fit_into(&mut self, window_bytes: usize) {
        self.batch_bytes = self.batch_bytes.min(window_bytes.div_ceil(2));
        self.pending_bytes = self.pending_bytes.min(window_bytes);
        self.window_bytes = Some(window_bytes);
    }

    /// Checks all settings except the topic filters.
    ///
    /// # Errors
    /// A setting is missing or out of range.
    pub(crate) fn check(&self) -> Result<(), SettingsError> {
        if let Some(topic) = &self.dead_letter_topic {
            check_dead_letter_topic(topic).map_err(SettingsError::DeadLetterTopic)?;
        }
        let checks = [
            (self.name.is_empty(), "has no name"),
            (self.topics.is_empty(), "has no topic"),
            (
                !(1..=MAX_BATCH_MESSAGES).contains(&self.batch_messages),
                "batch messages are not 1 to 10,000",
            ),
            (
                !(1..=MAX_CONCURRENCY).contains(&self.concurrency),
                "concurrency is not 1 to 256",
            ),
            (self.batch_bytes == 0, "batch bytes are 0"),
            (
                self.batch_delay > MAX_BATCH_DELAY,
                "batch delay is above an hour",
            ),
            (self.restart.base.is_zero(), "restart pause is zero"),
            (self.keep_alive < 5, "keep alive is below 5 seconds"),
            (
                self.max_incoming_packet_bytes < 256,
                "the largest packet is below 256 bytes",
            ),
        ];
        match checks.iter().find(|(is_wrong, _)| *is_wrong) {
            Some((_, what)) => Err(SettingsError::Invalid(what)),
            None => Ok(()),
        }
    }

    /// Converts the topic filters into topic rules.
    pub(crate) fn rules(&self) -> Vec<TopicRule> {
        let rule = |(filter, qos): &(String, Qos)| TopicRule {
            pattern: filter.clone(),
            direction: Direction::Out,
            qos: *qos,
            ..TopicRule::default()
        };
        self.topics.iter().map(rule).collect()
    }

    /// Returns the MQTT handshake parameters for the local broker.
    pub(crate) fn handshake(&self, id: &SystemId) -> Handshake {
        let configured = self.local_client_id.clone();
        let mut properties = PropertiesBuf::new();
        // Can't fail: the property is valid and short.
        let _ = properties.push(Property::UserProperty(PROVENANCE_PROPERTY, ""));
        let options = Options {
            properties,
            client_id: configured.unwrap_or_else(|| format!("{}.{}", id.kind().name, self.name)),
            clean_start: false,
            session_expiry: self.session_expiry,
            keep_alive: self.keep_alive,
            username: self.local_username.clone(),
            password: self.local_password.clone(),
            maximum_packet_size: NonZeroU32::new(self.max_incoming_packet_bytes)
                .unwrap_or(NonZeroU32::MAX),
            ..Options::default()
        };
        Handshake::new(options, Capabilities::ALL, self.window(), CONNECT_TIMEOUT)
    }

    /// Returns the maximum number of unacknowledged messages from the local broker: one batch that is being sent, and
    /// the next one, for each concurrent request.
    pub(crate) fn window(&self) -> u16 {
        let window = self.batch_messages.saturating_mul(2);
        match self.concurrency {
            1 => window,
            requests => window.saturating_mul(requests).max(MIN_CONCURRENT_WINDOW),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_invalid_setting() {
        let minimal = BatchSettings {
            name: "w".into(),
            topics: vec![("#".into(), Qos::AtLeastOnce)],
            ..BatchSettings::default()
        };
        minimal.check().expect("valid");
        type Change = fn(&mut BatchSettings);
        let cases: [(Change, &str); 5] = [
            (|s| s.name.clear(), "has no name"),
            (|s| s.topics.clear(), "has no topic"),
            (
                |s| s.batch_messages = 0,
                "batch messages are not 1 to 10,000",
            ),
            (
                |s| s.batch_messages = 10_001,
                "batch messages are not 1 to 10,000",
            ),
            (|s| s.restart.base = Duration::ZERO, "restart pause is zero"),
        ];
        for (change, expected) in cases {
            let mut settings = minimal.clone();
            change(&mut settings);
            assert_eq!(settings.check().expect_err(expected).to_string(), expected);
        }
    }
}
