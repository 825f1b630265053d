//! `dunlin` commands that inspect and control a running broker, such as `dunlin clients`.

use std::process::Command;

use dunlin_codec::{Qos, ReasonCode};
use dunlin_testkit::{Daemon, binary};
use rustix::process::Signal;

/// Runs a `dunlin` command against the broker. Returns whether it succeeded, and its output.
pub fn dunlin(daemon: &Daemon, arguments: &[&str]) -> (bool, String) {
    let admin = daemon.admin().to_string();
    let output = Command::new(binary())
        .args(arguments)
        .args(["--admin", &admin])
        .output();
    let output = output.expect("it runs");
    let text = [output.stdout, output.stderr].concat();
    (
        output.status.success(),
        String::from_utf8(text).expect("text"),
    )
}

#[test]
fn operators_inspect_and_control_the_broker() {
    let daemon = Daemon::with("sys.interval = \"0s\"\n");
    let mut client = daemon.client("pump/7");
    client.subscribe("orders/+", Qos::AtLeastOnce);
    for topic in ["a/1", "a/\u{7}", "a/ "] {
        client.publish_retained(topic, b"x", Qos::AtLeastOnce);
    }
    let expect = |arguments: &[&str], parts: &[&str]| {
        let (is_success, output) = dunlin(&daemon, arguments);
        assert!(is_success, "{arguments:?}: {output}");
        for part in parts {
            assert!(output.contains(part), "{arguments:?}: {output}");
        }
    };
    expect(&["status"], &["NODE", "ready", "alone"]);
    expect(
        &["clients", "--search", "pump"],
        &["CLIENT", "pump/7", "connected"],
    );
    expect(&["clients", "--json"], &["\"client_id\":\"pump/7\""]);
    expect(
        &["client", "pump/7"],
        &["keep alive seconds", "orders/+", " UTC ("],
    );
    expect(&["retained"], &["TOPIC", "a/1"]);
    expect(
        &["retained", "a/\u{7}", "--delete"],
        &["1 retained message"],
    );
    expect(&["retained", "a/#", "--delete"], &["2 retained message"]);
    expect(&["reload"], &["settings have not changed"]);
    expect(&["disconnect", "pump/7"], &["pump/7: disconnected"]);
    client.expect_end(ReasonCode::AdministrativeAction);
    for (arguments, expected) in [
        (["client", "nobody"], "no session has this client ID"),
        (["drain", "nobody"], "no node is called nobody"),
    ] {
        let (is_success, output) = dunlin(&daemon, &arguments);
        assert!(!is_success && output.contains(expected), "{output}");
    }
}

#[test]
fn commands_report_a_frozen_broker_and_leave_no_change_behind() {
    let daemon = Daemon::with("");
    let mut client = daemon.client("pump");
    let admin = daemon.admin().to_string();
    daemon.signal(Signal::STOP);
    let commands = [
        "status",
        "ready",
        "top",
        "cluster status",
        "users list",
        "disconnect pump",
    ];
    let running = commands.map(|arguments| {
        let mut command = Command::new(binary());
        command.args(arguments.split(' ')).args(["--admin", &admin]);
        std::thread::spawn(move || command.output().expect("it runs"))
    });
    for (command, arguments) in running.into_iter().zip(commands) {
        let output = command.join().expect("no panic");
        let error = String::from_utf8(output.stderr).expect("text");
        let is_explained = error.contains("accepts connections but doesn't answer");
        assert!(
            !output.status.success() && is_explained,
            "{arguments}: {error}"
        );
    }
    daemon.signal(Signal::CONT);
    assert!(dunlin(&daemon, &["status"]).0);
    client.ping();
}
