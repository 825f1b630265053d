use dunlin_sdk::{
    Auth, Denial, Grant, Outcome, Request, cases, clock,
    mock::{self, Server},
};
use proptest::prelude::*;

use super::*;

/// Hash of `secret`, also in `cases.jsonl`.
const HASH: &str = "PBKDF2$sha512$10$c2FsdA==$8e8nbMl8TkPmlA3KlrndPb8DwxTpKp4NmFv5nmErH6o=";

const PRIMARY: &[u8] = b"$11\r\nrole:master\r\n";

fn plugin(more: &str) -> Logins<Redis> {
    mock::password(HASH, "secret");
    let config = format!(r#"{{"hosts": ["a:1", "b:1"], "database": 0{more}}}"#);
    cases::configure(&config).unwrap()
}

/// Returns a server on which everybody is a superuser without rules.
fn superusers() -> Server {
    Server::answering(answer)
}

fn answer(request: &[u8]) -> Vec<u8> {
    match str::from_utf8(request).unwrap() {
        request if request.contains("INFO") => PRIMARY.into(),
        request if request.contains("SMEMBERS") => b"*0\r\n".repeat(4),
        request if request.contains(":su") => b"$4\r\ntrue\r\n$-1\r\n".into(),
        _ => format!("${}\r\n{HASH}\r\n", HASH.len()).into(),
    }
}

fn login(plugin: &mut Logins<Redis>, password: &str) -> Outcome {
    plugin.authenticate(&Request::new("c").login("alice", password))
}

fn granted() -> Outcome {
    Outcome::Granted(Grant::to("alice").recheck_every(300))
}

#[test]
fn recorded_cases_pass() {
    mock::password(HASH, "secret");
    let config = include_str!("../config.json");
    cases::auth::<Logins<Redis>>(config, include_str!("../cases.jsonl"));
    let log = format!("{:?}", mock::lines());
    for cause in [
        "only common rules",
        "not a topic filter",
        "Redis Cluster",
        "a key has more than",
    ] {
        assert!(log.contains(cause), "{cause}: {log}");
    }
}

#[test]
fn only_the_right_password_is_cached() {
    superusers().listen("a", 1);
    let mut plugin = plugin("");
    let refused = || Outcome::Denied(Denial::BadCredentials);
    for (seconds, password, expected, lookups) in [
        (0, "secret", granted(), 1),
        (0, "wrong", refused(), 2),
        (0, "wrong", refused(), 3),
        (29, "secret", granted(), 3),
        (1, "secret", granted(), 4),
    ] {
        mock::pass(Duration::from_secs(seconds));
        assert_eq!(login(&mut plugin, password), expected);
        assert_eq!(mock::counter("lookups"), lookups);
    }
}

#[test]
fn superusers_can_be_disabled() {
    superusers().listen("a", 1);
    let expected = Grant {
        rules: Some(Vec::new()),
        ..Grant::to("alice").recheck_every(300)
    };
    let outcome = login(&mut plugin(r#", "superusers": false"#), "secret");
    assert_eq!(outcome, Outcome::Granted(expected));
}

#[test]
fn a_silently_dropped_connection_is_replaced_within_the_login() {
    let mut plugin = plugin("");
    let mut replies = vec![b"$-1\r\n".to_vec(), PRIMARY.to_vec()];
    Server::answering(move |_| replies.pop().unwrap_or_default()).listen("a", 1);
    assert_eq!(login(&mut plugin, "secret"), Outcome::Next);
    superusers().listen("a", 1);
    assert_eq!(login(&mut plugin, "secret"), granted());
}

#[test]
fn hung_servers_delay_a_login_by_two_timeouts_at_most() {
    let hung = || Server::answering(|_| Vec::new());
    let (mut plugin, start) = (plugin(""), clock::monotonic());
    mock::tcp(move |_, _| Ok(hung().accept()));
    let outcome = login(&mut plugin, "secret");
    assert!(matches!(outcome, Outcome::Denied(Denial::Unavailable(_))));
    assert_eq!(clock::monotonic() - start, Duration::from_secs(3));

    mock::tcp(move |host, _| Ok(if host == "a" { hung() } else { superusers() }.accept()));
    assert_eq!(login(&mut plugin, "secret"), granted());
}

#[test]
fn a_hung_host_is_replaced_within_the_login_and_preferred_again_later() {
    let mut plugin = plugin(r#", "cache": {"granted": 0}"#);
    let mut replies = vec![b"$-1\r\n".to_vec(), PRIMARY.to_vec()];
    let first = Server::answering(move |_| replies.pop().unwrap_or_default());
    let hung = first.clone();
    mock::tcp(move |host, _| {
        Ok(if host == "a" {
            hung.accept()
        } else {
            superusers().accept()
        })
    });
    assert_eq!(login(&mut plugin, "secret"), Outcome::Next);
    for (seconds, connections) in [(0, 1), (9, 1), (1, 2), (1, 2)] {
        mock::pass(Duration::from_secs(seconds));
        assert_eq!(login(&mut plugin, "secret"), granted());
        assert_eq!(first.connections(), connections);
    }
}

#[test]
fn a_proxy_without_a_role_is_used_with_one_warning() {
    let proxy = Server::answering(|request| match str::from_utf8(request).unwrap() {
        text if text.contains("INFO") || text.contains("HELLO") => {
            b"-ERR unknown command\r\n".into()
        }
        _ => answer(request),
    });
    proxy.listen("a", 1);
    let mut plugin = plugin(r#", "cache": {"granted": 0}"#);
    for _ in 0..2 {
        assert_eq!(login(&mut plugin, "secret"), granted());
    }
    assert_eq!(
        format!("{:?}", mock::lines())
            .matches("cannot tell")
            .count(),
        1
    );
}

#[test]
fn a_server_without_auth_does_not_get_the_password_into_errors() {
    // Redis quotes the arguments of an unknown command, and shortens long ones.
    let reply = b"-ERR unknown command 'AUTH', with args beginning with: 'hunter2' \r\n";
    mock::tcp(|_, _| Ok(Server::answering(|_| reply.to_vec()).accept()));
    for user in ["", r#", "user": "broker""#] {
        let mut plugin = plugin(&format!(r#", "password": "hunter2-and-more"{user}"#));
        let shown = format!("{:?} {:?}", login(&mut plugin, "secret"), mock::lines());
        assert!(shown.contains("has no command AUTH"), "{shown}");
        assert!(!shown.contains("hunter2"), "{shown}");
    }
}

proptest! {
    #[test]
    fn arbitrary_replies_grant_nothing(reply in "(\\$1\r\nx\r\n){0,3}([-+*$]?(-1|[0-3]|9{20}|.)\r\n){0,12}") {
        Server::answering(move |_| reply.clone().into()).listen("a", 1);
        for settings in ["", r#", "check_replicas": false"#] {
            prop_assert!(!matches!(login(&mut plugin(settings), "secret"), Outcome::Granted(_)));
        }
    }
}

#[test]
fn plain_passwords_need_a_user_key() {
    let plain = r#", "password_hash_algorithm": {"name": "plain", "salt_position": "disable"}"#;
    let config = format!(r#"{{"hosts": ["a:1"]{plain}}}"#);
    let error = cases::configure::<Logins<Redis>>(&config).err().unwrap();
    assert!(error.contains("set `user_key_pattern`"), "{error}");
    plugin(&format!(r#"{plain}, "user_key_pattern": "mqtt_user:%u""#));
}
