//! Reasons for the end of a connection.

use std::borrow::Cow;

use dunlin_codec::{DecodeError, ReasonCode, packet_length};
use dunlin_metrics::{Counter, DisconnectReason};
use dunlin_router::EventDetails;
use dunlin_session::{ClientDisconnect, Failure};

/// Reason why a connection ended.
#[derive(Debug)]
pub(crate) enum CloseReason {
    /// The client closed the socket without DISCONNECT.
    Closed,
    /// An I/O error occurred on the socket.
    Io(std::io::Error),
    /// The broker closes the connection, for example because of a protocol error, a limit or a request by an operator.
    Failed(Failure),
    /// The client sent DISCONNECT. The second field has the packet's properties for the disconnect event.
    Disconnected(ClientDisconnect, Option<EventDetails>),
    /// A newer connection takes over the session, and discards it if `is_clean_start` is set.
    TakenOver { is_clean_start: bool },
}

impl From<Failure> for CloseReason {
    fn from(failure: Failure) -> Self {
        CloseReason::Failed(add_setting_name(failure))
    }
}

impl CloseReason {
    /// Returns the label under which the metrics count the disconnect.
    pub fn kind(&self) -> DisconnectReason {
        match self {
            CloseReason::Closed => DisconnectReason::Closed,
            CloseReason::Io(_) => DisconnectReason::Network,
            CloseReason::Disconnected(..) => DisconnectReason::Left,
            CloseReason::TakenOver { .. } => DisconnectReason::TakenOver,
            CloseReason::Failed(failure) => match failure.reason {
                ReasonCode::KeepAliveTimeout => DisconnectReason::KeepAlive,
                ReasonCode::AdministrativeAction => DisconnectReason::Operator,
                ReasonCode::ServerShuttingDown
                | ReasonCode::UseAnotherServer
                | ReasonCode::ServerMoved => DisconnectReason::Stopping,
                ReasonCode::NotAuthorized | ReasonCode::Banned => DisconnectReason::Access,
                ReasonCode::QuotaExceeded
                | ReasonCode::PacketTooLarge
                | ReasonCode::ReceiveMaximumExceeded
                | ReasonCode::MessageRateTooHigh
                | ReasonCode::ServerBusy => DisconnectReason::Limit,
                _ if failure.is_peer_fault() => DisconnectReason::Protocol,
                _ => DisconnectReason::Other,
            },
        }
    }

    /// Returns the `reason` of the disconnect event, using the same name as EMQX where EMQX has one.
    /// `report_discarded` is the value of `presence.report_discarded`.
    pub fn event_name(&self, report_discarded: bool) -> &'static str {
        if report_discarded
            && matches!(
                self,
                CloseReason::TakenOver {
                    is_clean_start: true
                }
            )
        {
            return "discarded";
        }
        match self.kind() {
            DisconnectReason::Left => "normal",
            DisconnectReason::Closed | DisconnectReason::Network => "tcp_closed",
            DisconnectReason::TakenOver => "takenover",
            DisconnectReason::KeepAlive => "keepalive_timeout",
            DisconnectReason::Operator => "kicked",
            DisconnectReason::Stopping => "server_shutting_down",
            DisconnectReason::Access => "not_authorized",
            DisconnectReason::Limit => "quota_exceeded",
            DisconnectReason::Protocol => "protocol_error",
            DisconnectReason::Other => "internal_error",
        }
    }

    /// Returns the human-readable cause for the log and the list of recent disconnects.
    pub fn cause(&self) -> Cow<'static, str> {
        match self {
            CloseReason::Closed => "the client closed the connection without DISCONNECT".into(),
            CloseReason::Io(error) => error.to_string().into(),
            CloseReason::Failed(failure) => failure.to_string().into(),
            CloseReason::Disconnected(disconnect, _) => match disconnect.reason {
                ReasonCode::Success => "the client disconnected normally".into(),
                reason => {
                    let (code, name) = (reason as u8, reason.name());
                    format!("the client sent DISCONNECT 0x{code:02x} ({name})").into()
                }
            },
            CloseReason::TakenOver { .. } => "a newer connection uses the same client ID".into(),
        }
    }

    /// Returns whether the connection ended abnormally, and not because of the broker. Such ends count for automatic
    /// bans.
    pub fn is_abnormal(&self) -> bool {
        match self {
            CloseReason::Closed | CloseReason::Io(_) => true,
            CloseReason::Failed(failure) => failure.is_peer_fault(),
            CloseReason::Disconnected(..) | CloseReason::TakenOver { .. } => false,
        }
    }
}

/// Returns the metric for connections closed with this reason code, if it stands for an exceeded limit.
pub(crate) fn limit_counter(reason: ReasonCode) -> Option<Counter> {
    match reason {
        ReasonCode::PacketTooLarge => Some(Counter::PacketsTooLarge),
        ReasonCode::ReceiveMaximumExceeded => Some(Counter::ReceiveMaximumExceeded),
        ReasonCode::TopicNameInvalid => Some(Counter::TopicsRefused),
        _ => None,
    }
}

/// Adds the name of the responsible setting to a failure of the MQTT state machine, which only knows the limit's value.
#[cold]
pub(crate) fn add_setting_name(failure: Failure) -> Failure {
    let setting = match failure.reason {
        ReasonCode::QosNotSupported => "the listener's max_qos",
        ReasonCode::RetainNotSupported => "the listener's retain_available",
        ReasonCode::UnsupportedProtocolVersion => "the listener's mqtt_versions",
        ReasonCode::ReceiveMaximumExceeded => "limits.receive_maximum",
        ReasonCode::TopicAliasInvalid => "limits.topic_aliases or the listener's max_topic_alias",
        ReasonCode::TopicNameInvalid => "limits.topic_length and limits.topic_levels",
        _ => return failure,
    };
    Failure::new(
        failure.reason,
        format!("{}; see {setting}", failure.message),
    )
}

/// Converts the error of decoding the packet at the start of `bytes`. For a packet that is too large, the failure names
/// its size, the `maximum` size, and the origin of this `limit`.
#[cold]
pub(crate) fn decode_failure(
    error: DecodeError,
    bytes: &[u8],
    maximum: u32,
    limit: &str,
) -> Failure {
    let failure = Failure::from(error);
    match packet_length(bytes) {
        Some(size) if failure.reason == ReasonCode::PacketTooLarge => Failure::new(
            failure.reason,
            format!("the packet has {size} bytes, but {limit} allows {maximum} [MQTT-3.2.2-15]"),
        ),
        _ => failure,
    }
}

/// Settings that limit the size of a client's packets.
pub(crate) const PACKET_SIZE_SETTINGS: &str =
    "limits.packet_size or the listener's max_packet_size";
