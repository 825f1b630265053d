//! Directives for limits, sessions and the broker process.

use std::num::NonZeroU32;

use ArgumentKind::{Bool, Bytes, Limit, Path, Seconds};
use Scope::Global;
use Treatment::{Handler, Ignored, Key, Refused};

use super::directive::{Directive, Treatment, table};
use crate::mosquitto::arguments::{ArgumentKind, parse_bool, parse_integer};
use crate::mosquitto::lines::Line;
use crate::mosquitto::translation::{Scope, Translation};
use crate::schema::tree::Value;

/// Maximum size of an MQTT packet with its header.
const PACKET_MAX: i64 = 268_435_460;
/// Longest keep alive that clients can request in MQTT, in seconds. As a limit, it means unlimited.
const KEEPALIVE_MAX: i64 = 65_535;

const LIBWEBSOCKETS_IGNORED: &str = "Dunlin does not use libwebsockets";
const RETAIN_EXPIRY_UNSUPPORTED: &str = "retained messages do not expire automatically; publish them with a message \
                        expiry interval (MQTT 5), or set DUNLIN__LIMITS__RETAINED_MESSAGES";

/// Directives for limits, sessions and the broker process.
pub const DIRECTIVES: &[Directive] = table! {
    Global {
        "allow_duplicate_messages" default "true" => Ignored(
            "with overlapping subscriptions, a client receives a message once for each \
             Subscription Identifier of MQTT 5, and once for all subscriptions without one",
        ),
        "include_dir" => Refused(
            "only the main file may contain include_dir; move this line there",
        ),
        "max_inflight_bytes" default "0" => Key("limits.inflight_bytes", Bytes),
        "max_inflight_messages" => Handler(inflight),
        "max_keepalive" => Handler(keepalive),
        "max_packet_size" => Handler(packet_size),
        "max_queued_bytes" => Key("limits.queued_bytes", Limit),
        "max_queued_messages" => Key("limits.queued_messages", Limit),
        "memory_limit" default "0" => Key("limits.memory", Bytes),
        "message_size_limit" => Key("limits.payload_size", Bytes),
        "persistent_client_expiration" => Handler(expiration),
        "pid_file" => Key("pid_file", Path),
        "queue_qos0_messages" => Key("sessions.queue_qos0", Bool),
        "retain_available" => Handler(retain_available),
        "set_tcp_nodelay" => Handler(nodelay),
        "sys_interval" => Key("sys.interval", Seconds),
        "upgrade_outgoing_qos" => Key("sessions.upgrade_outgoing_qos", Bool),
        "user" default "mosquitto" => Ignored(
            "dunlin does not switch users; start it as the user it should run as",
        ),
        "websockets_log_level" default "0" => Ignored(LIBWEBSOCKETS_IGNORED),
        "websockets_headers_size" default "0" => Ignored(LIBWEBSOCKETS_IGNORED),
        "retry_interval" => Ignored("it has had no effect since Mosquitto 1.5"),
        "enable_control_api" default "false" => Ignored(
            "$CONTROL is not supported; use the HTTP API at admin.address",
        ),
        "global_max_clients" default "-1" => Key("limits.sessions", Limit),
        "global_max_connections" => Handler(translate_global_max_connections),
        "packet_buffer_size" default "4096" => Ignored("buffers grow as needed"),
        "retain_expiry_interval" => Refused(RETAIN_EXPIRY_UNSUPPORTED),
    }
};

/// Handles Mosquitto's directive `max_inflight_messages count`, which limits both directions, like
/// in Mosquitto; 0 means unlimited.
fn inflight(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let count = match parse_integer(line.first_word())? {
        ..=0 => 65_535,
        count @ 1..=65_535 => count,
        count => return Err(format!("needs a number up to 65535, not {count}")),
    };
    translation.set("limits.inflight_messages", Value::Integer(count), line);
    translation.set("limits.receive_maximum", Value::Integer(count), line);
    Ok(())
}

/// Handles Mosquitto's directive `max_packet_size bytes`. Values above the maximum of MQTT mean
/// unlimited.
fn packet_size(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let size = parse_integer(line.first_word())?.min(PACKET_MAX);
    translation.set("limits.packet_size", Value::Integer(size), line);
    Ok(())
}

/// Handles Mosquitto's directive `max_keepalive seconds`. Since Mosquitto 2.1, 0 means unlimited.
/// MQTT 3 clients with a longer keep alive are refused.
fn keepalive(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let seconds = match parse_integer(line.first_word())? {
        0 => KEEPALIVE_MAX,
        seconds => seconds,
    };
    translation.set_text("limits.keepalive", &format!("{seconds}s"), line);
    if seconds < KEEPALIVE_MAX {
        translation.set("limits.enforce_keepalive", Value::Bool(true), line);
    }
    Ok(())
}

/// Handles Mosquitto's directive `persistent_client_expiration 14d`.
fn expiration(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let text = line.first_word();
    let wrong = || {
        format!(
            "needs a number with a unit (s, h, d, w, m or y), such as 14d, not \
                            {text:?}"
        )
    };
    let unit = text.chars().last().ok_or_else(wrong)?;
    let seconds = match unit {
        's' => 1,
        'h' => 3_600,
        'd' => 86_400,
        'w' => 7 * 86_400,
        'm' => 30 * 86_400,
        'y' => 365 * 86_400,
        _ => return Err(wrong()),
    };
    let number = text.strip_suffix(unit).ok_or_else(wrong)?;
    let number = number.parse::<NonZeroU32>().map_err(|_| wrong())?;
    let text = format!("{}s", u64::from(number.get()) * seconds);
    translation.set_text("sessions.session_expiry_max", &text, line);
    Ok(())
}

/// Handles Mosquitto's directive `retain_available true | false`, for all listeners.
fn retain_available(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let value = Value::Bool(parse_bool(line.first_word())?);
    translation.retain_available = Some(line.node(value));
    Ok(())
}

/// Handles Mosquitto's directive `set_tcp_nodelay true | false`. Dunlin always sets TCP_NODELAY.
fn nodelay(_: &mut Translation, line: &Line) -> Result<(), String> {
    parse_bool(line.first_word()).map(drop)
}

/// Handles Mosquitto's directive `global_max_connections count`. If `count` is not positive, which
/// means unlimited in Mosquitto, Dunlin's default limit applies.
fn translate_global_max_connections(
    translation: &mut Translation,
    line: &Line,
) -> Result<(), String> {
    let count = parse_integer(line.first_word())?;
    if count > 0 {
        translation.set("limits.connections", Value::Integer(count), line);
    }
    Ok(())
}
