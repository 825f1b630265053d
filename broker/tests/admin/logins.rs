//! What operators and clients learn about failed and delayed logins.

use std::thread::available_parallelism;

use dunlin_codec::{Connect, Packet, Version};
use dunlin_testkit::managed::{get, succeed, user};
use dunlin_testkit::{Client, Daemon, LISTENER, Wait};
use tempfile::TempDir;

fn connect<'a>(client_id: &'a str, name: &'a str) -> Connect<'a> {
    Connect {
        version: Version::Mqtt5,
        client_id,
        username: Some(name),
        password: Some(b"wrong"),
        ..Connect::default()
    }
}

#[test]
fn only_the_operator_can_tell_an_unknown_user_from_a_wrong_password() {
    let mut daemon = Daemon::with("");
    succeed(&daemon, "POST", "users", &user("ada"));
    let [known, unknown] =
        [("ada", "wrong password"), ("eve", "unknown user")].map(|(name, cause)| {
            let (_, frame) = Client::request_over(daemon.dial(), &connect("phone", name));
            let line = daemon.expect_log("client refused");
            assert!(line.contains(cause), "{line}");
            format!("{:?}", frame.connack())
        });
    assert_eq!(known, unknown);
}

#[test]
fn a_long_queue_of_password_checks_is_a_problem() {
    let directory = TempDir::new().expect("a directory");
    let slow = format!(
        "ada:$argon2id$v=19$m=19456,t=20,p=1${0}${0}\n",
        "A".repeat(32)
    );
    std::fs::write(directory.path().join("users"), slow).expect("a file");
    let mut daemon = Daemon::prepared(
        directory,
        &format!("access.password_file = \"users\"\n{LISTENER}"),
    );
    let start_login = |number: usize| {
        let mut client = Client::over(daemon.dial(), Version::Mqtt5);
        // Equal passwords would share one hash.
        let password = number.to_string();
        client.send(&Packet::Connect(Connect {
            password: Some(password.as_bytes()),
            ..connect("meter", "ada")
        }));
        client
    };
    let hashing_threads = available_parallelism().map_or(1, usize::from).div_ceil(2);
    let waiting: Vec<_> = (0..50 * hashing_threads).map(start_login).collect();
    Wait::seconds(60).until("a problem is reported", || {
        get(&daemon, "overview")
            .to_string()
            .contains("Logins are delayed")
    });
    drop(waiting);
    let line = daemon.expect_log("while it waited for password verification");
    assert!(line.contains("meter"), "{line}");
}
