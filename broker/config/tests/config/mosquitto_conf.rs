//! Loads Mosquitto's configuration files, and checks the resulting Dunlin configuration, the warnings and the errors.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use dunlin_auth::set_password;
use dunlin_config::load::load_mosquitto_conf;
use dunlin_config::mosquitto::directives::{self, Scope, Treatment};
use dunlin_config::mosquitto::lines::INCLUDED_FILES_MAX;
use dunlin_config::{
    AnonymousAccess, Auto, BridgeDirection, BridgeStart, ByteSize, Config, ConfigRequest,
    ConfigSource, Durability, ListenAddress, ListenerConfig, LoadedConfig, LogDestination,
    LogLevel, MemoryBudget, MqttVersion, Protocol, ProxyTls, StoreKind, TlsVersion, load, print,
};
use tempfile::TempDir;

/// Creates a directory with a mosquitto.conf.
fn file(text: &str) -> (TempDir, PathBuf) {
    let directory = tempfile::tempdir().expect("temporary directory");
    let path = directory.path().join("m.conf");
    fs::write(&path, text).expect("write file");
    (directory, path)
}

/// Loads a mosquitto.conf, without checking that the files named in it exist.
fn load_valid(text: &str) -> LoadedConfig {
    let (_directory, path) = file(text);
    load_mosquitto_conf(path).unwrap_or_else(|invalid| panic!("{text}\n{invalid}"))
}

fn load_errors(text: &str) -> String {
    let (directory, path) = file(text);
    match load_mosquitto_conf(path) {
        Ok(loaded) => panic!("{text}\nshould be refused: {loaded:?}"),
        Err(invalid) => strip_directory(invalid, directory.path()),
    }
}

fn warnings(text: &str) -> Vec<String> {
    let (directory, path) = file(text);
    let loaded = load_mosquitto_conf(path).unwrap_or_else(|invalid| panic!("{text}\n{invalid}"));
    loaded
        .warnings
        .iter()
        .map(|warning| strip_directory(warning, directory.path()))
        .collect()
}

fn strip_directory(text: impl ToString, directory: &Path) -> String {
    text.to_string()
        .replace(&format!("{}/", directory.display()), "")
}

fn addresses(config: &Config) -> Vec<String> {
    config
        .listeners
        .iter()
        .map(|listener| listener.address.to_string())
        .collect()
}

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
    assert_eq!(config.limits.queued_messages, Some(1000));
    assert_eq!(config.limits.queued_bytes, None);
    assert_eq!(config.limits.topic_aliases, 10);
    assert_eq!(*config.limits.outgoing_topic_aliases, Some(0));
    assert_eq!(config.limits.topic_levels, 201);
    assert_eq!(config.sessions.session_expiry_max, None);
    assert_eq!(config.sys.interval, Duration::from_secs(10));
    assert_eq!(config.logging.level, LogLevel::Info);
}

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

/// Lines of Mosquitto's example file and manual page that set default values.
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
    max_queued_bytes 0
    max_queued_messages 1000
    max_topic_alias 10
    memory_limit 0
    message_size_limit 0
    packet_buffer_size 4096
    persistence false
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
    assert_eq!(config.limits.queued_messages, Some(1000));
    assert_eq!(config.listeners[0].max_qos, 2);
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
    assert!(access.use_identity_as_username && !access.use_subject_as_username);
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
        (Some(ByteSize(4096)), None)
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
    assert_eq!(
        config.store,
        StoreKind::Memory,
        "Mosquitto keeps nothing unasked"
    );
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
            "m.conf:4: autosave_interval: is ignored: changes are written immediately",
            "m.conf:5: autosave_on_changes: is ignored: changes are written immediately",
            "m.conf:2: persistence: sessions and retained messages are stored in \
             /var/lib/m/dunlin-data-m.db; to import those of Mosquitto, run `dunlin \
             import-mosquitto /var/lib/m/m.db --data-dir /var/lib/m/dunlin-data-m.db` before the \
             first start",
        ]
    );
    // Without `persistence_location`, the data directory is in the working directory. The last `persistence` line takes
    // precedence.
    let config = load_valid("persistence false\npersistence 1").config;
    assert_eq!(config.store, StoreKind::Disk);
    assert_eq!(config.data_dir, Path::new("dunlin-data"));
    assert_eq!(
        load_valid("persistence 1\npersistence 0").config.store,
        StoreKind::Memory
    );
}

/// The broker still uses the data directory `dunlin-data` if only that exists, because early builds of version 0.1
/// always created it, regardless of `persistence_file`.
#[test]
fn data_dir_of_earlier_versions_is_used() {
    let location = tempfile::tempdir().expect("temporary directory");
    let [earlier, own] = ["dunlin-data", "dunlin-data-m.db"].map(|name| location.path().join(name));
    let text = format!(
        "persistence true\npersistence_location {}\npersistence_file m.db\n",
        location.path().display()
    );
    assert_eq!(load_valid(&text).config.data_dir, own);
    fs::create_dir(&earlier).expect("temporary directory");
    assert_eq!(load_valid(&text).config.data_dir, earlier);
    let expected = format!(
        "m.conf:3: persistence_file: sessions and retained messages are stored in {}, the \
         directory of earlier versions, because {1} does not exist; if they belong to another \
         broker, create {1} to start with an empty \
         store",
        earlier.display(),
        own.display(),
    );
    assert_eq!(warnings(&text), [expected]);
    fs::create_dir(&own).expect("temporary directory");
    assert_eq!(load_valid(&text).config.data_dir, own);
}

#[test]
fn queue_limits_and_session_expiry_are_converted() {
    let queue = |text: &str| {
        let config = load_valid(text).config;
        let limits = &config.limits;
        (limits.queued_messages, limits.queued_bytes)
    };
    let some = Some(ByteSize(5000));
    assert_eq!(queue("max_queued_messages 7"), (Some(7), None));
    assert_eq!(queue("max_queued_messages 0"), (None, None));
    assert_eq!(queue("max_queued_bytes 5000"), (Some(1000), some));
    assert_eq!(queue("max_queued_bytes 0"), (Some(1000), None));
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

/// `dunlin import-mosquitto` also works if the directories in the mosquitto.conf do not exist.
#[test]
fn persistence_settings_are_printed() {
    let (_directory, path) = file(
        "persistence true\npersistence_location /no/such/place\nautosave_interval 10\n\
         queue_qos0_messages true\nmax_queued_messages 50\nmax_queued_bytes 4096\n\
         persistent_client_expiration 1w\n",
    );
    let output = Command::new(env!("CARGO_BIN_EXE_dunlin"))
        .arg("import-mosquitto")
        .arg(&path)
        .output()
        .expect("start process");
    assert!(output.status.success());
    let warnings = String::from_utf8(output.stderr).expect("UTF-8 text");
    assert_eq!(warnings.lines().count(), 2, "{warnings}");
    let printed = String::from_utf8(output.stdout).expect("UTF-8 text");
    for line in [
        "data_dir = \"/no/such/place/dunlin-data\"",
        "queued_messages = 50",
        "queued_bytes = \"4 KiB\"",
        "queue_qos0 = true",
        "session_expiry_max = \"7d\"",
    ] {
        assert!(printed.lines().any(|one| one == line), "{line}: {printed}");
    }
    // The printed TOML omits `store = "disk"`, because it is the default.
    assert!(!printed.contains("store ="), "{printed}");
    let (_directory, path) = file("");
    let memory = print::to_toml(
        &load_mosquitto_conf(path)
            .expect("valid configuration")
            .config,
    );
    assert!(memory.contains("store = \"memory\""), "{memory}");
}

/// `dunlin import-mosquitto` warns about settings that the operator must add, and about those that depend on this
/// machine.
#[test]
fn imported_bridges_cause_warnings() {
    let bridge = "address far\ntopic #\nremote_username u\nremote_password p\n";
    let (_directory, path) = file(&format!(
        "connection a\n{bridge}connection b\n{bridge}remote_clientid id\n"
    ));
    let output = Command::new(env!("CARGO_BIN_EXE_dunlin"))
        .arg("import-mosquitto")
        .arg(&path)
        .output()
        .expect("start process");
    let warnings = String::from_utf8(output.stderr).expect("UTF-8 text");
    assert_eq!(
        warnings.lines().collect::<Vec<_>>(),
        [
            "warning: bridge a: remote_clientid contains the host name of this machine; check that it is correct",
            "warning: bridge a: remote_password is not exported; add it manually",
            "warning: bridge b: remote_password is not exported; add it manually",
        ]
    );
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
    assert!(tls.require_client_certificate && listener.access.use_identity_as_username);
    assert_eq!(tls.client_ca, [Path::new("ca.pem"), Path::new("certs")]);
    assert_eq!(tls.crl, Some("crl.pem".into()));
}

#[test]
fn bridges_are_converted() {
    let loaded = load_valid(
        "listener 1883\nconnection my/cloud 1\naddress a b:2 [::1] fd00::7:1884\ntopic # both 2 l/ \"\"\n\
         topic \"\" in 1 here there\ntopic plain\nremote_username u\nremote_password p w\nlocal_username l\n\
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
    let machine = rustix::system::uname();
    let machine = machine.nodename().to_string_lossy();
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
            ("plain", BridgeDirection::Out, 0, ("", "")),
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

/// Invalid mosquitto.conf files, each with all expected errors.
const INVALID_FILES: &[(&str, &str)] = &[
    (
        "# fine\nallow_anonymus true",
        "m.conf:2: allow_anonymus: is not a directive of Mosquitto; did you mean allow_anonymous?",
    ),
    (
        "zzz 1",
        "m.conf:1: zzz: is not a directive of Mosquitto; see mosquitto.conf(5) for valid \
         directives",
    ),
    (
        "allow_anonymous yes",
        "m.conf:1: allow_anonymous: needs true or false, not \"yes\"",
    ),
    (
        "listener",
        "m.conf:1: listener: needs a port from 1 to 65535, not \"\"",
    ),
    (
        "listener 70000",
        "m.conf:1: listener: needs a port from 1 to 65535, not \"70000\"",
    ),
    (
        "listener 0",
        "m.conf:1: listener: needs a port from 1 to 65535, or 0 and the path of a unix socket",
    ),
    (
        "listener 5 /x",
        "m.conf:1: listener: needs port 0 for a unix socket",
    ),
    (
        "listener 1 a/b",
        "m.conf:1: listener: needs an address, such as \"0.0.0.0:1883\", \"[::]:1883\", \
         \"localhost:1883\" or \"unix:/run/dunlin.sock\", not \"a/b:1\"",
    ),
    (
        "listener 1\nlistener 1",
        "m.conf:2: listener: another listener already uses [::]:1; choose another port",
    ),
    (
        "listener 1\nmax_qos 3",
        "m.conf:2: max_qos: needs a number, from 0 to 2, not 3",
    ),
    (
        "listener 1\nprotocol http_api",
        "m.conf:2: protocol: the HTTP API has a separate address, 127.0.0.1:9883 or the value of \
         DUNLIN__ADMIN__ADDRESS; remove this listener",
    ),
    (
        "listener 1\nprotocol mqttsn\naccept_protocol_versions 6\nenable_proxy_protocol 3",
        "m.conf:2: protocol: needs mqtt or websockets, not \"mqttsn\"\n\
         m.conf:3: accept_protocol_versions: needs any of 3, 4 and 5, not \"6\"\n\
         m.conf:4: enable_proxy_protocol: needs 1 or 2, not \"3\"",
    ),
    (
        "max_inflight_messages 65536",
        "m.conf:1: max_inflight_messages: needs a number up to 65535, not 65536",
    ),
    (
        "memory_limit -1\nmessage_size_limit -1",
        "m.conf:1: memory_limit: needs a number of bytes, or 0 for no limit, not -1\n\
         m.conf:2: message_size_limit: needs a number of bytes, or 0 for no limit, not -1",
    ),
    (
        "autosave_interval\nuser\nplugin_opt 1",
        "m.conf:1: autosave_interval: needs a value\n\
         m.conf:2: user: needs a value\n\
         m.conf:3: plugin_opt: is not a directive of Mosquitto; did you mean plugin_opt_NAME?",
    ),
    (
        "local_clientid a\nbridge_reload_type lazy\nbridge_psk x",
        "m.conf:1: local_clientid: belongs to a bridge, but there is no connection line before it\n\
         m.conf:2: bridge_reload_type: belongs to a bridge, but there is no connection line before \
         it\n\
         m.conf:3: bridge_psk: belongs to a bridge, but there is no connection line before it",
    ),
    (
        "connection a\naddress b\ntopic \"a b",
        "m.conf:3: topic: needs a closing quotation mark after the pattern",
    ),
    (
        "max_packet_size 10",
        "m.conf:1: max_packet_size: needs a size, such as 65536 or \"64 KiB\", from 20 B to 268435460 B, \
         not 10",
    ),
    (
        "max_keepalive 5",
        "m.conf:1: max_keepalive: needs a duration, such as \"500ms\", \"10s\", \"5m\", \"12h\" or \
         \"7d\", from 10s to 65535s, not \"5s\"",
    ),
    (
        "listener 1\nkeyfile k.pem",
        "m.conf:2: keyfile: is missing; TLS needs a certificate and its key, in PEM files",
    ),
    (
        "listener 1\ncertfile c\nkeyfile k\nrequire_certificate true",
        "m.conf:4: require_certificate: needs cafile or capath, the authorities that sign client \
         certificates",
    ),
    (
        "listener 1\nuse_identity_as_username true",
        "m.conf:2: use_identity_as_username: needs certificates from all clients; set \
         require_certificate true",
    ),
    (
        "listener 1\ntls_version tlsv1.1",
        "m.conf:2: tls_version: TLS 1.1 is insecure and not supported; use tlsv1.2",
    ),
    (
        "persistence_location",
        "m.conf:1: persistence_location: needs a value",
    ),
    (
        "persistence maybe",
        "m.conf:1: persistence: needs true or false, not \"maybe\"",
    ),
    (
        "persistent_client_expiration 14dd",
        "m.conf:1: persistent_client_expiration: needs a number with a unit (s, h, d, w, m or y), \
         such as 14d, not \"14dd\"",
    ),
    (
        "persistent_client_expiration 14",
        "m.conf:1: persistent_client_expiration: needs a number with a unit (s, h, d, w, m or y), \
         such as 14d, not \"14\"",
    ),
    (
        "persistent_client_expiration 0d",
        "m.conf:1: persistent_client_expiration: needs a number with a unit (s, h, d, w, m or y), \
         such as 14d, not \"0d\"",
    ),
    (
        "log_dest file",
        "m.conf:1: log_dest: needs a path, such as log_dest file /var/log/dunlin.log",
    ),
    (
        "acl_file a\nper_listener_settings true",
        "m.conf:2: per_listener_settings: must come before acl_file in line 1; move it up",
    ),
    (
        "psk_file keys",
        "m.conf:1: psk_file: TLS with pre-shared keys is not supported; use certfile and keyfile, \
         and require_certificate to authenticate clients",
    ),
    (
        "plugin x.so\nplugin_opt_db y\nauth_opt_z 1",
        "m.conf:1: plugin: Mosquitto plugins are not supported; remove it and use password_file \
         and acl_file\n\
         m.conf:2: plugin_opt_db: Mosquitto plugins are not supported; remove it and use \
         password_file and acl_file\n\
         m.conf:3: auth_opt_z: Mosquitto plugins are not supported; remove it and use \
         password_file and acl_file",
    ),
    (
        "global_plugin /usr/lib/mosquitto_dynamic_security.so\nplugin_opt_config_file y",
        "m.conf:1: global_plugin: dynamic security is not supported; remove it and use the \
         password_file and acl_file created by `dunlin import-mosquitto dynamic-security.json`\n\
         m.conf:2: plugin_opt_config_file: dynamic security is not supported; remove it and use \
         the password_file and acl_file created by `dunlin import-mosquitto dynamic-security.json`",
    ),
    (
        "connection a b\naddress\ntopic\ntopic # up\ntopic # out 3\nstart_type manual\n\
         restart_timeout 30 10\nbridge_psk x\nbridge_require_ocsp true\n\
         bridge_protocol_version mqttv4",
        "m.conf:2: address: needs a host, such as example.org:1883\n\
         m.conf:3: topic: needs a pattern and optionally a direction, a QoS and two prefixes, such \
         as sensors/# out 1\n\
         m.conf:4: topic: needs out, in or both, not \"up\"\n\
         m.conf:5: topic: needs a QoS from 0 to 2 after the direction\n\
         m.conf:6: start_type: needs automatic, lazy or once, not \"manual\"\n\
         m.conf:7: restart_timeout: needs one delay, or the shortest and the longest, in seconds\n\
         m.conf:8: bridge_psk: TLS with pre-shared keys is not supported; use bridge_cafile, and \
         bridge_certfile with bridge_keyfile to authenticate\n\
         m.conf:9: bridge_require_ocsp: OCSP stapling is not supported; remove it and use an \
         authority that issues short-lived certificates\n\
         m.conf:10: bridge_protocol_version: needs mqttv31, mqttv311 or mqttv50, not \"mqttv4\"\n\
         m.conf:1: connection: the bridge has no address; set the address of the remote broker",
    ),
    (
        "connection a\naddress b\ntopic #\nbridge_insecure true\nbridge_keyfile k",
        "m.conf:4: bridge_insecure: needs bridge_cafile or bridge_capath, the authorities that \
         sign the remote broker's certificate; without them the connection would not be encrypted",
    ),
    (
        "topic # out\nround_robin true",
        "m.conf:1: topic: belongs to a bridge, but there is no connection line before it\n\
         m.conf:2: round_robin: belongs to a bridge, but there is no connection line before it",
    ),
    (
        "include_dir nowhere",
        "m.conf:1: include_dir: nowhere: file not found; relative paths start at the working \
         directory",
    ),
];

#[test]
fn errors_have_line_directive_and_advice() {
    let mut failed = String::new();
    for (text, expected) in INVALID_FILES {
        let output = load_errors(text);
        if output != *expected {
            failed.push_str(&format!(
                "--- {text}\nsays     {output}\nexpected {expected}\n"
            ));
        }
    }
    assert!(failed.is_empty(), "{failed}");
}

#[test]
fn missing_files_are_reported_with_their_directive() {
    let (directory, path) = file("listener 1883\npassword_file /nowhere/passwd");
    let request = ConfigRequest {
        source: ConfigSource::Mosquitto(path),
        ..ConfigRequest::default()
    };
    assert_eq!(
        strip_directory(load(&request).expect_err("missing file"), directory.path()),
        "m.conf:2: password_file: /nowhere/passwd: file not found; relative paths start at the \
         working directory"
    );
}

#[test]
fn ignored_directives_cause_warnings() {
    for directive in directives::all() {
        if let Treatment::Ignored(why) = directive.treatment {
            let above = match directive.scope {
                Scope::Bridge => "connection c\naddress far\ntopic #",
                _ => "listener 1\nallow_anonymous true\n",
            };
            let name = directive.name;
            let output = warnings(&format!("{above}\n{name} 7"));
            assert_eq!(output, [format!("m.conf:4: {name}: is ignored: {why}")]);
        }
    }
}

#[test]
fn unsupported_directives_cause_errors() {
    for directive in directives::all().filter(|d| d.scope != Scope::Bridge) {
        if let Treatment::Refused(why) = directive.treatment
            && directive.name != "include_dir"
        {
            let name = directive.name.replace('*', "x");
            assert_eq!(
                load_errors(&format!("{name} 7")),
                format!("m.conf:1: {name}: {why}")
            );
        }
    }
}

#[test]
fn repeated_directives_override_earlier_ones_with_a_warning() {
    let text = "password_file a\nlistener 1\npassword_file b\nmount_point x/\nmount_point y/";
    let config = load_valid(text).config;
    assert_eq!(config.access.password_file, Some("b".into()));
    assert_eq!(config.listeners[0].mount_point, "y/");
    assert_eq!(
        warnings(text),
        [
            "m.conf:3: password_file: replaces m.conf:1: password_file; remove one of them",
            "m.conf:5: mount_point: replaces m.conf:4: mount_point; remove one of them",
        ]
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

/// Like in Mosquitto, lines in an included file apply to the listener above them in the same file, or else to the
/// default listener.
#[test]
fn included_files_start_with_the_default_listener() {
    let (directory, path) = file("");
    let included = directory.path().join("conf.d");
    fs::create_dir(&included).expect("temporary directory");
    fs::write(included.join("a.conf"), "listener 7\n").expect("write file");
    fs::write(included.join("b.conf"), "protocol websockets\n").expect("write file");
    let text = format!("listener 6\ninclude_dir {}\nmax_qos 1", included.display());
    fs::write(&path, text).expect("write file");
    let listeners = load_mosquitto_conf(path)
        .expect("valid configuration")
        .config
        .listeners;
    let about = |one: &ListenerConfig| (one.address.to_string(), one.protocol, one.max_qos);
    assert_eq!(
        listeners.iter().map(about).collect::<Vec<_>>(),
        [
            ("[::]:6".into(), Protocol::Mqtt, 1),
            ("[::]:7".into(), Protocol::Mqtt, 2),
            ("[::]:1883".into(), Protocol::WebSockets, 2),
        ]
    );
}

#[test]
fn byte_order_mark_is_ignored() {
    let config = load_valid("\u{FEFF}listener 5").config;
    assert_eq!(addresses(&config), ["[::]:5"]);
}

#[test]
fn included_files_are_sorted_and_cannot_include_others() {
    let (directory, path) = file("");
    let included = directory.path().join("conf.d");
    fs::create_dir(&included).expect("temporary directory");
    for (name, text) in [
        ("b.conf", "listener 8"),
        ("A.conf", "listener 7\nprotocol websockets"),
        ("c", "x"),
    ] {
        fs::write(included.join(name), text).expect("write file");
    }
    fs::write(
        &path,
        format!("listener 6\ninclude_dir {}", included.display()),
    )
    .expect("write file");
    let loaded = load_mosquitto_conf(path.clone()).expect("valid configuration");
    assert_eq!(addresses(&loaded.config), ["[::]:6", "[::]:7", "[::]:8"]);
    assert_eq!(loaded.config.listeners[1].protocol, Protocol::WebSockets);
    assert_eq!(
        loaded.files,
        [
            path.clone(),
            included.clone(),
            included.join("A.conf"),
            included.join("b.conf")
        ]
    );

    fs::write(included.join("A.conf"), "\ninclude_dir /etc").expect("write file");
    assert_eq!(
        strip_directory(
            load_mosquitto_conf(path).expect_err("nested include_dir"),
            directory.path()
        ),
        "conf.d/A.conf:2: include_dir: only the main file may contain include_dir; move this line \
         there"
    );
}

#[test]
fn imported_configuration_is_equivalent() {
    let (_directory, path) = file(
        "per_listener_settings true\nmax_inflight_messages 5\npersistent_client_expiration 1d\n\
         log_dest file /tmp/x y.log\nlog_type all\nretain_available false\n\
         listener 1883\nallow_anonymous true\nmount_point \"q\\\"/\n\
         listener 0 /tmp/m.sock\nmax_qos 0\nmount_point acme\n\
         listener 8080 localhost\nprotocol websockets\nwebsockets_origin https://a.example\n\
         websockets_origin https://b.example\nallow_anonymous false\n\
         connection c\naddress far\ntopic # both 2 l/ r/\nbridge_tls_use_os_certs true\n\
         start_type once\nbridge_bind_address 127.0.0.1\n",
    );
    let source = ConfigSource::Mosquitto(path.clone());
    let same = load(&ConfigRequest {
        source,
        ..ConfigRequest::default()
    })
    .expect("valid configuration")
    .config;
    let imported = load_mosquitto_conf(path)
        .expect("valid configuration")
        .config;
    assert_eq!(imported, same);

    let text = print::to_toml(&imported);
    let (_directory, toml) = file(&text);
    let request = ConfigRequest {
        source: ConfigSource::Toml(toml),
        ..ConfigRequest::default()
    };
    assert_eq!(
        load(&request).expect("valid configuration").config,
        imported,
        "{text}"
    );
    assert_eq!(
        imported.listeners[1].address,
        ListenAddress::Unix("/tmp/m.sock".into())
    );
    assert_eq!(imported.listeners[2].websocket.origins.len(), 2);
    assert!(imported.remote_systems.bridges[0].tls.is_some());
}

/// All directives in the manual page of Mosquitto 2.0.11, in the same order.
const MANUAL_PAGE: &str = "
    acl_file allow_anonymous allow_duplicate_messages allow_zero_length_clientid auth_opt_*
    auth_plugin auth_plugin_deny_special_chars auto_id_prefix autosave_interval
    autosave_on_changes check_retain_source clientid_prefixes connection_messages include_dir
    log_dest log_facility log_timestamp log_timestamp_format log_type max_inflight_bytes
    max_inflight_messages max_keepalive max_packet_size max_queued_bytes max_queued_messages
    memory_limit message_size_limit password_file per_listener_settings persistence
    persistence_file persistence_location persistent_client_expiration pid_file psk_file
    queue_qos0_messages retain_available set_tcp_nodelay sys_interval upgrade_outgoing_qos user
    bind_address bind_interface http_dir listener max_connections max_qos max_topic_alias
    mount_point port protocol socket_domain use_username_as_clientid websockets_log_level
    websockets_headers_size cafile capath certfile ciphers ciphers_tls1.3 crlfile dhparamfile
    keyfile require_certificate tls_engine tls_engine_kpass_sha1 tls_keyform tls_version
    use_identity_as_username use_subject_as_username psk_hint
    address addresses bridge_attempt_unsubscribe bridge_bind_address bridge_max_packet_size
    bridge_outgoing_retain bridge_protocol_version cleansession local_cleansession connection
    keepalive_interval idle_timeout local_clientid local_password local_username notifications
    notifications_local_only notification_topic remote_clientid remote_password remote_username
    restart_timeout round_robin start_type threshold topic try_private bridge_alpn bridge_cafile
    bridge_capath bridge_certfile bridge_identity bridge_insecure bridge_keyfile bridge_psk
    bridge_require_ocsp bridge_tls_version
";

/// Directives that the manual page of Mosquitto 2.0.11 does not contain: undocumented ones, older spellings, and those
/// added in Mosquitto 2.1.
const OTHER_DIRECTIVES: &str = "
    accept_protocol_versions bridge_ciphers bridge_ciphers_tls1.3 bridge_fatal_sub_errors
    bridge_max_topic_alias bridge_receive_maximum bridge_reload_type
    bridge_session_expiry_interval bridge_tcp_keepalive bridge_tcp_user_timeout
    bridge_tls_use_os_certs disable_client_cert_date_checks enable_control_api
    enable_proxy_protocol global_max_clients global_max_connections global_plugin
    listener_allow_anonymous listener_auto_id_prefix max_topic_alias_broker packet_buffer_size
    plugin plugin_load plugin_opt_* plugin_use proxy_protocol_v2_require_tls
    retain_expiry_interval websockets_origin
    clientid maximum_qos password retained_persistence retry_interval username
";

#[test]
fn all_documented_directives_are_known() {
    for name in MANUAL_PAGE
        .split_whitespace()
        .chain(OTHER_DIRECTIVES.split_whitespace())
    {
        let found = directives::find(&name.replace('*', "x"));
        assert_eq!(found.map(|directive| directive.name), Some(name));
    }
}

#[test]
fn directives_are_unique() {
    let mut names: Vec<_> = directives::all().map(|directive| directive.name).collect();
    names.sort_unstable();
    let count = names.len();
    names.dedup();
    assert_eq!(names.len(), count);
}

#[test]
fn unreadable_included_files_are_reported() {
    let (directory, path) = file("");
    let included = directory.path().join("conf.d");
    fs::create_dir(&included).expect("temporary directory");
    fs::write(&path, format!("\ninclude_dir {}", included.display())).expect("write file");
    fs::write(included.join("a.conf"), b"user \xFF\0").expect("write file");
    assert_eq!(
        strip_directory(
            load_mosquitto_conf(path.clone()).expect_err("not UTF-8"),
            directory.path()
        ),
        "m.conf:2: include_dir: conf.d/a.conf: is not UTF-8 text; is it a configuration file?"
    );
    fs::remove_file(included.join("a.conf")).expect("remove file");
    for n in 0..INCLUDED_FILES_MAX {
        fs::write(included.join(format!("{n}.conf")), "").expect("write file");
    }
    assert!(load_mosquitto_conf(path.clone()).is_ok());
    fs::write(included.join("more.conf"), "").expect("write file");
    let output = strip_directory(
        load_mosquitto_conf(path).expect_err("too many"),
        directory.path(),
    );
    assert!(output.ends_with(&format!(
        "has more than {INCLUDED_FILES_MAX} files ending in .conf"
    )));
}

#[test]
fn unreadable_main_file_is_reported() {
    let (directory, path) = file("");
    fs::remove_file(&path).expect("remove file");
    let output = strip_directory(
        load_mosquitto_conf(path).expect_err("missing file"),
        directory.path(),
    );
    assert!(output.starts_with("m.conf: file not found"), "{output}");
}

#[test]
fn names_in_imported_files_are_escaped() {
    let security = r##"{ "defaultACLAccess": {}, "clients": [
        { "username": "eve\nwarning: forged\u202e", "roles": [] } ], "groups": [], "roles": [] }"##;
    let directory = tempfile::tempdir().expect("temporary directory");
    fs::write(directory.path().join("security.json"), security).expect("write file");
    let output = Command::new(env!("CARGO_BIN_EXE_dunlin"))
        .args(["import-mosquitto", "security.json"])
        .current_dir(&directory)
        .output()
        .expect("start process");
    let warnings = String::from_utf8(output.stderr).expect("UTF-8 text");
    assert_eq!(warnings.lines().count(), 1, "{warnings}");
    assert!(
        warnings.contains(r"eve\nwarning: forged\u{202e}"),
        "{warnings}"
    );
}

#[test]
fn check_warns_about_users_without_patterns() {
    let (directory, path) = file("listener 1883\npassword_file users\nacl_file acl\n");
    for user in ["ann", "a/b"] {
        set_password(&directory.path().join("users"), user, b"secret").expect("add user");
    }
    fs::write(
        directory.path().join("acl"),
        "pattern readwrite users/%u/#\n",
    )
    .expect("write file");
    let output = Command::new(env!("CARGO_BIN_EXE_dunlin"))
        .args(["check", "--mosquitto-conf"])
        .arg(&path)
        .current_dir(&directory)
        .output()
        .expect("start process");
    let warnings = String::from_utf8(output.stderr).expect("UTF-8 text");
    let expected = "patterns with %u do not apply";
    assert!(
        warnings.contains(expected) && warnings.contains("user=\"a/b\" users=1"),
        "{warnings}"
    );
}
