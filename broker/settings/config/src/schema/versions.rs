//! Versions of MQTT and TLS.

use dunlin_codec::Version;

use super::declare::choices;

choices! {
    /// Version of MQTT.
    pub enum MqttVersion {
        /// MQTT 5.0.
        Mqtt5 = "5",
        /// MQTT 3.1.1.
        Mqtt311 = "3.1.1",
        /// MQTT 3.1.
        Mqtt31 = "3.1",
    }
}

impl From<MqttVersion> for Version {
    fn from(version: MqttVersion) -> Self {
        match version {
            MqttVersion::Mqtt5 => Version::Mqtt5,
            MqttVersion::Mqtt311 => Version::Mqtt311,
            MqttVersion::Mqtt31 => Version::Mqtt31,
        }
    }
}

choices! {
    /// Version of TLS.
    pub enum TlsVersion {
        /// TLS 1.2.
        Tls12 = "1.2",
        /// TLS 1.3.
        Tls13 = "1.3",
    }
}
