//! Tokens that are created through the API, have a scope or expire, and tokens that are stored as hashes or in files.

use std::fs;
use std::io::{Read, Write};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use dunlin_codec::Qos;
use dunlin_testkit::managed::{delete, get, request, succeed};
use dunlin_testkit::settings::{expect_error, expect_output, run};
use dunlin_testkit::{Daemon, Events, LISTENER, dial};
use serde_json::{Value, json};

use crate::sign_in::broker_with_provider;

const TENANTS: &str = "tenants = [{ name = 'acme' }, { name = 'acme2' }]\n";

fn header(token: &str) -> String {
    format!("Authorization: Bearer {token}\r\n")
}

fn send(broker: &Daemon, token: &str, request: &str, body: &Value) -> (u16, Value) {
    let (method, path) = request.split_once(' ').expect("a method and a path");
    let headers = header(token) + "Content-Type: application/json\r\n";
    let path = format!("/api/v1/{path}");
    let (status, _, text) = broker.http_with(method, &path, &headers, &body.to_string());
    (status, serde_json::from_str(&text).unwrap_or_default())
}

fn status(broker: &Daemon, token: &str, request: &str) -> u16 {
    send(broker, token, request, &Value::Null).0
}

fn create(broker: &Daemon, body: &Value) -> String {
    let created = succeed(broker, "POST", "tokens", body);
    created["token"].as_str().expect("a token").into()
}

fn in_seconds(seconds: u64) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    (now.expect("after 1970").as_secs() + seconds) * 1000
}

/// Checks that no response, log line, backup or file of the catalog contains the token.
fn expect_hidden(broker: &Daemon, token: &str) {
    for path in ["tokens", "audit", "config", "settings", "settings/history"] {
        assert!(!get(broker, path).to_string().contains(token), "{path}");
    }
    assert!(!broker.has_logged(token));
    run(broker, "backup tokens.backup").succeed();
    for name in [
        "tokens.backup",
        "dunlin-data/access.json",
        "dunlin-data/access.log",
    ] {
        let content = fs::read(broker.file(name)).unwrap_or_default();
        assert!(!String::from_utf8_lossy(&content).contains(token), "{name}");
    }
}

#[test]
fn the_list_says_which_tokens_have_expired_and_why_none_can_be_created() {
    let broker = Daemon::with(
        "store = 'memory'\nadmin.address = '127.0.0.1:0'\nadmin.tokens = [\
         { name = 'new', token = 'new-0123456789abcdef', role = 'admin' }, \
         { name = 'old', token = 'old-0123456789abcdef', role = 'read', expires_at = '2020-01-01' }]\n",
    );
    let (_, listed) = send(&broker, "new-0123456789abcdef", "GET tokens", &Value::Null);
    assert!(listed["cannot_create"].is_string(), "{listed}");
    let tokens = listed["tokens"].as_array().expect("a list").iter();
    let expired = tokens.filter(|token| token["expired"] == true);
    assert_eq!(Vec::from_iter(expired.map(|token| &token["name"])), ["old"]);
}

#[test]
fn a_token_is_shown_once_survives_a_crash_and_can_be_revoked() {
    let mut broker = Daemon::with("");
    let line = "tokens add backend --role publish --topic a/# --expires 90d";
    let output = expect_output(&broker, line, "dunlin_");
    let token = output.lines().find(|line| line.starts_with("dunlin_"));
    let token = token.expect("a line with only the token");
    expect_error(&broker, line, "exists");
    expect_output(&broker, "tokens list", "a/#");
    expect_output(&broker, "audit", "backend");
    expect_hidden(&broker, token);

    broker.crash();
    broker.start_again();
    for (topic, expected) in [("a/1", 200), ("b/1", 403)] {
        let body = json!({ "topic": topic });
        assert_eq!(send(&broker, token, "POST publish", &body).0, expected);
    }
    expect_output(&broker, "tokens delete backend", "Revoked");
    let (status, answer) = send(&broker, token, "GET me", &Value::Null);
    assert!(
        status == 401 && answer.to_string().contains("revoked"),
        "{answer}"
    );
    expect_error(
        &broker,
        &format!("clients --admin-token {token}"),
        "revoked",
    );
    expect_error(&broker, "tokens delete admin", "no managed token");
}

#[test]
fn a_revocation_spares_another_token_of_the_same_name() {
    let broker = Daemon::with("");
    create(&broker, &json!({ "name": "backend", "role": "read" }));
    let listed = get(&broker, "tokens");
    let mut tokens = listed["tokens"].as_array().expect("a list").iter();
    let date = tokens
        .find_map(|token| token["created_at"].as_u64())
        .expect("a managed token");
    for (seen, expected) in [(date - 1, 409), (date, 200), (date, 404)] {
        let path = format!("tokens/backend?if_created_at={seen}");
        assert_eq!(request(&broker, "DELETE", &path, &Value::Null).0, expected);
    }
}

#[test]
fn filters_of_tokens_and_rules_that_look_like_typing_errors_get_a_warning() {
    let broker = Daemon::with("");
    let token = json!({ "name": "backend", "role": "publish", "topics": ["a/b, c/d"] });
    let rule = json!({ "clients": "all", "access": "read", "topic": "a/b, c/d" });
    for (path, body) in [("tokens", token), ("acl?confirm=true", rule)] {
        let created = succeed(&broker, "POST", path, &body);
        assert!(
            created["warnings"].to_string().contains("a comma"),
            "{path}"
        );
    }
}

#[test]
fn invalid_tokens_are_refused() {
    let broker = Daemon::with(TENANTS);
    for (expected, body) in [
        (400, json!({ "name": "a@acme", "role": "read" })),
        (400, json!({ "name": "a", "role": "emperor" })),
        (400, json!({ "name": "a", "role": "publish" })),
        (400, json!({ "name": "a", "role": "read", "topics": ["a"] })),
        (400, json!({ "name": "a", "role": "read", "expires_at": 1 })),
        (409, json!({ "name": "a", "role": "read", "tenant": "" })),
        (409, json!({ "name": "admin", "role": "read" })),
    ] {
        let (status, answer) = request(&broker, "POST", "tokens", &body);
        assert_eq!(status, expected, "{body}: {answer}");
    }
    // JSON Schema counts this number as an integer.
    create(
        &broker,
        &json!({ "name": "a", "role": "read", "expires_at": 4e12 }),
    );
}

#[test]
fn an_expiry_ends_streams() {
    let broker = Daemon::with("");
    let body = json!({ "name": "a", "role": "read", "expires_at": in_seconds(5) });
    let token = create(&broker, &body);
    Events::open_with(&broker, "trace?topic=a", &header(&token)).expect_end();
    let (status, answer) = send(&broker, &token, "GET me", &Value::Null);
    assert_eq!(status, 401);
    assert!(answer.to_string().contains("has expired"), "{answer}");
}

#[test]
fn a_revocation_ends_the_wait_for_a_reply() {
    let broker = Daemon::with("");
    let mut device = broker.client("device");
    device.subscribe("a", Qos::AtMostOnce);
    let body = json!({ "name": "a", "role": "publish", "topics": ["a"] });
    let token = create(&broker, &body);
    let body = r#"{"topic": "a", "payload": "x", "reply_timeout_ms": 30000}"#;
    let request = format!(
        "POST /api/v1/publish HTTP/1.1\r\nHost: localhost\r\n{}Content-Type: application/json\r\n\
         Content-Length: {}\r\n\r\n{body}",
        header(&token),
        body.len()
    );
    let mut stream = dial(broker.admin());
    stream.write_all(request.as_bytes()).expect("it reads");
    device.expect_message("a", b"x");
    delete(&broker, "tokens/a");
    let before_reply_timeout = Some(Duration::from_secs(20));
    stream
        .set_read_timeout(before_reply_timeout)
        .expect("a socket");
    let mut start = [0; 12];
    stream.read_exact(&mut start).expect("a response");
    assert_eq!(&start, b"HTTP/1.1 401");
}

#[test]
fn no_token_outlives_that_of_its_creator() {
    let broker = Daemon::with("");
    let end = in_seconds(3600);
    let body = json!({ "name": "ci", "role": "admin", "expires_at": end });
    let creator = create(&broker, &body);
    let later = json!({ "name": "a", "role": "read", "expires_at": end + 1 });
    assert_eq!(send(&broker, &creator, "POST tokens", &later).0, 403);
    let endless = json!({ "name": "a", "role": "read" });
    let (_, created) = send(&broker, &creator, "POST tokens", &endless);
    assert_eq!(created["expires_at"], end);
    let setting = json!({ "set": { "admin.tokens.b.token": "0123456789abcdef" } });
    assert_eq!(send(&broker, &creator, "POST settings", &setting).0, 403);
}

#[test]
fn a_token_outlives_the_sign_in_of_its_creator() {
    let (broker, provider) = broker_with_provider();
    expect_output(&broker, "config set admin.oidc.roles.0.role=admin", "Saved");
    let person = provider.sign_in(&broker, &broker);
    let endless = json!({ "name": "a", "role": "read" });
    let (status, created) = send(&broker, &person, "POST tokens", &endless);
    assert_eq!(status, 200, "{created}");
    assert_eq!(created["expires_at"], Value::Null);
}

#[test]
fn the_tokens_of_a_tenant_stay_within_it_and_end_with_it() {
    let broker = Daemon::with(TENANTS);
    let admin_of = |tenant| json!({ "name": "ops", "role": "admin", "tenant": tenant });
    let acme = create(&broker, &admin_of(Some("acme")));
    let others = [Some("acme2"), None].map(|tenant| create(&broker, &admin_of(tenant)));
    let foreign = json!({ "name": "a", "role": "read", "tenant": "acme2" });
    assert_eq!(send(&broker, &acme, "POST tokens", &foreign).0, 403);
    assert_eq!(status(&broker, &acme, "DELETE tokens/ops@acme2"), 404);

    let own = json!({ "name": "a", "role": "publish", "topics": ["#"] });
    let (_, created) = send(&broker, &acme, "POST tokens", &own);
    assert_eq!(created["name"], "a@acme");
    let (_, listed) = send(&broker, &acme, "GET tokens", &Value::Null);
    assert_eq!(listed["tokens"].as_array().map(Vec::len), Some(2));
    assert_eq!(listed["tokens"][0]["topics"], json!(["$tenant/acme/#"]));
    assert_eq!(listed["tokens"][0]["created_by"], "ops@acme");
    assert_eq!(listed["tokens"][1]["created_by"], "operator");

    let configure = |tenants: &str| {
        broker.configure(&format!("{tenants}{LISTENER}"));
        succeed(&broker, "POST", "reload", &Value::Null);
    };
    configure("tenants = [{ name = 'acme2' }]\n");
    delete(&broker, "tenants/acme");
    configure(TENANTS);
    assert_eq!(status(&broker, &acme, "GET me"), 401);
    for token in others {
        assert_eq!(status(&broker, &token, "GET me"), 200);
    }
}

#[test]
fn managed_settings_store_only_the_hash_and_can_be_applied_again() {
    let broker = Daemon::with("");
    let token = "hidden-0123456789abcdef";
    let apply = |token: &str| {
        let toml = format!("[[admin.tokens]]\nname = 'ci'\ntoken = '{token}'");
        succeed(&broker, "POST", "settings", &json!({ "toml": toml }))["version"].clone()
    };
    for written in [token, token, "(secret)"] {
        assert_eq!(apply(written), 1);
    }
    assert_eq!(status(&broker, token, "GET me"), 200);
    expect_hidden(&broker, token);
    assert_eq!(apply("another-0123456789abcdef"), 2);
    assert_eq!(status(&broker, token, "GET me"), 401);
}

#[test]
fn a_token_in_a_file_changes_with_a_reload() {
    let directory = tempfile::tempdir().expect("a directory");
    let [old, new] = ["old-0123456789abcdef", "new-0123456789abcdef"];
    fs::write(directory.path().join("token"), format!("{old}\n")).expect("a file");
    let settings = "admin.address = '127.0.0.1:0'\n\
                    admin.tokens = [{ name = 'a', token.from_file = '{dir}/token' }]\n";
    let broker = Daemon::prepared(directory, &format!("{settings}{LISTENER}"));
    assert_eq!(status(&broker, old, "GET me"), 200);

    broker.write("token", "short");
    expect_error(&broker, "reload", "is too short");
    create(&broker, &json!({ "name": "b", "role": "read" }));
    assert_eq!(status(&broker, "short", "GET me"), 401);
    assert_eq!(status(&broker, old, "GET me"), 200);

    broker.write("token", &format!("{new}\n{old}\n"));
    expect_error(&broker, "reload", "more than one line");
    let line = format!("clients --admin-token {old}\n{new}");
    expect_error(&broker, &line, "more than one line");

    broker.write("token", &format!(" {new} \t\n"));
    succeed(&broker, "POST", "reload", &Value::Null);
    assert_eq!(status(&broker, old, "GET me"), 401);
    assert_eq!(status(&broker, new, "GET me"), 200);
    expect_output(
        &broker,
        &format!("clients --admin-token \t{new}\t\n"),
        "CLIENT",
    );
    expect_hidden(&broker, new);
}
