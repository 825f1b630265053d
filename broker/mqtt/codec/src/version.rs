//! Protocol versions and their capabilities.

/// Protocol version. Use the capability methods instead of comparing versions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Version {
    /// MQTT 3.1, protocol name `MQIsdp`, level 3.
    Mqtt31,
    /// MQTT 3.1.1, protocol name `MQTT`, level 4.
    #[default]
    Mqtt311,
    /// MQTT 5.0, protocol name `MQTT`, level 5.
    Mqtt5,
}

impl Version {
    /// Returns whether packets of this protocol version have properties.
    pub const fn has_properties(self) -> bool {
        matches!(self, Self::Mqtt5)
    }

    /// Returns whether acknowledgements, DISCONNECT and UNSUBACK have reason codes.
    pub const fn has_reason_codes(self) -> bool {
        matches!(self, Self::Mqtt5)
    }

    /// Returns whether the server may send DISCONNECT before it closes a connection (MQTT 5, 3.14).
    pub const fn has_server_disconnect(self) -> bool {
        matches!(self, Self::Mqtt5)
    }

    /// Returns whether this protocol version has AUTH packets (MQTT 5, 4.12).
    pub const fn has_auth(self) -> bool {
        matches!(self, Self::Mqtt5)
    }

    /// Returns whether SUBSCRIBE supports No Local, Retain As Published and Retain Handling (MQTT 5, 3.8.3.1).
    pub const fn has_subscription_options(self) -> bool {
        matches!(self, Self::Mqtt5)
    }

    /// Returns whether a CONNECT may contain a password without a user name. MQTT 3.x forbids it [MQTT-3.1.2-22].
    pub const fn allows_password_alone(self) -> bool {
        matches!(self, Self::Mqtt5)
    }

    /// Returns whether the CONNACK has the Session Present flag, which was introduced in MQTT 3.1.1.
    pub const fn has_session_present(self) -> bool {
        !matches!(self, Self::Mqtt31)
    }

    /// Returns whether the decoder checks flags less strictly. For MQTT 3.1, it accepts DUP in PUBREL, SUBSCRIBE,
    /// UNSUBSCRIBE and a PUBLISH with QoS 0, ignores unused flags of a CONNECT, and accepts a CONNECT without the user
    /// name and password that its flags announce.
    pub(crate) const fn has_lax_flags(self) -> bool {
        matches!(self, Self::Mqtt31)
    }

    /// Returns whether variable byte integers must use the shortest encoding [MQTT-1.5.5-1]. MQTT 3.x doesn't require
    /// it.
    pub(crate) const fn requires_minimal_var_int_encoding(self) -> bool {
        matches!(self, Self::Mqtt5)
    }

    /// Returns the protocol name in a CONNECT.
    pub const fn protocol_name(self) -> &'static str {
        match self {
            Self::Mqtt31 => "MQIsdp",
            Self::Mqtt311 | Self::Mqtt5 => "MQTT",
        }
    }

    /// Returns the protocol level in a CONNECT.
    pub const fn protocol_level(self) -> u8 {
        match self {
            Self::Mqtt31 => 3,
            Self::Mqtt311 => 4,
            Self::Mqtt5 => 5,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capabilities_depend_on_version() {
        let since_5 = [
            Version::has_properties,
            Version::has_reason_codes,
            Version::has_server_disconnect,
            Version::has_auth,
            Version::has_subscription_options,
            Version::allows_password_alone,
        ];
        for has in since_5 {
            let versions = [Version::Mqtt31, Version::Mqtt311, Version::Mqtt5];
            assert_eq!(versions.map(has), [false, false, true]);
        }
        let versions = [Version::Mqtt31, Version::Mqtt311, Version::Mqtt5];
        assert_eq!(
            versions.map(Version::has_session_present),
            [false, true, true]
        );
    }
}
