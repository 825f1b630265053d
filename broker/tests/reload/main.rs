//! Reloads of the configuration, on a signal or after a file has changed, and shutdowns.

mod certificates;
mod fallback;
mod many_sessions;
mod queues;
mod sessions;
#[cfg(target_os = "linux")]
mod supervisor;
mod wills;

use std::io::Read;
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use dunlin_codec::{Connect, Publish, Qos, ReasonCode, Version};
use dunlin_testkit::{Client, Daemon, LISTENER, binary, dial, id};
use rustix::process::Signal;

fn connect<'a>(client_id: &'a str, user: &'a str, password: &'a str) -> Connect<'a> {
    Connect {
        version: Version::Mqtt5,
        client_id,
        clean_start: true,
        username: Some(user),
        password: Some(password.as_bytes()),
        ..Connect::default()
    }
}

/// Adds a user to the password file `users` in the broker's directory, or changes the user's password.
fn passwords(daemon: &Daemon, user: &str, password: &str) {
    set_password(&daemon.file("users"), user, password);
}

fn set_password(file: &std::path::Path, user: &str, password: &str) {
    let mut process = Command::new(binary())
        .args(["passwd", "--password-stdin"])
        .arg(file)
        .arg(user)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .expect("a process");
    let mut input = process.stdin.take().expect("it is piped");
    std::io::Write::write_all(&mut input, format!("{password}\n").as_bytes()).expect("it reads");
    drop(input);
    assert!(process.wait().expect("a child").success());
}

#[test]
fn signals_that_mosquitto_supports_do_not_stop_the_broker() {
    let mut daemon = Daemon::with("");
    let mut client = daemon.client("a");
    for signal in [Signal::USR1, Signal::USR2] {
        daemon.signal(signal);
        daemon.expect_log("ignoring SIGUSR1 and SIGUSR2");
    }
    client.ping();
}

#[test]
fn sighup_applies_new_rules_to_existing_connections() {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("acl"), "topic readwrite a/#\n").expect("a file");
    let mut daemon = Daemon::prepared(
        directory,
        &format!("access.acl_file = \"{{dir}}/acl\"\n{LISTENER}"),
    );
    let mut client = daemon.client("stays");
    client.subscribe("#", Qos::AtLeastOnce);
    client.publish("a/1", b"before", Qos::AtMostOnce);
    client.expect_message("a/1", b"before");

    daemon.write("acl", "topic readwrite b/#\n");
    daemon.signal(Signal::HUP);
    daemon.expect_log("configuration reloaded");
    // The client is still connected and subscribed, but the new access rules apply to it.
    let publish = |client: &mut Client, topic: &str| {
        client.send(&dunlin_codec::Packet::Publish(Publish {
            topic,
            qos: Qos::AtLeastOnce,
            packet_id: Some(id(900)),
            payload: b"after",
            ..Publish::default()
        }));
    };
    publish(&mut client, "a/1");
    assert_eq!(client.receive().puback(), (900, ReasonCode::NotAuthorized));
    publish(&mut client, "b/1");
    let (first, second) = (client.receive(), client.receive());
    let kinds = [first.packet(), second.packet()].map(|packet| packet.packet_type() as u8);
    assert!(kinds.contains(&3) && kinds.contains(&4), "{kinds:?}");
    assert_eq!(daemon.metric("connections_closed_total"), 0);
}

#[test]
fn a_changed_password_file_is_reloaded() {
    let directory = tempfile::tempdir().expect("a directory");
    set_password(&directory.path().join("users"), "ann", "first");
    let mut daemon = Daemon::prepared(
        directory,
        &format!("access.password_file = \"{{dir}}/users\"\n{LISTENER}"),
    );
    let mut old = daemon.client_with(&connect("old", "ann", "first"));
    passwords(&daemon, "ann", "second");
    daemon.expect_log("configuration reloaded");
    let (_, reason) = daemon.ask(&connect("new", "ann", "first"));
    assert_eq!(reason, ReasonCode::BadUserNameOrPassword);
    daemon.client_with(&connect("new", "ann", "second"));
    old.expect_end(ReasonCode::NotAuthorized);
}

#[test]
fn clients_without_access_are_disconnected_by_a_reload() {
    let directory = tempfile::tempdir().expect("a directory");
    for user in ["ann", "bob"] {
        set_password(&directory.path().join("users"), user, "secret");
    }
    let settings = |anonymous: bool| {
        format!(
            "access.allow_anonymous = {anonymous}\naccess.password_file = \"{{dir}}/users\"\n{LISTENER}"
        )
    };
    let mut daemon = Daemon::prepared(directory, &settings(true));
    let mut ann = daemon.client_with(&connect("1", "ann", "secret"));
    let mut bob = daemon.client_with(&connect("2", "bob", "secret"));
    let mut nobody = daemon.client("3");

    let users = std::fs::read_to_string(daemon.file("users")).expect("a file");
    let others = users.lines().filter(|line| !line.starts_with("bob:"));
    daemon.write("users", &others.collect::<Vec<_>>().join("\n"));
    daemon.signal(Signal::HUP);
    daemon.expect_log("configuration reloaded");
    bob.expect_end(ReasonCode::NotAuthorized);
    nobody.ping();

    daemon.configure(&settings(false));
    daemon.signal(Signal::HUP);
    daemon.expect_log("configuration reloaded");
    nobody.expect_end(ReasonCode::NotAuthorized);
    ann.ping();
}

#[test]
fn listeners_are_added_and_removed_while_connections_stay() {
    let free = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = free.local_addr().expect("an address").port();
    drop(free);
    let named = |port: u16| format!("[[listeners]]\naddress = \"127.0.0.1:{port}\"\n");
    let mut daemon = Daemon::start(LISTENER);
    let mut stays = daemon.client("stays");

    daemon.configure(&format!("{LISTENER}{}", named(port)));
    daemon.signal(Signal::HUP);
    daemon.expect_log("configuration reloaded");
    let address = ([127, 0, 0, 1], port).into();
    let (mut added, _) = Client::request_over(dial(address), &anonymous("added"));
    added.ping();

    daemon.configure(LISTENER);
    daemon.signal(Signal::HUP);
    daemon.expect_log("listener closed");
    daemon.expect_log("configuration reloaded");
    expect_closed(address);
    added.ping();
    stays.ping();
    assert_eq!(daemon.metric("connections_closed_total"), 0);
}

#[test]
fn new_rules_apply_to_clients_of_a_removed_listener() {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("acl"), "topic readwrite a\n").expect("a file");
    let acl = "access.acl_file = \"{dir}/acl\"\n";
    let mut daemon = Daemon::prepared(directory, &format!("{acl}{LISTENER}{LISTENER}"));
    let (mut client, _) = Client::request_over(dial(daemon.listener(1)), &anonymous("stays"));
    let mut publish = || {
        client.send(&dunlin_codec::Packet::Publish(Publish {
            topic: "a",
            qos: Qos::AtLeastOnce,
            packet_id: Some(id(1)),
            ..Publish::default()
        }));
        client.receive().puback().1
    };
    assert_eq!(publish(), ReasonCode::NoMatchingSubscribers);
    daemon.configure(&format!("{acl}{LISTENER}"));
    for (rules, expected) in [
        ("topic readwrite b\n", ReasonCode::NotAuthorized),
        ("topic readwrite a\n", ReasonCode::NoMatchingSubscribers),
    ] {
        daemon.write("acl", rules);
        daemon.signal(Signal::HUP);
        daemon.expect_log("configuration reloaded");
        assert_eq!(publish(), expected);
    }
}

fn anonymous(client_id: &str) -> Connect<'_> {
    Connect {
        version: Version::Mqtt5,
        client_id,
        clean_start: true,
        ..Connect::default()
    }
}

/// Waits until the broker has closed a removed listener, which happens shortly after the listener's task is cancelled.
fn expect_closed(address: std::net::SocketAddr) {
    let start = Instant::now();
    while TcpStream::connect(address).is_ok() {
        assert!(
            start.elapsed() < Duration::from_secs(10),
            "it still listens"
        );
        std::thread::yield_now();
    }
}

#[test]
fn a_new_listener_takes_the_port_of_a_removed_one() {
    let mut daemon = Daemon::start(LISTENER);
    let port = daemon.listener(0).port();
    let mut stays = daemon.client("stays");
    daemon.configure(&format!("[[listeners]]\naddress = \"0.0.0.0:{port}\"\n"));
    daemon.signal(Signal::HUP);
    daemon.expect_log(&format!("listening address=\"0.0.0.0:{port}\""));
    daemon.expect_log("configuration reloaded");
    let mut new = daemon.client("comes to the new one");
    new.ping();
    stays.ping();
    assert_eq!(daemon.metric("connections_closed_total"), 0);
}

#[test]
fn a_listener_is_reopened_if_its_replacement_fails() {
    let mut daemon = Daemon::start(LISTENER);
    let port = daemon.listener(0).port();
    // Two new listeners need the same port, which an old listener uses. Only one of them can get it, so the reload
    // fails.
    let at = |host: &str| format!("[[listeners]]\naddress = \"{host}:{port}\"\n");
    daemon.configure(&(at("0.0.0.0") + &at("127.0.0.1")));
    daemon.signal(Signal::HUP);
    let refused = daemon.expect_log("reload refused");
    assert!(refused.contains("in use"), "{refused}");
    assert!(
        !refused.contains("cannot reopen the previous listener"),
        "{refused}"
    );
    daemon.client("still here").ping();
}

#[test]
fn an_invalid_file_changes_nothing() {
    let mut daemon = Daemon::with("limits.connections = 1\n");
    let mut stays = daemon.client("stays");
    daemon.configure(&format!(
        "limits.connections = 5\nlimits.pocket_size = 5\n{LISTENER}"
    ));
    daemon.signal(Signal::HUP);
    let refused = daemon.expect_log("reload refused, keeping the current configuration");
    let expected = "dunlin.toml:4: limits.pocket_size: unknown key; did you mean \"packet_size\"?";
    assert!(refused.contains(expected), "{refused}");
    stays.ping();
    // After the refused reload, the previous limit of one connection still applies.
    assert_eq!(daemon.ask(&anonymous("over")).1, ReasonCode::QuotaExceeded);

    daemon.configure(&format!("limits.connections = 5\n{LISTENER}"));
    daemon.signal(Signal::HUP);
    daemon.expect_log("setting changed: limits.connections: 1 -> 5");
    daemon.client("fits").ping();
    stays.ping();
}

#[test]
fn a_file_created_after_the_reload_that_names_it_is_loaded() {
    let mut daemon = Daemon::with("");
    let acl_file = daemon.file("acl");
    daemon.configure(&format!("access.acl_file = {acl_file:?}\n{LISTENER}"));
    daemon.expect_log("reload refused, keeping the current configuration");
    daemon.write("acl", "topic reed #\n");
    daemon.expect_log("reload refused, keeping the current configuration");
    daemon.write("acl", "topic read #\n");
    daemon.expect_log("configuration reloaded");
}

#[test]
fn an_emptied_file_changes_nothing() {
    let mut daemon = Daemon::with("limits.connections = 1\n");
    let mut stays = daemon.client("stays");
    for nothing in ["", "\n# limits.connections = 1\n"] {
        daemon.write("dunlin.toml", nothing);
        daemon.signal(Signal::HUP);
        let refused = daemon.expect_log("reload refused, keeping the current configuration");
        assert!(refused.contains("dunlin.toml is empty"), "{refused}");
    }
    stays.ping();
    drop(daemon.dial());
}

#[test]
fn settings_that_need_a_restart_are_reported() {
    let mut daemon = Daemon::with("");
    daemon.configure(&format!("limits.queued_messages = 5\n{LISTENER}"));
    daemon.signal(Signal::HUP);
    daemon.expect_log(
        "setting changed: limits.queued_messages: \"auto\" -> 5; restart the broker to apply it",
    );
}

#[test]
fn the_log_file_is_reopened() {
    let daemon = Daemon::with("");
    drop(daemon);
    let directory = tempfile::tempdir().expect("a directory");
    let log = directory.path().join("log");
    let file = directory.path().join("dunlin.toml");
    let text = format!(
        "admin.address = \"off\"\nlogging.destination = \"file:{}\"\n",
        log.display()
    );
    std::fs::write(&file, text + LISTENER).expect("a file");
    let mut process = Command::new(binary())
        .arg("--config")
        .arg(&file)
        .current_dir(&directory)
        .spawn()
        .expect("a process");
    contains(&log, "listening address");
    let permissions = std::fs::metadata(&log).expect("a file").permissions();
    assert_eq!(permissions.mode() & 0o137, 0, "other users cannot read it");
    let moved = directory.path().join("log.1");
    std::fs::rename(&log, &moved).expect("a file");
    let pid = i32::try_from(process.id())
        .ok()
        .and_then(rustix::process::Pid::from_raw);
    let signal = |signal| rustix::process::kill_process(pid.expect("a process"), signal);
    signal(Signal::HUP).expect("it runs");
    contains(&log, "configuration reloaded");
    signal(Signal::TERM).expect("it runs");
    contains(&log, "stopped");
    assert!(process.wait().expect("a child").success());
}

#[test]
fn a_broker_starts_without_its_log_file_and_the_files_for_traces() {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("logs"), "not a directory").expect("a file");
    let settings = format!(
        "logging.destination = 'file:logs/broker'\nopentelemetry.endpoint = 'http://127.0.0.1:9'\n\
         opentelemetry.headers.X-Key.from_file = 'missing'\n{LISTENER}"
    );
    let mut daemon = Daemon::prepared(directory, &settings);
    daemon.expect_log_since_start("logs is not a directory");
    daemon.expect_log_since_start("cannot export traces");
    daemon.client("pump").ping();

    std::fs::remove_file(daemon.file("logs")).expect("a file");
    daemon.signal(Signal::HUP);
    contains(&daemon.file("logs/broker"), "configuration reloaded");
}

fn contains(file: &std::path::Path, text: &str) {
    let start = Instant::now();
    while !std::fs::read_to_string(file).is_ok_and(|found| found.contains(text)) {
        assert!(
            start.elapsed() < Duration::from_secs(20),
            "{text:?} is never in {file:?}"
        );
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn sigterm_notifies_clients_and_logs_the_shutdown() {
    let mut daemon = Daemon::with("pid_file = \"{dir}/pid\"\n");
    let pid = std::fs::read_to_string(daemon.file("pid")).expect("a file");
    assert!(pid.trim().parse::<u32>().is_ok(), "{pid}");
    let mut new = daemon.client("new");
    let mut old = daemon.client_with(&Connect {
        version: Version::Mqtt311,
        client_id: "old",
        clean_start: true,
        ..Connect::default()
    });
    // The shutdown doesn't wait for connections on which no CONNECT has arrived.
    let mut silent = daemon.dial();
    daemon.expect_metric("connections", 3);
    daemon.signal(Signal::TERM);
    new.expect_end(ReasonCode::ServerShuttingDown);
    old.expect_close();
    drop((new, old));
    assert_eq!(silent.read(&mut [0]).unwrap_or(0), 0);
    let said = daemon.expect_log("stopped");
    assert!(
        said.contains("closed_connections=3 open_connections=0"),
        "{said}"
    );
    assert!(daemon.wait().success());
    assert!(!daemon.file("pid").exists());
}

#[test]
fn draining_ends_after_its_timeout_or_a_second_signal() {
    // When the broker stops, it usually waits a second for clients that don't close their connection. With these
    // settings and signals, it doesn't wait.
    for (settings, signals) in [
        ("drain_timeout = \"0s\"\n", 1),
        ("drain_timeout = \"60s\"\n", 2),
    ] {
        let mut daemon = Daemon::with(settings);
        let client = daemon.client("holds on");
        daemon.signal(Signal::TERM);
        daemon.expect_log("stopping");
        if signals == 2 {
            daemon.signal(Signal::TERM);
            daemon.expect_log("stopping without waiting for clients");
        }
        let said = daemon.expect_log("stopped");
        assert!(said.contains("open_connections=1"), "{said}");
        assert!(daemon.wait().success());
        drop(client);
    }
}

#[test]
fn a_start_logs_its_addresses_and_who_may_connect() {
    let daemon = Daemon::with("");
    assert!(daemon.has_logged(&format!("listening address=\"{}\"", daemon.listener(0))));
    assert!(daemon.has_logged("accepted from this machine only"));
    assert!(daemon.has_logged("kept on disk"));
}
