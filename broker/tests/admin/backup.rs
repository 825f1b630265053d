//! `dunlin backup` and `dunlin restore` with a single broker.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use dunlin_codec::{Connect, Qos, ReasonCode, Version};
use dunlin_testkit::managed::{expect_refusal, log_in, resume_with_will, rule, succeed, user};
use dunlin_testkit::{Daemon, LISTENER, Program, binary};
use rustix::process::Signal;
use serde_json::json;
use tempfile::TempDir;

pub fn dunlin(directory: impl AsRef<Path>, arguments: &[&str]) -> Command {
    let mut command = Command::new(binary());
    command.args(arguments).current_dir(directory);
    command
}

pub fn backup(daemon: &Daemon, arguments: &[&str]) -> Command {
    let mut command = dunlin(
        daemon.file(""),
        &["backup", "--admin", &daemon.admin().to_string()],
    );
    command.args(arguments);
    command
}

pub fn output(mut command: Command) -> String {
    Program::start(&mut command).succeed().join("\n")
}

pub fn error(mut command: Command) -> String {
    Program::start(&mut command).fail()
}

/// Starts a broker with a user, a rule, a ban, a retained message, and a session with a queued message.
fn filled_broker() -> Daemon {
    let daemon = Daemon::with("");
    succeed(&daemon, "POST", "users", &user("ada"));
    succeed(&daemon, "POST", "users", &user("bob"));
    succeed(
        &daemon,
        "POST",
        "acl?confirm=true",
        &json!({ "clients": "all", "access": "readwrite", "topic": "#" }),
    );
    succeed(&daemon, "POST", "acl", &rule("bob", "read", "b"));
    succeed(
        &daemon,
        "POST",
        "bans",
        &json!({ "kind": "client", "value": "banned" }),
    );
    let (mut client, _) = resume_with_will(&daemon, "ada", 0);
    client.subscribe("queued", Qos::ExactlyOnce);
    client.disconnect();
    let mut publisher = log_in(&daemon, "bob");
    publisher.publish("queued", b"1", Qos::ExactlyOnce);
    publisher.publish_retained("kept", b"2", Qos::AtLeastOnce);
    daemon
}

fn expect_content(daemon: &Daemon) {
    let (client, is_present) = resume_with_will(daemon, "ada", 0);
    assert!(is_present);
    let mut client = client.completing_releases();
    client.expect_message("queued", b"1");
    client.subscribe("kept", Qos::AtLeastOnce);
    client.expect_message("kept", b"2");
    expect_refusal(daemon, "later");
    let (_, reason) = daemon.ask(&Connect {
        version: Version::Mqtt5,
        client_id: "banned",
        ..Connect::default()
    });
    assert_eq!(reason, ReasonCode::Banned);
}

#[test]
fn a_running_broker_is_restored_in_place_or_elsewhere() {
    let mut daemon = filled_broker();
    assert!(output(backup(&daemon, &["file"])).starts_with("Saved 1 store"));
    let mode = daemon
        .file("file")
        .metadata()
        .expect("a file")
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
    let verified = output(dunlin(daemon.file(""), &["restore", "--verify", "file"]));
    let content =
        "1 session, 1 queued message, 1 retained message, 2 managed users and 2 managed rules";
    assert!(verified.contains(content), "{verified}");

    let elsewhere = TempDir::new().expect("a directory");
    let mut saving = backup(&daemon, &["-"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("it runs");
    let mut restore = dunlin(&elsewhere, &["restore", "-"]);
    restore.stdin(saving.stdout.take().expect("it is piped"));
    output(restore);
    assert!(saving.wait().expect("a child").success());
    expect_content(&Daemon::prepared(elsewhere, LISTENER));

    succeed(&daemon, "POST", "users", &user("later"));
    let directory = daemon.file("");
    let replace = || dunlin(&directory, &["restore", "--replace", "file"]);
    assert!(error(replace()).contains("in use by another process"));
    daemon.crash();
    assert!(error(dunlin(&directory, &["restore", "file"])).contains("is not empty"));
    assert!(output(replace()).contains("dunlin-data/replaced-1"));
    daemon.start_again();
    expect_content(&daemon);
}

#[test]
fn a_stopped_broker_is_saved_and_only_an_intact_backup_is_restored() {
    let mut daemon = filled_broker();
    let directory = daemon.file("");
    let save = || dunlin(&directory, &["backup", "file", "--data-dir", "dunlin-data"]);
    assert!(error(save()).contains("leave out --data-dir"));
    daemon.signal(Signal::TERM);
    daemon.wait();
    output(save());
    let intact = fs::read(daemon.file("file")).expect("a file");
    let changed = |at: usize| {
        let mut bytes = intact.clone();
        bytes[at] ^= 2;
        bytes
    };
    let new = TempDir::new().expect("a directory");
    for (bytes, expected) in [
        (intact[..intact.len() - 1].to_vec(), "is incomplete"),
        (changed(intact.len() - 20), "is damaged"),
        (changed(0), "not a backup"),
        (changed(8), "format version 3"),
    ] {
        fs::write(new.path().join("file"), bytes).expect("a file");
        let said = error(dunlin(&new, &["restore", "file"]));
        assert!(said.contains(expected), "{said}");
        assert!(!new.path().join("dunlin-data").exists());
    }
    let mut restore = dunlin(&new, &["restore", "-"]);
    restore.stdin(File::open(daemon.file("file")).expect("a file"));
    output(restore);
    expect_content(&Daemon::prepared(new, LISTENER));
}

#[test]
fn a_refused_backup_leaves_an_earlier_file_unchanged() {
    let daemon = Daemon::with(
        "store = \"memory\"\nadmin.address = \"127.0.0.1:0\"\nadmin.token = \"0123456789abcdef\"\n\
         admin.tokens = [{ name = \"ops\", token = \"fedcba9876543210\", role = \"operate\" }]\n",
    );
    daemon.write("file", "earlier");
    for (token, expected) in [
        ("fedcba9876543210", "the role admin"),
        ("0123456789abcdef", "store = \"memory\""),
    ] {
        let said = error(backup(&daemon, &["file", "--admin-token", token]));
        assert!(said.contains(expected), "{said}");
    }
    assert_eq!(fs::read(daemon.file("file")).expect("a file"), b"earlier");
    let mut files = fs::read_dir(daemon.file(""))
        .expect("a directory")
        .flatten();
    assert!(!files.any(|it| it.path().extension().is_some_and(|end| end == "partial")));
}
