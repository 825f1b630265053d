use std::time::Duration;

use dunlin_emqx_logins::RELATIVE_RULES;
use dunlin_sdk::{Grant, auth::Certificate, cases, mock};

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
    mock::http(|_| {
        Ok(http::Response::new(
            200,
            r#"{"result": "allow", "ttl": 3600}"#,
        ))
    });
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
        r#"{"result": "allow", "error": null}"#,
        "",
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

#[test]
fn a_body_without_a_decision_admits_nobody() {
    let mut plugin = caching_plugin();
    for body in [
        "{}",
        r#"{"authenticated": false}"#,
        r#"{"allow": true}"#,
        r#"{"code": 401}"#,
        r#"{"error": null}"#,
        r#"{"error": 0}"#,
        r#"{"rules": []}"#,
        r#"{"attributes": {"site": "x"}}"#,
        "welcome",
    ] {
        mock::http(move |_| Ok(http::Response::new(200, body)));
        let outcome = plugin.authenticate(&Request::new("c").login("alice", "x"));
        let Outcome::Denied(Denial::Unavailable(reason)) = outcome else {
            panic!("{body}: {outcome:?}");
        };
        assert!(reason.contains(r#""result": "allow""#), "{reason}");
    }
}

/// Creates a plugin with a cache, whose requests contain only the user name.
fn caching_plugin() -> AuthHttp {
    let config = r#"{"url": "https://auth.example/", "cache": {"granted": 600}, "body": {"json": "%{username}"}}"#;
    cases::configure(config).unwrap()
}

#[test]
fn cache_does_not_outlive_expire_at() {
    mock::time(Duration::from_millis(1_000_500));
    mock::http(|_| {
        Ok(http::Response::new(
            200,
            r#"{"result": "allow", "expire_at": 1060, "ttl": 300}"#,
        ))
    });
    let mut plugin = caching_plugin();
    let mut ask = || plugin.authenticate(&Request::new("c").login("alice", "x"));
    assert_eq!(ask(), Outcome::Granted(Grant::to("alice").expires_in(59)));
    mock::pass(Duration::from_secs(50));
    assert_eq!(ask(), Outcome::Granted(Grant::to("alice").expires_in(9)));
    assert_eq!(mock::counter("requests"), 1);
    mock::pass(Duration::from_millis(9500));
    assert!(matches!(ask(), Outcome::Denied(_)));
}

#[test]
fn cache_does_not_pass_values_of_one_client_to_another() {
    let mut plugin = caching_plugin();
    mock::http(|_| {
        Ok(http::Response::new(
            200,
            r#"{"result": "allow", "acl": {"pub": ["${cert_common_name}"]}}"#,
        ))
    });
    for name in ["one", "two"] {
        let mut request = Request::new("c").login("alice", "x");
        request.certificate = Some(Certificate {
            common_name: Some(name.into()),
            ..Certificate::default()
        });
        let mut expected = Grant::to("alice").rule("write", name);
        expected.attributes = vec![(RELATIVE_RULES.into(), String::new())];
        assert_eq!(plugin.authenticate(&request), Outcome::Granted(expected));
    }
    mock::http(|_| {
        Ok(http::Response::new(
            200,
            r#"{"result": "allow", "clientid_override": "c"}"#,
        ))
    });
    let mut ask = |client_id| plugin.authenticate(&Request::new(client_id).login("bob", "x"));
    assert_eq!(ask("c"), Outcome::Granted(Grant::to("bob")));
    assert!(matches!(ask("d"), Outcome::Denied(_)));
}

#[test]
fn forms_need_a_result() {
    let mut plugin: AuthHttp = cases::configure(include_str!("../config.json")).unwrap();
    let mut ask = |body: &'static str| {
        mock::http(move |_| {
            let mut response = http::Response::new(200, body);
            response.headers = vec![("content-type".into(), form::CONTENT_TYPE.into())];
            Ok(response)
        });
        plugin.authenticate(&Request::new("c").login("alice", "x"))
    };
    let mut expected = Grant::to("alice");
    expected.attributes.push(("site".into(), "a b".into()));
    let allowed = ask("result=allow&is_superuser=false&client_attrs.site=a+b");
    assert_eq!(allowed, Outcome::Granted(expected));
    for body in ["result=deny", r#"{"result": "deny"}"#] {
        assert_eq!(ask(body), Outcome::Denied(Denial::BadCredentials));
    }
    assert!(matches!(
        ask("Forbidden"),
        Outcome::Denied(Denial::Unavailable(_))
    ));
}

#[test]
fn responses_can_have_the_meaning_of_emqx() {
    let config = r#"{"url": "https://auth.example/", "responses": "emqx", "body": {"query": {}}}"#;
    let mut plugin: AuthHttp = cases::configure(config).unwrap();
    let mut ask = |status, body: &'static str| {
        mock::http(move |_| Ok(http::Response::new(status, body)));
        plugin.authenticate(&Request::new("c").login("alice", "x"))
    };
    let granted = Outcome::Granted(Grant::to("alice"));
    assert_eq!(ask(204, ""), granted);
    assert_eq!(ask(200, r#"{"result": "allow"}"#), granted);
    let denied = ask(200, r#"{"result": "deny"}"#);
    assert_eq!(denied, Outcome::Denied(Denial::BadCredentials));
    for (status, body) in [
        (200, ""),
        (200, r#"{"is_superuser": true}"#),
        (200, r#"{"result": "ok"}"#),
        (201, r#"{"result": "allow"}"#),
        (403, ""),
    ] {
        assert_eq!(ask(status, body), Outcome::Next, "{status} {body}");
    }
    for (status, body) in [(500, ""), (200, "allow")] {
        assert!(matches!(
            ask(status, body),
            Outcome::Denied(Denial::Unavailable(_))
        ));
    }
}

#[test]
fn services_for_emqx_get_empty_strings_for_missing_values() {
    mock::http(|request| {
        assert_eq!(request.body, br#"["",""]"#);
        Ok(http::Response::new(204, ""))
    });
    let config = r#"{"url": "https://a/", "responses": "emqx", "body": {"json": ["%{username}", "%{password}"]}}"#;
    let mut plugin: AuthHttp = cases::configure(config).unwrap();
    plugin.authenticate(&Request::new("c"));
    assert_eq!(mock::counter("requests"), 1);
}

#[test]
fn placeholders_of_emqx_get_a_warning_with_their_right_form() {
    let config = r#"{"url": "https://a/?ip=${peerhost}", "headers": {"x-user": "%{username}"},
                     "body": {"json": ["${clientid}", "hidden${hidden}"]}}"#;
    cases::configure::<AuthHttp>(config).unwrap();
    let log = format!("{:?}", mock::lines());
    for part in ["`%{ip}`", "`%{client_id}`", "`%{NAME}`", "`headers`"] {
        assert!(log.contains(part), "{log}");
    }
    assert!(!log.contains("hidden"), "{log}");
}

#[test]
fn an_unusable_tenant_becomes_one_that_the_broker_refuses() {
    mock::http(|_| {
        Ok(http::Response::new(
            200,
            r#"{"result": "allow", "attributes": {"tenant": {}}}"#,
        ))
    });
    let outcome = caching_plugin().authenticate(&Request::new("c").login("alice", "x"));
    assert_eq!(
        outcome,
        Outcome::Granted(Grant::to("alice").attribute("tenant", ""))
    );
}

#[test]
fn attributes_cannot_make_a_superuser() {
    mock::http(|_| {
        Ok(http::Response::new(
            200,
            r#"{"result": "allow", "attributes": {"$superuser": true}}"#,
        ))
    });
    let outcome = caching_plugin().authenticate(&Request::new("c").login("alice", "x"));
    assert!(matches!(outcome, Outcome::Denied(Denial::Unavailable(_))));
}

#[test]
fn responses_that_may_come_from_a_proxy_are_not_cached() {
    let config =
        r#"{"url": "https://a/", "cache": {"refused": 60}, "body": {"json": "%{username}"}}"#;
    let mut plugin: AuthHttp = cases::configure(config).unwrap();
    for (status, requests) in [(404, 1), (404, 2), (204, 3), (204, 3)] {
        mock::http(move |_| Ok(http::Response::new(status, "")));
        let outcome = plugin.authenticate(&Request::new("c").login("alice", "x"));
        assert_eq!(
            (outcome, mock::counter("requests")),
            (Outcome::Next, requests)
        );
    }
}
