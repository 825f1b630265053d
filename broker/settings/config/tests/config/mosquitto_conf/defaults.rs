//! Mosquitto's defaults, and lines that repeat them.

use super::*;

#[test]
fn without_listeners_only_local_clients_may_connect() {
    let config = load_valid("").config;
    assert_eq!(addresses(&config), ["localhost:1883"]);
    assert_eq!(config.access.allow_anonymous, AnonymousAccess::Yes);

    let (_directory, path) = file("retain_available false");
    let source = ConfigSource::Mosquitto(path);
    let request = ConfigRequest {
        source,
        ports: vec![1, 2],
        verbose: true,
        ..ConfigRequest::default()
    };
    let loaded = load(&request).expect("valid configuration");
    assert_eq!(addresses(&loaded.config), ["localhost:1", "localhost:2"]);
    assert!(
        loaded
            .config
            .listeners
            .iter()
            .all(|listener| !listener.retain_available)
    );
    assert_eq!(loaded.config.logging.level, LogLevel::Debug);
    assert_eq!(loaded.warnings, []);
}

#[test]
fn listeners_refuse_anonymous_clients_by_default() {
    for text in ["listener 1883", "port 1883", "bind_address 0.0.0.0"] {
        let config = load_valid(text).config;
        assert_eq!(config.access.allow_anonymous, AnonymousAccess::No, "{text}");
        assert_eq!(config.listeners.len(), 1, "{text}");
        assert_eq!(config.listeners[0].address.port(), Some(1883), "{text}");
    }
    let (_directory, path) = file("listener 1883");
    let request = ConfigRequest {
        source: ConfigSource::Mosquitto(path),
        ports: vec![5],
        ..ConfigRequest::default()
    };
    let loaded = load(&request).expect("valid configuration");
    assert_eq!(addresses(&loaded.config), ["[::]:1883"]);
    assert!(loaded.warnings[0].text.starts_with("is ignored"));
}

#[test]
fn defaults_match_mosquitto() {
    let config = load_valid("").config;
    assert_eq!(config.limits.packet_size, ByteSize(268_435_460));
    assert_eq!(
        (
            config.limits.inflight_messages,
            config.limits.receive_maximum
        ),
        (20, 20)
    );
    assert_eq!(config.limits.topic_aliases, 10);
    assert_eq!(*config.limits.outgoing_topic_aliases, Some(0));
    assert_eq!(config.limits.topic_levels, 201);
    assert_eq!(config.sessions.session_expiry_max, None);
    assert_eq!(config.sys.interval, Duration::from_secs(10));
    assert_eq!(config.logging.level, LogLevel::Info);
}

#[test]
fn defaults_that_lose_acknowledged_messages_do_not_apply() {
    let config = load_valid("connection c\naddress far\ntopic a\ntopic b out 0").config;
    let own = Config::default();
    assert_eq!(config.store, StoreKind::Disk);
    assert_eq!(config.limits.queued_messages, own.limits.queued_messages);
    assert_eq!(config.limits.queued_bytes, own.limits.queued_bytes);
    let topics = &config.remote_systems.bridges[0].topics;
    assert_eq!(topics[0].qos, BridgeTopic::default().qos);
    assert_eq!(topics[1].qos, 0);
}

#[test]
fn without_a_place_for_data_the_error_names_the_lines_to_add() {
    let (directory, path) = file("");
    fs::write(directory.path().join("dunlin-data"), "").expect("write file");
    let request = ConfigRequest {
        source: ConfigSource::Mosquitto(path.clone()),
        ..ConfigRequest::default()
    };
    assert_eq!(
        strip_directory(load(&request).expect_err("no directory"), directory.path()),
        "data_dir: cannot store sessions and messages: dunlin-data is not a directory; remove it or use another \
         path by adding the line `persistence_location DIRECTORY`. To lose them at each restart instead, add the \
         line `persistence false`"
    );
    fs::write(path, "persistence false").expect("write file");
    let config = load(&request).expect("valid configuration").config;
    assert_eq!(config.store, StoreKind::Memory);
}

/// Lines of Mosquitto's example file and manual page that set default values, which Dunlin shares.
const DEFAULTS: &str = "
    per_listener_settings false
    allow_duplicate_messages true
    allow_zero_length_clientid true
    auto_id_prefix auto-
    autosave_interval 1800
    autosave_on_changes false
    check_retain_source true
    connection_messages true
    enable_control_api false
    global_max_clients -1
    global_max_connections -1
    log_dest stderr
    log_timestamp true
    log_type information
    max_connections -1
    max_inflight_bytes 0
    max_inflight_messages 20
    max_keepalive 65535
    max_qos 2
    max_topic_alias 10
    memory_limit 0
    message_size_limit 0
    packet_buffer_size 4096
    persistence_file mosquitto.db
    protocol mqtt
    queue_qos0_messages false
    require_certificate false
    retain_available true
    set_tcp_nodelay false
    sys_interval 10
    tls_keyform pem
    tls_version tlsv1.2
    upgrade_outgoing_qos false
    use_identity_as_username false
    use_subject_as_username false
    use_username_as_clientid false
    user mosquitto
    websockets_headers_size 0
    websockets_log_level 0
";

const LISTENER_DEFAULTS: &str = "
    accept_protocol_versions 3,4,5
    disable_client_cert_date_checks false
    proxy_protocol_v2_require_tls false
";

const BRIDGE_DEFAULTS: &str = "
    bridge_attempt_unsubscribe true
    bridge_fatal_sub_errors false
    bridge_insecure false
    bridge_max_packet_size 0
    bridge_max_topic_alias 10
    bridge_outgoing_retain true
    bridge_protocol_version mqttv311
    bridge_reload_type lazy
    bridge_require_ocsp false
    bridge_tls_use_os_certs false
    bridge_tls_version tlsv1.2
    cleansession false
    idle_timeout 60
    keepalive_interval 60
    notifications true
    notifications_local_only false
    restart_timeout 5 30
    round_robin false
    start_type automatic
    threshold 10
    try_private true
";

#[test]
fn explicit_defaults_change_nothing() {
    let bridge = "listener 5\nconnection c\naddress far\ntopic #\n";
    let cases = [
        (DEFAULTS, "", ""),
        (DEFAULTS, "", "listener 5\npassword_file x"),
        (DEFAULTS, "listener 5\nmount_point a/\n", ""),
        (LISTENER_DEFAULTS, "listener 5\n", ""),
        (BRIDGE_DEFAULTS, bridge, ""),
    ];
    for (lines, above, below) in cases {
        let without = format!("{above}{below}");
        let (config, output) = (load_valid(&without).config, warnings(&without));
        for line in lines.lines().chain([lines]) {
            let text = format!("{above}{line}\n{below}");
            assert_eq!(load_valid(&text).config, config, "{text}");
            assert_eq!(warnings(&text), output, "{text}");
        }
    }
}

/// A line that sets a directive to its default value overrides an earlier line with another value.
#[test]
fn explicit_defaults_override_earlier_lines() {
    let text = "max_queued_messages 5\nmax_queued_messages 1000\nlistener 5\nmax_qos 0\nmax_qos 2";
    let config = load_valid(text).config;
    assert_eq!(config.limits.queued_messages, Some(Auto(Some(1000))));
    assert_eq!(config.listeners[0].max_qos, 2);
}
