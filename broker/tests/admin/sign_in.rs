//! Sign-in with OpenID Connect. The tests of the dashboard use a real provider.

use std::process::Command;

use dunlin_testkit::oidc::{Provider, bearer, finish, me, sign_out, start};
use dunlin_testkit::settings::{expect_error, expect_output};
use dunlin_testkit::tls::Authority;
use dunlin_testkit::{Daemon, Events, Program, Wait, binary};
use serde_json::json;

pub fn broker_with_provider() -> (Daemon, Provider) {
    let daemon = Daemon::with("");
    let provider = Provider::start(None);
    let output = expect_output(&daemon, &provider.set_up_command(), "require a token");
    assert!(!output.contains("hidden"), "{output}");
    (daemon, provider)
}

#[test]
fn a_sign_in_survives_a_restart_and_ends_with_the_sign_out() {
    let (mut daemon, provider) = broker_with_provider();
    let token = provider.sign_in(&daemon, &daemon);
    let other = provider.sign_in(&daemon, &daemon);
    daemon.crash();
    daemon.start_again();
    let expected =
        json!({ "name": "ada", "role": "operate", "tenant": null, "can_sign_out": true });
    let (status, mut caller) = me(&daemon, &token);
    let fields = caller.as_object_mut().expect("an object");
    let operations = fields.remove("operations").expect("operations");
    assert_eq!((status, caller), (200, expected));
    let endpoint = json!({ "method": "POST", "path": "sign-out" });
    assert_eq!(operations["sign_out"], endpoint);
    let stored = std::fs::read_to_string(daemon.file("dunlin-data/access.json")).expect("a file");
    assert!(!stored.contains(&token));

    let events = Events::open_with(&daemon, "events", &bearer(&token));
    assert_eq!(sign_out(&daemon, &token), 200);
    events.expect_end();
    assert_eq!(me(&daemon, &token).0, 401);
    assert_eq!(me(&daemon, &other).0, 200);

    expect_output(&daemon, "sign-ins list", "ada");
    expect_output(&daemon, "sign-ins delete ada", "Signed out ada");
    assert_eq!(me(&daemon, &other).0, 401);
    expect_error(&daemon, "sign-ins delete ada", "nobody");
}

#[test]
fn expired_tokens_and_a_wrong_issuer_audience_state_or_nonce_are_refused() {
    let (daemon, provider) = broker_with_provider();
    let expect_refusal = |body, status, reason| {
        let (actual, answer) = finish(&daemon, &body);
        assert!(
            actual == status && answer.to_string().contains(reason),
            "{reason}: {actual} {answer}"
        );
    };
    for (claims, status, reason) in [
        (json!({ "exp": 1_000_000_000 }), 401, "expired"),
        (json!({ "iss": "https://other.example" }), 401, "issuer"),
        (json!({ "aud": "other" }), 401, "audience"),
        (
            json!({ "aud": ["other", "dunlin"], "azp": "other" }),
            401,
            "authorized party",
        ),
        (json!({ "nonce": "other" }), 401, "nonce"),
        (json!({ "nonce": null }), 401, "nonce"),
        (json!({ "sub": "8" }), 401, "subject"),
        (json!({ "groups": ["guests"] }), 403, "has no role"),
    ] {
        expect_refusal(provider.authorize(&daemon, &claims), status, reason);
    }
    let other = provider.authorize(&daemon, &json!({}));
    for (field, value, reason) in [
        ("state", &other["state"], "state"),
        ("code", &other["code"], "nonce"),
        ("iss", &json!("other"), "issuer"),
    ] {
        let mut body = provider.authorize(&daemon, &json!({}));
        body[field] = value.clone();
        expect_refusal(body, 401, reason);
    }
    let forged = Provider::start(None).authorize(&daemon, &json!({ "iss": provider.issuer }));
    expect_refusal(forged, 401, "signature");
    expect_output(&daemon, "sign-ins list", "Nobody");
    expect_output(&daemon, "audit", "sign-in/finish");
}

#[test]
fn the_api_accepts_only_access_tokens_for_its_audience() {
    let (daemon, provider) = broker_with_provider();
    let token = provider.token(&json!({ "aud": "api" }));
    assert_eq!(me(&daemon, &token).0, 401);
    expect_output(&daemon, "config set admin.oidc.api_audience=api", "Saved");
    assert_eq!(me(&daemon, &token).1["role"], "operate");
    assert_eq!(sign_out(&daemon, &token), 409);
    for (claims, status) in [
        (json!({}), 401),
        (json!({ "aud": "api", "exp": 1_000_000_000 }), 401),
        (json!({ "aud": "api", "iss": "https://other.example" }), 401),
        (json!({ "aud": "api", "groups": [] }), 403),
    ] {
        assert_eq!(me(&daemon, &provider.token(&claims)).0, status, "{claims}");
    }

    let with_groups = |count| {
        let mut groups = vec!["/company/departments/engineering/team-1"; count];
        groups.push("ops");
        provider.token(&json!({ "aud": "api", "groups": groups }))
    };
    assert_eq!(me(&daemon, &with_groups(300)).0, 200);
    let token = with_groups(1_200);
    let (status, answer) = me(&daemon, &token);
    let size = format!("has {} bytes", token.len());
    assert!(
        status == 401 && answer.to_string().contains(&size),
        "{answer}"
    );
}

#[test]
fn tokens_keep_working_and_follow_the_settings_while_the_provider_is_down() {
    let (daemon, provider) = broker_with_provider();
    expect_output(&daemon, "config set admin.oidc.api_audience=api", "Saved");
    let tokens = [
        provider.sign_in(&daemon, &daemon),
        provider.token(&json!({ "aud": "api" })),
    ];
    let streams = tokens
        .each_ref()
        .map(|token| Events::open_with(&daemon, "events", &bearer(token)));
    drop(provider);
    Wait::seconds(20).until("new sign-ins fail", || start(&daemon).0 == 503);

    expect_output(
        &daemon,
        "config set admin.oidc.roles.0.tenant=acme",
        "unknown tenant",
    );
    streams.into_iter().for_each(Events::expect_end);
    assert!(tokens.iter().all(|token| me(&daemon, token).0 == 401));
    expect_output(&daemon, "config set tenants.acme.name=acme", "Saved");
    assert!(
        tokens
            .iter()
            .all(|token| me(&daemon, token).1["tenant"] == "acme")
    );
    expect_output(
        &daemon,
        "config set admin.oidc.roles.0.value=contractors admin.oidc.roles.1.value=ops",
        "Saved",
    );
    assert_eq!(me(&daemon, &tokens[0]).0, 401);
}

#[test]
fn a_sign_in_stays_ended_when_its_role_returns() {
    let (daemon, provider) = broker_with_provider();
    let token = provider.sign_in(&daemon, &daemon);
    expect_output(
        &daemon,
        "config set admin.oidc.roles.0.value=other",
        "Saved",
    );
    expect_output(&daemon, "config set admin.oidc.roles.0.value=ops", "Saved");
    assert_eq!(me(&daemon, &token).0, 401);
    assert_eq!(me(&daemon, &provider.sign_in(&daemon, &daemon)).0, 200);
}

#[test]
fn a_sign_in_expires_with_its_open_streams() {
    let (daemon, provider) = broker_with_provider();
    let token = provider.sign_in(&daemon, &daemon);
    let events = Events::open_with(&daemon, "events", &bearer(&token));
    expect_output(
        &daemon,
        "config set admin.oidc.session_lifetime=2s",
        "Saved",
    );
    events.expect_end();
    expect_error(
        &daemon,
        &format!("status --admin-token {token}"),
        "has expired",
    );
    expect_output(
        &daemon,
        "config set admin.oidc.session_lifetime=8h",
        "Saved",
    );
    assert_eq!(me(&daemon, &token).0, 401);
}

#[test]
fn a_provider_needs_an_allowed_host_and_a_trusted_certificate() {
    let authority = Authority::new("company");
    let provider = Provider::start(Some(authority.issue(&["127.0.0.1"]).server(None)));
    let daemon = Daemon::with("managed.hosts = ['127.0.0.1']\n");
    expect_output(&daemon, &provider.set_up_command(), "Saved");
    expect_error(
        &daemon,
        "config set admin.oidc.issuer=https://id.example",
        "managed.hosts",
    );
    assert_eq!(start(&daemon).0, 503);
    daemon.write("ca.pem", &authority.pem());
    expect_output(
        &daemon,
        "config set admin.oidc.authorities=[\"upload:ca.pem\"]",
        "Saved",
    );
    assert_eq!(me(&daemon, &provider.sign_in(&daemon, &daemon)).0, 200);
}

#[test]
fn a_backup_contains_no_sign_ins() {
    let (mut daemon, provider) = broker_with_provider();
    let token = provider.sign_in(&daemon, &daemon);
    expect_output(&daemon, "backup saved", "Saved");
    daemon.crash();
    let arguments = ["restore", "saved", "--replace", "--data-dir", "dunlin-data"];
    Program::start(
        Command::new(binary())
            .current_dir(daemon.file(""))
            .args(arguments),
    )
    .succeed();
    daemon.start_again();
    assert_eq!(me(&daemon, &token).0, 401);
    assert_eq!(me(&daemon, &provider.sign_in(&daemon, &daemon)).0, 200);
}
