use std::time::Duration;

use dunlin_sdk::{cases, mock};

use super::*;

/// Secret for signing the tokens in the recorded cases.
const SECRET: &str = "only for tests, and 32 bytes long";

fn plugin(more: &str) -> AuthJwt {
    mock::keys("main", SECRET);
    let config = format!(r#"{{"key_set": "main" {more}}}"#);
    cases::configure(&config).unwrap()
}

fn granted(outcome: Outcome) -> Grant {
    match outcome {
        Outcome::Granted(grant) => grant,
        other => panic!("not granted: {other:?}"),
    }
}

#[test]
fn recorded_cases_pass() {
    mock::keys("main", SECRET);
    let config = include_str!("../config.json");
    cases::auth::<AuthJwt>(config, include_str!("../cases.jsonl"));
}

#[test]
fn grant_expires_with_its_token() {
    let mut plugin = plugin("");
    mock::time(Duration::from_secs(1000));
    let token = mock::sign("main", r#"{"sub": "pump", "exp": 1060}"#);
    let request = Request::new("c").login("x", token);
    assert_eq!(granted(plugin.authenticate(&request)).expires_in, Some(60));
    mock::pass(Duration::from_secs(60));
    let denied = Outcome::Denied(Denial::BadCredentials);
    assert_eq!(plugin.authenticate(&request), denied);
}

#[test]
fn grant_duration_is_limited_by_configuration() {
    let mut plugin = plugin(r#", "longest": 10"#);
    mock::time(Duration::from_secs(1000));
    for (claims, expected) in [
        (r#"{"sub": "pump"}"#, 10),
        (r#"{"sub": "pump", "exp": 1060}"#, 10),
        (r#"{"sub": "pump", "exp": 1005.5}"#, 5),
    ] {
        let request = Request::new("c").login("x", mock::sign("main", claims));
        let grant = granted(plugin.authenticate(&request));
        assert_eq!(grant.expires_in, Some(expected), "{claims}");
    }
}

#[test]
fn required_claims_must_match_the_client() {
    let mut plugin = plugin(r#", "same": {"client_id": "device", "username": "sub"}"#);
    let token = mock::sign("main", r#"{"sub": "alice", "device": "d1"}"#);
    for (client_id, username, expected) in [
        ("d1", "alice", true),
        ("d2", "alice", false),
        ("d1", "bob", false),
    ] {
        let request = Request::new(client_id).login(username, token.clone());
        let outcome = plugin.authenticate(&request);
        assert_eq!(
            matches!(outcome, Outcome::Granted(_)),
            expected,
            "{client_id} {username}"
        );
    }
    let request = Request::new("d1").property("token", token);
    assert_eq!(
        plugin.authenticate(&request),
        Outcome::Next,
        "not in the password"
    );
}

#[test]
fn causes_that_the_broker_cannot_name_are_logged() {
    let mut plugin = plugin(r#", "same": {"client_id": "device"}, "refused": "next""#);
    mock::time(Duration::from_secs(1000));
    for (claims, cause) in [
        (r#"{"device": "d2"}"#, "claim device"),
        (r#"{"exp": 1}"#, "Expired"),
    ] {
        plugin.authenticate(&Request::new("d1").login("x", mock::sign("main", claims)));
        let (level, line) = mock::lines().pop().unwrap();
        assert_eq!(level, log::Level::Info);
        assert!(line.contains("client d1") && line.contains(cause), "{line}");
    }
}

#[test]
fn token_without_username_is_rejected() {
    let mut plugin = plugin("");
    for claims in [
        "{}",
        r#"{"sub": ""}"#,
        r#"{"sub": 7}"#,
        r#"{"sub": "a\u0000"}"#,
    ] {
        let request = Request::new("c").login("x", mock::sign("main", claims));
        let outcome = plugin.authenticate(&request);
        assert_eq!(outcome, Outcome::Denied(Denial::BadCredentials), "{claims}");
    }
}

#[test]
fn missing_keys_are_reported_as_unavailable() {
    mock::tokens(|_, _| Err(TokenError::Unavailable("no keys".into())));
    let mut plugin: AuthJwt = cases::configure(r#"{"key_set": "main"}"#).unwrap();
    let outcome = plugin.authenticate(&Request::new("c").login("x", "eyJ.e.s"));
    assert_eq!(outcome, unavailable("no keys"));
}

#[test]
fn rejected_token_can_pass_to_next_authenticator() {
    let mut plugin = plugin(r#", "refused": "next""#);
    let outcome = plugin.authenticate(&Request::new("c").login("x", "eyJ.e.s"));
    assert_eq!(outcome, Outcome::Next);
}

#[test]
fn invalid_rule_is_an_error() {
    let mut plugin = plugin(r#", "rules": {"claim": "acl"}"#);
    let token = mock::sign(
        "main",
        r##"{"sub": "a", "acl": {"all": ["#"], "denied": ["a"]}}"##,
    );
    let outcome = plugin.authenticate(&Request::new("c").login("x", token));
    assert!(
        matches!(outcome, Outcome::Denied(Denial::Unavailable(_))),
        "{outcome:?}"
    );
}

fn log_in(plugin: &mut AuthJwt, claims: &str) -> Outcome {
    plugin.authenticate(&Request::new("c").login("alice", mock::sign("main", claims)))
}

#[test]
fn claims_for_emqx_become_rules_and_attributes() {
    let mut plugin = plugin(r#", "emqx": {"acl_name": "mqtt", "tenant_attribute": "tns"}"#);
    let claims =
        r#"{"sub": "a", "client_attrs": {"tns": "t"}, "mqtt": {"pub": ["up/${username}"]}}"#;
    let mut expected = Grant::to("a").rule("write", "up/%u");
    expected.attributes = vec![("tns".into(), "t".into()), ("tenant".into(), "t".into())];
    let marker = dunlin_emqx_logins::RELATIVE_RULES;
    expected.attributes.push((marker.into(), String::new()));
    assert_eq!(granted(log_in(&mut plugin, claims)), expected);
    let superuser = r#"{"sub": "a", "is_superuser": true, "mqtt": []}"#;
    assert_eq!(granted(log_in(&mut plugin, superuser)), Grant::to("a"));
}

#[test]
fn configured_rules_replace_those_for_emqx_with_one_warning() {
    let mut plugin = plugin(r#", "rules": {"templates": [{"permission": "read", "filter": "a"}]}"#);
    for _ in 0..2 {
        let outcome = log_in(
            &mut plugin,
            r#"{"sub": "a", "is_superuser": true, "acl": []}"#,
        );
        assert_eq!(granted(outcome), Grant::to("a").rule("read", "a"));
    }
    let lines = mock::lines();
    assert!(
        matches!(&*lines, [(_, line)] if line.contains("remove `rules`")),
        "{lines:?}"
    );
}

#[test]
fn tokens_without_a_subject_need_a_setting() {
    let mut keeping = plugin(r#", "keep_username": true"#);
    assert_eq!(granted(log_in(&mut keeping, "{}")), Grant::to("alice"));
    let mut anonymous = plugin(r#", "username": """#);
    assert_eq!(granted(log_in(&mut anonymous, "{}")), Grant::anonymous());
}

#[test]
fn claims_must_have_their_required_values() {
    let mut plugin = plugin(r#", "require": {"env": "prod", "sub": "%{username}:%{client_id}"}"#);
    let valid = log_in(&mut plugin, r#"{"env": "prod", "sub": "alice:c"}"#);
    assert_eq!(granted(valid), Grant::to("alice:c"));
    for claims in [
        r#"{"sub": "alice:c"}"#,
        r#"{"env": "prod", "sub": "alice:d"}"#,
    ] {
        let denied = Outcome::Denied(Denial::BadCredentials);
        assert_eq!(log_in(&mut plugin, claims), denied, "{claims}");
    }
}

#[test]
fn contradictory_settings_are_explained() {
    for (more, expected) in [
        (
            r#""keep_username": true, "token_from": ["username"]"#,
            "visible",
        ),
        (r#""require": {"a": "${clientid}"}"#, "use %{client_id}"),
        (r#""require": {"a": "%{password}"}"#, "use %{client_id}"),
    ] {
        let config = format!(r#"{{"key_set": "main", {more}}}"#);
        let error = cases::configure::<AuthJwt>(&config).err().unwrap();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn ordered_rules_of_a_token_cannot_override_denials_in_templates() {
    let claims = r#"{"sub": "pump", "r": [
        {"permission": "deny", "filter": "$ordered/read"}, {"permission": "read", "filter": "a/+"}]}"#;
    let mut plain = plugin(r#", "rules": {"claim": "r"}"#);
    assert!(granted(log_in(&mut plain, claims)).rules.is_some());
    let mut denying = plugin(
        r#", "rules": {"claim": "r", "templates": [{"permission": "deny", "filter": "a/b"}]}"#,
    );
    let outcome = log_in(&mut denying, claims);
    assert!(matches!(outcome, Outcome::Denied(Denial::Unavailable(_))));
}

#[test]
fn an_unusable_tenant_claim_becomes_a_tenant_that_the_broker_refuses() {
    let mut plugin = plugin(r#", "attributes": {"tenant": "org"}"#);
    assert_eq!(
        granted(log_in(&mut plugin, r#"{"sub": "a"}"#)),
        Grant::to("a")
    );
    for value in ["null", "[]", r#"{"id": "acme"}"#] {
        let outcome = log_in(&mut plugin, &format!(r#"{{"sub": "a", "org": {value}}}"#));
        assert_eq!(
            granted(outcome),
            Grant::to("a").attribute("tenant", ""),
            "{value}"
        );
    }
}
