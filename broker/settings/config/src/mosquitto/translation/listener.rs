//! Listener that is being read from a mosquitto.conf.

use std::net::{IpAddr, Ipv6Addr};

use crate::mosquitto::lines::Line;
use crate::schema::tree::{Node, Origin, Value};

/// Listener that is being read from a mosquitto.conf. Further lines can add settings.
#[derive(Clone, Debug)]
pub struct ListenerDraft {
    /// Table with the keys of the listener, as in `[[listeners]]`.
    pub node: Node,
    /// Whether a `port` or `bind_address` line opens the default listener. Not used for other
    /// listeners.
    pub is_opened: bool,
    /// TCP port, or 0 for a unix socket.
    port: u16,
    /// IP address, host name, or path of a unix socket.
    host: String,
    authorities: Vec<Node>,
    origin: Origin,
}

/// Temporary key for the value of `socket_domain`, which `finish` merges into the address of the
/// listener.
pub const SOCKET_DOMAIN: &str = "domain";

/// Keys that do not cause the default listener to be opened if the file defines other listeners.
const KEYS_NOT_OPENING_DEFAULT_LISTENER: &[&str] = &[
    "access.acl_file",
    "access.allow_anonymous",
    "access.auto_id_prefix",
    "max_outgoing_topic_alias",
    "max_topic_alias",
    "tls.min_version",
    "websocket",
];

impl Default for ListenerDraft {
    /// Creates Mosquitto's default listener.
    fn default() -> Self {
        ListenerDraft::new(1883, "", Origin::Default)
    }
}

impl ListenerDraft {
    /// Creates a listener with default settings.
    pub fn new(port: u16, host: &str, origin: Origin) -> ListenerDraft {
        ListenerDraft {
            node: Node {
                value: Value::Table(Vec::new()),
                origin: origin.clone(),
            },
            is_opened: false,
            port,
            host: host.to_owned(),
            authorities: Vec::new(),
            origin,
        }
    }

    /// Whether a setting in `line` can belong to this listener, because both are in the same file.
    pub fn applies_to(&self, line: &Line) -> bool {
        matches!(&self.origin, Origin::Directive { file, .. } if *file == line.file)
    }

    /// Whether the default listener has settings that make Mosquitto open it even if the file defines other listeners.
    pub fn is_configured(&self) -> bool {
        let mut settings = self.node.clone();
        for key in KEYS_NOT_OPENING_DEFAULT_LISTENER {
            settings.remove(key);
        }
        self.is_opened || !settings.is_empty_table() || !self.authorities.is_empty()
    }

    /// Returns the file and line of this listener's first setting, or [`Origin::Default`] if it has none.
    pub fn first_origin(&self) -> Origin {
        let keys = match &self.node.value {
            Value::Table(keys) => keys.first().map(|(_, node)| node),
            _ => None,
        };
        let settings = keys.or(self.authorities.first());
        settings.map_or(Origin::Default, |node| node.origin.clone())
    }

    /// Returns copies of the listener that are bound to the loopback address, one for each port, or
    /// for port 1883 if `ports` is empty.
    pub fn on_loopback(&self, ports: &[u16]) -> Vec<ListenerDraft> {
        let (ports, origin) = match ports {
            [] => (&[1883][..], Origin::Default),
            ports => (ports, Origin::Argument("-p")),
        };
        let local = |port: &u16| ListenerDraft {
            port: *port,
            host: "localhost".into(),
            origin: origin.clone(),
            ..self.clone()
        };
        ports.iter().map(local).collect()
    }

    /// Opens the default listener on this port.
    pub fn open_port(&mut self, port: u16, line: &Line) {
        (self.port, self.is_opened, self.origin) = (port, true, line.origin());
    }

    /// Opens the default listener on this IP address or host name.
    pub fn enable_default_listener_on_host(&mut self, host: &str, line: &Line) {
        (self.host, self.is_opened, self.origin) = (host.into(), true, line.origin());
    }

    /// Adds a file or directory with certificate authorities.
    pub fn add_authority(&mut self, path: Node) {
        self.authorities.push(path);
    }

    /// Sets a key of the listener.
    pub fn set(&mut self, key: &str, node: Node) {
        self.node.set(key, node);
    }

    /// Returns the table with all settings of the listener. If it has TLS settings, but no `certfile`, `keyfile` or
    /// `require_certificate`, the TLS settings are removed, because Mosquitto would listen without TLS. The second
    /// result is then one of the removed settings, for a warning.
    pub fn finish(mut self) -> (Node, Option<Node>) {
        let origin = self.origin.clone();
        let node = |value| Node {
            value,
            origin: origin.clone(),
        };
        let domain = self.node.get_text(SOCKET_DOMAIN).unwrap_or("").to_owned();
        self.node.remove(SOCKET_DOMAIN);
        self.set("address", node(Value::Text(self.address(&domain))));
        if self.is_ipv6_only(&domain) {
            self.set("ipv6_only", node(Value::Bool(true)));
        }
        if self.node.get_text("protocol") == Some("websockets") {
            self.set(
                "websocket.paths",
                node(Value::List(vec![node(Value::Text("*".into()))])),
            );
        }
        if self
            .node
            .get_path("access.use_identity_as_username")
            .is_some()
        {
            // In Mosquitto, `use_identity_as_username` takes precedence over
            // `use_subject_as_username`.
            self.node.remove("access.use_subject_as_username");
        }
        if self.node.get("proxy_protocol").is_some() {
            self.convert_require_certificate_to_proxy_tls();
        }
        let has = |key| self.node.get_path(&format!("tls.{key}")).is_some();
        let required = has("require_client_certificate");
        if !has("certificate") && !has("key") && !required {
            let tls = self.node.remove("tls");
            return (self.node, tls.or_else(|| self.authorities.pop()));
        }
        if !self.authorities.is_empty() {
            let authorities = node(Value::List(self.authorities.clone()));
            // Mosquitto also uses the authorities for client certificates to complete the server's
            // certificate chain.
            self.set("tls.intermediates", authorities.clone());
            // Mosquitto only requests client certificates if it requires them.
            if required {
                self.set("tls.client_ca", authorities);
            }
        }
        if !required {
            self.node.remove("tls.crl");
        }
        (self.node, None)
    }

    /// Moves `require_certificate` to `proxy_tls` if the listener has no server certificate:
    /// clients then send their certificates to the proxy.
    fn convert_require_certificate_to_proxy_tls(&mut self) {
        if self.node.get_path("tls.certificate").is_none()
            && let Some(required) = self.node.remove("tls.require_client_certificate")
        {
            let value = Value::Text("certificate".into());
            self.set("proxy_tls", Node { value, ..required });
        }
    }

    /// Whether the listener refuses IPv4 connections. In Mosquitto, the IPv6 wildcard address
    /// accepts IPv6 only, so IPv4 can have a separate listener.
    fn is_ipv6_only(&self, domain: &str) -> bool {
        let wildcard = self.host.parse() == Ok(IpAddr::V6(Ipv6Addr::UNSPECIFIED));
        self.port != 0 && (wildcard || (self.host.is_empty() && domain == "ipv6"))
    }

    fn address(&self, domain: &str) -> String {
        let (host, port) = (self.host.as_str(), self.port);
        match host.parse::<IpAddr>() {
            _ if port == 0 => format!("unix:{host}"),
            Ok(IpAddr::V6(host)) => format!("[{host}]:{port}"),
            _ if host.is_empty() && domain == "ipv4" => format!("0.0.0.0:{port}"),
            _ if host == "localhost" && domain == "ipv4" => format!("127.0.0.1:{port}"),
            _ if host == "localhost" && domain == "ipv6" => format!("[::1]:{port}"),
            _ if host.is_empty() => format!("[::]:{port}"),
            _ => format!("{host}:{port}"),
        }
    }
}
