//! Plugins that are part of the binary.

use std::process::Command;

use dunlin_codec::{Qos, ReasonCode};
use dunlin_testkit::managed::get;
use dunlin_testkit::{Daemon, LISTENER, binary};
use rustix::process::Signal;

use crate::rules::rules;
use crate::tool::dunlin;
use crate::{RULES, acl, dist, outcome};

fn builtin(name: &str, more: &str) -> String {
    format!("{LISTENER}[[plugins]]\nname = \"acl-pattern\"\npath = \"builtin:{name}\"\n{more}\n")
}

/// Returns the errors of `dunlin check` for a configuration, in an otherwise empty directory.
fn errors_of(configuration: &str) -> String {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("dunlin.toml"), configuration).expect("a file");
    let (is_valid, text) = dunlin(&["check", "--config", "dunlin.toml"], directory.path());
    assert!(!is_valid, "{text}");
    text
}

#[test]
fn a_reload_switches_between_a_built_in_plugin_and_its_file() {
    let alarms = r#"config = { rules = [{ topic = "alarms/%c" }] }"#;
    let mut daemon = Daemon::start(&builtin("acl-pattern", RULES));
    let mut pump = daemon.client("pump");
    pump.subscribe("devices/pump/#", Qos::AtMostOnce);
    assert_eq!(outcome(&mut pump, "alarms/pump"), ReasonCode::NotAuthorized);
    for (configuration, reason) in [
        (acl(alarms), ReasonCode::NoMatchingSubscribers),
        (builtin("acl-pattern", RULES), ReasonCode::NotAuthorized),
    ] {
        daemon.configure(&configuration);
        daemon.signal(Signal::HUP);
        daemon.expect_log("configuration reloaded");
        assert_eq!(outcome(&mut pump, "alarms/pump"), reason);
    }
}

#[test]
fn the_list_shows_the_class_that_each_plugin_has() {
    let output = Command::new(binary()).args(["plugin", "list"]).output();
    let list = String::from_utf8(output.expect("a process").stdout).expect("UTF-8");
    let rows: Vec<&str> = list.lines().skip(1).collect();
    assert_eq!(rows.len(), 14, "{list}");
    for row in rows {
        let cells: Vec<&str> = row.split_whitespace().collect();
        let name = cells[0].strip_prefix("builtin:").expect("a path");
        let component = std::fs::read(crate::dist(name)).expect("a file");
        // Compiling all plugins would take minutes, so this looks for the name of the exported interface.
        let export = format!("dunlin:plugin/{}@", cells[1]);
        let mut windows = component.windows(export.len());
        assert!(windows.any(|bytes| bytes == export.as_bytes()), "{row}");
    }
}

#[test]
fn the_commands_for_plugins_take_built_in_ones() {
    let directory = crate::tool::guest("acl-pattern");
    let (is_valid, text) = dunlin(&["plugin", "check", "builtin:acl-pattern"], &directory);
    assert!(is_valid && text.contains("acl-plugin"), "{text}");
    let test = ["plugin", "test", "builtin:acl-pattern", "cases.jsonl"];
    let arguments = [&test[..], &["--config", "config.json"]].concat();
    let (has_passed, text) = dunlin(&arguments, &directory);
    assert!(has_passed && text.contains("all as expected"), "{text}");
}

#[test]
fn a_built_in_plugin_needs_its_grants() {
    let text = errors_of(&builtin("auth-jwt", "config.key_set = \"main\""));
    assert!(text.contains("builtin:auth-jwt: needs the grant"), "{text}");
}

#[test]
fn a_built_in_plugin_cannot_be_pinned() {
    let pinned = format!("{RULES}\nsha256 = \"{}\"", "00".repeat(32));
    let text = errors_of(&builtin("acl-pattern", &pinned));
    assert!(text.contains("sha256: would stop the broker"), "{text}");
}

#[test]
fn errors_name_the_right_path() {
    for (path, advice) in [
        ("builtin:rule", "did you mean \"builtin:rules\"?"),
        ("builtin:rules.wasm", "did you mean \"builtin:rules\"?"),
        ("builtin:", "`dunlin plugin list` shows the names"),
        ("plugins/dist/rules.wasm", "use \"builtin:rules\""),
        ("./builtin:rules", "file not found"),
    ] {
        for table in ["[[plugins]]", "[[connectors]]\ntopics = [\"t\"]"] {
            let text = errors_of(&format!("{table}\nname = \"p\"\npath = {path:?}\n"));
            assert!(text.contains(advice), "{text}");
        }
    }
}

#[test]
fn reloading_a_plugin_ignores_the_configuration_file_and_keeps_the_counters() {
    let configuration = acl(RULES);
    let daemon = Daemon::start(&configuration);
    outcome(&mut daemon.client("pump"), "devices/pump/flow");
    let calls = || get(&daemon, "plugins")["plugins"][0]["calls"].as_u64();
    let before = calls();
    assert!(before > Some(0));
    daemon.configure(&format!("unknown = 1\n{configuration}"));
    let (status, body) = daemon.http("POST", "/api/v1/plugins/acl-pattern/reload", "");
    assert_eq!(status, 204, "{body}");
    assert!(calls() >= before);
}

#[test]
fn reloading_a_plugin_reads_only_its_own_files() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = |name: &str| directory.path().join(name);
    std::fs::write(file("acl"), "topic readwrite #\n").expect("a file");
    std::fs::write(file("passwords"), "").expect("a file");
    std::fs::copy(dist("acl-pattern"), file("other.wasm")).expect("a copy");
    let configuration = format!(
        "access = {{ acl_file = 'acl', password_file = 'passwords', allow_anonymous = true }}\n\
         {}[[plugins]]\nname = 'other'\npath = 'other.wasm'\n{RULES}\n",
        acl(RULES)
    );
    let daemon = Daemon::prepared(directory, &configuration);
    let reload = |name: &str| daemon.http("POST", &format!("/api/v1/plugins/{name}/reload"), "");
    // The broken files come first, so that the broker refuses the reload that it starts by itself.
    std::fs::remove_file(daemon.file("passwords")).expect("removed");
    daemon.write("other.wasm", "unfinished");
    daemon.write("acl", "topic deny #\n");

    let (status, body) = reload("other");
    assert_eq!(status, 422, "{body}");
    let (status, body) = reload("acl-pattern");
    assert_eq!(status, 204, "{body}");
    let published = outcome(&mut daemon.client("pump"), "devices/pump/flow");
    assert_eq!(published, ReasonCode::NoMatchingSubscribers);
}

#[test]
fn reloading_a_plugin_leaves_other_bridges_running_without_reading_their_files() {
    let far = Daemon::with("");
    let mut watcher = far.client("watcher");
    watcher.subscribe("devices/#", Qos::AtLeastOnce);
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("secret"), "password").expect("a file");
    let configuration = format!(
        "{LISTENER}{}[[bridges]]\nname = 'cloud'\naddresses = ['{}']\nremote_username = 'edge'\n\
         remote_password_file = 'secret'\ntopics = [{{ filter = 'devices/#', qos = 1 }}]\n",
        rules("{ filter = 'in', topic = 'out' }"),
        far.listener(0)
    );
    let near = Daemon::prepared(directory, &configuration);
    near.expect_metric("bridge_connected{bridge=\"cloud\"}", 1);
    std::fs::remove_file(near.file("secret")).expect("removed");

    let (status, body) = near.http("POST", "/api/v1/plugins/rules/reload", "");
    assert_eq!(status, 204, "{body}");
    near.client("pump")
        .publish("devices/pump", b"on", Qos::AtLeastOnce);
    watcher.expect_message("devices/pump", b"on");
}
