//! MQTT client options of a bridge for its two brokers.

use std::num::NonZeroU32;

use dunlin_codec::{PropertiesBuf, Property, Qos, Version};
use dunlin_session::BRIDGE_PROPERTY;
use dunlin_session::client::{Options, Will};

use super::{BridgeSettings, StartMode};
use crate::client::capabilities::Capabilities;
use crate::client::handshake::Handshake;
use crate::mqtt::features::{Feature, Features};
use crate::session::local::CONNECT_TIMEOUT;
use crate::topics::BrokerSide;

/// Default limit for unacknowledged messages to an MQTT 3 broker: Mosquitto's default for `max_inflight_messages`.
const MQTT3_WINDOW: u16 = 20;

impl BridgeSettings {
    /// Returns the MQTT handshake parameters for the local or remote broker, without the features in `omitted`.
    pub(crate) fn handshake(
        &self,
        side: BrokerSide,
        mut capabilities: Capabilities,
        omitted: Features,
    ) -> Handshake {
        capabilities.bridge_bit &= !omitted.contains(Feature::BridgeBit);
        let clean = match side {
            BrokerSide::Local => self.is_local_clean(),
            BrokerSide::Remote => self.clean_session,
        };
        // A bridge with [`StartMode::Lazy`] connects to the remote broker when `threshold` messages have arrived from
        // the local one, so the local broker must be allowed to send as many without acknowledgement.
        let window = match (side, self.start) {
            (BrokerSide::Local, StartMode::Lazy { threshold, .. }) => {
                self.receive_maximum.max(threshold)
            }
            _ => self.receive_maximum,
        };
        let mut options = Options {
            client_id: self.local_id(),
            clean_start: clean,
            session_expiry: if clean { 0 } else { self.session_expiry },
            keep_alive: self.keep_alive,
            username: self.local_username.clone(),
            password: self.local_password.clone(),
            maximum_inflight: self.receive_maximum,
            // Sets no size limit, because the local broker would drop larger messages that it has already acknowledged
            // to their publishers.
            maximum_packet_size: NonZeroU32::MAX,
            ..Options::default()
        };
        if self.loop_detection && !omitted.contains(Feature::ConnectProperty) {
            // The local broker shows the user property [`BRIDGE_PROPERTY`] only to clients that send it in CONNECT.
            // Adding it can't fail, because the name of the bridge is short.
            let bridge = Property::UserProperty(BRIDGE_PROPERTY, &self.name);
            let _ = options.properties.push(bridge);
        }
        let has_will = self.notifications && !omitted.contains(Feature::Status);
        let offline_will = has_will.then(|| Will {
            qos: Qos::AtLeastOnce,
            retain: !omitted.contains(Feature::Retain),
            topic: self.notification_topic(),
            payload: b"0".to_vec(),
            properties: PropertiesBuf::new(),
        });
        match side {
            BrokerSide::Local => options.will = offline_will,
            BrokerSide::Remote => {
                options.client_id = self.remote_id();
                options.maximum_packet_size =
                    NonZeroU32::new(self.max_incoming_packet_bytes).unwrap_or(NonZeroU32::MAX);
                options.maximum_inflight = self.remote_window(capabilities.version);
                options.will = offline_will.filter(|_| !self.notifications_local_only);
                options.username = self.remote_username.clone();
                options.password = self.remote_password.clone();
                options.topic_alias_maximum = self.topic_alias_maximum;
            }
        }
        let timeout = match side {
            BrokerSide::Local => CONNECT_TIMEOUT,
            BrokerSide::Remote => self.connect_timeout,
        };
        Handshake::new(options, capabilities, window, timeout)
    }

    /// Returns the configured or default client ID for the remote broker.
    pub(crate) fn remote_id(&self) -> String {
        let configured = self.remote_client_id.clone();
        configured.unwrap_or_else(|| self.remote_id_on(&dunlin_os::machine::hostname()))
    }

    /// Returns the default client ID for the remote broker on the host with this name.
    pub(crate) fn remote_id_on(&self, host_name: &str) -> String {
        match &self.mosquitto_name {
            Some(name) => format!("{host_name}.{name}"),
            None => format!("{}.{host_name}", self.name),
        }
    }

    /// Returns the configured or default client ID for the local broker.
    fn local_id(&self) -> String {
        let configured = self.local_client_id.clone();
        configured.unwrap_or_else(|| format!("local.{}", self.remote_id()))
    }

    pub(crate) fn notification_topic(&self) -> String {
        let configured = self.notification_topic.clone();
        configured.unwrap_or_else(|| format!("$SYS/broker/connection/{}/state", self.remote_id()))
    }

    /// Returns the configured or default limit for unacknowledged messages to the remote broker.
    fn remote_window(&self, version: Version) -> u16 {
        let usual = if version.has_properties() {
            self.receive_maximum
        } else {
            self.receive_maximum.min(MQTT3_WINDOW)
        };
        self.maximum_inflight.unwrap_or(usual)
    }

    /// Whether the bridge uses a clean session on the local broker, as configured or by default.
    pub(crate) fn is_local_clean(&self) -> bool {
        self.local_clean_session.unwrap_or(self.clean_session)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_client_ids_contain_the_bridge_and_host_name() {
        let mut settings = BridgeSettings {
            name: "b".into(),
            ..BridgeSettings::default()
        };
        assert!(settings.remote_id().starts_with("b."));
        assert_eq!(settings.remote_id_on("pi"), "b.pi");
        settings.mosquitto_name = Some("a/b".into());
        assert_eq!(settings.remote_id_on("pi"), "pi.a/b");
        settings.remote_client_id = Some("far-id".into());
        assert_eq!(settings.local_id(), "local.far-id");
        let topic = "$SYS/broker/connection/far-id/state";
        assert_eq!(settings.notification_topic(), topic);
    }
}
