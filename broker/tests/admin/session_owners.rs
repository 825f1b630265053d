//! A session belongs to the user that has logged in.

use dunlin_codec::{Connect, Qos, ReasonCode, Version, Will};
use dunlin_testkit::fleet::Device;
use dunlin_testkit::managed::{
    connect_pump, delete, expect_pump_refusals, expect_pump_session, leave_pump_session,
    password_of, succeed, user,
};
use dunlin_testkit::{Daemon, LISTENER};
use tempfile::TempDir;

use crate::deleted_users::{lines, reload};

const ANONYMOUS: &str = "access.allow_anonymous = true\n";

fn start(settings: &str) -> Daemon {
    let daemon = Daemon::with(&format!("{ANONYMOUS}{settings}"));
    add_users(&daemon);
    daemon
}

fn add_users(daemon: &Daemon) {
    for name in ["ada", "bob"] {
        succeed(daemon, "POST", "users", &user(name));
    }
}

fn expect_new_session(daemon: &Daemon, name: &str) {
    let (mut client, reason, is_present) = connect_pump(daemon, Some(name), false, 300);
    assert_eq!((reason, is_present), (ReasonCode::Success, false));
    client.ping();
    client.disconnect();
}

#[test]
fn others_cannot_resume_or_end_a_session_even_after_a_restart() {
    let mut daemon = start("");
    leave_pump_session(&daemon, Some("ada"));
    expect_pump_refusals(&daemon);
    assert_eq!(daemon.metric("connects_foreign_session_total"), 6);
    let line = daemon.expect_log("the session belongs to another user");
    for part in ["\"pump\"", "--session", "access.bind_sessions_to_users"] {
        assert!(line.contains(part), "{line}");
    }
    daemon.crash();
    daemon.start_again();
    expect_pump_refusals(&daemon);
    expect_pump_session(&daemon, Some("ada"));
}

#[test]
fn others_cannot_close_a_connection_or_trigger_its_will() {
    let daemon = start("");
    let password = password_of("ada");
    let connect = Connect {
        version: Version::Mqtt311,
        client_id: "pump",
        clean_start: true,
        username: Some("ada"),
        password: Some(password.as_bytes()),
        will: Some(Will {
            topic: "gone",
            ..Will::default()
        }),
        ..Connect::default()
    };
    let mut ada = daemon.client_with(&connect);
    expect_pump_refusals(&daemon);
    let anonymous = Connect {
        username: None,
        password: None,
        ..connect
    };
    assert_eq!(daemon.ask(&anonymous).1, ReasonCode::NotAuthorized);
    ada.ping();
    ada.disconnect();
    assert_eq!(daemon.metric("wills_published_total"), 0);
    expect_new_session(&daemon, "bob");
}

#[test]
fn deleting_the_user_or_the_session_frees_the_client_id() {
    let daemon = start("");
    leave_pump_session(&daemon, Some("ada"));
    delete(&daemon, "users/ada");
    expect_new_session(&daemon, "bob");
    let deleted = daemon.http("DELETE", "/api/v1/clients/pump?session=true", "");
    assert_eq!(deleted.0, 204);
    daemon.client("pump").ping();
}

#[test]
fn a_claimed_name_owns_nothing_and_the_first_user_gets_the_session() {
    let daemon = Daemon::with(ANONYMOUS);
    // Without users, the broker accepts every name.
    leave_pump_session(&daemon, Some("bob"));
    add_users(&daemon);
    expect_pump_session(&daemon, Some("ada"));
    expect_pump_refusals(&daemon);
}

#[test]
fn the_name_of_the_owner_is_not_enough_on_a_listener_without_logins() {
    let directory = TempDir::new().expect("a directory");
    std::fs::write(directory.path().join("users"), lines(&["ada"])).expect("a file");
    let open = format!("{ANONYMOUS}{LISTENER}{LISTENER}");
    let daemon = Daemon::prepared(
        directory,
        &format!("{open}access.password_file = \"users\"\n"),
    );
    let ada = Device {
        password: &password_of("ada"),
        ..Device::new("pump", "ada").persistent()
    };
    let mut client = ada.on(1).connect(&daemon);
    client.subscribe("orders", Qos::AtLeastOnce);
    client.disconnect();
    assert_eq!(ada.on(0).ask(&daemon).1, ReasonCode::NotAuthorized);

    // Once no listener has logins, the devices return without them.
    daemon.configure(&open);
    reload(&daemon);
    let (_, reason, is_present) = connect_pump(&daemon, None, false, 300);
    assert_eq!((reason, is_present), (ReasonCode::Success, true));
}

#[test]
fn a_setting_lets_devices_change_their_user() {
    let daemon = start("access.bind_sessions_to_users = false\n");
    leave_pump_session(&daemon, Some("ada"));
    expect_pump_session(&daemon, Some("bob"));
}
