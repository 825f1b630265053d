//! With more than 1,000 sessions, new users and access rules reach the sessions in steps.

use dunlin_codec::{Connect, Qos, ReasonCode, Version};
use dunlin_testkit::{Client, Daemon, LISTENER};
use rustix::process::Signal;

const SESSIONS: u64 = 1_100;

fn settings(is_anonymous_allowed: bool) -> String {
    let acl = "access.acl_file = \"{dir}/acl\"\nlogging.connections = false\nstore = \"memory\"\n";
    format!("access.allow_anonymous = {is_anonymous_allowed}\n{acl}{LISTENER}")
}

/// Starts a broker with offline sessions that have subscribed to `a/#`.
fn start() -> Daemon {
    let directory = tempfile::tempdir().expect("a directory");
    std::fs::write(directory.path().join("acl"), "topic #\n").expect("a file");
    let daemon = Daemon::prepared(directory, &settings(true));
    for number in 0..SESSIONS {
        let mut client = daemon.client_with(&Connect {
            version: Version::Mqtt311,
            client_id: &format!("offline-{number}"),
            ..Connect::default()
        });
        client.subscribe("a/#", Qos::AtLeastOnce);
        client.disconnect();
    }
    daemon
}

fn reload_over_http(daemon: &Daemon) {
    let (status, body) = daemon.http("POST", "/api/v1/reload", "{}");
    assert_eq!(status, 200, "{body}");
}

#[test]
fn the_newest_rules_have_reached_all_sessions_when_a_reload_is_answered() {
    let mut daemon = start();
    daemon.write("acl", "topic #\ntopic deny a/1\n");
    daemon.signal(Signal::HUP);
    daemon.write("acl", "topic write #\ntopic read a/1\n");
    reload_over_http(&daemon);
    let mut writer = daemon.client("writer");
    writer.publish("a/2", b"", Qos::AtLeastOnce);
    assert_eq!(daemon.metric("deliveries_denied_total"), SESSIONS);
    writer.publish("a/1", b"", Qos::AtLeastOnce);
    assert_eq!(daemon.metric("deliveries_denied_total"), SESSIONS);

    let connect = |number| daemon.client(&format!("anonymous-{number}"));
    let clients: Vec<Client> = (0..20).map(connect).collect();
    daemon.configure(&settings(false));
    daemon.signal(Signal::HUP);
    for mut client in clients {
        client.expect_end(ReasonCode::NotAuthorized);
    }
    daemon.expect_log("configuration reloaded");
}
