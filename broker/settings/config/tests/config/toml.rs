//! Valid and invalid configuration files, with the complete error messages.

mod errors;
mod keys;
mod overrides;

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::time::Duration;

use dunlin_config::load::{from_mosquitto, from_toml};
use dunlin_config::{
    AnonymousAccess, Auto, ByteSize, Config, ConfigRequest, ConfigSource, ListenAddress,
    LogDestination, LogLevel, MemoryBudget, Secret, StoreKind, WorkerCount, load, print, reference,
};
use tempfile::TempDir;

/// Creates a configuration file with this text, and a request to load it.
fn request(text: &str) -> (TempDir, ConfigRequest) {
    let directory = tempfile::tempdir().expect("temporary directory");
    let path = directory.path().join("dunlin.toml");
    fs::write(&path, text).expect("write file");
    (
        directory,
        ConfigRequest {
            source: ConfigSource::Toml(path),
            ..ConfigRequest::default()
        },
    )
}

/// Loads a configuration, and removes the path of the temporary directory from its `data_dir`.
fn load_valid(text: &str) -> Config {
    let (directory, request) = request(text);
    let loaded = load(&request).unwrap_or_else(|invalid| panic!("{text}\n{invalid}"));
    let mut config = loaded.config;
    if let Ok(name) = config.data_dir.strip_prefix(directory.path()) {
        config.data_dir = name.to_owned();
    }
    config
}

/// Returns the errors of an invalid configuration, without the path of the temporary directory.
fn load_errors(text: &str) -> String {
    let (directory, request) = request(text);
    match load(&request) {
        Ok(loaded) => panic!("{text}\nshould be refused: {loaded:?}"),
        Err(invalid) => strip_directory(&invalid.to_string(), directory.path()),
    }
}

fn strip_directory(text: &str, directory: &Path) -> String {
    text.replace(&format!("{}/", directory.display()), "")
}

fn variables(pairs: &[(&str, &str)]) -> Vec<(OsString, OsString)> {
    pairs
        .iter()
        .map(|(name, value)| (OsString::from(name), OsString::from(value)))
        .collect()
}

#[test]
fn default_configuration_listens_on_port_1883() {
    let config = load(&ConfigRequest::default())
        .expect("valid defaults")
        .config;
    assert_eq!(config, Config::default());
    assert_eq!(config.listeners.len(), 1);
    assert_eq!(config.listeners[0].address.to_string(), "[::]:1883");
    assert_eq!(config.access.allow_anonymous, AnonymousAccess::Auto);
    assert_eq!(load_valid(""), Config::default());
}

#[test]
fn values_of_all_types_are_parsed() {
    let config = load_valid(
        r#"
        workers = 4
        drain_timeout = "1m30s"
        [limits]
        packet_size = "256 KiB"
        queued_bytes = 1048576
        retained_bytes = "unlimited"
        memory = "100MB"
        connect_timeout = "500ms"
        [logging]
        level = "warn"
        destination = "file:dunlin.log"
        [access]
        allow_anonymous = true
        [admin]
        address = "off"
        [[listeners]]
        address = "0.0.0.0:1884"
        max_qos = 1
        [[listeners]]
        address = "unix:/run/dunlin.sock"
        [[listeners]]
        address = "localhost:8080"
        protocol = "websockets"
        websocket = { paths = ["/x"], origins = ["https://example.org"] }
        access = { allow_anonymous = false, use_username_as_clientid = true }
        "#,
    );
    assert_eq!(config.workers, WorkerCount::Fixed(4));
    assert_eq!(config.drain_timeout, Duration::from_secs(90));
    assert_eq!(config.limits.packet_size, ByteSize(256 * 1024));
    assert_eq!(
        config.limits.queued_bytes,
        Some(Auto(Some(ByteSize::mib(1))))
    );
    assert_eq!(config.limits.retained_bytes, None);
    assert_eq!(
        config.limits.memory,
        MemoryBudget::Size(ByteSize(100_000_000))
    );
    assert_eq!(config.limits.connect_timeout, Duration::from_millis(500));
    assert_eq!(config.logging.level, LogLevel::Warn);
    assert_eq!(
        config.logging.destination,
        LogDestination::File("dunlin.log".into())
    );
    assert_eq!(config.access.allow_anonymous, AnonymousAccess::Yes);
    assert_eq!(config.admin.address, None);
    assert_eq!(config.listeners.len(), 3);
    assert_eq!(config.listeners[0].max_qos, 1);
    assert_eq!(
        config.listeners[1].address,
        ListenAddress::Unix("/run/dunlin.sock".into())
    );
    assert_eq!(config.listeners[2].websocket.paths, ["/x"]);
    assert_eq!(
        *config.listeners[2].access.allow_anonymous,
        Some(AnonymousAccess::No)
    );
}

#[test]
fn listeners_keep_their_labels_in_a_failover_instance() {
    let request = ConfigRequest {
        variables: variables(&[
            ("DUNLIN__LISTENERS__0__ADDRESS", "0.0.0.0:1884"),
            ("DUNLIN__LISTENERS__1__ADDRESS", "unix:/run/a.sock"),
        ]),
        ..ConfigRequest::default()
    };
    let loaded = load(&request).expect("valid configuration");
    let snapshot = dunlin_config::ConfigSnapshot::capture(&loaded);
    let instance = dunlin_config::FileCopies::default().load(&snapshot, "name", "data".as_ref());
    let listeners = instance.expect("a copy").config.listeners;
    // Plugins and rate limits select listeners by these labels.
    let labels = Vec::from_iter(listeners.iter().map(|listener| listener.label()));
    assert_eq!(labels, ["0.0.0.0:1884", "unix:/run/a.sock"]);
    for listener in listeners {
        let bound = listener.address.resolve().expect("an address");
        assert_eq!(bound, [([127, 0, 0, 1], 0).into()]);
    }
}

#[test]
fn failover_instances_always_store_on_disk() {
    let request = ConfigRequest {
        variables: variables(&[("DUNLIN__STORE", "memory")]),
        ..ConfigRequest::default()
    };
    let node = load(&request).expect("valid configuration");
    assert_eq!(node.config.store, StoreKind::Memory);
    let snapshot = dunlin_config::ConfigSnapshot::capture(&node);
    let instance = dunlin_config::FileCopies::default().load(&snapshot, "name", "data".as_ref());
    assert_eq!(instance.expect("a copy").config.store, StoreKind::Disk);
}

#[test]
fn mount_point_without_trailing_slash_is_a_warning() {
    let loaded = from_toml("[[listeners]]\nmount_point = \"acme\"").expect("valid configuration");
    assert_eq!(
        loaded.warnings[0].to_string(),
        "dunlin.toml:2: listeners[0].mount_point: does not end with \"/\", so clients of this \
         listener can also access topics under acme2/; use acme/"
    );
}

#[test]
fn listener_without_possible_clients_is_a_warning() {
    let (directory, request) = request("access.allow_anonymous = false");
    let loaded = load(&request).expect("valid configuration");
    assert_eq!(
        strip_directory(&loaded.warnings[0].to_string(), directory.path()),
        "listeners[0].access: no client can connect to listener [::]:1883: anonymous clients are \
         refused and there are no users; set password_file or allow_anonymous"
    );
}

#[test]
fn printed_configuration_parses_to_the_same_value() {
    let config = load_valid(
        r#"
        workers = 2
        pid_file = "a \"quoted\" \u0007 name"
        limits.queued_bytes = "unlimited"
        sys.interval = "0s"
        [[listeners]]
        [[listeners]]
        address = "localhost:9"
        protocol = "websockets"
        websocket.paths = []
        websocket.origins = ["http://a", "http://b"]
        access.allow_anonymous = "loopback"
        [[listeners]]
        address = "unix:/x"
        "#
        .replace("websocket.paths = []", "websocket.paths = [\"/only\"]")
        .as_str(),
    );
    let text = print::to_toml(&config);
    assert_eq!(load_valid(&text), config, "{text}");
    assert_eq!(print::to_toml(&Config::default()), "");
}

#[test]
fn printed_plugin_settings_parse_to_the_same_value() {
    let text = r#"
        logging.destination = "stdout"
        limits.memory = "unlimited"
        [[plugins]]
        name = "one"
        path = "one.wasm"
        sha256 = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff"
        [plugins.config]
        a_table.before = "the others"
        limit = 1.5
        since = 1979-05-27
        large = 0xffffffffffffffffff
        "two words" = true
        "" = []
        mixed = [{ a = 1 }, 2]
        lists = [[{ "a.b" = "c" }]]
        [plugins.config."home/+/door"]
        open = false
        [[plugins.config.rows]]
        n = 1
        [[plugins.config.rows]]
        n = 2
    "#;
    let config = from_toml(text).expect("valid configuration").config;
    let printed = print::to_toml(&config);
    let again = from_toml(&printed).unwrap_or_else(|invalid| panic!("{printed}\n{invalid}"));
    assert_eq!(again.config, config, "{printed}");
    let moved = from_toml(&text.replace("limit =", "\nlimit ="));
    assert_eq!(moved.expect("valid configuration").config, config);
}
