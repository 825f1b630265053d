//! Directives for listeners.

use ArgumentKind::{Bool, Choice, Integer, Limit, Path, Text};
use Scope::Listener;
use Treatment::{Handler, Ignored, Key, Refused};

use super::directive::{Directive, Treatment, table};
use crate::mosquitto::arguments::{ArgumentKind, Word};
use crate::mosquitto::lines::Line;
use crate::mosquitto::translation::listener::{ListenerDraft, SOCKET_DOMAIN};
use crate::mosquitto::translation::{Scope, Translation};
use crate::schema::tree::Value;

/// Versions of TLS.
pub const TLS_VERSIONS: &[Word] = &[
    ("tlsv1.3", Ok("1.3")),
    ("tlsv1.2", Ok("1.2")),
    (
        "tlsv1.1",
        Err("TLS 1.1 is insecure and not supported; use tlsv1.2"),
    ),
];

/// Warning for directives that select cipher suites.
pub const CIPHERS_IGNORED: &str =
    "cipher suites are not configurable; only secure ones are enabled";

/// Error for directives about pre-shared keys of clients.
pub const PSK_UNSUPPORTED: &str = "TLS with pre-shared keys is not supported; use certfile and \
                                   keyfile, and require_certificate to authenticate clients";

const PROTOCOLS: &[Word] = &[
    ("mqtt", Ok("mqtt")),
    ("websockets", Ok("websockets")),
    (
        "http_api",
        Err(
            "the HTTP API has a separate address, 127.0.0.1:9883 or the value of \
             DUNLIN__ADMIN__ADDRESS; remove this listener",
        ),
    ),
];
const PROXY_TLS: &[Word] = &[
    ("true", Ok("required")),
    ("false", Ok("any")),
    ("1", Ok("required")),
    ("0", Ok("any")),
];
const DOMAINS: &[Word] = &[("ipv4", Ok("ipv4")), ("ipv6", Ok("ipv6"))];
const ENGINE_UNSUPPORTED: &str = "OpenSSL engines are not supported; use keyfile";

/// Directives for listeners.
pub const DIRECTIVES: &[Directive] = table! {
    Listener {
        "bind_address" => Handler(bind_address),
        "bind_interface" => Refused(
            "listeners cannot bind to an interface; add the address of the interface after the \
             port",
        ),
        "http_dir" => Ignored("static files are not supported; use a web server"),
        "listener" => Handler(listener),
        "max_connections" default "-1" => Key("max_connections", Limit),
        "max_qos" default "2" => Key("max_qos", Integer),
        "max_topic_alias" default "10" => Key("max_topic_alias", Integer),
        "mount_point" => Key("mount_point", Text),
        "port" => Handler(port),
        "protocol" default "mqtt" => Key("protocol", Choice(PROTOCOLS)),
        "socket_domain" => Key(SOCKET_DOMAIN, Choice(DOMAINS)),
        "use_username_as_clientid" default "false" => Key("access.use_username_as_clientid", Bool),
        "cafile" => Handler(authority),
        "capath" => Handler(authority),
        "certfile" => Key("tls.certificate", Path),
        "ciphers" => Ignored(CIPHERS_IGNORED),
        "ciphers_tls1.3" => Ignored(CIPHERS_IGNORED),
        "crlfile" => Key("tls.crl", Path),
        "dhparamfile" => Ignored("key exchange always uses elliptic curves"),
        "keyfile" => Key("tls.key", Path),
        "require_certificate" default "false" => Key("tls.require_client_certificate", Bool),
        "tls_engine" => Refused(ENGINE_UNSUPPORTED),
        "tls_engine_kpass_sha1" => Refused(ENGINE_UNSUPPORTED),
        "tls_keyform" default "pem" => Refused(ENGINE_UNSUPPORTED),
        "tls_version" default "tlsv1.2" => Key("tls.min_version", Choice(TLS_VERSIONS)),
        "use_identity_as_username" default "false" => Key("access.use_identity_as_username", Bool),
        "use_subject_as_username" default "false" => Key("access.use_subject_as_username", Bool),
        "psk_hint" => Refused(PSK_UNSUPPORTED),
        "websockets_origin" => Handler(websockets_origin),
        "maximum_qos" default "2" => Key("max_qos", Integer),
        "accept_protocol_versions" => Handler(protocol_versions),
        "disable_client_cert_date_checks" default "false" => Key(
            "tls.ignore_client_certificate_dates", Bool,
        ),
        "enable_proxy_protocol" => Handler(proxy_protocol),
        "max_topic_alias_broker" => Key("max_outgoing_topic_alias", Integer),
        "proxy_protocol_v2_require_tls" default "false" => Key("proxy_tls", Choice(PROXY_TLS)),
    }
};

/// Handles Mosquitto's directive `listener port [address | name | unix socket]`.
fn listener(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let number = port_number(line.first_word())?;
    let host = line.words().nth(1).unwrap_or_default();
    if number == 0 && host.is_empty() {
        return Err("needs a port from 1 to 65535, or 0 and the path of a unix socket".into());
    }
    if number != 0 && host.starts_with('/') {
        return Err("needs port 0 for a unix socket".into());
    }
    translation.add_listener(ListenerDraft::new(number, host, line.origin()))
}

/// Handles Mosquitto's directive `port number` for the default listener.
fn port(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let number = port_number(line.first_word())?;
    if number == 0 {
        return Err("needs a port from 1 to 65535".into());
    }
    translation.default_listener().open_port(number, line);
    Ok(())
}

/// Handles Mosquitto's directive `bind_address address` for the default listener.
fn bind_address(translation: &mut Translation, line: &Line) -> Result<(), String> {
    if line.argument.is_empty() {
        return Err("needs an address or a host name".into());
    }
    translation
        .default_listener()
        .enable_default_listener_on_host(&line.argument, line);
    Ok(())
}

/// Handles Mosquitto's directive `accept_protocol_versions 3, 4, 5`.
fn protocol_versions(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let levels = line.words().flat_map(|word| word.split(','));
    let mut versions = Vec::new();
    for level in levels.filter(|level| !level.is_empty()) {
        let version = match level {
            "3" => "3.1",
            "4" => "3.1.1",
            "5" => "5",
            other => return Err(format!("needs any of 3, 4 and 5, not {other:?}")),
        };
        versions.push(line.node(Value::Text(version.into())));
    }
    translation.set_listener("mqtt_versions", Value::List(versions), line);
    Ok(())
}

/// Handles Mosquitto's directive `enable_proxy_protocol 1 | 2`. Dunlin accepts both versions of the
/// protocol in either case.
fn proxy_protocol(translation: &mut Translation, line: &Line) -> Result<(), String> {
    if !["1", "2"].contains(&line.first_word()) {
        return Err(format!("needs 1 or 2, not {:?}", line.first_word()));
    }
    translation.set_listener("proxy_protocol", Value::Bool(true), line);
    Ok(())
}

/// Handles Mosquitto's directives `cafile file` and `capath directory`.
fn authority(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let node = line.path()?;
    translation.listener_for(line).add_authority(node);
    Ok(())
}

/// Handles Mosquitto's directive `websockets_origin origin`, which can be repeated.
fn websockets_origin(translation: &mut Translation, line: &Line) -> Result<(), String> {
    let origins = translation
        .listener_for(line)
        .node
        .get_path("websocket.origins");
    let count = match origins.map(|node| &node.value) {
        Some(Value::List(entries)) => entries.len(),
        _ => 0,
    };
    translation.set_listener(
        &format!("websocket.origins.{count}"),
        Value::Text(line.argument.clone()),
        line,
    );
    Ok(())
}

fn port_number(text: &str) -> Result<u16, String> {
    text.parse()
        .map_err(|_| format!("needs a port from 1 to 65535, not {text:?}"))
}
