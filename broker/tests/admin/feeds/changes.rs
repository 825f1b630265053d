//! `set`, and the questions before commands delete messages.

use std::io::{PipeWriter, Write};
use std::process::Command;

use dunlin_codec::{Qos, Version};
use dunlin_testkit::managed::{get, succeed};
use dunlin_testkit::{Client, Daemon, LISTENER, Program, binary};
use serde_json::{Value, json};

use super::commands::expect;
use super::{expect_error, expect_field, fill_dead_letters, publish};

/// Starts a command in a pseudo-terminal, and returns it with its keyboard.
fn on_terminal(daemon: &Daemon, line: &str) -> (Program, PipeWriter) {
    let (input, keyboard) = std::io::pipe().expect("a pipe");
    let command = format!("'{}' {line} --admin {}", binary(), daemon.admin());
    let mut script = Command::new("script");
    script.args(["-qec", &command, "/dev/null"]).stdin(input);
    (Program::start(&mut script), keyboard)
}

/// Checks that a command asks a question with `part`, and fails if the user only presses Enter.
#[track_caller]
fn decline(daemon: &Daemon, line: &str, part: &str) {
    let (program, mut keyboard) = on_terminal(daemon, line);
    writeln!(keyboard).expect("an open terminal");
    let output = program.fail();
    let parts = [part, "[y/N]", "cancelled"];
    assert!(parts.iter().all(|part| output.contains(part)), "{output}");
}

/// Starts a broker whose stream `log` has two messages.
fn with_history() -> Daemon {
    let daemon = Daemon::with("");
    expect(
        &daemon,
        "streams add log -t a --max-age 365d --max-bytes 50GiB",
        true,
        &[],
    );
    publish(&daemon, "a", &["1", "2"]);
    daemon
}

#[test]
fn set_changes_only_the_named_settings() {
    let daemon = with_history();
    for (line, succeeds, part) in [
        ("streams set log --add-topic b", true, "topics: a -> a, b"),
        ("streams set log --add-topic b", true, "already"),
        ("streams set log --remove-topic a", true, "a, b -> b"),
        ("streams set log --remove-topic a", false, "no topic filter"),
        ("streams set log --remove-topic b", false, "needs 1 to 64"),
        ("streams set log -t c -t d", true, "b -> c, d"),
        (
            "streams set log --unset max-bytes",
            true,
            "50 GiB -> unlimited",
        ),
        (
            "streams set log --unset ack-timeout",
            false,
            "max_age, max_bytes",
        ),
        (
            "streams set log --unset max-age --max-age 1d",
            false,
            "either",
        ),
        ("streams set log --max-age soon", false, "needs a duration"),
        ("streams set log", false, "name a setting"),
        ("queues set jobs --key topic", false, "dunlin queues add"),
        ("queues add jobs -t a --key topic", true, "created"),
        ("queues set jobs --max-deliveries 9", true, "5 -> 9"),
        ("queues set jobs --unset key", true, "key: topic -> none"),
    ] {
        expect(&daemon, line, succeeds, &[part]);
    }
    publish(&daemon, "d", &["3"]);
    let stream = expect_field(&daemon, "streams/log", "messages", 3);
    let expected = json!({ "topics": ["c", "d"], "max_age": "365d", "max_bytes": "unlimited" });
    assert_eq!(stream["definition"], expected);
}

#[test]
fn a_confirmed_change_overwrites_no_concurrent_one() {
    let daemon = with_history();
    let confirm_after = |concurrent: &str| {
        let (mut program, mut keyboard) = on_terminal(&daemon, "streams set log --max-age 1d");
        program.line_with("-> 1d");
        expect(&daemon, concurrent, true, &[]);
        writeln!(keyboard, "y").expect("an open terminal");
        (program, keyboard)
    };
    let error = confirm_after("streams set log --max-age 400d").0.fail();
    assert!(error.contains("nothing was applied"), "{error}");
    confirm_after("streams set log --add-topic b").0.succeed();
    let expected = json!({ "topics": ["a", "b"], "max_age": "1d", "max_bytes": "50 GiB" });
    assert_eq!(get(&daemon, "streams/log")["definition"], expected);
}

#[test]
fn commands_ask_on_a_terminal_before_they_delete_messages() {
    let daemon = with_history();
    fill_dead_letters(&daemon, &["poison"]).disconnect();
    let (mut client, _) = Client::resuming(&daemon, Version::Mqtt5, "pump");
    client.publish_retained("jobs/1", b"1", Qos::AtLeastOnce);
    for (line, part) in [
        ("streams add log -t a -t b --replace", "max_age: 365d -> 7d"),
        ("streams set log --max-bytes 1KiB", "50 GiB -> 1 KiB"),
        ("streams delete log", "2 messages"),
        ("queues set jobs --max-age 1s", "unlimited -> 1s"),
        (
            "queues set jobs --max-bytes 1KiB --when-full drop_oldest",
            "1 KiB",
        ),
        ("queues delete jobs", "1 dead letter"),
        ("queues purge jobs", "waiting messages"),
        ("queues discard jobs --all", "all dead letters"),
        ("retained jobs/+ --delete", "1 retained message"),
        ("purge pump", "messages of pump"),
        ("disconnect pump --session", "session of pump"),
        ("bridges --purge cloud", "messages of cloud"),
        ("users delete ada", "user ada"),
    ] {
        decline(&daemon, line, part);
    }
    client.ping();
    assert_eq!(get(&daemon, "streams/log")["definition"]["max_age"], "365d");
    for (line, part) in [
        ("streams set log --max-age 400d --add-topic b", "changed"),
        ("streams set log --max-age 1d --yes", "changed"),
        ("queues set jobs --max-bytes 1MiB", "changed"),
        ("queues delete jobs --yes", "with 2 messages"),
    ] {
        let output = on_terminal(&daemon, line).0.succeed().join("\n");
        assert!(output.contains(part), "{line}: {output}");
    }
}

#[test]
fn a_stream_that_has_kept_messages_is_not_reported_as_created() {
    let daemon = Daemon::with("");
    let reload = |settings: &str| {
        daemon.configure(&format!("{settings}{LISTENER}"));
        succeed(&daemon, "POST", "reload", &Value::Null);
    };
    // An earlier deletion of the name doesn't apply to the stream in the configuration.
    expect(&daemon, "streams add log -t a", true, &["created"]);
    expect(&daemon, "streams delete log", true, &[]);
    reload("streams = [{ name = \"log\", topics = [\"a\"] }]\n");
    publish(&daemon, "a", &["kept"]);
    reload("");
    decline(&daemon, "streams add log -t a", "max_age: none -> 7d");
    expect(
        &daemon,
        "streams add log -t a",
        true,
        &["declared again with 1 stored message"],
    );
}

#[test]
fn a_mistyped_filter_gets_a_warning() {
    let daemon = Daemon::with("");
    let settings = json!({ "topics": ["orders/new ", "a/b, c/d"] });
    let warning = succeed(&daemon, "PUT", "queues/jobs", &settings)["warning"].to_string();
    assert!(
        warning.contains("spaces") && warning.contains("comma"),
        "{warning}"
    );
}

#[test]
fn a_patch_conflicts_only_with_changes_to_the_same_setting() {
    let daemon = with_history();
    succeed(
        &daemon,
        "PATCH",
        "streams/log",
        &json!({ "max_age": "400d" }),
    );
    let patch = json!({ "max_age": "500d", "expect": { "max_age": "365d" } });
    let conflict = (409, "`max_age` from 365d to 400d");
    expect_error(&daemon, "PATCH streams/log", patch, conflict);
    let patch =
        json!({ "max_bytes": "60 GiB", "expect": { "max_age": "365d", "max_bytes": "50 GiB" } });
    succeed(&daemon, "PATCH", "streams/log", &patch);
    let expected = json!({ "topics": ["a"], "max_age": "400d", "max_bytes": "60 GiB" });
    assert_eq!(get(&daemon, "streams/log")["definition"], expected);
}
