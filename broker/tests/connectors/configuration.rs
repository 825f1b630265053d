//! Errors in the configuration of a connector, and its permissions.

use std::fs;
use std::path::Path;
use std::process::Command;

use dunlin_testkit::{Daemon, LISTENER, binary, plugin_code};

use crate::database::Database;
use crate::{connector, publish, state};

/// Runs `dunlin check`. Returns whether the configuration is valid, and the output.
fn check(toml: &str) -> (bool, String) {
    let directory = tempfile::tempdir().expect("a directory");
    check_in(directory.path(), toml)
}

/// Like [`check`], in a directory that may contain other files.
fn check_in(directory: &Path, toml: &str) -> (bool, String) {
    fs::write(directory.join("dunlin.toml"), toml).expect("written");
    let mut command = Command::new(binary());
    command.args(["check", "--config", "dunlin.toml"]);
    let output = command.current_dir(directory).output().expect("it runs");
    let text = [output.stdout, output.stderr].concat();
    (
        output.status.success(),
        String::from_utf8_lossy(&text).into(),
    )
}

#[test]
fn a_check_describes_the_connector_without_its_secrets() {
    let database = Database::start();
    let login = "\"test\", username = \"u\", password = \"hunter2\"";
    let (is_valid, report) = check(&connector(&database).replace("\"test\"", login));
    assert!(is_valid && !report.contains("hunter2"), "{report}");
    let line = format!("connector db to {}", database.origin());
    assert!(report.contains(&line), "{report}");
}

#[test]
fn a_check_warns_about_foreign_placeholders_and_queues_that_exceed_the_memory() {
    let valid = format!(
        "limits.memory = \"512 MiB\"\n{}",
        connector(&Database::start())
    );
    let (is_valid, report) = check(&format!("{valid}queued_bytes = \"4 GiB\"\n"));
    assert!(is_valid && !report.contains("warning"), "{report}");
    let mustache = valid.replace("\"m\"", "\"{{topic.1}}\"");
    let (is_valid, report) = check(&format!(
        "store = \"memory\"\n{mustache}queued_bytes = \"4 GiB\"\n"
    ));
    for part in [
        "connectors[0].config.measurement: {{topic}} is not a placeholder",
        "connectors[0].queued_bytes: the queues of connectors and webhooks may grow to 4 GiB",
    ] {
        assert!(is_valid && report.contains(part), "{report}");
    }
}

#[test]
fn invalid_connectors_are_explained() {
    let valid = connector(&Database::start());
    let with = |more: &str| format!("{valid}{more}\n");
    let as_plugin = valid.lines().filter(|it| {
        let keys = ["name", "path", "grants", "config"];
        keys.iter().any(|key| it.starts_with(key))
    });
    let as_plugin = format!("[[plugins]]\n{}", as_plugin.collect::<Vec<_>>().join("\n"));
    let no_connector = format!(
        "[[connectors]]\nname = \"db\"\npath = {:?}\ntopics = [\"t\"]\nconfig.rules = []\n",
        crate::dist("acl-pattern")
    );
    let shared = with("incoming_topics = [\"in\"]").replace("[\"t\"]", "[\"$share/g/t\"]");
    // Without a cache, most of the checks would compile the plugin again.
    let directory = tempfile::tempdir().expect("a directory");
    plugin_code::provide(&directory.path().join("dunlin-data/plugins"));
    for (toml, expected) in [
        (valid.replace("topics = [\"t\"]", ""), "or incoming_topics"),
        (valid.replace("[\"t\"]", "[\"a/#/b\"]"), "topics[0]"),
        (valid.replace("\"db\"", "\"Db\""), "lowercase letters"),
        (valid.replace("influx.wasm", "none.wasm"), "none.wasm"),
        (valid.replace("measurement", "measurment"), "measurment"),
        (valid.replace("grants.http", "# "), "http"),
        (with(&valid), "already named \"db\""),
        (with(&as_plugin), "another plugin is already named \"db\""),
        (with("grants.tcp = [\"no-port\"]"), "grants.tcp"),
        (with(&format!("sha256 = \"{:064}\"", 0)), "SHA-256"),
        (with("tls.key = \"dunlin.toml\""), "certificate and key"),
        (
            with("tls.pinned_certificates = \"dunlin.toml\""),
            "contains no certificate",
        ),
        (
            with(
                "tls = { authorities = [\"dunlin.toml\"], pinned_certificates = \"dunlin.toml\" }",
            ),
            "either authorities or pinned_certificates",
        ),
        (with("incoming_topics = [\"in\"]"), "incoming_topics is set"),
        (shared, "cannot be a shared subscription"),
        (no_connector, "is no connector"),
        (as_plugin.clone(), "configure it in [[connectors]]"),
    ] {
        let (is_valid, report) = check_in(directory.path(), &toml);
        assert!(!is_valid && report.contains(expected), "{toml}\n{report}");
    }
}

#[test]
fn messages_wait_until_the_address_is_granted() {
    let (database, other) = (Database::start(), Database::start());
    let granted = format!("{LISTENER}{}", connector(&database));
    let mut broker = Daemon::start(&granted.replacen(&database.origin(), &other.origin(), 1));
    publish(&broker, 0..3);
    let line = broker.expect_log("connector request failed, retrying");
    assert!(line.contains("grant"), "{line}");
    assert_eq!(state(&broker)["out"]["messages"], 0);
    broker.configure(&granted);
    assert_eq!(database.expect_all(3), 0);
    broker.expect_metric("bridge_messages_total{bridge=\"db\",direction=\"out\"}", 3);
    assert_eq!(state(&broker)["address"], database.origin());
}
