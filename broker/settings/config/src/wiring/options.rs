//! Options and limits for the clients of a listener.

use dunlin_codec::{Qos, Version};
use dunlin_connection::{ConnectionLimits, EventContent, StreamKey};
use dunlin_router::MountPoints;
use dunlin_router::ports::Durability;
use dunlin_session::ServerOptions;
use dunlin_topic::MountPoint;

use super::limits::bytes;
use super::quotas::{byte_rate, message_rate, rate_rules, tenant_quotas};
use crate::{Config, ListenerConfig, StreamKeySource};

/// Largest Keep Alive that MQTT can express, in seconds. Configuring this value as the maximum allows clients any Keep
/// Alive.
const KEEP_ALIVE_MAX: u64 = 65_535;

/// Returns the MQTT options and limits that apply to the clients of a listener.
pub fn server_options(config: &Config, listener: &ListenerConfig) -> ServerOptions {
    let limits = &config.limits;
    let keep_alive = listener.max_keepalive.unwrap_or(limits.keepalive).as_secs();
    let access = config.access.for_listener(&listener.access);
    ServerOptions {
        versions: listener
            .mqtt_versions
            .iter()
            .copied()
            .map(Version::from)
            .collect(),
        receive_maximum: limits.receive_maximum,
        maximum_inflight: limits.inflight_messages,
        maximum_inflight_bytes: u32::try_from(limits.inflight_bytes.0).unwrap_or(u32::MAX),
        maximum_packet_size: packet_size(config, listener),
        topic_alias_maximum: listener.max_topic_alias.unwrap_or(limits.topic_aliases),
        outgoing_alias_maximum: listener
            .max_outgoing_topic_alias
            .or(*limits.outgoing_topic_aliases),
        maximum_qos: Qos::from_u8(listener.max_qos).unwrap_or(Qos::ExactlyOnce),
        retain_available: listener.retain_available,
        shared_subscriptions: true,
        maximum_keep_alive: match keep_alive {
            0 | KEEP_ALIVE_MAX.. => None,
            seconds => Some(seconds as u16),
        },
        enforce_keep_alive: limits.enforce_keepalive,
        maximum_session_expiry: config
            .sessions
            .session_expiry_max
            .map_or(u32::MAX, |expiry| {
                u32::try_from(expiry.as_secs()).unwrap_or(u32::MAX)
            }),
        maximum_topic_levels: limits.topic_levels.into(),
        maximum_topic_bytes: limits.topic_length.into(),
        maximum_payload_bytes: bytes(limits.payload_size),
        allow_subscription_identifiers: false,
        allow_provenance: false,
        assign_client_ids: access.allow_zero_length_clientid,
        mount_point: MountPoint::new(&listener.mount_point),
        server_reference: config.cluster.server_reference.as_deref().map(Into::into),
    }
}

fn packet_size(config: &Config, listener: &ListenerConfig) -> u32 {
    let size = listener
        .max_packet_size
        .unwrap_or(config.limits.packet_size);
    u32::try_from(size.0).unwrap_or(u32::MAX)
}

/// Returns the limits for each connection of a listener.
pub fn connection_limits(config: &Config, listener: &ListenerConfig) -> ConnectionLimits {
    let limits = &config.limits;

    ConnectionLimits {
        connect_timeout: limits.connect_timeout,
        authentication_timeout: limits.authentication_timeout,
        slow_consumer_timeout: limits.slow_consumer_timeout,
        plugin_time: limits.plugin_time,
        messages: message_rate(limits.messages_per_second),
        bytes: byte_rate(limits.bytes_per_second),
        rate_rules: rate_rules(config, listener),
        quotas: tenant_quotas(config),
        presence: None,
        are_events_disabled: !config.presence.enabled,
        event_content: EventContent {
            properties: config.presence.properties.clone(),
            attributes: config.presence.attributes.clone(),
            report_discarded: config.presence.report_discarded,
        },
        stream_key: match config.sessions.stream_key {
            StreamKeySource::None => None,
            StreamKeySource::ClientId => Some(StreamKey::ClientId),
            StreamKeySource::Topic => Some(StreamKey::Topic),
        },
        durability: match listener.durability.0 {
            None => Durability::Full,
            Some(crate::Durability::Fsync) => Durability::Fsync,
            Some(crate::Durability::Os) => Durability::Os,
        },
        log_connections: config.logging.connections,
        client_id_prefix: config
            .access
            .for_listener(&listener.access)
            .auto_id_prefix
            .into(),
        client_id_from_username: listener.access.use_username_as_clientid,
        always_assign_client_id: false,
        mount_points: MountPoints::new(
            &listener.mount_point,
            config.listeners.iter().map(|it| &*it.mount_point),
        ),
        binds_sessions_to_users: config.access.bind_sessions_to_users,
        is_bridge: false,
        is_node: false,
    }
}
