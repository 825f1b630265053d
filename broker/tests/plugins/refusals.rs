//! Log messages about refusals name the responsible plugin.

use dunlin_codec::{Connect, Qos, ReasonCode, Version};
use dunlin_testkit::{Daemon, Events, LISTENER};

use crate::{KEY, acl, outcome, plugin, subscribed, token};

#[test]
fn denied_requests_name_the_acl_plugin() {
    for (otherwise, cause) in [
        ("deny", "plugin acl-pattern denies it"),
        ("next", "no decision by plugin acl-pattern"),
    ] {
        let config = format!("config = {{ rules = [], otherwise = \"{otherwise}\" }}");
        let mut daemon = Daemon::start(&acl(&config));
        let mut client = daemon.client("c");
        let mut trace = Events::open(&daemon, "trace?client=c");
        let mut expect_note = |packets: [&str; 2]| {
            for name in packets {
                let packet = trace.next("packet");
                let note = packet["note"].as_str().unwrap_or_default();
                assert!(packet["packet"] == name && note.contains(cause), "{packet}");
            }
        };
        assert_eq!(outcome(&mut client, "t"), ReasonCode::NotAuthorized);
        expect_note(["PUBLISH", "PUBACK"]);
        let line = daemon.expect_log("publish denied");
        assert!(line.contains(cause), "{line}");
        for filter in ["t", "a/#"] {
            assert_eq!(subscribed(&mut client, filter), ReasonCode::NotAuthorized);
            expect_note(["SUBSCRIBE", "SUBACK"]);
            let line = daemon.expect_log("subscribe denied");
            assert!(line.contains(cause), "{line}");
        }
    }
}

#[test]
fn refused_logins_name_the_plugin_and_the_user() {
    let settings = format!(
        "grants = {{ crypto = true }}\nkey_sets = [{{ name = \"main\", secret = \"{KEY}\" }}]\n\
         config = {{ key_set = \"main\", rules = {{ templates = [{{ filter = \"own/#\", permission = \"write\" }}] }} }}"
    );
    let mut daemon = Daemon::start(&format!("{LISTENER}{}", plugin("auth-jwt", &settings)));
    let login = |daemon: &Daemon, user: &str, password: Option<&str>| {
        daemon.ask(&Connect {
            version: Version::Mqtt5,
            client_id: "c",
            clean_start: true,
            username: Some(user),
            password: password.map(str::as_bytes),
            ..Connect::default()
        })
    };
    let expired = token(r#"{"sub":"pump","exp":1}"#);
    // Long user names, and those without a password, may be tokens.
    for (user, password, is_logged) in [
        ("ada", Some(&*expired), true),
        (&*expired, Some("x"), false),
        ("short-secret", None, false),
    ] {
        assert_ne!(login(&daemon, user, password).1, ReasonCode::Success);
        let line = daemon.expect_log("client refused");
        assert!(line.contains("by plugin auth-jwt"), "{line}");
        assert_eq!(line.contains(user), is_logged, "{line}");
    }

    let valid = token(r#"{"sub":"pump","exp":4102444800}"#);
    for (user, password, cause) in [
        ("late", expired, "token expired"),
        (
            "forged",
            format!("{valid}AAAA"),
            "token malformed or not signed",
        ),
        ("endless", token(r#"{"sub":"pump"}"#), "no `exp`"),
        (
            "foreign",
            token(r#"{"sub":"pump","exp":4102444800,"aud":"wiki"}"#),
            "`audiences`",
        ),
    ] {
        assert_eq!(
            login(&daemon, user, Some(&password)).1,
            ReasonCode::BadUserNameOrPassword
        );
        let line = daemon.expect_log("client refused");
        assert!(line.contains(cause), "{line}");
        let (_, drops) = daemon.http("GET", "/api/v1/drops", "");
        assert!(drops.contains(cause), "{drops}");
    }
    let (mut client, _) = login(&daemon, "pump", Some(&valid));
    assert_eq!(outcome(&mut client, "other"), ReasonCode::NotAuthorized);
    let line = daemon.expect_log("publish denied");
    assert!(
        line.contains("granted at login by plugin auth-jwt"),
        "{line}"
    );
}

#[test]
fn dropped_payloads_are_invalid_and_listed_with_their_condition() {
    let config = r#"config.rules = [{ topics = ["t"], drop = [{ at = "/t", is = ">", value = 200 }] }]
limits.deadline = "5s""#;
    let daemon = Daemon::start(&format!("{LISTENER}{}", plugin("filter-json", config)));
    let mut client = daemon.client("c");
    assert_eq!(outcome(&mut client, "t"), ReasonCode::PayloadFormatInvalid);
    client.publish("t", br#"{"t": 201}"#, Qos::AtMostOnce);
    let (_, drops) = daemon.http("GET", "/api/v1/drops", "");
    for reason in ["not JSON", "/t > 200"] {
        assert!(
            drops.contains(&format!("filter-json drops it: {reason}")),
            "{drops}"
        );
    }
}
