//! Converts the configuration of a bridge into the settings of the bridge crate.

use dunlin_bridge::{
    BridgeSettings, Direction, Qos, RestartDelay, StartMode, TlsSettings, TopicRule,
};
use dunlin_net::client::OutboundProxy;

use super::config::{BridgeConfig, BridgeDirection, BridgeStart, BridgeTls, BridgeTopic};
use crate::remote_systems::system_config::local_client_id;
use crate::schema::text_file::{SecretError, read_secret_file};
use crate::schema::versions::TlsVersion;

/// Converts the configuration of a bridge into [`BridgeSettings`]. `packet_bytes` is `limits.packet_size`.
///
/// # Errors
/// The password file cannot be read.
pub fn bridge_settings(
    wanted: &BridgeConfig,
    packet_bytes: u64,
    proxy: Option<&OutboundProxy>,
) -> Result<BridgeSettings, SecretError> {
    let seconds = |duration: std::time::Duration| duration.as_secs();
    let bytes = |size: u64| u32::try_from(size).unwrap_or(u32::MAX);
    Ok(BridgeSettings {
        name: wanted.name.clone(),
        addresses: wanted.addresses.clone(),
        round_robin: wanted.round_robin,
        bind_address: wanted.bind_address,
        proxy: proxy.cloned(),
        connect_timeout: wanted.connect_timeout,
        start: start_mode(wanted),
        restart: RestartDelay {
            base: wanted.restart_pause,
            cap: Some(wanted.restart_pause_max),
        },
        topics: wanted.topics.iter().map(rule).collect(),
        version: wanted.protocol_version.into(),
        try_private: wanted.try_private,
        remote_client_id: wanted.remote_clientid.clone(),
        mosquitto_name: wanted.mosquitto_name.clone(),
        remote_username: wanted.remote_username.clone(),
        remote_password: password(wanted)?,
        clean_session: wanted.clean_session,
        local_client_id: Some(local_client_id(&wanted.name)),
        local_username: wanted.local_username.clone(),
        local_password: None,
        local_clean_session: Some(wanted.local_clean_session),
        session_expiry: wanted.session_expiry.map_or(u32::MAX, |expiry| {
            u32::try_from(seconds(expiry)).unwrap_or(u32::MAX)
        }),
        keep_alive: u16::try_from(seconds(wanted.keepalive)).unwrap_or(u16::MAX),
        notifications: wanted.has_notifications(),
        notifications_local_only: wanted.notifications_local_only,
        notification_topic: wanted.notification_topic.clone(),
        outgoing_retain: wanted.outgoing_retain,
        attempt_unsubscribe: wanted.attempt_unsubscribe,
        max_outgoing_packet_bytes: wanted.packet_size.map(|size| bytes(size.0)),
        // The bridge announces this size as its Maximum Packet Size, and the remote broker silently drops larger
        // messages. Keep it at least at the default of `BridgeSettings`, even if the local packet limit is lower, so
        // that the bridge can receive and count messages that the local broker refuses as too large.
        max_incoming_packet_bytes: bytes(packet_bytes)
            .max(BridgeSettings::default().max_incoming_packet_bytes),
        receive_maximum: wanted.receive_maximum,
        maximum_inflight: *wanted.inflight_messages,
        topic_alias_maximum: wanted.topic_aliases,
        pending_bytes: usize::try_from(wanted.pending_bytes.0).unwrap_or(usize::MAX),
        loop_detection: wanted.loop_detection,
        dead_letter_topic: wanted.dead_letter_topic.clone(),
        tls: wanted.tls.as_ref().map(tls),
    })
}

fn start_mode(wanted: &BridgeConfig) -> StartMode {
    match wanted.start {
        BridgeStart::Automatic => StartMode::Automatic,
        BridgeStart::Once => StartMode::Once,
        BridgeStart::Lazy => StartMode::Lazy {
            threshold: wanted.lazy_messages,
            idle_timeout: wanted.idle_timeout,
        },
    }
}

fn rule(topic: &BridgeTopic) -> TopicRule {
    TopicRule {
        pattern: topic.filter.clone(),
        direction: match topic.direction {
            BridgeDirection::Out => Direction::Out,
            BridgeDirection::In => Direction::In,
            BridgeDirection::Both => Direction::Both,
        },
        qos: Qos::from_u8(topic.qos).unwrap_or(Qos::ExactlyOnce),
        local_prefix: topic.local_prefix.clone(),
        remote_prefix: topic.remote_prefix.clone(),
    }
}

fn password(wanted: &BridgeConfig) -> Result<Option<Vec<u8>>, SecretError> {
    if let Some(file) = &wanted.remote_password_file {
        return read_secret_file(file).map(|text| Some(text.into_bytes()));
    }
    let given = wanted.remote_password.as_ref();
    Ok(given.map(|password| password.reveal().as_bytes().to_vec()))
}

fn tls(tls: &BridgeTls) -> TlsSettings {
    TlsSettings {
        authorities: tls.authorities.clone(),
        certificate: tls.certificate.clone(),
        key: tls.key.clone(),
        alpn: tls.alpn.clone(),
        insecure: tls.insecure,
        only_tls13: tls.min_version == TlsVersion::Tls13,
    }
}
