//! Wills of users whose access is revoked, while they are connected or while the will waits for its delay.

use dunlin_codec::{Connect, Property, Qos, ReasonCode, Version, Will};
use dunlin_testkit::{Client, Daemon, LISTENER, properties};
use rustix::process::Signal;

use crate::set_password;

/// Connects with a persistent session and a will, which has the user name as topic and a delay of `delay` seconds.
fn connect(daemon: &Daemon, user: &str, delay: u32) -> Client {
    let (expiry, delay) = (
        properties(&[Property::SessionExpiryInterval(600)]),
        properties(&[Property::WillDelayInterval(delay)]),
    );
    daemon.client_with(&Connect {
        version: Version::Mqtt5,
        client_id: user,
        username: Some(user),
        password: Some(b"secret"),
        will: Some(Will {
            topic: user,
            properties: delay.as_properties(),
            ..Will::default()
        }),
        properties: expiry.as_properties(),
        ..Connect::default()
    })
}

#[test]
fn wills_of_users_without_access_are_not_published() {
    let directory = tempfile::tempdir().expect("a directory");
    for user in ["ann", "bob", "eve"] {
        set_password(&directory.path().join("users"), user, "secret");
    }
    let settings = "access.allow_anonymous = true\naccess.password_file = \"{dir}/users\"\n";
    let mut daemon = Daemon::prepared(directory, &format!("{settings}{LISTENER}"));
    let mut watcher = daemon.client("watcher");
    watcher.subscribe("#", Qos::AtMostOnce);
    let mut bob = connect(&daemon, "bob", 0);
    for user in ["eve", "ann"] {
        connect(&daemon, user, 600).lose();
    }
    daemon.expect_metric("connections_closed_total", 2);

    let users = std::fs::read_to_string(daemon.file("users")).expect("a file");
    let ann = users.lines().find(|line| line.starts_with("ann:"));
    daemon.write("users", ann.expect("she has a password"));
    daemon.signal(Signal::HUP);
    daemon.expect_log("configuration reloaded");
    bob.expect_end(ReasonCode::NotAuthorized);
    daemon.expect_metric("connections_closed_total", 3);
    // The sessions of bob and eve end with their users. That of ann ends now, which publishes her delayed will.
    daemon.expect_metric("sessions_ended_total", 2);
    let (status, answer) = daemon.http("DELETE", "/api/v1/clients/ann?session=true", "");
    assert!(status < 300, "{status} {answer}");
    assert_eq!(watcher.receive().publish().topic, "ann");
}
