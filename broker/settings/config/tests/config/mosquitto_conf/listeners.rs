//! Listeners and their settings.

use super::*;

#[test]
fn listener_lines_set_addresses() {
    let cases = [
        ("listener 1883", "[::]:1883", false),
        ("listener 1883 192.0.2.1", "192.0.2.1:1883", false),
        ("listener 1883 ::1", "[::1]:1883", false),
        ("listener 1883 ::", "[::]:1883", true),
        ("bind_address ::", "[::]:1883", true),
        ("listener 1883 localhost", "localhost:1883", false),
        ("listener 0 /run/m.sock", "unix:/run/m.sock", false),
        ("listener 0 m.sock", "unix:m.sock", false),
        ("listener 1883\nsocket_domain ipv4", "0.0.0.0:1883", false),
        (
            "listener 1883 localhost\nsocket_domain ipv4",
            "127.0.0.1:1883",
            false,
        ),
        (
            "listener 1883 localhost\nsocket_domain ipv6",
            "[::1]:1883",
            false,
        ),
        ("listener 1883\nsocket_domain ipv6", "[::]:1883", true),
        ("port 5\nbind_address 127.0.0.1", "127.0.0.1:5", false),
    ];
    for (text, address, ipv6_only) in cases {
        let config = load_valid(text).config;
        assert_eq!(addresses(&config), [address], "{text}");
        assert_eq!(config.listeners[0].ipv6_only, ipv6_only, "{text}");
    }
}

#[test]
fn ipv4_and_ipv6_wildcards_can_be_combined() {
    let config = load_valid("listener 1883 ::\nlistener 1883 0.0.0.0").config;
    assert_eq!(addresses(&config), ["[::]:1883", "0.0.0.0:1883"]);
    assert!(config.listeners[0].ipv6_only);
}

#[test]
fn listener_settings_do_not_open_a_listener() {
    let text = "max_connections 5";
    let config = load_valid(text).config;
    assert_eq!(addresses(&config), ["localhost:1883"]);
    assert_eq!(config.access.allow_anonymous, AnonymousAccess::Yes);
    assert_eq!(config.listeners[0].max_connections, Some(5));
    assert_eq!(
        warnings(text),
        [
            "m.conf:1: max_connections: only clients on this machine can connect because no \
             listener is configured; to accept others, add \"listener 1883\" above"
        ]
    );
    let config = load_valid("max_connections 5\nlistener 5").config;
    assert_eq!(addresses(&config), ["[::]:5", "[::]:1883"]);
}

#[test]
fn tls_settings_are_converted() {
    let text = "listener 8883\ncafile ca.pem\ncapath certs\ncertfile c.pem\nkeyfile k.pem\n\
                crlfile crl.pem\ntls_version tlsv1.3\ntls_keyform pem\n";
    let tls = load_valid(text).config.listeners[0]
        .tls
        .clone()
        .expect("TLS settings");
    assert_eq!((tls.certificate, tls.key), ("c.pem".into(), "k.pem".into()));
    assert_eq!(tls.min_version, TlsVersion::Tls13);
    assert_eq!(tls.intermediates, [Path::new("ca.pem"), Path::new("certs")]);
    assert!(
        tls.client_ca.is_empty() && tls.crl.is_none(),
        "certificates are not asked for"
    );

    let text = format!("{text}require_certificate true\nuse_identity_as_username true\n");
    let listener = load_valid(&text).config.listeners[0].clone();
    let tls = listener.tls.expect("TLS settings");
    assert!(tls.require_client_certificate);
    assert_eq!(
        listener.access.use_identity_as_username,
        dunlin_config::CertificateIdentity::CommonName
    );
    assert_eq!(tls.client_ca, [Path::new("ca.pem"), Path::new("certs")]);
    assert_eq!(tls.crl, Some("crl.pem".into()));
}

#[test]
fn proxy_can_terminate_tls() {
    let proxied = "listener 1\nenable_proxy_protocol 2\nproxy_protocol_v2_require_tls true\n";
    let required = |text: &str| {
        let config = load_valid(text).config;
        assert_eq!(config.listeners[0].tls, None);
        config.listeners[0].proxy_tls
    };
    assert_eq!(required(proxied), ProxyTls::Required);
    let certificate = format!("{proxied}require_certificate true\nuse_identity_as_username true");
    assert_eq!(required(&certificate), ProxyTls::Certificate);
    let own = "listener 1\nenable_proxy_protocol 2\ncafile ca\ncertfile c\nkeyfile k\n\
               require_certificate true";
    let own = load_valid(own).config.listeners.remove(0);
    assert_eq!(own.proxy_tls, ProxyTls::Any);
    assert!(own.tls.expect("TLS settings").require_client_certificate);
}

#[test]
fn per_listener_settings_apply_to_one_listener() {
    let text = "per_listener_settings true\n\
                listener 1\nallow_anonymous true\n\
                listener 2\npassword_file two\nacl_file rules\n";
    let config = load_valid(text).config;
    let access: Vec<_> = config
        .listeners
        .iter()
        .map(|l| config.access.for_listener(&l.access))
        .collect();
    assert_eq!(access[0].allow_anonymous, AnonymousAccess::Yes);
    assert_eq!(access[0].password_file, None);
    assert_eq!(access[1].allow_anonymous, AnonymousAccess::No);
    assert_eq!(access[1].password_file, Some("two".into()));
    assert_eq!(access[1].acl_file, Some("rules".into()));

    let text = text.replace("true\nlistener 1", "false\nlistener 1");
    let config = load_valid(&text).config;
    assert_eq!(config.access.allow_anonymous, AnonymousAccess::Yes);
    assert_eq!(config.access.password_file, Some("two".into()));

    let output =
        warnings("per_listener_settings true\nacl_file x\nlistener 1\nallow_anonymous true");
    let expected = "m.conf:2: acl_file: applies to the default listener, which is not used; move \
                    it below a listener line";
    assert_eq!(output, [expected]);
}

/// Mosquitto 2.1 has plugins for password and ACL files. Dunlin replaces them with its own settings.
#[test]
fn password_and_acl_file_plugins_are_converted() {
    let config = load_valid(
        "plugin_load users /usr/lib/mosquitto_password_file.so\nplugin_opt_password_file p\n\
         plugin_load rules /usr/lib/mosquitto_acl_file.so\nplugin_opt_acl_file a\n\
         listener 1\nplugin_use users\nplugin_use rules\nlistener 2\nplugin_use users\n",
    )
    .config;
    let access = |listener: &ListenerConfig| {
        let access = config.access.for_listener(&listener.access);
        (access.password_file, access.acl_file)
    };
    let [one, two] = &config.listeners[..] else {
        panic!("two listeners: {:?}", config.listeners);
    };
    assert_eq!(access(one), (Some("p".into()), Some("a".into())));
    assert_eq!(access(two), (Some("p".into()), None));

    let text = "plugin /usr/lib/mosquitto_password_file.so\nplugin_opt_password_file p";
    assert_eq!(
        load_valid(text).config.access.password_file,
        Some("p".into())
    );
}

#[test]
fn mount_point_without_trailing_slash_is_a_warning() {
    let text = "listener 1\nallow_anonymous true\nmount_point acme";
    assert_eq!(load_valid(text).config.listeners[0].mount_point, "acme");
    assert_eq!(
        warnings(text),
        [
            "m.conf:3: mount_point: does not end with \"/\", so clients of this listener can also \
             access topics under acme2/; use acme/"
        ]
    );
}

#[test]
fn tls_settings_without_certificate_are_ignored() {
    let text = "allow_anonymous true\nlistener 1\ntls_version tlsv1.3\ncafile a";
    assert_eq!(load_valid(text).config.listeners[0].tls, None);
    assert_eq!(
        warnings(text),
        [
            "m.conf:3: tls_version: is ignored: without certfile and keyfile this listener has no \
             TLS"
        ]
    );
}
