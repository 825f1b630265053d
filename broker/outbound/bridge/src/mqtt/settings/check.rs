//! Validation of the settings of a bridge.

use super::{BridgeSettings, StartMode};
use crate::error::SettingsError;
use crate::session::dead_letters::check_dead_letter_topic;

impl BridgeSettings {
    /// Checks the settings of the bridge.
    ///
    /// # Errors
    /// A setting is missing or out of range.
    pub(crate) fn check(&self) -> Result<(), SettingsError> {
        let max_inflight = dunlin_session::client::Options::MAXIMUM_INFLIGHT;
        let lazy = match self.start {
            StartMode::Lazy { threshold, .. } => (1..=10_000).contains(&threshold),
            _ => true,
        };
        let v5 = self.version.has_properties();
        if let Some(topic) = &self.dead_letter_topic {
            check_dead_letter_topic(topic).map_err(SettingsError::DeadLetterTopic)?;
        }
        let checks = [
            (self.name.is_empty(), "has no name"),
            (self.addresses.is_empty(), "has no address"),
            (self.topics.is_empty(), "has no topic"),
            (self.keep_alive < 5, "keep alive is below 5 seconds"),
            (!lazy, "threshold is not 1 to 10,000"),
            (
                self.receive_maximum == 0 || self.receive_maximum > max_inflight,
                "receive maximum is not 1 to 64,511",
            ),
            (
                self.maximum_inflight
                    .is_some_and(|max_inflight| max_inflight == 0),
                "maximum inflight is 0",
            ),
            (
                self.max_incoming_packet_bytes < 256,
                "the largest packet is below 256 bytes",
            ),
            (self.restart.base.is_zero(), "restart pause is zero"),
            (
                self.remote_password.is_some() && self.remote_username.is_none() && !v5,
                "a password needs a user name with MQTT 3",
            ),
        ];
        match checks.iter().find(|(is_wrong, _)| *is_wrong) {
            Some((_, what)) => Err(SettingsError::Invalid(what)),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use dunlin_codec::Version;

    use super::*;
    use crate::topics::TopicRule;

    fn minimal() -> BridgeSettings {
        BridgeSettings {
            name: "b".into(),
            addresses: vec!["far".into()],
            topics: vec![TopicRule::default()],
            ..BridgeSettings::default()
        }
    }

    #[test]
    fn errors_name_the_missing_setting() {
        minimal().check().expect("valid");
        type Change = fn(&mut BridgeSettings);
        let cases: [(Change, &str); 4] = [
            (|s| s.topics.clear(), "has no topic"),
            (|s| s.addresses.clear(), "has no address"),
            (|s| s.keep_alive = 4, "keep alive is below 5 seconds"),
            (
                |s| (s.version, s.remote_password) = (Version::Mqtt311, Some(vec![1])),
                "a password needs a user name with MQTT 3",
            ),
        ];
        for (change, expected) in cases {
            let mut settings = minimal();
            change(&mut settings);
            assert_eq!(settings.check().expect_err(expected).to_string(), expected);
        }
    }
}
