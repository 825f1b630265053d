//! Checks of listeners.

use std::net::SocketAddr;

use crate::broker::Config;
use crate::schema::address::ListenAddress;
use crate::schema::checker::Checker;
use crate::sections::access::{AnonymousAccess, CertificateIdentity};
use crate::sections::listener::{
    Durability, ListenerConfig, Protocol, ProxyTls, QuicConfig, TlsConfig, WebSocketConfig,
};

pub fn check(config: &Config, checker: &mut Checker<'_>) {
    for (index, listener) in config.listeners.iter().enumerate() {
        let path = format!("listeners[{index}]");
        check_address(config, index, &path, checker);
        check_mount_point_and_keepalive(config, listener, &path, checker);
        check_websocket(listener, &path, checker);
        check_quic(config, listener, &path, checker);
        if let Some(tls) = &listener.tls {
            check_tls(tls, &format!("{path}.tls"), checker);
        }
        check_proxy(listener, &path, checker);
        check_access(config, listener, &path, checker);
    }
}

fn check_address(config: &Config, index: usize, path: &str, checker: &mut Checker<'_>) {
    let listener = &config.listeners[index];
    let earlier = &config.listeners[..index];
    let key = format!("{path}.address");
    let unique = listener.address.port() != Some(0);
    if unique
        && earlier
            .iter()
            .any(|other| other.address == listener.address && other.is_quic() == listener.is_quic())
    {
        let text = format!(
            "another listener already uses {}; choose another port",
            listener.address
        );
        checker.report_error(&key, &text);
    } else if earlier
        .iter()
        .any(|other| other.label() == listener.label())
        && unique
    {
        let text = format!("another listener is already named {:?}", listener.label());
        checker.report_error(&format!("{path}.name"), &text);
    }
    if let (ListenAddress::Socket(own), Some(admin)) = (&listener.address, &config.admin.address) {
        let is_unspecified = own.ip().is_unspecified();
        if own.port() == admin.port()
            && own.port() != 0
            && !listener.is_quic()
            && (is_unspecified || own.ip() == admin.ip())
        {
            let text = format!("{own} is already used by admin.address; change one of the ports");
            checker.report_error(&key, &text);
        }
    }
    if listener.mqtt_versions.is_empty() {
        let text = "is empty, so no client could connect; remove it to accept all versions";
        checker.report_error(&format!("{path}.mqtt_versions"), text);
    }
    if listener.durability.0 == Some(Durability::Fsync) && config.durability == Durability::Os {
        let text = "is stricter than the durability of the broker, \"os\"; change one of them";
        checker.report_error(&format!("{path}.durability"), text);
    }
    let ipv6 = matches!(&listener.address, ListenAddress::Socket(address) if address.is_ipv6());
    if listener.ipv6_only && !ipv6 {
        let text = "requires an IPv6 address, such as \"[::]:1883\"; remove it or change the \
                    address";
        checker.report_error(&format!("{path}.ipv6_only"), text);
    }
}

fn check_quic(config: &Config, listener: &ListenerConfig, path: &str, checker: &mut Checker<'_>) {
    let mut report = |key: &str, text: &str| checker.report_error(&format!("{path}.{key}"), text);
    if !listener.is_quic() {
        if listener.quic != QuicConfig::default() {
            report("quic", "applies only to protocol = \"quic\"; remove it");
        }
        return;
    }
    if listener.tls.is_none() {
        report(
            "protocol",
            "QUIC always uses TLS; set tls.certificate and tls.key",
        );
    }
    if listener.proxy_protocol {
        report("proxy_protocol", "does not work with QUIC; remove it");
    }
    if listener.websocket != WebSocketConfig::default() {
        report("websocket", "does not work with QUIC; remove it");
    }
    let cluster = config.cluster.address;
    if listener.address.port().is_none() {
        report(
            "address",
            "QUIC needs a UDP port; use an address such as \"[::]:14567\"",
        );
    } else if may_overlap(&listener.address, cluster) {
        let text = format!(
            "UDP port {} is already used by cluster.address; change one of the ports",
            cluster.port()
        );
        report("address", &text);
    }
}

/// Returns whether a listener may need the port of the socket `other`, without resolving host names.
fn may_overlap(address: &ListenAddress, other: SocketAddr) -> bool {
    let is_same_host = match address {
        ListenAddress::Socket(own) => own.ip().is_unspecified() || own.ip() == other.ip(),
        ListenAddress::Name { .. } | ListenAddress::Unix(_) | ListenAddress::OfParent(_) => false,
    };
    other.port() != 0
        && address.port() == Some(other.port())
        && (is_same_host || other.ip().is_unspecified())
}

fn check_proxy(listener: &ListenerConfig, path: &str, checker: &mut Checker<'_>) {
    if listener.proxy_tls == ProxyTls::Any {
        return;
    }
    let key = format!("{path}.proxy_tls");
    if !listener.proxy_protocol {
        let on = checker.choose_toml_or_mosquitto_advice(
            &key,
            "proxy_protocol = true",
            "enable_proxy_protocol 2",
        );
        checker.report_error(&key, &format!("requires the PROXY protocol; set {on}"));
    }
    if listener.tls.is_some() {
        let text = "applies only if a proxy terminates TLS, but this listener does; remove it";
        checker.report_error(&key, text);
    }
}

fn check_mount_point_and_keepalive(
    config: &Config,
    listener: &ListenerConfig,
    path: &str,
    checker: &mut Checker<'_>,
) {
    let mount = &listener.mount_point;
    let key = format!("{path}.mount_point");
    if !mount.is_empty() && !mount.ends_with('/') {
        let text = format!(
            "does not end with \"/\", so clients of this listener can also access topics under \
             {mount}2/; use {mount}/"
        );
        // A mount point without a trailing slash is not an error: Mosquitto accepts it, and
        // existing topics may use it.
        checker.report_warning(&key, &text);
    }
    if ["${", "%{", "%u", "%c"]
        .iter()
        .any(|start| mount.contains(start))
    {
        let text = "has no placeholders, so all clients of this listener share this prefix; for a prefix per \
                    customer, use [[tenants]]";
        checker.report_warning(&key, text);
    }
    if mount.contains(['+', '#', '\0']) {
        let text = "is a prefix of topic names and must not contain \"+\" or \"#\"; remove them";
        checker.report_error(&key, text);
    }
    if mount.len() >= usize::from(config.limits.topic_length) {
        let text = "is not shorter than limits.topic_length; shorten it or raise the limit";
        checker.report_error(&key, text);
    }
    if let Some(keepalive) = *listener.max_keepalive {
        checker.check_whole_seconds(&format!("{path}.max_keepalive"), keepalive);
    }
}

fn check_websocket(listener: &ListenerConfig, path: &str, checker: &mut Checker<'_>) {
    let websocket = &listener.websocket;
    let key = format!("{path}.websocket.paths");
    if websocket.paths.is_empty() && listener.protocol == Protocol::WebSockets {
        checker.report_error(
            &key,
            "is empty, so no client could connect; use \"*\" to accept all paths",
        );
    }
    for request in websocket
        .paths
        .iter()
        .filter(|path| !path.starts_with('/') && *path != "*")
    {
        checker.report_error(&key, &format!("{request:?} does not start with \"/\""));
    }
    // Browsers send the origin "null" for pages without one, such as local files.
    let origin_like = |origin: &str| {
        let host = origin.split_once("://").map(|(_, host)| host);
        origin == "null" || host.is_some_and(|host| !host.is_empty() && !host.contains('/'))
    };
    for origin in websocket
        .origins
        .iter()
        .filter(|origin| !origin_like(origin))
    {
        let text = format!(
            "no web page has the origin {origin:?}; use scheme and host, such as \
             \"https://example.org\""
        );
        checker.report_warning(&format!("{path}.websocket.origins"), &text);
    }
}

pub(super) fn check_tls(tls: &TlsConfig, path: &str, checker: &mut Checker<'_>) {
    for (name, file) in [("certificate", &tls.certificate), ("key", &tls.key)] {
        let key = format!("{path}.{name}");
        if file.as_os_str().is_empty() {
            checker.report_error(
                &key,
                "is missing; TLS needs a certificate and its key, in PEM files",
            );
        } else {
            checker.check_file(&key, Some(file));
        }
    }
    checker.check_files_or_directories(&format!("{path}.intermediates"), &tls.intermediates);
    checker.check_files_or_directories(&format!("{path}.client_ca"), &tls.client_ca);
    checker.check_file(&format!("{path}.crl"), tls.crl.as_deref());
    if tls.client_ca.is_empty() {
        let wants = [
            ("require_client_certificate", tls.require_client_certificate),
            ("crl", tls.crl.is_some()),
        ];
        for (name, _) in wants.iter().filter(|(_, set)| *set) {
            let key = format!("{path}.{name}");
            let authorities =
                checker.choose_toml_or_mosquitto_advice(&key, "client_ca", "cafile or capath");
            let text =
                format!("needs {authorities}, the authorities that sign client certificates");
            checker.report_error(&key, &text);
        }
    }
}

fn check_access(config: &Config, listener: &ListenerConfig, path: &str, checker: &mut Checker<'_>) {
    let own = &listener.access;
    checker.check_file(
        &format!("{path}.access.password_file"),
        own.password_file.as_deref(),
    );
    checker.check_file(&format!("{path}.access.acl_file"), own.acl_file.as_deref());
    let required = listener
        .tls
        .as_ref()
        .is_some_and(|tls| tls.require_client_certificate)
        || listener.proxy_tls == ProxyTls::Certificate;
    let identity = own.use_identity_as_username;
    let names = [
        (
            "use_identity_as_username",
            identity != CertificateIdentity::None,
        ),
        ("use_subject_as_username", own.use_subject_as_username),
    ];
    for (name, _) in names.iter().filter(|(_, set)| *set && !required) {
        let key = format!("{path}.access.{name}");
        let require = if listener.proxy_protocol && listener.tls.is_none() {
            "proxy_tls = \"certificate\""
        } else {
            "tls.require_client_certificate"
        };
        let require =
            checker.choose_toml_or_mosquitto_advice(&key, require, "require_certificate true");
        let text = format!("needs certificates from all clients; set {require}");
        checker.report_error(&key, &text);
    }
    if names.iter().all(|(_, set)| *set) {
        let text = "conflicts with use_identity_as_username; remove one of them";
        checker.report_error(&format!("{path}.access.use_subject_as_username"), text);
    }
    if identity.is_alternative_name() && listener.proxy_protocol && listener.tls.is_none() {
        let text = "most proxies send no alternative names in the PROXY header, and their clients are refused; \
                    let the proxy pass TLS through to this listener, or send the whole certificate \
                    (PP2_SUBTYPE_SSL_CLIENT_CERT)";
        checker.report_warning(&format!("{path}.access.use_identity_as_username"), text);
    }
    let access = config.access.for_listener(own);
    let certificates = names.iter().any(|(_, set)| *set);
    if access.allow_anonymous == AnonymousAccess::No
        && config.plugins.is_empty()
        && access.password_file.is_none()
        && !certificates
    {
        let text = format!(
            "no client can connect to listener {}: anonymous clients are refused and there are no \
             users; set password_file or allow_anonymous",
            listener.label()
        );
        checker.report_warning(&format!("{path}.access"), &text);
    }
}
