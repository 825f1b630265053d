//! Access rules for persistent sessions: a client receives only what it may read now, even if another user subscribed,
//! or if the rules allowed more at that time.

use dunlin_codec::{Connect, Qos, Version};
use dunlin_testkit::{Client, Daemon, LISTENER};
use rustix::process::Signal;

use crate::set_password;

const WRITER: &str = "user writer\ntopic readwrite #\n";

/// Starts a broker on which each user may take over the sessions of the others.
fn daemon(rules: &str) -> Daemon {
    let directory = tempfile::tempdir().expect("a directory");
    for user in ["ann", "bob", "writer"] {
        set_password(&directory.path().join("users"), user, user);
    }
    std::fs::write(directory.path().join("acl"), format!("{WRITER}{rules}")).expect("a file");
    let files = "access.password_file = \"{dir}/users\"\naccess.acl_file = \"{dir}/acl\"\n";
    let unbound = "access.bind_sessions_to_users = false\n";
    Daemon::prepared(directory, &format!("{files}{unbound}{LISTENER}"))
}

fn connect<'a>(client_id: &'a str, user: &'a str) -> Connect<'a> {
    Connect {
        version: Version::Mqtt311,
        client_id,
        username: Some(user),
        password: Some(user.as_bytes()),
        ..Connect::default()
    }
}

/// Creates the session "lasts" with one sent and one queued message, both below `a/`.
fn leave(daemon: &Daemon, writer: &mut Client) {
    let mut ann = daemon.client_with(&connect("lasts", "ann"));
    ann.subscribe("a/#", Qos::AtLeastOnce);
    ann.subscribe("b", Qos::AtLeastOnce);
    writer.publish("a/sent", b"", Qos::AtLeastOnce);
    assert_eq!(ann.receive().publish().topic, "a/sent");
    ann.lose();
    writer.publish("a/waits", b"", Qos::AtLeastOnce);
}

/// Connects to the session "lasts" as this user, and checks that the client receives only the message with the topic
/// `b`.
fn gets_only_b(daemon: &Daemon, user: &str, writer: &mut Client) {
    let (mut client, connack) = Client::request_over(daemon.dial(), &connect("lasts", user));
    assert!(connack.connack().session_present);
    writer.publish("a/late", b"", Qos::AtLeastOnce);
    writer.publish("b", b"", Qos::AtLeastOnce);
    let frame = client.receive();
    assert_eq!(frame.publish().topic, "b");
    client.puback(frame.publish().packet_id.expect("QoS 1"));
    client.disconnect();
}

#[test]
fn access_revoked_while_disconnected() {
    let mut daemon = daemon("user ann\ntopic read a/#\ntopic read b\n");
    let mut writer = daemon.client_with(&connect("writer", "writer"));
    leave(&daemon, &mut writer);
    daemon.write("acl", &format!("{WRITER}user ann\ntopic read b\n"));
    daemon.signal(Signal::HUP);
    daemon.expect_log("configuration reloaded");
    gets_only_b(&daemon, "ann", &mut writer);
    // The broker has dropped the denied messages, so the next connection doesn't receive them either.
    gets_only_b(&daemon, "ann", &mut writer);
    assert_eq!(daemon.metric("deliveries_denied_total"), 4);
}

/// Subscribes to `#`, and returns the topics of all retained messages. They arrive before a newly published message.
fn retained(daemon: &Daemon, writer: &mut Client) -> Vec<String> {
    let mut reader = daemon.client_with(&Connect {
        clean_start: true,
        ..connect("reader", "writer")
    });
    reader.subscribe("#", Qos::AtMostOnce);
    writer.publish("end", b"", Qos::AtMostOnce);
    let topics = std::iter::from_fn(|| Some(reader.receive().publish().topic.to_owned()));
    topics.take_while(|topic| topic != "end").collect()
}

#[test]
fn retained_messages_are_withheld_while_their_publisher_lacks_write_access() {
    let both = "user ann\ntopic readwrite a\ntopic readwrite b\n";
    let mut daemon = daemon(both);
    let mut ann = daemon.client_with(&connect("ann", "ann"));
    ann.publish_retained("a", b"1", Qos::AtLeastOnce);
    ann.publish_retained("b", b"1", Qos::AtLeastOnce);
    ann.disconnect();
    let mut writer = daemon.client_with(&connect("writer", "writer"));
    assert_eq!(retained(&daemon, &mut writer), ["a", "b"]);
    let rules = |daemon: &mut Daemon, rules: &str| {
        daemon.write("acl", &format!("{WRITER}{rules}"));
        daemon.signal(Signal::HUP);
        daemon.expect_log("configuration reloaded");
    };
    rules(&mut daemon, "user ann\ntopic readwrite b\n");
    assert_eq!(retained(&daemon, &mut writer), ["b"]);
    daemon.crash();
    daemon.start_again();
    let mut writer = daemon.client_with(&connect("writer", "writer"));
    assert_eq!(retained(&daemon, &mut writer), ["b"]);
    // The retained message `a` is delivered again after a user with write access has published it again, or after new
    // rules allow its publisher to write it.
    writer.publish_retained("a", b"2", Qos::AtLeastOnce);
    assert_eq!(retained(&daemon, &mut writer), ["a", "b"]);
    rules(&mut daemon, "");
    assert_eq!(retained(&daemon, &mut writer), ["a"]);
    rules(&mut daemon, both);
    assert_eq!(retained(&daemon, &mut writer), ["a", "b"]);
}

#[test]
fn sessions_taken_over_by_a_user_with_less_access() {
    let daemon = daemon("user ann\ntopic read a/#\ntopic read b\nuser bob\ntopic read b\n");
    let mut writer = daemon.client_with(&connect("writer", "writer"));
    leave(&daemon, &mut writer);
    gets_only_b(&daemon, "bob", &mut writer);
    // A user who takes over the session from a connected client doesn't receive the messages of the previous user
    // either.
    let mut ann = daemon.client_with(&connect("lasts", "ann"));
    writer.publish("a/to ann", b"", Qos::AtLeastOnce);
    assert_eq!(ann.receive().publish().topic, "a/to ann");
    gets_only_b(&daemon, "bob", &mut writer);
}

#[test]
fn session_takeovers_by_another_user_are_logged() {
    let mut daemon = daemon("");
    for user in ["ann", "ann", "bob"] {
        daemon.client_with(&connect("lasts", user)).disconnect();
    }
    let line = daemon.expect_log("session taken over by another user");
    for part in ["client_id=\"lasts\"", "user=\"bob\"", "ann"] {
        assert!(line.contains(part), "{line}");
    }
}
