//! Conversion of global directives and of bridges.

use super::*;

#[test]
fn lists_and_booleans_are_converted() {
    let config = load_valid(
        "max_inflight_bytes 100\nlistener 5\naccept_protocol_versions 3, 5\ncertfile c\n\
         keyfile k\ncafile a\nrequire_certificate true\ndisable_client_cert_date_checks true\n\
         use_identity_as_username true\nuse_subject_as_username true\nwebsockets_origin null\n\
         websockets_origin https://a.example/",
    )
    .config;
    assert_eq!(config.limits.inflight_bytes, ByteSize(100));
    let listener = &config.listeners[0];
    let versions = [MqttVersion::Mqtt31, MqttVersion::Mqtt5];
    assert_eq!(listener.mqtt_versions, versions);
    let tls = listener.tls.as_ref().expect("TLS settings");
    assert!(tls.ignore_client_certificate_dates);
    let access = &listener.access;
    assert_eq!(
        access.use_identity_as_username,
        dunlin_config::CertificateIdentity::CommonName
    );
    assert!(!access.use_subject_as_username);
    assert_eq!(listener.websocket.origins, ["null", "https://a.example/"]);
}

#[test]
fn typical_configuration() {
    let config = load_valid(
        "allow_anonymous false\npassword_file /etc/mosquitto/passwd\n\
         listener 1883\nlistener 1884\nprotocol websockets\n",
    )
    .config;
    assert_eq!(addresses(&config), ["[::]:1883", "[::]:1884"]);
    assert_eq!(config.listeners[0].protocol, Protocol::Mqtt);
    assert_eq!(config.listeners[1].protocol, Protocol::WebSockets);
    assert_eq!(config.listeners[1].websocket.paths, ["*"]);
    assert_eq!(config.access.allow_anonymous, AnonymousAccess::No);
    assert_eq!(
        config.access.password_file,
        Some("/etc/mosquitto/passwd".into())
    );
}

#[test]
fn simple_directives_set_their_key() {
    let config = load_valid(
        "acl_file acl\nallow_zero_length_clientid false\nauto_id_prefix id-\n\
         connection_messages false\nlog_timestamp false\nmax_keepalive 60\n\
         max_packet_size 1024\nmax_queued_bytes 4096\nmax_queued_messages 0\n\
         memory_limit 67108864\nmessage_size_limit 512\nmax_inflight_messages 0\n\
         persistence_location /var/lib/m/\npersistent_client_expiration 2w\npid_file m.pid\n\
         queue_qos0_messages true\nsys_interval 0\nupgrade_outgoing_qos true\n\
         retain_available false\nset_tcp_nodelay true\n\
         listener 1\nmax_connections 7\nmax_qos 1\nmax_topic_alias 3\nmount_point a/\n\
         max_topic_alias_broker 10\nuse_username_as_clientid true\n",
    )
    .config;
    assert_eq!(config.access.acl_file, Some("acl".into()));
    assert!(!config.access.allow_zero_length_clientid);
    assert_eq!(config.access.auto_id_prefix, "id-");
    assert!(!config.logging.connections && !config.logging.timestamps);
    let limits = &config.limits;
    assert_eq!(limits.keepalive, Duration::from_secs(60));
    assert!(limits.enforce_keepalive);
    assert_eq!(limits.packet_size, ByteSize(1024));
    assert_eq!(
        (limits.queued_bytes, limits.queued_messages),
        (Some(Auto(Some(ByteSize(4096)))), None)
    );
    assert_eq!(limits.memory, MemoryBudget::Size(ByteSize::mib(64)));
    assert_eq!(limits.payload_size, Some(ByteSize(512)));
    assert_eq!(
        (limits.inflight_messages, limits.receive_maximum),
        (65_535, 65_535)
    );
    assert_eq!(
        config.sessions.session_expiry_max,
        Some(Duration::from_secs(14 * 86_400))
    );
    assert_eq!(config.pid_file, Some("m.pid".into()));
    assert!(config.sessions.queue_qos0 && config.sessions.upgrade_outgoing_qos);
    assert_eq!(config.sys.interval, Duration::ZERO);
    let listener = &config.listeners[0];
    assert!(!listener.retain_available);
    assert_eq!(listener.max_connections, Some(7));
    assert_eq!((listener.max_qos, *listener.max_topic_alias), (1, Some(3)));
    assert_eq!(*listener.max_outgoing_topic_alias, Some(10));
    assert_eq!(listener.mount_point, "a/");
    assert!(listener.access.use_username_as_clientid);
}

#[test]
fn persistence_sets_store_and_data_dir() {
    let config = load_valid("persistence_location /var/lib/m/").config;
    assert_eq!(config.store, StoreKind::Disk);
    assert_eq!(config.data_dir, Path::new("/var/lib/m/dunlin-data"));
    let text = "persistence_location /var/lib/m/\npersistence true\npersistence_file m.db\n\
                autosave_interval 300\nautosave_on_changes true\n";
    let loaded = load_valid(text);
    assert_eq!(loaded.config.store, StoreKind::Disk);
    // The name of the data directory contains the value of `persistence_file`, which may be the only difference between
    // two brokers.
    let data_dir = Path::new("/var/lib/m/dunlin-data-m.db");
    assert_eq!(loaded.config.data_dir, data_dir);
    assert_eq!(loaded.config.durability, Durability::Fsync);
    assert_eq!(
        warnings(text),
        [
            "m.conf:4: autosave_interval: is ignored: each change is written within 100 ms",
            "m.conf:5: autosave_on_changes: is ignored: each change is written within 100 ms",
            "m.conf:2: persistence: sessions and retained messages are stored in \
             /var/lib/m/dunlin-data-m.db; to import those of Mosquitto, run `dunlin \
             import-mosquitto /var/lib/m/m.db --data-dir /var/lib/m/dunlin-data-m.db` before the \
             first start",
        ]
    );
    // Without `persistence_location`, the data directory is next to the file. The last `persistence` line takes
    // precedence.
    let config = load_valid("persistence false\npersistence 1").config;
    assert_eq!(config.store, StoreKind::Disk);
    assert_eq!(config.data_dir, Path::new("dunlin-data"));
    assert_eq!(
        load_valid("persistence 1\npersistence 0").config.store,
        StoreKind::Memory
    );
}

#[test]
fn queue_limits_and_session_expiry_are_converted() {
    let queue = |text: &str| {
        let limits = load_valid(text).config.limits;
        (limits.queued_messages, limits.queued_bytes)
    };
    let bytes = Some(Auto(Some(ByteSize(5000))));
    assert_eq!(queue("max_queued_messages 7"), (Some(Auto(Some(7))), None));
    assert_eq!(queue("max_queued_messages 0"), (None, None));
    assert_eq!(queue("max_queued_bytes 5000"), (Some(Auto(None)), bytes));
    assert_eq!(queue("max_queued_bytes 0"), (Some(Auto(None)), None));
    for (text, when_full) in [
        ("", None),
        ("max_queued_messages 0", None),
        ("max_queued_messages 7", Some("drop_new")),
        ("max_queued_bytes 5000", Some("drop_new")),
    ] {
        let configured = load_valid(text).config.limits.when_full.0;
        assert_eq!(configured.map(|it| it.as_str()), when_full, "{text}");
    }
    assert!(!load_valid("").config.sessions.queue_qos0);
    for (text, seconds) in [
        ("90s", 90),
        ("5h", 5 * 3_600),
        ("3d", 3 * 86_400),
        ("2w", 14 * 86_400),
        ("2m", 60 * 86_400),
        ("1y", 365 * 86_400),
    ] {
        let config = load_valid(&format!("persistent_client_expiration {text}")).config;
        let expected = Duration::from_secs(seconds);
        assert_eq!(config.sessions.session_expiry_max, Some(expected), "{text}");
    }
}

#[test]
fn a_default_client_id_does_not_count_as_configured() {
    let loaded = dunlin_config::load::from_mosquitto("connection a/+\naddress far\ntopic #\n");
    let loaded = loaded.expect("valid configuration");
    let bridge = &loaded.config.remote_systems.bridges[0];
    assert_eq!(bridge.remote_clientid, None);
    assert_eq!(bridge.mosquitto_name.as_deref(), Some("a/+"));
    let mut warnings = loaded.warnings.iter().map(ToString::to_string);
    assert!(warnings.any(|text| text.contains("publishes no notifications")));
}

#[test]
fn bridges_are_converted() {
    let loaded = load_valid(
        "listener 1883\nconnection my/cloud 1\naddress a b:2 [::1] fd00::7:1884\ntopic # both 2 l/ \"\"\n\
         topic \"\" in 1 here there\ntopic plain\ntopic lossy in 0\n\
         remote_username u\nremote_password p w\nlocal_username l\n\
         cleansession true\nkeepalive_interval 30\nstart_type lazy\nthreshold 3\n\
         restart_timeout 2 9\nbridge_cafile ca.pem\nbridge_capath certs\nbridge_alpn mqtt\n\
         bridge_certfile c.pem\nbridge_keyfile k.pem\nbridge_tls_version tlsv1.3\n\
         connection second\naddress c\nremote_clientid id\ntopic #\nbridge_protocol_version mqttv50\n\
         cleansession true\nlocal_cleansession false\nrestart_timeout 7\nnotifications false\n",
    );
    let [first, second] = &loaded.config.remote_systems.bridges[..] else {
        panic!("two bridges: {:?}", loaded.config.remote_systems.bridges);
    };
    assert_eq!(first.name, "my_cloud");
    let machine = dunlin_os::machine::hostname();
    assert_eq!(first.remote_clientid, Some(format!("{machine}.my/cloud")));
    assert_eq!(
        first.addresses,
        ["a:1883", "b:2", "[::1]:1883", "[fd00::7]:1884"]
    );
    assert_eq!(first.protocol_version, MqttVersion::Mqtt311);
    let topics = first.topics.iter().map(|topic| {
        let prefixes = (topic.local_prefix.as_str(), topic.remote_prefix.as_str());
        (topic.filter.as_str(), topic.direction, topic.qos, prefixes)
    });
    assert_eq!(
        topics.collect::<Vec<_>>(),
        [
            ("#", BridgeDirection::Both, 2, ("l/", "")),
            ("", BridgeDirection::In, 1, ("here", "there")),
            ("plain", BridgeDirection::Out, 1, ("", "")),
            ("lossy", BridgeDirection::In, 0, ("", "")),
        ]
    );
    let password = first
        .remote_password
        .as_ref()
        .map(|password| password.reveal());
    assert_eq!(password, Some("p w"));
    assert!(first.clean_session && first.local_clean_session);
    // The bridge has no local user name, because Mosquitto's ACL file does not apply to bridges.
    assert_eq!(first.local_username, None);
    assert_eq!(first.start, BridgeStart::Lazy);
    assert_eq!(first.lazy_messages, 3);
    let pauses = [
        first.restart_pause,
        first.restart_pause_max,
        first.keepalive,
    ];
    assert_eq!(pauses, [2, 9, 30].map(Duration::from_secs));
    let tls = first.tls.as_ref().expect("TLS settings");
    assert_eq!(tls.authorities, ["ca.pem", "certs"].map(PathBuf::from));
    assert_eq!(tls.alpn, ["mqtt"]);
    assert_eq!(tls.min_version, TlsVersion::Tls13);
    assert_eq!(tls.key, Some("k.pem".into()));

    assert_eq!(second.remote_clientid.as_deref(), Some("id"));
    assert_eq!(second.protocol_version, MqttVersion::Mqtt5);
    assert!(second.clean_session && !second.local_clean_session && !second.notifications);
    assert_eq!(second.tls, None);
    assert_eq!(second.restart_pause, second.restart_pause_max);
}

#[test]
fn numbers_out_of_range_are_corrected_like_in_mosquitto() {
    let text = "max_packet_size 300000000\nmax_keepalive 0\nmax_inflight_messages -1\n\
                max_queued_bytes -1\nconnection c\naddress far\ntopic \"a b/#\" OUT 1 # c\n\
                keepalive_interval 1\nidle_timeout 0\nthreshold 0\nrestart_timeout 0 30 20\n\
                bridge_max_packet_size -1\n";
    let config = load_valid(text).config;
    assert_eq!(config.limits.packet_size, ByteSize(268_435_460));
    assert_eq!(config.limits.keepalive, Duration::from_secs(65_535));
    assert_eq!(config.limits.inflight_messages, 65_535);
    assert_eq!(config.limits.queued_bytes, None);
    let bridge = &config.remote_systems.bridges[0];
    let topic = &bridge.topics[0];
    assert_eq!(
        (topic.filter.as_str(), topic.direction, topic.qos),
        ("a b/#", BridgeDirection::Out, 1)
    );
    let times = [bridge.keepalive, bridge.idle_timeout, bridge.restart_pause];
    assert_eq!(times, [5, 1, 1].map(Duration::from_secs));
    assert_eq!(bridge.restart_pause_max, Duration::from_secs(30));
    assert_eq!((bridge.lazy_messages, bridge.packet_size), (1, None));
    assert_eq!(
        warnings(text),
        [
            "m.conf:8: keepalive_interval: 1 is too low, using 5",
            "m.conf:9: idle_timeout: 0 is too low, using 1",
            "m.conf:10: threshold: 0 is too low, using 1",
            "m.conf:11: restart_timeout: 0 is too low, using 1",
            "m.conf:11: restart_timeout: the third number is ignored: delays are reset after each \
             successful connection",
        ]
    );
}

#[test]
fn directives_of_version_2_1_are_converted() {
    let config = load_valid(
        "maximum_qos 1\nretained_persistence true\nglobal_max_connections 100\n\
         global_max_clients 200\nlistener 1\nlistener_allow_anonymous true\n\
         listener_auto_id_prefix id-\nenable_proxy_protocol 2\naccept_protocol_versions 3, 4,5\n\
         proxy_protocol_v2_require_tls false\ndisable_client_cert_date_checks false\n\
         connection c\naddress far\ntopic #\nbridge_receive_maximum 7\n\
         bridge_fatal_sub_errors false\n",
    )
    .config;
    assert_eq!(config.store, StoreKind::Disk);
    assert_eq!(config.limits.connections, Some(Auto(Some(100))));
    assert_eq!(config.limits.sessions, Some(Auto(Some(200))));
    let [listener, default] = &config.listeners[..] else {
        panic!("two listeners: {:?}", config.listeners);
    };
    assert_eq!((default.max_qos, default.proxy_protocol), (1, false));
    assert!(listener.proxy_protocol);
    let access = config.access.for_listener(&listener.access);
    assert_eq!(access.allow_anonymous, AnonymousAccess::Yes);
    assert_eq!(access.auto_id_prefix, "id-");
    let access = config.access.for_listener(&default.access);
    assert_eq!(access.allow_anonymous, AnonymousAccess::No);
    assert_eq!(config.remote_systems.bridges[0].receive_maximum, 7);

    let limits = load_valid("global_max_connections -1\nglobal_max_clients 0")
        .config
        .limits;
    assert_eq!(limits.connections, Config::default().limits.connections);
    assert_eq!(limits.sessions, Config::default().limits.sessions);
}

/// Like in Mosquitto, a comment can follow the values of most directives on the same line. For directives that accept
/// any text, such as `password_file`, it is part of the value.
#[test]
fn trailing_comments_are_ignored() {
    let plain = "allow_anonymous true\nmax_keepalive 60\nlog_type all\nlog_dest stdout\n\
                 max_inflight_messages 5\npersistent_client_expiration 14d\npersistence false\n\
                 retain_available false\nport 1883\nlistener 0 /run/m.sock\nlistener 1884\n\
                 protocol mqtt\nsocket_domain ipv4\nmax_connections 5\nlistener 1885 ::1\n\
                 connection c\naddress far:1\ntopic # out 1\ntopic t in\ntopic t out 1 l/ r/\n\
                 cleansession true\nkeepalive_interval 30\nstart_type once\nrestart_timeout 5 9\n\
                 bridge_protocol_version mqttv50\n";
    for comment in [" # of old:2 1", "\t#"] {
        let commented = plain.replace('\n', &format!("{comment}\n"));
        assert_eq!(
            load_valid(&commented).config,
            load_valid(plain).config,
            "{commented}"
        );
    }
    let text = "password_file a #b\nconnection c\naddress far\ntopic #\nremote_username u # 1\n";
    let config = load_valid(text).config;
    assert_eq!(config.access.password_file, Some("a #b".into()));
    let username = config.remote_systems.bridges[0].remote_username.as_deref();
    assert_eq!(username, Some("u # 1"));
}

#[test]
fn logs_have_a_single_destination_and_level() {
    let log = |text: &str| load_valid(text).config.logging;
    let file = LogDestination::File("/a b".into());
    assert_eq!(log("log_dest stdout").destination, LogDestination::Stdout);
    assert_eq!(log("log_dest none").destination, LogDestination::Off);
    assert_eq!(log("log_dest stderr\nlog_dest file /a b").destination, file);
    assert_eq!(
        log("log_type error\nlog_type warning").level,
        LogLevel::Warn
    );
    assert_eq!(log("log_type all\nlog_type none").level, LogLevel::Debug);
    assert_eq!(
        warnings("log_dest file /x\nlog_dest stdout\nlog_dest syslog"),
        [
            "m.conf:2: log_dest: is ignored; only one destination is supported, using file:/x",
            "m.conf:3: log_dest: syslog is not supported, using stderr, which the systemd journal \
             collects",
        ]
    );
}
