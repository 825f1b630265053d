//! Shadow plugins, which run beside an active plugin without deciding.

use dunlin_codec::{Connect, ReasonCode, Version};
use dunlin_testkit::{Daemon, LISTENER, Wait};
use serde_json::Value;

use crate::tool::dunlin;
use crate::{KEY, dist, outcome, plugin, subscribed, token};

const ALLOWED: ReasonCode = ReasonCode::NoMatchingSubscribers;

/// Runs `dunlin plugin`, and returns whether it has succeeded and its output.
fn run(daemon: &Daemon, arguments: &[&str]) -> (bool, String) {
    let admin = daemon.admin().to_string();
    let arguments = [&["plugin"], arguments, &["--admin", &admin]].concat();
    dunlin(&arguments, &daemon.file(""))
}

/// Waits until `dunlin plugin shadows` prints a text, and returns its output with single spaces.
fn expect_listed(daemon: &Daemon, expected: &str) -> String {
    let list = || Vec::from_iter(run(daemon, &["shadows"]).1.split_whitespace()).join(" ");
    Wait::seconds(20).matching(list, |text| text.contains(expected))
}

fn reload(daemon: &Daemon, configuration: &str) -> (u16, String) {
    daemon.configure(configuration);
    daemon.http("POST", "/api/v1/reload", "")
}

#[test]
fn a_deployed_shadow_decides_nothing_until_it_replaces_the_active_plugin() {
    let daemon = Daemon::start(LISTENER);
    let file = dist("acl-pattern").display().to_string();
    let deploy = |more: &[&str]| {
        run(
            &daemon,
            &[&["deploy", &file, "--name", "acl"], more].concat(),
        )
    };
    let old = r#"config.rules=[{topic="old"}, {topic="both/#"}, {topic="wide/#"}]"#;
    let new = r#"config.rules=[{topic="new"}, {topic="both/#"}, {topic="wide/a"}]"#;
    let (is_deployed, text) = deploy(&["--shadow", new]);
    assert!(
        !is_deployed && text.contains("compared with an active plugin"),
        "{text}"
    );
    let (is_deployed, text) = deploy(&[old, "config.otherwise=deny"]);
    assert!(is_deployed, "{text}");
    let mut pump = daemon.client("pump");
    assert_eq!(outcome(&mut pump, "old"), ALLOWED);

    let (is_deployed, text) = deploy(&["--shadow", new]);
    assert!(is_deployed, "{text}");
    for topic in ["old", "both/a", "wide/a", "wide/b"] {
        assert_eq!(outcome(&mut pump, topic), ALLOWED);
    }
    assert_eq!(outcome(&mut pump, "new"), ReasonCode::NotAuthorized);
    let mut lamp = daemon.client("lamp");
    assert_eq!(subscribed(&mut lamp, "old"), ReasonCode::GrantedQos1);
    assert_eq!(outcome(&mut pump, "old"), ReasonCode::Success);
    lamp.expect_message("old", b"x");
    let text = expect_listed(&daemon, "lamp - receive old");
    for row in [
        "acl-shadow shadows acl on 1 node",
        "lamp - subscribe old 1 allow deny",
        "pump - publish old 1 allow deny",
        "pump - publish new",
        "pump - publish wide/# 1 allow may depend on the topic",
    ] {
        assert!(text.contains(row), "{row}: {text}");
    }
    assert!(!text.contains("both"), "{text}");

    assert!(deploy(&["--shadow", "--dry-run", old]).0);
    expect_listed(&daemon, "lamp - subscribe old");
    assert!(deploy(&[new]).0);
    expect_listed(&daemon, "No shadow plugin");
    assert_eq!(outcome(&mut pump, "new"), ALLOWED);
    assert_eq!(daemon.metric("connections_closed_total"), 0);
}

#[test]
fn an_auth_shadow_reports_logins_and_grants_without_credentials() {
    let jwt = |name: &str, more: &str| {
        format!(
            "[[plugins]]\nname = {name:?}\npath = \"builtin:auth-jwt\"\ngrants.crypto = true\n\
             key_sets = [{{ name = \"main\", secret = {KEY:?} }}]\nconfig.key_set = \"main\"\n{more}\n"
        )
    };
    let active = format!(
        "{LISTENER}{}",
        jwt("auth", "config.token_from = [\"password\", \"username\"]")
    );
    let shadowed = active.clone() + &jwt("next", "shadows = \"auth\"\nconfig.username = \"name\"");
    let daemon = Daemon::start(&active);
    let connect = |client_id: &str, username: &str, password: Option<&str>| {
        daemon.ask(&Connect {
            version: Version::Mqtt5,
            client_id,
            clean_start: true,
            username: Some(username),
            password: password.map(str::as_bytes),
            ..Connect::default()
        })
    };
    let login = |client_id: &str, claims: &str| {
        let token = token(&format!(r#"{{{claims},"exp":4102444800}}"#));
        connect(client_id, "token", Some(&token))
    };
    let (mut early, _) = login("early", r#""sub":"ada""#);
    assert_eq!(reload(&daemon, &shadowed).0, 200);
    for (client_id, claims, is_accepted) in [
        ("same", r#""sub":"ada","name":"ada""#, true),
        ("renamed", r#""sub":"ada","name":"bob""#, true),
        ("old", r#""sub":"ada""#, true),
        ("old", r#""sub":"ada""#, true),
        ("new", r#""name":"bob""#, false),
    ] {
        assert_eq!(
            login(client_id, claims).1 == ReasonCode::Success,
            is_accepted,
            "{client_id}"
        );
    }
    connect("expired", &token(r#"{"sub":"ada","exp":1}"#), None);
    let text = expect_listed(&daemon, "6 compared, 5 different, 0 skipped");
    let rows = "old ada connect - 2 allow deny \
                expired - connect - 1 deny no decision \
                new bob connect - 1 deny allow \
                renamed ada connect - 1 allow (user ada) allow (user bob)";
    assert!(text.ends_with(rows), "{text}");

    let results = || {
        let body = daemon.http("GET", "/api/v1/plugins/shadows", "").1;
        assert!(!body.contains("eyJ"), "a token: {body}");
        serde_json::from_str::<Value>(&body).expect("JSON")["shadows"][0].clone()
    };
    let before = results();
    let other_class = plugin("acl-pattern", "shadows = \"auth\"\nconfig.rules = []");
    let (_, error) = reload(&daemon, &(active.clone() + &other_class));
    assert!(error.contains("both must be auth plugins"), "{error}");
    assert_eq!(
        reload(&daemon, &format!("{shadowed}[limits]\nconnections = 99\n")).0,
        200
    );
    assert_eq!(results(), before);
    assert_eq!(
        daemon.http("POST", "/api/v1/plugins/auth/reload", "").0,
        204
    );
    assert_eq!(results()["compared"], 0);
    assert_eq!(reload(&daemon, &active).0, 200);
    assert_eq!(results(), Value::Null);
    assert_eq!(outcome(&mut early, "t"), ALLOWED);
}
