use std::time::Duration;

use dunlin_sdk::{cases, mock};

use super::*;

#[test]
fn recorded_cases_pass() {
    let config = include_str!("../config.json");
    cases::auth::<AuthHttp>(config, include_str!("../cases.jsonl"));
}

#[test]
fn service_request_follows_configuration() {
    mock::http(|request| {
        assert_eq!(request.method, "POST");
        assert_eq!(request.url, "https://auth.example/mqtt");
        assert_eq!(request.body, br#"{"id":"c","user":"alice"}"#);
        let headers = [("content-type", "application/json"), ("x-key", "k")];
        assert_eq!(
            request.headers,
            headers.map(|(a, b)| (a.to_owned(), b.to_owned()))
        );
        assert_eq!(request.timeout_ms, 100);
        Ok(http::Response::new(200, ""))
    });
    let mut plugin: AuthHttp = cases::configure(
        r#"{"url": "https://auth.example/mqtt", "timeout_ms": 100, "headers": {"x-key": "k"},
            "body": {"json": {"id": "%{client_id}", "user": "%{username}"}}}"#,
    )
    .unwrap();
    let outcome = plugin.authenticate(&Request::new("c").login("alice", "x"));
    assert_eq!(outcome, Outcome::Granted(Grant::to("alice")));
}

#[test]
fn response_is_cached_per_credentials_until_it_expires() {
    mock::http(|_| Ok(http::Response::new(200, r#"{"ttl": 3600}"#)));
    let mut plugin: AuthHttp = cases::configure(
        r#"{"url": "https://auth.example/", "cache": {"granted": 60},
            "body": {"form": {"u": "%{username}", "p": "%{password}"}}}"#,
    )
    .unwrap();
    let mut ask = |password: &str| {
        plugin.authenticate(&Request::new("c").login("alice", password));
        (mock::counter("requests"), mock::counter("cache_hits"))
    };
    assert_eq!(ask("right"), (1, 0));
    assert_eq!(ask("right"), (1, 1));
    assert_eq!(ask("wrong"), (2, 1));
    mock::pass(Duration::from_secs(60));
    assert_eq!(ask("right"), (3, 1));
}

#[test]
fn invalid_configuration_is_explained() {
    let config = r#"{"url": "https://auth.example/", "body": {"json": "%{user}"}}"#;
    let Err(error) = cases::configure::<AuthHttp>(config) else {
        panic!("it is accepted");
    };
    assert!(error.contains("unknown placeholder %{user}"), "{error}");
}

#[test]
fn the_body_of_status_200_decides() {
    let mut plugin: AuthHttp = cases::configure(include_str!("../config.json")).unwrap();
    let mut ask = |body: &'static str| {
        mock::http(move |_| Ok(http::Response::new(200, body)));
        plugin.authenticate(&Request::new("c").login("alice", "x"))
    };
    for body in [
        r#"{"result": "allow"}"#,
        r#"{"result": "ok"}"#,
        r#"{"Ok": true, "Error": ""}"#,
        r#"{"error": null}"#,
        r#"{"error": 0}"#,
        "ok\n",
        "allow",
    ] {
        assert_eq!(ask(body), Outcome::Granted(Grant::to("alice")), "{body}");
    }
    for body in [r#"{"result": "ignore"}"#, r#"{"result": "next"}"#, "ignore"] {
        assert_eq!(ask(body), Outcome::Next, "{body}");
    }
    for body in [
        r#"{"result": "deny", "ok": true, "ttl": "none"}"#,
        r#"{"result": {"error": "not_allowed"}}"#,
        r#"{"result": "allow", "ok": false}"#,
        r#"{"Ok": false}"#,
        r#"{"error": "wrong password"}"#,
        r#"{"error": {"code": 401}}"#,
        r#"{"error": true}"#,
        "deny",
    ] {
        assert_eq!(ask(body), Outcome::Denied(Denial::BadCredentials), "{body}");
    }
    for body in [
        r#"{"result": "maybe"}"#,
        r#"{"result": null}"#,
        r#"{"result": false}"#,
        r#"{"result": {}}"#,
        r#"{"ok": "false"}"#,
        "result=deny",
        "false",
        "[]",
    ] {
        assert!(
            matches!(ask(body), Outcome::Denied(Denial::Unavailable(_))),
            "{body}"
        );
    }
}
