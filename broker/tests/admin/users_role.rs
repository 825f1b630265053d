//! Tokens with the role `users`, which must not gain access beyond their topics.

use std::io::{Read, Write};
use std::net::TcpListener;

use dunlin_auth::generate_password;
use dunlin_testkit::managed::rule;
use dunlin_testkit::{Daemon, LISTENER, dial};
use serde_json::{Value, json};

use crate::user_import::users;

const TOKENS: &str = r##"
tenants = [{ name = "acme", users = ["legacy"] }]
admin.address = "127.0.0.1:0"
admin.tokens = [
    { name = "operator", token = "operator-0123456789abcdef", role = "admin" },
    { name = "fleet", token = "fleet-0123456789abcdef", role = "users", topics = ["devices/#", "$queue/jobs"] },
    { name = "wide", token = "wide-0123456789abcdef", role = "users", topics = ["#", "$SYS/#"] },
    { name = "plain", token = "plain-0123456789abcdef", role = "users" },
    { name = "shop", token = "shop-0123456789abcdef", role = "users", tenant = "acme", topics = ["devices/#"] },
]
"##;
const ACL: &str = "
pattern readwrite devices/%u/#
pattern deny devices/%c/keys
user backend
topic readwrite #
user any-client
topic-pattern write %c/status
user own-client
topic-pattern write devices/%c/status
";
const IMPORT: &str = "POST access/users/import?replace=true";

/// Sends a request such as `GET users` with the token of `caller`.
fn send(daemon: &Daemon, caller: &str, request: &str, body: &Value) -> (u16, Value) {
    let (method, path) = request.split_once(' ').expect("a method and a path");
    let headers = format!(
        "Authorization: Bearer {caller}-0123456789abcdef\r\nContent-Type: application/json\r\n"
    );
    let (status, _, text) = daemon.http_with(
        method,
        &format!("/api/v1/{path}"),
        &headers,
        &body.to_string(),
    );
    (status, serde_json::from_str(&text).expect("JSON"))
}

#[track_caller]
fn expect(daemon: &Daemon, caller: &str, expected: u16, request: &str, body: &Value) -> Value {
    let (status, answer) = send(daemon, caller, request, body);
    assert_eq!(status, expected, "{caller}: {request} {body}: {answer}");
    answer
}

fn user(name: &str) -> Value {
    json!({ "name": name, "generate": true })
}

/// Starts a broker with an ACL file, a listener with its own password file, a bridge, and the first user. Also returns
/// the remote end of the bridge.
fn start() -> (Daemon, TcpListener) {
    let directory = tempfile::tempdir().expect("a directory");
    let hash = generate_password().expect("randomness").hash;
    std::fs::write(directory.path().join("acl"), ACL).expect("a file");
    std::fs::write(directory.path().join("own"), format!("carl:{hash}\n")).expect("a file");
    let target = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = target.local_addr().expect("an address");
    let config = format!(
        "{TOKENS}access.acl_file = 'acl'\n{LISTENER}{LISTENER}access.password_file = 'own'\n\
         [[bridges]]\nname = 'cloud'\naddresses = ['{address}']\nlocal_username = 'bridge-user'\n\
         topics = [{{ filter = 'unused', direction = 'out' }}]\n"
    );
    let daemon = Daemon::prepared(directory, &config);
    expect(&daemon, "operator", 200, "POST users", &user("first"));
    (daemon, target)
}

/// Checks that the caller can't change an existing user in any way.
#[track_caller]
fn expect_protected(daemon: &Daemon, caller: &str, name: &str) {
    let records = json!({ "users": [user(name)] });
    for (request, body) in [
        (format!("POST users/{name}"), json!({ "generate": true })),
        (format!("PATCH users/{name}"), json!({ "expires_at": null })),
        (format!("DELETE users/{name}"), Value::Null),
        (
            "POST access/users/delete".into(),
            json!({ "names": [name] }),
        ),
        ("POST access/users/check".into(), records.clone()),
        (IMPORT.into(), records),
        ("POST acl".into(), rule(name, "deny", "devices/x")),
    ] {
        expect(daemon, caller, 403, &request, &body);
    }
}

#[test]
fn a_token_runs_the_life_cycle_of_a_device() {
    let (daemon, _target) = start();
    let own = rule("pump", "readwrite", "devices/pump/state");
    for (request, body) in [
        ("POST users", user("pump")),
        ("POST users", user("own-client")),
        ("POST acl", own),
        ("POST acl", rule("pump", "read", "$queue/jobs")),
        (
            "POST users/pump",
            json!({ "generate": true, "keep_old_seconds": 60 }),
        ),
        ("PATCH users/pump", json!({ "attributes": { "fw": "1" } })),
        ("GET users/pump", Value::Null),
        ("DELETE acl/2", Value::Null),
        ("POST access/users/delete", json!({ "names": ["pump"] })),
    ] {
        expect(&daemon, "fleet", 200, request, &body);
    }
    daemon.write("a.csv", "name\nvalve\n");
    users(
        &daemon,
        "import a.csv --generate --admin-token plain-0123456789abcdef",
    );
    expect(
        &daemon,
        "fleet",
        403,
        "POST access/users/export",
        &Value::Null,
    );
    let slow = generate_password()
        .expect("randomness")
        .hash
        .replace("$6$", "$7$2000000$");
    expect(
        &daemon,
        "fleet",
        400,
        "POST users/valve",
        &json!({ "password_hash": slow }),
    );
}

#[test]
fn rules_stay_within_the_topics_of_the_token() {
    let (daemon, _target) = start();
    expect(&daemon, "fleet", 200, "POST users", &user("pump"));
    for (status, topic) in [
        (403, "#"),
        (403, "+/pump/state"),
        (403, "devices2/a"),
        (403, "$SYS/#"),
        (403, "$queue/+"),
        (403, "$stream/jobs"),
        (403, "$tenant/acme/devices/a"),
        (403, "$share/group/devices/a"),
        // A user's own rule would override the pattern that denies the keys.
        (403, "devices/pump/#"),
        (400, "devices/%u/state"),
    ] {
        expect(
            &daemon,
            "fleet",
            status,
            "POST acl",
            &rule("pump", "read", topic),
        );
    }
    for refused in [
        rule("pump", "deny", "other"),
        rule("certificate", "read", "devices/a"),
        json!({ "clients": "all", "access": "read", "topic": "devices/%c/a" }),
        json!({ "clients": "anonymous", "access": "read", "topic": "devices/a" }),
    ] {
        expect(&daemon, "fleet", 403, "POST acl", &refused);
    }
    let own = rule("pump", "read", "devices/a");
    expect(&daemon, "plain", 403, "POST acl", &own);
    expect(&daemon, "fleet", 200, "POST acl", &own);
    expect_protected(&daemon, "plain", "pump");

    for other in [
        json!({ "clients": "all", "access": "deny", "topic": "devices/b" }),
        rule("first", "read", "other"),
        rule("first", "deny", "devices/c"),
    ] {
        expect(&daemon, "operator", 200, "POST acl", &other);
    }
    // A conflict would tell that the rule exists.
    let hidden = rule("first", "read", "other");
    expect(&daemon, "fleet", 403, "POST acl", &hidden);
    assert_eq!(
        expect(&daemon, "fleet", 200, "GET acl", &Value::Null)["total"],
        2
    );
    for (status, id) in [(404, 2), (404, 3), (403, 4)] {
        expect(
            &daemon,
            "fleet",
            status,
            &format!("DELETE acl/{id}"),
            &Value::Null,
        );
    }
}

#[test]
fn names_with_more_access_are_out_of_reach() {
    let (daemon, _target) = start();
    for (name, access, topic) in [
        ("reader", "read", "billing/#"),
        ("blocked", "deny", "#"),
        ("key-keeper", "read", "devices/+/keys"),
    ] {
        expect(
            &daemon,
            "operator",
            200,
            "POST acl",
            &rule(name, access, topic),
        );
    }
    for name in [
        "reader",
        "blocked",
        "key-keeper",
        "backend",
        "any-client",
        "carl",
        "bridge-user",
        "ada@acme",
        "legacy",
    ] {
        expect(&daemon, "fleet", 403, "POST users", &user(name));
        let records = json!({ "users": [user("harmless"), user(name)] });
        expect(&daemon, "fleet", 403, IMPORT, &records);
        expect(&daemon, "operator", 200, "POST users", &user(name));
        expect_protected(&daemon, "fleet", name);
    }
    expect(&daemon, "fleet", 404, "GET users/harmless", &Value::Null);
}

#[test]
fn only_the_operator_changes_what_affects_all_clients() {
    let daemon = Daemon::start(&format!("{TOKENS}{LISTENER}"));
    expect(&daemon, "wide", 403, "POST users", &user("pump"));
    expect(
        &daemon,
        "wide",
        403,
        IMPORT,
        &json!({ "users": [user("pump")] }),
    );
    expect(&daemon, "operator", 200, "POST users", &user("pump"));

    let only = rule("pump", "read", "devices/a");
    expect(&daemon, "wide", 403, "POST acl?confirm=true", &only);
    expect(&daemon, "operator", 200, "POST acl?confirm=true", &only);
    for (caller, locked) in [("wide", json!(true)), ("operator", Value::Null)] {
        let listed = expect(&daemon, caller, 200, "GET acl", &Value::Null);
        assert_eq!(listed["rules"][0]["locked"], locked, "{caller}");
    }
    expect(
        &daemon,
        "wide",
        403,
        "DELETE acl/1?confirm=true",
        &Value::Null,
    );

    let root = json!({ "users": [{ "name": "root", "generate": true, "is_superuser": true }] });
    expect(&daemon, "wide", 403, IMPORT, &root);
    expect(&daemon, "operator", 200, IMPORT, &root);
    expect_protected(&daemon, "wide", "root");

    // Deleting the user with the last rule must not open all topics.
    expect(&daemon, "operator", 200, "DELETE users/root", &Value::Null);
    expect(
        &daemon,
        "wide",
        200,
        "POST access/users/delete",
        &json!({ "names": ["pump"] }),
    );
    let rules = expect(&daemon, "operator", 200, "GET acl", &Value::Null);
    assert_eq!(rules["rules"][0]["topic"], "$default-deny");
}

#[test]
fn the_token_of_a_tenant_has_both_limits() {
    let (daemon, _target) = start();
    expect(&daemon, "shop", 403, "POST users", &user("pump"));
    for name in ["pump@acme", "legacy"] {
        expect(&daemon, "shop", 200, "POST users", &user(name));
        expect(
            &daemon,
            "shop",
            200,
            "POST acl",
            &rule(name, "read", "devices/a"),
        );
    }
    for topic in [
        "other",
        "$SYS/#",
        "$queue/acme.jobs",
        "$tenant/acme/devices/a",
    ] {
        expect(
            &daemon,
            "shop",
            403,
            "POST acl",
            &rule("pump@acme", "read", topic),
        );
    }
    expect(
        &daemon,
        "operator",
        200,
        "POST acl",
        &rule("legacy", "read", "other"),
    );
    expect_protected(&daemon, "shop", "legacy");
    expect_protected(&daemon, "wide", "pump@acme");
}

#[test]
fn a_rule_that_arrives_while_a_password_is_hashed_protects_its_user() {
    let (daemon, _target) = start();
    let body = json!({ "password": "takes a while to hash" }).to_string();
    let mut stream = dial(daemon.admin());
    let request = format!(
        "POST /api/v1/users/first HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer fleet-0123456789abcdef\r\n\
         Connection: close\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).expect("it reads");
    let granted = expect(
        &daemon,
        "operator",
        200,
        "POST acl",
        &rule("first", "read", "billing/#"),
    );
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("it answers");
    // Either order is right, but the password must not change after the rule.
    if !answer.starts_with("HTTP/1.1 403") {
        let (_, body) = answer.split_once("\r\n\r\n").expect("a body");
        let changed: Value = serde_json::from_str(body).expect("JSON");
        let version = changed["version"].as_u64().expect("a version");
        assert!(Some(version) < granted["version"].as_u64(), "{answer}");
    }
}
