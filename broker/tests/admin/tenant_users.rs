//! A user whose tenant comes from its listener is known as `USER@TENANT`.

use dunlin_codec::{Qos, ReasonCode};
use dunlin_testkit::fleet::{Device, offer};
use dunlin_testkit::managed::{get, password_of, rule, succeed};
use dunlin_testkit::{Client, Daemon, LISTENER, Wait};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::deleted_users::{lines, reload};

/// Starts a broker with listeners for the tenant `a`, the tenant `b` and other clients. Each has its own user `ada`.
fn start(settings: &str) -> Daemon {
    let directory = TempDir::new().expect("a directory");
    let users = lines(&["ada"]);
    for name in ["a", "b", "users"] {
        std::fs::write(directory.path().join(name), &users).expect("a file");
    }
    let mut config = format!("access.password_file = 'users'\n{settings}\n");
    for name in ["a", "b"] {
        config += &format!(
            "[[tenants]]\nname = '{name}'\n[[listeners]]\nname = '{name}'\naddress = '127.0.0.1:0'\n\
             tenant = '{name}'\naccess.password_file = '{name}'\n"
        );
    }
    Daemon::prepared(directory, &(config + LISTENER))
}

fn ada(broker: &Daemon, listener: usize) -> (Client, ReasonCode) {
    let device = Device {
        password: &password_of("ada"),
        ..Device::new("phone", "ada")
    };
    device.persistent().on(listener).ask(broker)
}

#[test]
fn rules_follow_the_full_name_through_a_restart_and_end_with_the_user() {
    let mut broker = start("");
    let users = ["ada@a", "ada@b", "ada"];
    for user in users {
        let created = succeed(
            &broker,
            "POST",
            "acl?confirm=true",
            &rule(user, "readwrite", user),
        );
        assert!(created["warnings"].is_null(), "{created}");
    }
    for (listener, user) in users.into_iter().enumerate() {
        let (mut client, _) = ada(&broker, listener);
        for topic in users {
            let is_denied = offer(&mut client, topic, b"") == ReasonCode::NotAuthorized;
            assert_eq!(is_denied, topic != user, "{user} to {topic}");
        }
        client.subscribe(user, Qos::AtLeastOnce);
    }
    broker.crash();
    broker.start_again();
    let message = json!({ "topic": "$tenant/a/ada@a", "payload": "1", "qos": 1 });
    succeed(&broker, "POST", "publish", &message);
    let (mut client, _) = ada(&broker, 0);
    client.expect_message("ada@a", b"1");

    broker.write("a", &lines(&["bob"]));
    reload(&broker);
    client.expect_end(ReasonCode::NotAuthorized);
    Wait::seconds(30).matching(
        || get(&broker, "acl")["rules"].clone(),
        |rules| rules[0]["user"] == "ada@b" && rules[1]["user"] == "ada",
    );
}

#[test]
fn the_rules_of_a_user_are_its_own_and_those_for_all_clients() {
    let broker = start("");
    for rule in [
        rule("ada@a", "read", "own"),
        rule("ada", "read", "namesake"),
        rule("nevada@a", "read", "ada@a"),
        json!({ "clients": "anonymous", "access": "read", "topic": "guests" }),
        json!({ "clients": "all", "access": "read", "topic": "news" }),
    ] {
        succeed(&broker, "POST", "acl?confirm=true", &rule);
    }
    let column = |path: &str, list: &str, field: &str| {
        let page = get(&broker, path);
        let entries = page[list].as_array().expect("a list").iter();
        Value::from_iter(entries.map(|entry| entry[field].clone()))
    };
    assert_eq!(
        column("users", "users", "full_name"),
        json!(["ada@a", "ada@b", null])
    );
    for (user, topics) in [
        ("ada@a", json!(["own", "news"])),
        ("ada@b", json!(["news"])),
    ] {
        assert_eq!(
            column(&format!("acl?applies_to={user}"), "rules", "topic"),
            topics
        );
    }
}

#[test]
fn bans_hit_only_the_user_with_the_full_name() {
    let broker = start("");
    let mut clients = [0, 1, 2].map(|listener| ada(&broker, listener).0);
    assert_eq!(
        get(&broker, "clients?user=ada@a")["clients"][0]["user"],
        "ada@a"
    );
    for (listener, user) in [(0, "ada@a"), (2, "ada")] {
        succeed(
            &broker,
            "POST",
            "bans",
            &json!({ "kind": "user", "value": user }),
        );
        clients[listener].expect_end(ReasonCode::AdministrativeAction);
        assert_eq!(ada(&broker, listener).1, ReasonCode::Banned);
    }
    clients[1].ping();
    assert_eq!(ada(&broker, 1).1, ReasonCode::Success);
}

#[test]
fn rate_limits_apply_to_the_user_with_the_full_name() {
    let broker = start(
        "rate_limits = [{ user = 'ada@a', messages_per_second = 2 }, { user = 'ada', messages_per_second = 2 }]",
    );
    for listener in [0, 1] {
        let (mut client, _) = ada(&broker, listener);
        for _ in 0..6 {
            client.publish("t", b"", Qos::AtMostOnce);
        }
        offer(&mut client, "t", b"");
        let tenant = &get(&broker, "tenants")["tenants"][listener];
        assert_eq!(tenant["throttled"] == 0, listener == 1, "{tenant}");
    }
}

#[test]
fn rules_and_bans_with_the_short_name_cause_warnings() {
    let mut broker = start("");
    broker.write("users", &lines(&["bob"]));
    reload(&broker);
    for (path, body) in [
        ("acl?confirm=true", rule("ada", "deny", "t")),
        ("bans", json!({ "kind": "user", "value": "ada" })),
    ] {
        let created = succeed(&broker, "POST", path, &body);
        assert!(
            created["warnings"].to_string().contains("ada@a"),
            "{created}"
        );
    }
    assert_eq!(ada(&broker, 1).1, ReasonCode::Success);
    broker.expect_log("a rule names a user without @TENANT");
    broker.expect_log("a ban names a user without @TENANT");
    broker.crash();
    broker.start_again();
    assert!(broker.has_logged("full_name=\"ada@a\""));
}
