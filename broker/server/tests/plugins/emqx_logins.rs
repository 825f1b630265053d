//! Login services and tokens that were made for EMQX.

use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use dunlin_codec::{Connect, Qos, ReasonCode, Version};
use dunlin_testkit::http::{HttpServer, ServerAction, response};
use dunlin_testkit::{Client, Daemon, LISTENER};
use serde_json::{Value, json};

use crate::{KEY, outcome, plugin, token};

/// Returns EMQX's fields for a user.
fn fields(user: &str) -> Value {
    match user {
        "admin" => json!({"is_superuser": true, "acl": []}),
        "limited" => {
            json!({"acl": [{"permission": "allow", "action": "all", "topic": "a", "qos": [1]}]})
        }
        _ => json!({"client_attrs": {"site": "north"}, "acl": [
            {"permission": "allow", "action": "publish", "topic": "north/config/${clientid}"},
            {"permission": "deny", "action": "publish", "topic": "north/config/#"},
            {"permission": "deny", "action": "subscribe", "topic": "eq north/secret"},
            {"permission": "allow", "action": "all", "topic": "${client_attrs.site}/#", "qos": [0, 1, 2]},
            {"permission": "deny", "action": "all", "topic": "#"},
        ]}),
    }
}

fn log_in(daemon: &Daemon, user: &str, password: &str) -> (Client, ReasonCode) {
    daemon.ask(&Connect {
        version: Version::Mqtt5,
        client_id: user,
        clean_start: true,
        username: Some(user),
        password: Some(password.as_bytes()),
        ..Connect::default()
    })
}

/// Checks the access of the users in [`fields`].
fn check_access(daemon: &mut Daemon, password: impl Fn(&str) -> String) {
    let (mut pump, reason) = log_in(daemon, "pump", &password("pump"));
    assert_eq!(reason, ReasonCode::Success);
    for (topic, expected) in [
        ("north/config/pump", ReasonCode::NoMatchingSubscribers),
        ("north/config/lamp", ReasonCode::NotAuthorized),
        ("north/secret", ReasonCode::NoMatchingSubscribers),
        ("south/state", ReasonCode::NotAuthorized),
    ] {
        assert_eq!(outcome(&mut pump, topic), expected, "{topic}");
    }
    pump.subscribe("#", Qos::AtMostOnce);
    let (mut admin, reason) = log_in(daemon, "admin", &password("admin"));
    assert_eq!(reason, ReasonCode::Success);
    for topic in ["north/secret", "south/state", "north/config/lamp"] {
        assert_ne!(outcome(&mut admin, topic), ReasonCode::NotAuthorized);
    }
    pump.expect_message("north/config/lamp", b"x");
    pump.ping();

    let (_, reason) = log_in(daemon, "limited", &password("limited"));
    assert_eq!(reason, ReasonCode::ServerUnavailable);
    let line = daemon.expect_log("remove `qos`");
    assert!(line.contains("rule 1"), "{line}");
}

#[test]
fn a_login_service_for_emqx_restricts_its_clients() {
    let server = HttpServer::start(|request| {
        let (_, query) = request.head.split_once("?user=").expect("a query");
        let user = query.split(' ').next().expect("a user");
        let mut answer = fields(user);
        answer["result"] = json!("allow");
        if user == "brief" {
            let now = SystemTime::now().duration_since(UNIX_EPOCH);
            answer["expire_at"] = json!(now.expect("a time after 1970").as_secs() + 4);
        }
        ServerAction::Send(response("200 OK", "", answer.to_string()))
    });
    let origin = format!("http://{}", server.address);
    let settings = format!(
        "grants.http = ['{origin}']\n\
         config = {{ url = '{origin}/login', responses = 'emqx', body.query.user = '%{{username}}' }}"
    );
    let mut daemon = Daemon::start(&format!("{LISTENER}{}", plugin("auth-http", &settings)));
    check_access(&mut daemon, |_| "secret".into());
    let (mut brief, reason) = log_in(&daemon, "brief", "secret");
    assert_eq!(reason, ReasonCode::Success);
    brief.expect_end(ReasonCode::NotAuthorized);
}

#[test]
fn tokens_for_emqx_restrict_their_clients() {
    let secret = BASE64_STANDARD.encode(KEY);
    let settings = format!(
        "grants.crypto = true\nkey_sets = [{{ name = 'main', secret = '{secret}', base64 = true }}]\n\
         config = {{ key_set = 'main', keep_username = true }}"
    );
    let mut daemon = Daemon::start(&format!("{LISTENER}{}", plugin("auth-jwt", &settings)));
    check_access(&mut daemon, |user| {
        let mut claims = fields(user);
        claims["exp"] = json!(4_102_444_800_u64);
        token(&claims.to_string())
    });
}

#[test]
fn rules_for_emqx_apply_below_a_mount_point() {
    let settings = format!(
        "grants.crypto = true\nkey_sets = [{{ name = 'main', secret = '{KEY}' }}]\n\
         config = {{ key_set = 'main', keep_username = true }}"
    );
    let plugin = plugin("auth-jwt", &settings);
    let listener = "[[listeners]]\naddress = '127.0.0.1:0'\nmount_point = 'site/'\n";
    let mut daemon = Daemon::start(&format!("{listener}{plugin}"));
    check_access(&mut daemon, |user| {
        let mut claims = fields(user);
        claims["exp"] = json!(4_102_444_800_u64);
        token(&claims.to_string())
    });
}
