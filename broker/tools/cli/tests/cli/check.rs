//! The report of `dunlin check`.

use std::fs;

use dunlin_cli::commands;
use dunlin_config::load::from_toml;
use dunlin_config::{ConfigRequest, ConfigSource, LoadedConfig, MachineResources, load};
use tempfile::TempDir;

/// Resources of a machine, from which the broker calculates limits with the value `"auto"`.
const MACHINE: MachineResources = MachineResources {
    memory_bytes: 8 << 30,
    max_open_files: 1 << 20,
    cores: 4,
};

#[test]
fn check_output_contains_no_secrets() {
    let loaded = from_toml(
        r#"
        [[plugins]]
        name = "p"
        path = "p.wasm"
        config = { password = "hunter2", pin = 4711, keys = ["hunter3"], tls = true }
        [[webhooks]]
        name = "w"
        url = "https://example.org/hunter5?key=hunter6"
        topics = ["a"]
        headers = { X-Api-Key = "hunter4", Authorization = { from_env = "TOKEN" } }
        "#,
    );
    let loaded = loaded.expect("valid configuration");
    let report = commands::report(&loaded, &findings(&loaded), &MACHINE);
    assert!(
        !report.contains("hunter") && !report.contains("4711"),
        "{report}"
    );
    for shown in [
        "pin = \"(secret)\"",
        "tls = true",
        "from_env = \"TOKEN\"",
        "webhook w to https://example.org/",
    ] {
        assert!(report.contains(shown), "{shown}: {report}");
    }
}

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

/// Returns what `dunlin check` finds out about access for a configuration without users.
fn findings(loaded: &LoadedConfig) -> commands::Findings {
    let listeners = loaded.config.listeners.len();
    commands::Findings {
        anonymous: vec![dunlin_auth::AllowAnonymous::LoopbackOnly; listeners],
        ..commands::Findings::default()
    }
}

#[test]
fn check_prints_resulting_settings() {
    let (directory, request) = request(
        "sys.interval = \"1s\"\n[[listeners]]\nprotocol = \"websockets\"\naddress = \"[::]:8080\"",
    );
    let mut loaded = load(&request).expect("valid configuration");
    assert_eq!(loaded.config.data_dir, directory.path().join("dunlin-data"));
    // The report must not depend on the temporary directory.
    loaded.config.data_dir = "dunlin-data".into();
    assert_eq!(
        commands::report(&loaded, &findings(&loaded), &MACHINE),
        "The configuration is valid. Listeners:\n  \
         [::]:8080: MQTT over WebSocket; anonymous clients from this machine only, no users\n  \
         127.0.0.1:9883: dashboard, metrics and API; the API requires a token, \
         see `dunlin dashboard`\n\
         Sessions and retained messages are stored in dunlin-data.\n\
         Values of \"auto\" limits on this machine:\n  \
         limits.memory = \"4 GiB\"\n  \
         limits.connections = 1046528\n  \
         limits.handshakes_per_second = 4000\n  \
         limits.sessions = 2097152\n  \
         limits.retained_messages = 2097152\n  \
         limits.retained_bytes = \"1 GiB\"\n\n\
         Settings that differ from the defaults:\n\n\
         [[listeners]]\naddress = \"[::]:8080\"\nprotocol = \"websockets\"\n\n\
         [sys]\ninterval = \"1s\"\n"
    );
}

#[test]
fn check_prints_storage_location() {
    for (settings, expected) in [
        (
            "store = \"memory\"",
            "Sessions and retained messages are stored in memory. A restart deletes them.",
        ),
        (
            "data_dir = \"state\"\ndurability = \"os\"",
            "Sessions and retained messages are stored in state. Power loss may destroy the most \
             recent ones.",
        ),
    ] {
        let (_directory, request) = request(settings);
        let loaded = load(&request).expect("valid configuration");
        let report = commands::report(&loaded, &findings(&loaded), &MACHINE);
        assert!(report.lines().any(|line| line == expected), "{report}");
    }
}
