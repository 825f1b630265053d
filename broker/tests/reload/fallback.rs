//! `--fallback-config`: a broker whose configuration has become invalid starts with the last accepted one.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use dunlin_codec::{Packet, Publish, Qos, ReasonCode};
use dunlin_testkit::{Daemon, LISTENER, binary, id};
use rustix::process::Signal;
use tempfile::TempDir;

const SETTINGS: &str = "data_dir = \"{dir}/state\"\naccess.acl_file = \"{dir}/acl\"\n";

fn with_fallback() -> Command {
    let mut program = Command::new(binary());
    program.env("DUNLIN_FALLBACK_CONFIG", "true");
    program
}

/// Starts a broker that only allows the topic `first`.
fn start(program: Command) -> Daemon {
    let directory = TempDir::new().expect("a directory");
    std::fs::write(directory.path().join("acl"), "topic readwrite first\n").expect("a file");
    Daemon::within(program, directory, &format!("{SETTINGS}{LISTENER}"))
}

fn may_publish(daemon: &Daemon, topic: &str) -> bool {
    let mut client = daemon.client("publisher");
    client.send(&Packet::Publish(Publish {
        topic,
        qos: Qos::AtLeastOnce,
        packet_id: Some(id(1)),
        ..Publish::default()
    }));
    client.receive().puback().1 != ReasonCode::NotAuthorized
}

#[test]
fn every_kind_of_error_is_reported_and_the_accepted_configuration_is_used() {
    let mut daemon = start(with_fallback());
    assert_eq!(daemon.metric("config_fallback"), 0);
    let saved = std::fs::metadata(daemon.file("state/accepted-config")).expect("a copy");
    assert_eq!(saved.permissions().mode() & 0o077, 0);
    for (line, acl, error) in [
        ("limits.packet_size = \"lots\"\n", "", "limits.packet_size"),
        ("limits.packet_size = \"lots\n", "", "dunlin.toml:"),
        (
            "",
            "topic readwrite second\ntopic reed #\nnonsense\n",
            "acl:",
        ),
    ] {
        daemon.crash();
        daemon.configure(&format!("{line}{SETTINGS}{LISTENER}"));
        daemon.write("acl", acl);
        daemon.start_again();
        assert!(daemon.has_logged("starting with the last accepted one"));
        assert!(daemon.has_logged(error), "{error}");
        assert_eq!(daemon.metric("config_fallback"), 1);
        assert_eq!(daemon.metric("configuration_rejected"), 1);
        let readiness = daemon.http("GET", "/readyz", "");
        assert!(
            readiness.0 == 200 && readiness.1.contains("rejected"),
            "{readiness:?}"
        );
        assert!(may_publish(&daemon, "first") && !may_publish(&daemon, "second"));
    }

    daemon.write("acl", "topic readwrite second\n");
    daemon.expect_log("configuration reloaded");
    daemon.expect_metric("config_fallback", 0);
    assert!(may_publish(&daemon, "second") && !may_publish(&daemon, "first"));
}

#[test]
fn a_reloaded_configuration_replaces_the_fallback() {
    let mut daemon = start(with_fallback());
    daemon.write("acl", "topic readwrite second\n");
    daemon.signal(Signal::HUP);
    daemon.expect_log("configuration reloaded");
    daemon.signal(Signal::TERM);
    assert!(daemon.wait().success());
    std::fs::remove_file(daemon.file("acl")).expect("a file");
    daemon.start_again();
    assert!(may_publish(&daemon, "second") && !may_publish(&daemon, "first"));
}

#[test]
fn a_start_without_the_option_fails_although_there_is_an_accepted_configuration() {
    let mut daemon = start(with_fallback());
    daemon.crash();
    daemon.configure(&format!(
        "limits.packet_size = \"lots\"\n{SETTINGS}{LISTENER}"
    ));
    daemon.install(binary().as_ref());
    daemon.launch_again();
    let (code, output) = daemon.last_words();
    assert!(
        code == Some(1) && output.contains("limits.packet_size"),
        "{output}"
    );
}

#[test]
fn a_first_start_fails_with_the_error() {
    let directory = TempDir::new().expect("a directory");
    let (code, output) = Daemon::refused(with_fallback(), directory, "workers = \"many\"\n");
    assert_eq!(code, Some(1));
    assert!(
        output.contains("workers") && output.contains("no accepted configuration"),
        "{output}"
    );
}
