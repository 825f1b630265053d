//! Directives for limits, sessions and the broker process.

use std::num::NonZeroU32;

use ArgumentKind::{Bool, Bytes, Limit, Path, Seconds};
use Scope::Global;
use Treatment::{Handler, Ignored, Key, Refused};

use super::directive::{Directive, Treatment, row};
use crate::mosquitto::arguments::{ArgumentKind, parse_bool, parse_integer};
use crate::mosquitto::lines::Line;
use crate::mosquitto::translation::{Scope, Translation};
use crate::schema::tree::{Node, Value};

/// Maximum size of an MQTT packet with its header.
const PACKET_MAX: i64 = 268_435_460;
/// Longest keep alive that clients can request in MQTT, in seconds. As a limit, it means unlimited.
const KEEPALIVE_MAX: i64 = 65_535;

const HTTP_LIBRARY: &str = "Dunlin does not use libwebsockets";
const RETAINED: &str = "retained messages do not expire automatically; publish them with a message \
                        expiry interval (MQTT 5), or set DUNLIN__LIMITS__RETAINED_MESSAGES";

/// Directives for limits, sessions and the broker process.
pub const DIRECTIVES: &[Directive] = &[
    row(
        "allow_duplicate_messages",
        Global,
        Ignored(
            "with overlapping subscriptions, MQTT 5 clients receive a message once per \
             subscription, and older clients only once",
        ),
    )
    .with_default("true"),
    row(
        "include_dir",
        Global,
        Refused("only the main file may contain include_dir; move this line there"),
    ),
    row(
        "max_inflight_bytes",
        Global,
        Key("limits.inflight_bytes", Bytes),
    )
    .with_default("0"),
    row("max_inflight_messages", Global, Handler(inflight)),
    row("max_keepalive", Global, Handler(keepalive)),
    row("max_packet_size", Global, Handler(packet_size)),
    row(
        "max_queued_bytes",
        Global,
        Key("limits.queued_bytes", Limit),
    ),
    row(
        "max_queued_messages",
        Global,
        Key("limits.queued_messages", Limit),
    ),
    row("memory_limit", Global, Key("limits.memory", Bytes)).with_default("0"),
    row(
        "message_size_limit",
        Global,
        Key("limits.payload_size", Bytes),
    ),
    row("persistent_client_expiration", Global, Handler(expiration)),
    row("pid_file", Global, Key("pid_file", Path)),
    row(
        "queue_qos0_messages",
        Global,
        Key("sessions.queue_qos0", Bool),
    ),
    row("retain_available", Global, Handler(retain_available)),
    row("set_tcp_nodelay", Global, Handler(nodelay)),
    row("sys_interval", Global, Key("sys.interval", Seconds)),
    row(
        "upgrade_outgoing_qos",
        Global,
        Key("sessions.upgrade_outgoing_qos", Bool),
    ),
    row(
        "user",
        Global,
        Ignored("dunlin does not switch users; start it as the user it should run as"),
    )
    .with_default("mosquitto"),
    row("websockets_log_level", Global, Ignored(HTTP_LIBRARY)).with_default("0"),
    row("websockets_headers_size", Global, Ignored(HTTP_LIBRARY)).with_default("0"),
    row(
        "retry_interval",
        Global,
        Ignored("it has had no effect since Mosquitto 1.5"),
    ),
    row(
        "enable_control_api",
        Global,
        Ignored("$CONTROL is not supported; use the HTTP API at admin.address"),
    )
    .with_default("false"),
    row("global_max_clients", Global, Key("limits.sessions", Limit)).with_default("-1"),
    row("global_max_connections", Global, Handler(connections)),
    row(
        "packet_buffer_size",
        Global,
        Ignored("buffers grow as needed"),
    )
    .with_default("4096"),
    row("retain_expiry_interval", Global, Refused(RETAINED)),
];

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
    translation.retain_available = Some(Node {
        value,
        origin: line.origin(),
    });
    Ok(())
}

/// Handles Mosquitto's directive `set_tcp_nodelay true | false`. Dunlin always sets TCP_NODELAY.
fn nodelay(_: &mut Translation, line: &Line) -> Result<(), String> {
    parse_bool(line.first_word()).map(drop)
}

/// Handles Mosquitto's directive `global_max_connections count`. If `count` is not positive, which
/// means unlimited in Mosquitto, Dunlin's default limit applies.
fn connections(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let count = parse_integer(line.first_word())?;
    if count > 0 {
        translation.set("limits.connections", Value::Integer(count), line);
    }
    Ok(())
}
