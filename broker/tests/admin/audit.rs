//! The audit trail of a single broker.

use std::fs;

use dunlin_codec::Connect;
use dunlin_testkit::managed::{rule, user};
use dunlin_testkit::settings::{expect_error, expect_output, run};
use dunlin_testkit::{Client, Daemon, LISTENER, Wait};
use rustix::process::Signal;
use serde_json::{Value, json};

const TOKENS: &str = r#"
tenants = [{ name = "acme" }]
admin.address = "127.0.0.1:0"
admin.tokens = [
    { name = "ada", token = "ada-0123456789abcdef", role = "admin" },
    { name = "wall", token = "wall-0123456789abcdef" },
    { name = "tom", token = "tom-0123456789abcdef", role = "admin", tenant = "acme" },
]
"#;

/// Sends a request such as `GET users` with the token of `caller`, and checks the status of the response. The caller
/// `admin` has the token that the broker has created.
fn ask(daemon: &Daemon, caller: &str, request: &str, body: Value, expected: u16) -> Value {
    let (method, path) = request.split_once(' ').expect("a method and a path");
    let authorization = match caller {
        "admin" => daemon.authorization(),
        _ => format!("Authorization: Bearer {caller}-0123456789abcdef\r\n"),
    };
    let headers = format!("{authorization}Content-Type: application/json\r\n");
    let body = if body.is_null() {
        String::new()
    } else {
        body.to_string()
    };
    let (status, _, text) = daemon.http_with(method, &format!("/api/v1/{path}"), &headers, &body);
    assert_eq!(status, expected, "{request}: {text}");
    serde_json::from_str(&text).unwrap_or_default()
}

/// Returns the selected fields of the matching entries, one line each, oldest first.
fn trail(daemon: &Daemon, caller: &str, query: &str, fields: &str) -> Vec<String> {
    let page = ask(
        daemon,
        caller,
        &format!("GET audit?{query}"),
        Value::Null,
        200,
    );
    let entries = page["entries"].as_array().expect("entries").iter().rev();
    let line = |entry: &Value| {
        Vec::from_iter(fields.split(' ').map(|field| entry[field].to_string()))
            .join(" ")
            .replace('"', "")
    };
    entries.map(line).collect()
}

fn ban(daemon: &Daemon, client: &str) {
    ask(
        daemon,
        "admin",
        "POST bans",
        json!({ "kind": "client", "value": client }),
        200,
    );
}

#[test]
fn changes_and_exports_survive_a_crash_and_contain_no_secrets() {
    let mut daemon = Daemon::with(TOKENS);
    for (request, body, status) in [
        ("POST users", user("bob"), 200),
        (
            "POST users",
            json!({ "name": "eve", "password": 4711 }),
            400,
        ),
        ("POST acl?confirm=true", rule("bob", "read", "a/#"), 200),
        (
            "POST publish",
            json!({ "topic": "safe", "payload": "secret" }),
            200,
        ),
        ("POST reload/check", Value::Null, 200),
        ("GET users", Value::Null, 200),
        ("POST access/users/export", Value::Null, 200),
        ("DELETE acl/1?confirm=true", Value::Null, 200),
    ] {
        ask(&daemon, "ada", request, body, status);
    }
    daemon.crash();
    daemon.start_again();
    assert_eq!(
        trail(&daemon, "ada", "caller=Ada", "kind request status details"),
        [
            "change POST users 200 create user bob",
            "change POST users 400 name: eve",
            "change POST acl?confirm=true 200 create rule 1: read a/# for user bob",
            "change POST publish 200 topic: safe",
            "export POST access/users/export 200 null",
            "change DELETE acl/1?confirm=true 200 delete rule 1: read a/# for user bob",
        ]
    );
}

#[test]
fn refusals_are_counted_and_tenants_see_only_their_own() {
    let mut daemon = Daemon::with(TOKENS);
    for _ in 0..5 {
        ask(
            &daemon,
            "nobody",
            "GET clients?token=secret",
            Value::Null,
            401,
        );
    }
    ask(&daemon, "wall", "GET audit", Value::Null, 403);
    ask(&daemon, "tom", "GET settings", Value::Null, 403);
    ask(&daemon, "tom", "GET audit?tenant=other", Value::Null, 403);
    ask(&daemon, "ada", "POST audit/exchange", json!({}), 403);
    daemon.signal(Signal::TERM);
    assert!(daemon.wait().success());
    daemon.start_again();
    let mut refused = trail(
        &daemon,
        "ada",
        "kind=refused",
        "caller address request count",
    );
    refused.sort();
    assert_eq!(
        refused,
        [
            "ada 127.0.0.1 POST audit/exchange 1",
            "null 127.0.0.1 GET clients 1",
            "null 127.0.0.1 GET clients 4",
            "tom 127.0.0.1 GET audit?tenant=other 1",
            "tom 127.0.0.1 GET settings 1",
            "wall 127.0.0.1 GET audit 1",
        ]
    );
    assert_eq!(trail(&daemon, "tom", "", "caller tenant"), ["tom acme"; 2]);
    assert!(trail(&daemon, "tom", "caller=ada", "id").is_empty());
}

#[test]
fn the_command_filters_pages_and_exports() {
    let daemon = Daemon::with("");
    expect_output(&daemon, "audit", "No entries.");
    run(&daemon, "config set audit.size=2MiB").succeed();
    run(&daemon, "config set audit.size=3MiB --dry-run").succeed();
    ban(&daemon, "pump");
    let first = expect_output(
        &daemon,
        "audit --limit 1",
        "POST bans: kind: client; value: pump",
    );
    let (_, cursor) = first.split_once("--before ").expect("a cursor");
    let second = expect_output(
        &daemon,
        &format!("audit --limit 1 --before {}", cursor.trim()),
        "audit.size",
    );
    assert!(!second.contains("--before"), "{second}");
    expect_output(
        &daemon,
        "audit PUMP --since 1h --json",
        "\"request\":\"POST bans\"",
    );
    expect_output(&daemon, "audit --until 2020-01-01", "No entries.");
    expect_error(&daemon, "audit --since soon", "a time ago");
    assert_eq!(run(&daemon, "audit --export").succeed().len(), 2);
}

#[test]
fn reloads_and_long_names_are_recorded_in_memory() {
    let mut daemon = Daemon::with("store = 'memory'\n");
    daemon.signal(Signal::HUP);
    daemon.expect_log("configuration reloaded");
    assert_eq!(
        trail(&daemon, "admin", "", "request status"),
        ["reload (signal) 200"]
    );
    daemon.configure(&format!(
        "store = 'memory'\nlimits.connections = 77\n{LISTENER}"
    ));
    daemon.signal(Signal::HUP);
    Wait::seconds(10).until("the change is recorded", || {
        trail(&daemon, "admin", "search=limits.connections", "id").len() == 1
    });

    ask(
        &daemon,
        "admin",
        &format!("DELETE clients/%1B{}", "x".repeat(3000)),
        Value::Null,
        404,
    );
    let page = ask(&daemon, "admin", "GET audit?search=xxx", Value::Null, 200);
    let request = page["entries"][0]["request"].as_str().expect("an entry");
    assert!(
        request.len() < 500 && !request.contains('\u{1b}'),
        "{request}"
    );
    assert!(!daemon.file("dunlin-data/audit").exists());
}

#[test]
fn a_failing_disk_delays_entries_and_damage_costs_one() {
    let mut daemon = Daemon::with("");
    daemon.write("dunlin-data/audit", "not a directory");
    ban(&daemon, "one");
    ban(&daemon, "two");
    daemon.expect_log("cannot write the audit trail");
    assert!(daemon.metric("audit_write_failures_total") > 0);
    fs::remove_file(daemon.file("dunlin-data/audit")).expect("a file");
    ban(&daemon, "three");
    daemon.crash();

    let file = "dunlin-data/audit/changes-00000001.v1";
    let text = fs::read_to_string(daemon.file(file)).expect("a file");
    daemon.write(file, &(text.replace("two", "owt") + "\t0123"));
    daemon.start_again();
    ban(&daemon, "four");
    let expected = ["one", "three", "four"].map(|client| format!("kind: client; value: {client}"));
    assert_eq!(trail(&daemon, "admin", "", "details"), expected);
    assert_eq!(daemon.metric("audit_records_damaged_total"), 2);
}

#[test]
fn a_new_tenant_does_not_see_the_entries_of_a_deleted_namesake() {
    let daemon = Daemon::with(TOKENS);
    let reload = |settings: &str| {
        daemon.configure(&format!("{settings}{LISTENER}"));
        ask(&daemon, "ada", "POST reload", json!({}), 200);
    };
    ask(
        &daemon,
        "tom",
        "POST publish",
        json!({ "topic": "$tenant/acme/a", "payload": "x", "retain": true }),
        200,
    );
    ask(&daemon, "ada", "POST users", user("pump@acme"), 200);
    let connect = Connect {
        client_id: "pump",
        username: Some("pump@acme"),
        ..Connect::default()
    };
    Client::request_over(daemon.dial(), &connect);
    let refusals = || ask(&daemon, "tom", "GET drops", Value::Null, 200)["total"].take();
    Wait::seconds(10).until("the refusal", || refusals() == 1);
    reload(&TOKENS.replacen("acme", "other", 1));
    ask(&daemon, "ada", "DELETE tenants/acme", Value::Null, 200);
    reload(TOKENS);
    assert_eq!(refusals(), 0);
    ask(&daemon, "tom", "GET settings", Value::Null, 403);
    assert_eq!(trail(&daemon, "tom", "", "request"), ["GET settings"]);
    assert_eq!(trail(&daemon, "ada", "tenant=acme", "request").len(), 2);
}
