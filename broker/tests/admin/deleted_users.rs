//! Users that lose access: nothing of their connections, wills, sessions and rules remains in effect.

use dunlin_codec::{Qos, ReasonCode};
use dunlin_testkit::managed::{
    delete, get, log_in, password_of, resume_with_will, rule, succeed, user,
};
use dunlin_testkit::{Daemon, LISTENER};
use serde_json::json;
use tempfile::TempDir;

const USERS: &str = "access.password_file = \"users\"\n";

/// Starts a broker with these users in its password file. With `acl`, it also has an ACL file.
fn start(users: &[&str], acl: Option<&str>) -> Daemon {
    let directory = TempDir::new().expect("a directory");
    std::fs::write(directory.path().join("users"), lines(users)).expect("a file");
    std::fs::write(directory.path().join("acl"), acl.unwrap_or_default()).expect("a file");
    let acl = acl.map_or("", |_| "access.acl_file = \"acl\"\n");
    Daemon::prepared(directory, &format!("{USERS}{acl}{LISTENER}"))
}

/// Returns the lines of a password file, with new salts.
pub fn lines(users: &[&str]) -> String {
    let hash = |name| dunlin_auth::hash_password(password_of(name).as_bytes()).expect("a hash");
    let lines = users.iter().map(|name| format!("{name}:{}\n", hash(name)));
    lines.collect::<Vec<_>>().concat()
}

pub fn reload(daemon: &Daemon) {
    succeed(daemon, "POST", "reload", &json!({}));
}

/// Leaves an offline session of this user with a queued message and a delayed will.
fn leave_session(daemon: &Daemon, name: &str) {
    let closed = daemon.metric("connections_closed_total");
    let (mut client, _) = resume_with_will(daemon, name, 600);
    client.subscribe("mail", Qos::AtLeastOnce);
    client.lose();
    daemon.expect_metric("connections_closed_total", closed + 1);
    succeed(
        daemon,
        "POST",
        "publish",
        &json!({ "topic": "mail", "qos": 1 }),
    );
}

fn expect_new_session(daemon: &Daemon, name: &str) {
    let (mut client, is_present) = resume_with_will(daemon, name, 600);
    assert!(!is_present, "{name}");
    client.ping();
}

/// Ends a session, which publishes its delayed will unless that is no longer permitted.
fn end_session(daemon: &Daemon, name: &str) {
    let path = format!("/api/v1/clients/{name}?session=true");
    assert_eq!(daemon.http("DELETE", &path, "").0, 204);
}

#[test]
fn a_managed_user_takes_its_sessions_wills_and_rules_along() {
    let daemon = start(&[], None);
    for name in ["ada", "bob"] {
        succeed(&daemon, "POST", "users", &user(name));
        succeed(
            &daemon,
            "POST",
            "acl?confirm=true",
            &rule(name, "readwrite", "#"),
        );
    }
    leave_session(&daemon, "ada");
    let (mut bob, _) = resume_with_will(&daemon, "bob", 0);
    assert_eq!(delete(&daemon, "users/ada")["deleted_rules"], json!([1]));
    let answer = delete(&daemon, "users/bob");
    assert!(
        answer["warnings"].to_string().contains("last rules"),
        "{answer}"
    );
    bob.expect_end(ReasonCode::NotAuthorized);
    daemon.expect_metric("sessions_ended_total", 2);
    assert_eq!(daemon.metric("wills_published_total"), 0);
    assert_eq!(
        succeed(&daemon, "POST", "users", &user("ada")).get("warnings"),
        None
    );
    expect_new_session(&daemon, "ada");
    // Without any rule, all topics would be allowed.
    let explained = get(&daemon, "explain?client=ada&topic=mail").to_string();
    assert!(explained.contains("No managed rule allows"), "{explained}");
}

#[test]
fn a_user_of_the_password_file_takes_its_sessions_and_managed_rules_along() {
    let mut daemon = start(&["ada", "bob"], Some("pattern #\nuser ada\ntopic own\n"));
    succeed(&daemon, "POST", "acl", &rule("ada", "read", "secret"));
    leave_session(&daemon, "ada");
    leave_session(&daemon, "bob");
    daemon.write("users", &lines(&["bob"]));
    reload(&daemon);
    daemon.expect_log("deleted users still have access rules");
    assert_eq!(get(&daemon, "access")["rules"], 0);
    daemon.write("users", &lines(&["ada", "bob"]));
    reload(&daemon);
    expect_new_session(&daemon, "ada");
    assert!(
        resume_with_will(&daemon, "bob", 600).1,
        "only his hash has changed"
    );
}

#[test]
fn users_that_were_deleted_or_replaced_while_the_broker_was_stopped_leave_nothing() {
    let mut daemon = start(&["ada", "bob", "carl"], None);
    let _connected = ["ada", "bob", "carl"].map(|name| resume_with_will(&daemon, name, 0));
    daemon.crash();
    daemon.write("users", &lines(&["bob", "carl"]));
    let file = daemon.file("users");
    dunlin_auth::delete_user(&file, "bob").expect("it is written");
    dunlin_auth::set_password(&file, "bob", password_of("bob").as_bytes()).expect("it is written");
    daemon.start_again();
    daemon.expect_metric("sessions_ended_total", 2);
    daemon.expect_metric("wills_published_total", 1);
    expect_new_session(&daemon, "bob");
    assert!(resume_with_will(&daemon, "carl", 600).1);
    assert_eq!(daemon.metric("wills_published_total"), 1);
}

#[test]
fn a_new_password_ends_connections_and_wills_but_keeps_sessions() {
    let daemon = start(&["ada", "carl"], None);
    succeed(&daemon, "POST", "users", &user("bob"));
    let [mut ada, mut bob, mut carl] = ["ada", "bob", "carl"].map(|name| {
        let (mut client, _) = resume_with_will(&daemon, name, 0);
        client.subscribe(name, Qos::AtLeastOnce);
        client
    });
    let saved = std::fs::read_to_string(daemon.file("users")).expect("a file");
    let unchanged = saved.lines().last().expect("the line of carl");
    // To the broker, a new salt is a new password.
    daemon.write("users", &format!("{unchanged}\n{}", lines(&["ada"])));
    reload(&daemon);
    ada.expect_end(ReasonCode::NotAuthorized);
    bob.ping();
    let password = json!({ "password": password_of("bob") });
    succeed(&daemon, "POST", "users/bob", &password);
    bob.expect_end(ReasonCode::NotAuthorized);
    carl.ping();
    daemon.expect_metric("connections_closed_total", 2);
    for name in ["ada", "bob"] {
        let message = json!({ "topic": name, "payload": "kept", "qos": 1 });
        succeed(&daemon, "POST", "publish", &message);
    }
    assert_eq!(daemon.metric("wills_published_total"), 0);
    for name in ["ada", "bob"] {
        let (mut client, is_present) = resume_with_will(&daemon, name, 600);
        assert!(is_present, "{name}");
        client.expect_message(name, b"kept");
    }
}

#[test]
fn an_emptied_password_file_ends_connections_but_keeps_sessions() {
    let mut daemon = start(&["ada"], None);
    let saved = std::fs::read_to_string(daemon.file("users")).expect("a file");
    let (mut ada, _) = resume_with_will(&daemon, "ada", 0);
    daemon.write("users", "");
    reload(&daemon);
    ada.expect_end(ReasonCode::NotAuthorized);
    daemon.expect_log("the password file is empty or cut off");
    daemon.write("users", &saved);
    reload(&daemon);
    assert!(resume_with_will(&daemon, "ada", 600).1);
    assert_eq!(daemon.metric("wills_published_total"), 0);
}

#[test]
fn a_managed_user_does_not_keep_the_clients_of_its_namesake_in_the_file() {
    let daemon = start(&[], None);
    succeed(&daemon, "POST", "users", &user("ada"));
    daemon.write("users", &lines(&["ada"]));
    reload(&daemon);
    let (mut ada, _) = resume_with_will(&daemon, "ada", 0);
    dunlin_auth::delete_user(&daemon.file("users"), "ada").expect("it is written");
    reload(&daemon);
    ada.expect_end(ReasonCode::NotAuthorized);
    expect_new_session(&daemon, "ada");
}

#[test]
fn delayed_and_stored_wills_need_a_current_rule() {
    let mut daemon = start(&["ada", "bob", "carl"], Some("pattern #\n"));
    leave_session(&daemon, "ada");
    let _connected = ["bob", "carl"].map(|name| resume_with_will(&daemon, name, 0));
    daemon.write("acl", "user carl\ntopic will/carl\n");
    reload(&daemon);
    end_session(&daemon, "ada");
    let line = daemon.expect_log("will denied");
    assert!(
        line.contains("will/ada") && line.contains("no rule allows"),
        "{line}"
    );
    assert_eq!(daemon.metric("wills_published_total"), 0);
    daemon.crash();
    daemon.start_again();
    daemon.expect_metric("publishes_denied_total", 1);
    daemon.expect_metric("wills_published_total", 1);
}

#[test]
fn a_ban_discards_wills_but_keeps_sessions() {
    let daemon = start(&["ada", "bob"], None);
    leave_session(&daemon, "ada");
    let (mut bob, _) = resume_with_will(&daemon, "bob", 0);
    for name in ["ada", "bob"] {
        succeed(
            &daemon,
            "POST",
            "bans",
            &json!({ "kind": "user", "value": name }),
        );
    }
    bob.expect_end(ReasonCode::AdministrativeAction);
    for name in ["ada", "bob"] {
        delete(&daemon, &format!("bans/user/{name}"));
    }
    assert!(resume_with_will(&daemon, "bob", 600).1);
    end_session(&daemon, "ada");
    assert_eq!(daemon.metric("wills_published_total"), 0);
}

#[test]
fn the_first_rule_withholds_messages_that_were_retained_before() {
    let daemon = start(&["ada", "bob"], None);
    log_in(&daemon, "ada").publish_retained("a", b"old", Qos::AtLeastOnce);
    let mut bob = log_in(&daemon, "bob");
    bob.publish_retained("b", b"old", Qos::AtLeastOnce);
    succeed(
        &daemon,
        "POST",
        "acl?confirm=true",
        &rule("bob", "readwrite", "#"),
    );
    bob.subscribe("#", Qos::AtMostOnce);
    bob.expect_message("b", b"old");
    bob.ping();
}

#[test]
fn the_rules_of_one_listener_do_not_withhold_the_messages_of_an_open_one() {
    let directory = TempDir::new().expect("a directory");
    std::fs::write(directory.path().join("acl"), "topic read #\n").expect("a file");
    let listeners = format!("{LISTENER}{LISTENER}access.acl_file = \"acl\"\n");
    let daemon = Daemon::prepared(directory, &listeners);
    let mut client = daemon.client("pump");
    client.publish_retained("a", b"open", Qos::AtLeastOnce);
    reload(&daemon);
    client.subscribe("a", Qos::AtMostOnce);
    client.expect_message("a", b"open");
}
