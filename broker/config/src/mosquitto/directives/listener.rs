//! Directives for listeners.

use ArgumentKind::{Bool, Choice, Integer, Limit, Path, Text};
use Scope::Listener;
use Treatment::{Handler, Ignored, Key, Refused};

use super::directive::{Directive, Treatment, row};
use crate::mosquitto::arguments::{ArgumentKind, Word};
use crate::mosquitto::lines::Line;
use crate::mosquitto::translation::listener::{ListenerDraft, SOCKET_DOMAIN};
use crate::mosquitto::translation::{Scope, Translation};
use crate::schema::tree::{Node, Value};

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
const ENGINE: &str = "OpenSSL engines are not supported; use keyfile";

/// Directives for listeners.
pub const DIRECTIVES: &[Directive] = &[
    row("bind_address", Listener, Handler(bind_address)),
    row(
        "bind_interface",
        Listener,
        Refused(
            "listeners cannot bind to an interface; add the address of the interface after the \
             port",
        ),
    ),
    row(
        "http_dir",
        Listener,
        Ignored("static files are not supported; use a web server"),
    ),
    row("listener", Listener, Handler(listener)),
    row("max_connections", Listener, Key("max_connections", Limit)).with_default("-1"),
    row("max_qos", Listener, Key("max_qos", Integer)).with_default("2"),
    row("max_topic_alias", Listener, Key("max_topic_alias", Integer)).with_default("10"),
    row("mount_point", Listener, Key("mount_point", Text)),
    row("port", Listener, Handler(port)),
    row("protocol", Listener, Key("protocol", Choice(PROTOCOLS))).with_default("mqtt"),
    row(
        "socket_domain",
        Listener,
        Key(SOCKET_DOMAIN, Choice(DOMAINS)),
    ),
    row(
        "use_username_as_clientid",
        Listener,
        Key("access.use_username_as_clientid", Bool),
    )
    .with_default("false"),
    row("cafile", Listener, Handler(authority)),
    row("capath", Listener, Handler(authority)),
    row("certfile", Listener, Key("tls.certificate", Path)),
    row("ciphers", Listener, Ignored(CIPHERS_IGNORED)),
    row("ciphers_tls1.3", Listener, Ignored(CIPHERS_IGNORED)),
    row("crlfile", Listener, Key("tls.crl", Path)),
    row(
        "dhparamfile",
        Listener,
        Ignored("key exchange always uses elliptic curves"),
    ),
    row("keyfile", Listener, Key("tls.key", Path)),
    row(
        "require_certificate",
        Listener,
        Key("tls.require_client_certificate", Bool),
    )
    .with_default("false"),
    row("tls_engine", Listener, Refused(ENGINE)),
    row("tls_engine_kpass_sha1", Listener, Refused(ENGINE)),
    row("tls_keyform", Listener, Refused(ENGINE)).with_default("pem"),
    row(
        "tls_version",
        Listener,
        Key("tls.min_version", Choice(TLS_VERSIONS)),
    )
    .with_default("tlsv1.2"),
    row(
        "use_identity_as_username",
        Listener,
        Key("access.use_identity_as_username", Bool),
    )
    .with_default("false"),
    row(
        "use_subject_as_username",
        Listener,
        Key("access.use_subject_as_username", Bool),
    )
    .with_default("false"),
    row("psk_hint", Listener, Refused(PSK_UNSUPPORTED)),
    row("websockets_origin", Listener, Handler(websockets_origin)),
    row("maximum_qos", Listener, Key("max_qos", Integer)).with_default("2"),
    row(
        "accept_protocol_versions",
        Listener,
        Handler(protocol_versions),
    ),
    row(
        "disable_client_cert_date_checks",
        Listener,
        Key("tls.ignore_client_certificate_dates", Bool),
    )
    .with_default("false"),
    row("enable_proxy_protocol", Listener, Handler(proxy_protocol)),
    row(
        "max_topic_alias_broker",
        Listener,
        Key("max_outgoing_topic_alias", Integer),
    ),
    row(
        "proxy_protocol_v2_require_tls",
        Listener,
        Key("proxy_tls", Choice(PROXY_TLS)),
    )
    .with_default("false"),
];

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
        .open_host(&line.argument, line);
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
        versions.push(Node {
            value: Value::Text(version.into()),
            origin: line.origin(),
        });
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
    let node = path(line)?;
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

fn path(line: &Line) -> Result<Node, String> {
    if line.argument.is_empty() {
        return Err("needs a path".into());
    }
    Ok(Node {
        value: Value::Text(line.argument.clone()),
        origin: line.origin(),
    })
}

fn port_number(text: &str) -> Result<u16, String> {
    text.parse()
        .map_err(|_| format!("needs a port from 1 to 65535, not {text:?}"))
}
