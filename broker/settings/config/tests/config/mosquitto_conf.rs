//! Loads Mosquitto's configuration files, and checks the resulting Dunlin configuration, the warnings and the errors.

mod defaults;
mod errors;
mod includes;
mod listeners;
mod plugins;
mod settings;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use dunlin_config::load::load_mosquitto_conf;
use dunlin_config::mosquitto::directives::{self, Scope, Treatment};
use dunlin_config::mosquitto::lines::INCLUDED_FILES_MAX;
use dunlin_config::{
    AnonymousAccess, Auto, BridgeDirection, BridgeStart, BridgeTopic, ByteSize, Config,
    ConfigRequest, ConfigSource, Durability, ListenAddress, ListenerConfig, LoadedConfig,
    LogDestination, LogLevel, MemoryBudget, MqttVersion, Protocol, ProxyTls, StoreKind, TlsVersion,
    load, print,
};
use tempfile::TempDir;

/// Creates a directory with a mosquitto.conf.
fn file(text: &str) -> (TempDir, PathBuf) {
    let directory = tempfile::tempdir().expect("temporary directory");
    let path = directory.path().join("m.conf");
    fs::write(&path, text).expect("write file");
    (directory, path)
}

/// Loads a mosquitto.conf, without checking that the files named in it exist. Removes the path of the temporary
/// directory from its `data_dir`.
fn load_valid(text: &str) -> LoadedConfig {
    let (directory, path) = file(text);
    let mut loaded =
        load_mosquitto_conf(path).unwrap_or_else(|invalid| panic!("{text}\n{invalid}"));
    if let Ok(name) = loaded.config.data_dir.strip_prefix(directory.path()) {
        loaded.config.data_dir = name.to_owned();
    }
    loaded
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
fn byte_order_mark_is_ignored() {
    let config = load_valid("\u{FEFF}listener 5").config;
    assert_eq!(addresses(&config), ["[::]:5"]);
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
    let mut same = load(&ConfigRequest {
        source,
        ..ConfigRequest::default()
    })
    .expect("valid configuration")
    .config;
    let imported = load_mosquitto_conf(path)
        .expect("valid configuration")
        .config;
    // An import writes out the client ID that Mosquitto has on this machine.
    let id = imported.remote_systems.bridges[0].remote_clientid.clone();
    assert!(id.as_ref().is_some_and(|id| id.ends_with(".c")), "{id:?}");
    let bridge = &mut same.remote_systems.bridges[0];
    assert_eq!(bridge.mosquitto_name.take().as_deref(), Some("c"));
    bridge.remote_clientid = id;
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
