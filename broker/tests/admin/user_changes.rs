//! Provisioning of managed users: concurrent requests, given hashes, and warnings about rules.

use std::io::{Read, Write};

use dunlin_testkit::managed::{get, log_in, password_of, request, rule, succeed, user};
use dunlin_testkit::{Daemon, LISTENER, dial};
use serde_json::json;

fn hash_of(name: &str) -> String {
    dunlin_auth::hash_password(password_of(name).as_bytes()).expect("a hash")
}

#[test]
fn concurrent_requests_about_different_users_succeed() {
    let token = "0123456789abcdef";
    let daemon = Daemon::start(&format!(
        "admin.address = \"127.0.0.1:0\"\nadmin.token = \"{token}\"\n{LISTENER}"
    ));
    let send = |number: u32| {
        let (mut stream, body) = (dial(daemon.admin()), user(&number.to_string()).to_string());
        let request = format!(
            "POST /api/v1/users HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\nConnection: close\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).expect("it reads");
        stream
    };
    for mut stream in (0..8).map(send).collect::<Vec<_>>() {
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("it answers");
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    }
    log_in(&daemon, "7");
}

#[test]
fn a_user_can_have_a_given_hash_and_colons_in_its_name() {
    let (daemon, name) = (Daemon::with(""), "00:1a:2b:3c:4d:5e");
    succeed(
        &daemon,
        "POST",
        "users",
        &json!({ "name": name, "password_hash": hash_of("old") }),
    );
    let path = format!("users/{name}");
    succeed(
        &daemon,
        "POST",
        &path,
        &json!({ "password_hash": hash_of(name) }),
    );
    log_in(&daemon, name);
    for (body, expected) in [
        (
            json!({ "password_hash": "hunter2" }),
            "password_hash: the password is not hashed",
        ),
        (
            json!({ "password_hash": 7 }),
            "password_hash: must be a text",
        ),
        (
            json!({ "password": "x", "password_hash": hash_of(name) }),
            "set either",
        ),
        (json!({}), "set either"),
    ] {
        let (status, answer) = request(&daemon, "POST", &path, &body);
        let error = answer["error"].as_str().expect("an error");
        assert!(status == 400 && error.starts_with(expected), "{error}");
    }
    assert_eq!(get(&daemon, "access")["version"], 2);
}

#[test]
fn rules_without_their_user_cause_warnings() {
    let daemon = Daemon::with("");
    let post = |path, body| succeed(&daemon, "POST", path, &body)["warnings"].to_string();
    assert_eq!(post("users", user("device")), "null");
    assert_eq!(
        post("acl?confirm=true", rule("device", "read", "a")),
        "null"
    );
    assert!(post("acl", rule("devcie", "read", "a")).contains("No such user"));
    assert!(post("users", user("devcie")).contains("apply to the new user: managed rule 2"));
    assert!(post("acl", rule("all", "deny", "a")).contains("use `--all`"));
}
