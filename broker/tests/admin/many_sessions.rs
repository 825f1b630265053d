//! With more than 1,000 sessions, changes of managed users and bans reach the sessions in steps.

use dunlin_codec::{Connect, ReasonCode, Version};
use dunlin_testkit::managed::{delete, log_in, log_in_with, succeed, user};
use dunlin_testkit::{Client, Daemon, dial};
use serde_json::json;

/// Creates offline sessions from several threads, so that they share writes to the disk.
fn create_sessions(daemon: &Daemon) {
    let address = daemon.listener(0);
    std::thread::scope(|scope| {
        for thread in 0..20 {
            scope.spawn(move || {
                for number in 0..55 {
                    let connect = Connect {
                        version: Version::Mqtt311,
                        client_id: &format!("offline-{thread}-{number}"),
                        ..Connect::default()
                    };
                    let stream = dial(address);
                    let (client, connack) = Client::request_over(stream, &connect);
                    assert_eq!(connack.connack().reason, ReasonCode::Success);
                    client.disconnect();
                }
            });
        }
    });
}

#[test]
fn changes_of_users_and_bans_disconnect_only_their_clients() {
    let daemon = Daemon::with("access.allow_anonymous = true\nlogging.connections = false\n");
    create_sessions(&daemon);
    let mut unrelated = daemon.client("unrelated");
    // Without any user, the broker accepts every user name.
    let (mut unverified, _) = log_in_with(&daemon, "ada", "a guess");
    succeed(&daemon, "POST", "users", &user("ada"));
    unverified.expect_end(ReasonCode::NotAuthorized);

    let mut ada = log_in(&daemon, "ada");
    succeed(&daemon, "POST", "users", &user("bob"));
    ada.ping();
    let mut bob = log_in(&daemon, "bob");
    delete(&daemon, "users/ada");
    ada.expect_end(ReasonCode::NotAuthorized);
    bob.ping();

    let ban = json!({ "kind": "user", "value": "bob" });
    succeed(&daemon, "POST", "bans", &ban);
    bob.expect_end(ReasonCode::AdministrativeAction);
    unrelated.ping();
}
