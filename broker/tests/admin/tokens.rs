//! The admin token that the broker creates, and the link that signs in.

use std::process::Command;

use dunlin_codec::{Connect, ReasonCode, Version};
use dunlin_testkit::{Daemon, LISTENER, binary};
use rustix::process::Signal;

/// Password file with the user ann and the password "correct horse".
const ANN: &str = "ann:$6$MpbEIEOufzknae+h$Kl3J5VgtJ/LPX3AJn+T5/+pABtLuhPYueQ/IfhMbTQqQn+nNUQsb7vSq5W+5FdVm3lsvoD28cGUEq66BofYiwQ==\n";
/// Invalid authorization header, which replaces the admin token that `Daemon::http` sends by default.
const NO_TOKEN: &str = "Authorization: none\r\n";

/// Starts a broker whose password file contains `users`.
fn daemon(users: &str, settings: &str) -> Daemon {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("users"), users).expect("a file");
    let toml = format!("access.password_file = \"{{dir}}/users\"\n{settings}{LISTENER}");
    Daemon::prepared(directory, &toml)
}

/// Returns the HTTP status of a GET request without an admin token.
fn status(daemon: &Daemon, path: &str) -> u16 {
    daemon.http_with("GET", path, NO_TOKEN, "").0
}

/// Runs a `dunlin` command against the broker. Returns whether it succeeded, and its output.
fn dunlin(daemon: &Daemon, arguments: &[&str]) -> (bool, String) {
    let mut command = Command::new(binary());
    let command = command
        .args(arguments)
        .arg("--admin")
        .arg(daemon.admin().to_string());
    let output = command.output().expect("it runs");
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8(text).expect("text");
    (output.status.success(), text)
}

#[test]
fn without_logins_only_the_metrics_need_no_token() {
    for store in ["", "store = \"memory\"\n", "data_dir = \"elsewhere\"\n"] {
        let daemon = Daemon::with(store);
        assert_eq!(status(&daemon, "/metrics"), 200);
        assert_eq!(status(&daemon, "/api/v1/clients"), 401);
        assert_eq!(
            daemon.http_with("POST", "/api/v1/backup", NO_TOKEN, "").0,
            401
        );
        let (is_success, output) = dunlin(&daemon, &["clients"]);
        assert!(is_success, "{store}: {output}");
    }
}

#[test]
fn the_link_of_the_start_signs_in_once_and_is_not_logged() {
    let (mut daemon, link) = Daemon::in_terminal("");
    let start = format!("http://{}/#link=", daemon.admin());
    let secret = link.strip_prefix(&start).expect("a secret");
    let redeem = |secret: &str| {
        let headers = format!("{NO_TOKEN}Content-Type: application/json\r\n");
        let body = format!(r#"{{"secret": "{secret}"}}"#);
        let (status, _, text) = daemon.http_with("POST", "/sign-in/link", &headers, &body);
        (status, text)
    };
    let token = daemon.admin_token().expect("a token");
    assert_eq!(redeem("wrong").0, 401);
    assert_eq!(redeem(secret), (200, format!(r#"{{"token":"{token}"}}"#)));
    assert_eq!(redeem(secret).0, 401);
    daemon.signal(Signal::TERM);
    let (_, log) = daemon.last_words();
    assert!(!log.contains(secret) && !log.contains(&token), "{log}");
}

#[test]
fn commands_find_the_created_token() {
    for store in ["", "store = \"memory\"\n"] {
        let mut daemon = daemon(ANN, store);
        assert!(daemon.has_logged("`dunlin dashboard` prints a login link"));
        for path in ["/livez", "/readyz", "/startupz", "/", "/main.js"] {
            assert_eq!(status(&daemon, path), 200, "{path}");
        }
        for path in ["/metrics", "/api/v1/clients"] {
            assert_eq!(status(&daemon, path), 401, "{path}");
        }
        let (is_success, output) = dunlin(&daemon, &["clients"]);
        assert!(is_success && output.contains("CLIENT"), "{output}");
        let (is_success, output) = dunlin(&daemon, &["clients", "--admin-token", "wrong"]);
        assert!(
            !is_success && output.contains("rejected the admin token"),
            "{output}"
        );

        let (_, link) = dunlin(&daemon, &["dashboard"]);
        let start = format!("http://{}/#token=", daemon.admin());
        let token = link.trim_end().strip_prefix(&start).expect("a token");
        let header = format!("Authorization: Bearer {token}\r\n");
        let accepts = |daemon: &Daemon| {
            let (status, ..) = daemon.http_with("GET", "/api/v1/clients", &header, "");
            status == 200
        };
        assert!(accepts(&daemon));
        if store.is_empty() {
            daemon.crash();
            daemon.start_again();
            assert!(accepts(&daemon), "another token after a restart");
        }
    }
}

#[test]
fn commands_send_a_token_that_is_not_ascii() {
    const TOKEN: &str = "gr\u{fc}ne-wiese-hinter-dem-haus";
    let daemon = Daemon::with(&format!(
        "admin.address = '127.0.0.1:0'\nadmin.token = '{TOKEN}'\n"
    ));
    let (is_success, output) = dunlin(&daemon, &["clients", "--admin-token", TOKEN]);
    assert!(is_success && output.contains("CLIENT"), "{output}");
}

#[test]
fn the_first_user_ends_anonymous_access_permanently() {
    let mut daemon = daemon("", "");
    let local = Connect {
        version: Version::Mqtt5,
        client_id: "local",
        clean_start: true,
        ..Connect::default()
    };
    let mut client = daemon.client_with(&local);
    assert_eq!(status(&daemon, "/metrics"), 200);
    assert!(daemon.file("dunlin-data/open-metrics").exists());

    daemon.write("users", ANN);
    daemon.signal(Signal::HUP);
    daemon.expect_log("configuration reloaded");
    client.expect_end(ReasonCode::NotAuthorized);
    assert_eq!(daemon.ask(&local).1, ReasonCode::NotAuthorized);
    assert_eq!(status(&daemon, "/metrics"), 401);
    assert!(!daemon.file("dunlin-data/open-metrics").exists());
    assert!(dunlin(&daemon, &["clients"]).0);

    // An empty password file still requires a login. It may result from a failed save, for example on a full disk.
    daemon.write("users", "");
    daemon.signal(Signal::HUP);
    daemon.expect_log("configuration reloaded");
    assert_eq!(daemon.ask(&local).1, ReasonCode::NotAuthorized);
    assert_eq!(status(&daemon, "/metrics"), 401);
}

#[test]
fn allow_anonymous_loopback_keeps_local_clients_anonymous() {
    let daemon = daemon(ANN, "access.allow_anonymous = \"loopback\"\n");
    daemon.client("local").ping();
    assert_eq!(status(&daemon, "/metrics"), 401);
}

#[test]
fn a_configured_token_replaces_the_created_one() {
    let token = "admin.address = \"127.0.0.1:0\"\nadmin.token = \"0123456789abcdef\"\n";
    let daemon = daemon(ANN, token);
    assert!(!daemon.file("dunlin-data/admin-token").exists());
    let (is_success, output) = dunlin(&daemon, &["clients"]);
    assert!(!is_success && output.contains("--admin-token"), "{output}");
    assert!(dunlin(&daemon, &["clients", "--admin-token", "0123456789abcdef"]).0);
}
