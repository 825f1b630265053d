//! Checks of bridges that involve several keys. Addresses, topic filters and file contents are
//! checked later, before a bridge is started.

use super::config::{BridgeConfig, BridgeTls};
use crate::schema::checker::Checker;
use crate::schema::versions::MqttVersion;

/// Checks the configuration of a bridge, except for its name.
pub fn check(bridge: &BridgeConfig, path: &str, checker: &mut Checker<'_>) {
    if bridge.addresses.is_empty() {
        let text = "the bridge has no address; set the address of the remote broker";
        checker.report_error(&format!("{path}.addresses"), text);
    }
    if bridge.topics.is_empty() {
        let text = "the bridge has no topics; set the topics to forward";
        checker.report_error(&format!("{path}.topics"), text);
    }
    checker.check_whole_seconds(&format!("{path}.keepalive"), bridge.keepalive);
    check_password(bridge, path, checker);
    check_notification_topic(bridge, path, checker);
    if let Some(tls) = &bridge.tls {
        check_tls(tls, &format!("{path}.tls"), checker);
    }
}

fn check_password(bridge: &BridgeConfig, path: &str, checker: &mut Checker<'_>) {
    let (given, file) = (&bridge.remote_password, &bridge.remote_password_file);
    if given.is_some() && file.is_some() {
        let text = "conflicts with remote_password; remove one of them";
        checker.report_error(&format!("{path}.remote_password_file"), text);
    }
    let password = given.is_some() || file.is_some();
    let old = bridge.protocol_version != MqttVersion::Mqtt5;
    if password && old && bridge.remote_username.is_none() {
        let text = "needs remote_username; before MQTT 5, a password requires a user name";
        checker.report_error(&format!("{path}.remote_password"), text);
    }
    checker.check_file(&format!("{path}.remote_password_file"), file.as_deref());
}

/// Warns about an invalid notification topic. It is not an error because the bridge works without
/// notifications.
fn check_notification_topic(bridge: &BridgeConfig, path: &str, checker: &mut Checker<'_>) {
    if !bridge.notifications || bridge.has_notifications() {
        return;
    }
    if bridge.notification_topic.is_some() {
        let text = "is not a valid topic name, so the bridge publishes no notifications; remove \
                    \"+\" and \"#\"";
        checker.report_warning(&format!("{path}.notification_topic"), text);
    } else {
        let text = "cannot be part of the notification topic, so the bridge publishes no \
                    notifications; remove \"+\" and \"#\", or set notification_topic";
        checker.report_warning(&format!("{path}.remote_clientid"), text);
    }
}

fn check_tls(tls: &BridgeTls, path: &str, checker: &mut Checker<'_>) {
    checker.check_files_or_directories(&format!("{path}.authorities"), &tls.authorities);
    let pair = [("certificate", &tls.certificate), ("key", &tls.key)];
    for (name, file) in pair {
        checker.check_file(&format!("{path}.{name}"), file.as_deref());
    }
    if tls.certificate.is_some() != tls.key.is_some() {
        let text = "needs both certificate and key, or neither";
        checker.report_error(path, text);
    }
}

#[cfg(test)]
mod tests {
    use crate::load::from_toml;

    /// TOML of a bridge with a name, an address and a topic.
    const HEAD: &str = "[[bridges]]\nname = \"one\"\naddresses = [\"far\"]\ntopics = [{ qos = 1 }]";

    /// Returns the configuration errors for the bridge in [`HEAD`] with the additional keys in
    /// `more`.
    fn errors(more: &str) -> Vec<String> {
        match from_toml(&format!("{HEAD}\n{more}\n")) {
            Ok(_) => Vec::new(),
            Err(invalid) => invalid.0.iter().map(ToString::to_string).collect(),
        }
    }

    #[test]
    fn a_topic_has_qos_1_by_default() {
        let text = HEAD.replace("{ qos = 1 }", "{}, { qos = 0 }");
        let config = from_toml(&text).expect("valid").config;
        let topics = &config.remote_systems.bridges[0].topics;
        assert_eq!([topics[0].qos, topics[1].qos], [1, 0]);
    }

    #[test]
    fn invalid_notification_topics_only_disable_notifications() {
        let wildcards = "remote_clientid = \"x/+/#\"";
        for (more, warned) in [
            (wildcards.to_owned(), Some("notification topic")),
            (
                "notification_topic = \"x/#\"".into(),
                Some("not a valid topic name"),
            ),
            (format!("{wildcards}\nnotifications = false"), None),
            (format!("{wildcards}\nnotification_topic = \"x\""), None),
        ] {
            let loaded = from_toml(&format!("{HEAD}\n{more}\n")).expect("valid configuration");
            let texts: Vec<_> = loaded.warnings.iter().map(ToString::to_string).collect();
            let is_warned =
                warned.is_some_and(|warned| texts.iter().any(|text| text.contains(warned)));
            assert_eq!(is_warned, warned.is_some(), "{more}: {texts:?}");
            let can_notify = more.contains("notification_topic = \"x\"");
            assert_eq!(
                loaded.config.remote_systems.bridges[0].has_notifications(),
                can_notify,
                "{more}"
            );
        }
    }

    #[test]
    fn invalid_bridges_and_webhooks_are_rejected() {
        assert_eq!(errors(""), [""; 0]);
        let twice = "[[bridges]]\nname = \"one\"\naddresses = [\"b\"]\ntopics = [{}]";
        let plugin = "[[plugins]]\nname = \"p\"\npath = \"p\"\nlisteners = [\"bridge/one\"]";
        assert_eq!(errors(plugin), [""; 0]);
        for (more, expected) in [
            (twice, "already named \"one\""),
            (
                "[[bridges]]\nname = \"a/b\"\naddresses = [\"b\"]\ntopics = [{}]",
                "1 to 64 letters",
            ),
            ("[[bridges]]\nname = \"b\"\ntopics = [{}]", "no address"),
            ("[[bridges]]\nname = \"b\"\naddresses = [\"b\"]", "no topic"),
            ("keepalive = \"5500ms\"", "whole seconds"),
            ("keepalive = \"4s\"", "from 5s"),
            (
                "remote_password = \"x\"\nremote_password_file = \"x\"",
                "conflicts",
            ),
            (
                "protocol_version = \"3.1.1\"\nremote_password = \"x\"",
                "needs remote_username",
            ),
            ("tls = { certificate = \"c\" }", "both certificate and key"),
            ("tls = { cerificate = \"c\" }", "certificate"),
            ("direction = \"out\"", "direction"),
            (
                "[[webhooks]]\nname = \"one\"\nurl = \"http://a\"\ntopics = [\"#\"]",
                "already named \"one\"",
            ),
            (
                "[[webhooks]]\nname = \"two\"\ntopics = [\"#\"]",
                "URL for requests",
            ),
            (
                "[[webhooks]]\nname = \"two\"\nurl = \"http://a\"",
                "nothing is sent",
            ),
        ] {
            let errors = errors(more);
            assert_eq!(errors.len(), 1, "{more}: {errors:?}");
            assert!(errors[0].contains(expected), "{more}: {errors:?}");
        }
    }
}
