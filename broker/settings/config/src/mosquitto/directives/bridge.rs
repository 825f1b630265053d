//! Directives for bridges.

use ArgumentKind::{Bool, Choice, Integer, Limit, Path, Text};
use Scope::{Bridge, Global};
use Treatment::{Handler, Ignored, Key, Refused};

use super::directive::{Directive, Treatment, table};
use super::listener::{CIPHERS_IGNORED, TLS_VERSIONS};
use crate::mosquitto::arguments::{ArgumentKind, Word, parse_bool, parse_integer};
use crate::mosquitto::lines::{Line, words};
use crate::mosquitto::translation::bridge::{BridgeDraft, valid_name};
use crate::mosquitto::translation::{Scope, Translation};
use crate::schema::tree::Value;

const BRIDGE_VERSIONS: &[Word] = &[
    ("mqttv31", Ok("3.1")),
    ("mqttv311", Ok("3.1.1")),
    ("mqttv50", Ok("5")),
];
const START_TYPES: &[Word] = &[
    ("automatic", Ok("automatic")),
    ("lazy", Ok("lazy")),
    ("once", Ok("once")),
];
const LOCAL_LOGIN_IGNORED: &str = "bridges need no login on the local broker, and the ACL file does not apply to \
                     them";
const BRIDGE_PSK_UNSUPPORTED: &str = "TLS with pre-shared keys is not supported; use bridge_cafile, and \
                          bridge_certfile with bridge_keyfile to authenticate";
const OCSP: &str = "OCSP stapling is not supported; remove it and use an authority that issues \
                    short-lived certificates";
const FATAL_SUB_ERRORS_UNSUPPORTED: &str = "bridges stay connected and log a warning if a subscription is refused; \
                            remove it";
const TCP_KEEPALIVE_IGNORED: &str = "keepalive_interval detects broken connections";

/// Directives for bridges.
pub const DIRECTIVES: &[Directive] = table! {
    Bridge {
        "address" => Handler(addresses),
        "addresses" => Handler(addresses),
        "bridge_attempt_unsubscribe" => Key("attempt_unsubscribe", Bool),
        "bridge_bind_address" => Key("bind_address", Text),
        "bridge_max_packet_size" => Key("packet_size", Limit),
        "bridge_outgoing_retain" => Key("outgoing_retain", Bool),
        "bridge_protocol_version" => Key("protocol_version", Choice(BRIDGE_VERSIONS)),
        "cleansession" => Handler(clean_session),
        "local_cleansession" => Key("local_clean_session", Bool),
    }
    Global {
        "connection" => Handler(connection),
    }
    Bridge {
        "keepalive_interval" => Handler(keepalive),
        "idle_timeout" => Handler(idle_timeout),
        "local_clientid" => Ignored(LOCAL_LOGIN_IGNORED),
        "local_password" => Ignored(LOCAL_LOGIN_IGNORED),
        "local_username" => Ignored(LOCAL_LOGIN_IGNORED),
        "notifications" => Key("notifications", Bool),
        "notifications_local_only" => Key("notifications_local_only", Bool),
        "notification_topic" => Key("notification_topic", Text),
        "remote_clientid" => Key("remote_clientid", Text),
        "remote_password" => Key("remote_password", Text),
        "remote_username" => Key("remote_username", Text),
        "restart_timeout" => Handler(restart_timeout),
        "round_robin" => Key("round_robin", Bool),
        "start_type" => Key("start", Choice(START_TYPES)),
        "threshold" => Handler(translate_lazy_bridge_threshold),
        "topic" => Handler(topic),
        "try_private" => Key("try_private", Bool),
        "bridge_alpn" => Handler(alpn),
        "bridge_cafile" => Handler(authority),
        "bridge_capath" => Handler(authority),
        "bridge_certfile" => Key("tls.certificate", Path),
        "bridge_identity" => Refused(BRIDGE_PSK_UNSUPPORTED),
        "bridge_insecure" default "false" => Key("tls.insecure", Bool),
        "bridge_keyfile" => Key("tls.key", Path),
        "bridge_psk" => Refused(BRIDGE_PSK_UNSUPPORTED),
        "bridge_require_ocsp" default "false" => Refused(OCSP),
        "bridge_tls_version" default "tlsv1.2" => Key("tls.min_version", Choice(TLS_VERSIONS)),
        "clientid" => Key("remote_clientid", Text),
        "username" => Key("remote_username", Text),
        "password" => Key("remote_password", Text),
        "bridge_max_topic_alias" => Key("topic_aliases", Integer),
        "bridge_reload_type" default "lazy" => Ignored(
            "bridges restart after their settings change, without losing messages",
        ),
        "bridge_tcp_keepalive" => Ignored(TCP_KEEPALIVE_IGNORED),
        "bridge_tcp_user_timeout" => Ignored(TCP_KEEPALIVE_IGNORED),
        "bridge_tls_use_os_certs" => Handler(system_authorities),
        "bridge_ciphers" => Ignored(CIPHERS_IGNORED),
        "bridge_ciphers_tls1.3" => Ignored(CIPHERS_IGNORED),
        "bridge_fatal_sub_errors" default "false" => Refused(FATAL_SUB_ERRORS_UNSUPPORTED),
        "bridge_receive_maximum" => Key("receive_maximum", Integer),
        "bridge_session_expiry_interval" => Ignored(
            "the remote broker keeps the session, unless cleansession is true",
        ),
    }
};

/// Handles Mosquitto's directive `connection name`, which starts the settings of a bridge.
fn connection(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let original_name = line.first_word();
    if original_name.is_empty() {
        return Err("needs a name".into());
    }
    let name = valid_name(original_name);
    if name != original_name {
        translation.warn(line, format!("the bridge was renamed to {name:?}"));
    }
    translation.add_bridge(BridgeDraft::new(original_name, line));
    Ok(())
}

/// Handles Mosquitto's directive `address host[:port] [host[:port]] ...`, also written as
/// `addresses`.
fn addresses(translation: &mut Translation, line: &Line) -> Result<(), String> {
    if line.first_word().is_empty() {
        return Err("needs a host, such as example.org:1883".into());
    }
    let node = |text: &str| line.node(Value::Text(with_port(text)));
    translation
        .bridge_for(line)?
        .addresses
        .extend(line.words().map(node));
    Ok(())
}

/// Adds the default port if the address has none: 1883, even with TLS. In a mosquitto.conf, IPv6
/// addresses have a port but no brackets.
fn with_port(address: &str) -> String {
    match address.rsplit_once(':') {
        Some((host, port)) if host.contains(':') && !host.starts_with('[') => {
            format!("[{host}]:{port}")
        }
        Some(_) if !address.ends_with(']') => address.into(),
        _ => format!("{address}:1883"),
    }
}

/// Handles Mosquitto's directive `topic pattern [[[out | in | both] qos] local_prefix
/// remote_prefix]`.
fn topic(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let rule = parse_topic(line);
    // Adds a bridge topic even if it is invalid, to avoid a second error about missing topics.
    let entries = rule.clone().unwrap_or_default();
    let entries = entries
        .into_iter()
        .map(|(key, value)| (key.to_owned(), line.node(value)));
    let table = line.node(Value::Table(entries.collect()));
    translation.bridge_for(line)?.topics.push(table);
    rule.map(drop)
}

/// Converts the arguments of a `topic` line to configuration keys and values.
fn parse_topic(line: &Line) -> Result<Vec<(&'static str, Value)>, String> {
    let (pattern, rest) = split_pattern(&line.argument)?;
    let words: Vec<_> = words(rest).collect();
    if line.argument.is_empty() || words.len() > 4 {
        let text = "needs a pattern and optionally a direction, a QoS and two prefixes, such as \
                    sensors/# out 1";
        return Err(text.into());
    }
    let word = |at: usize| words.get(at).copied();
    let direction = word(0).unwrap_or("out").to_ascii_lowercase();
    if !["out", "in", "both"].contains(&direction.as_str()) {
        return Err(format!("needs out, in or both, not {direction:?}"));
    }
    let prefix = |at| match word(at) {
        None | Some("\"\"") => String::new(),
        Some(prefix) => prefix.to_owned(),
    };
    let mut keys = vec![
        ("filter", Value::Text(pattern.into())),
        ("direction", Value::Text(direction)),
        ("local_prefix", Value::Text(prefix(2))),
        ("remote_prefix", Value::Text(prefix(3))),
    ];
    // Without a QoS, Dunlin's default applies. Mosquitto's is 0, which loses acknowledged messages.
    if let Some(qos) = word(1) {
        let qos = parse_integer(qos).ok().filter(|qos| (0..=2).contains(qos));
        let qos = qos.ok_or("needs a QoS from 0 to 2 after the direction")?;
        keys.push(("qos", Value::Integer(qos)));
    }
    Ok(keys)
}

/// Splits the pattern of a bridge topic from the remaining arguments. The pattern is a word, which
/// may be `#`, or quoted text, which may be empty.
fn split_pattern(argument: &str) -> Result<(&str, &str), String> {
    match argument.strip_prefix('"') {
        Some(quoted) => {
            let end = quoted.split_once('"');
            end.ok_or_else(|| "needs a closing quotation mark after the pattern".into())
        }
        None => Ok(argument.split_once([' ', '\t']).unwrap_or((argument, ""))),
    }
}

/// Handles Mosquitto's directive `restart_timeout [base cap [stable]] | [constant]`, in seconds.
fn restart_timeout(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let base = parse_with_minimum(translation, line, 1)?;
    let cap = line.words().nth(1).map_or(Ok(base), parse_integer)?;
    if cap < base {
        return Err("needs one delay, or the shortest and the longest, in seconds".into());
    }
    if line.words().nth(2).is_some() {
        let text = "the third number is ignored: delays are reset after each successful connection";
        translation.warn(line, text);
    }
    translation.set_bridge("restart_pause", seconds(base), line)?;
    translation.set_bridge("restart_pause_max", seconds(cap), line)
}

/// Handles Mosquitto's directive `keepalive_interval seconds`.
fn keepalive(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let time = parse_with_minimum(translation, line, 5)?;
    translation.set_bridge("keepalive", seconds(time), line)
}

/// Handles Mosquitto's directive `idle_timeout seconds`.
fn idle_timeout(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let time = parse_with_minimum(translation, line, 1)?;
    translation.set_bridge("idle_timeout", seconds(time), line)
}

/// Handles Mosquitto's directive `threshold count`.
fn translate_lazy_bridge_threshold(
    translation: &mut Translation,
    line: &Line,
) -> Result<(), String> {
    let messages = parse_with_minimum(translation, line, 1)?;
    translation.set_bridge("lazy_messages", Value::Integer(messages), line)
}

/// Parses the argument as a number. Values below `least` are raised to it with a warning, like in
/// Mosquitto.
fn parse_with_minimum(
    translation: &mut Translation,
    line: &Line,
    least: i64,
) -> Result<i64, String> {
    let number = parse_integer(line.first_word())?;
    if number < least {
        translation.warn(line, format!("{number} is too low, using {least}"));
    }
    Ok(number.max(least))
}

fn seconds(count: i64) -> Value {
    Value::Text(format!("{count}s"))
}

/// Handles Mosquitto's directive `cleansession true | false`.
fn clean_session(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let clean = line.node(Value::Bool(parse_bool(line.first_word())?));
    translation.bridge_for(line)?.clean = Some(clean);
    Ok(())
}

/// Handles Mosquitto's directives `bridge_cafile file` and `bridge_capath directory`.
fn authority(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let node = line.path()?;
    translation.bridge_for(line)?.authorities.push(node);
    Ok(())
}

/// Handles Mosquitto's directive `bridge_tls_use_os_certs true | false`.
fn system_authorities(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let is_enabled = parse_bool(line.first_word())?;
    translation.bridge_for(line)?.system_authorities = is_enabled;
    Ok(())
}

/// Handles Mosquitto's directive `bridge_alpn name`.
fn alpn(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let name = line.node(Value::Text(line.argument.clone()));
    translation.set_bridge("tls.alpn", Value::List(vec![name]), line)
}
