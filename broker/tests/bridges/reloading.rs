//! Bridges that are added, changed and removed when the broker reloads its configuration.

use std::io::Write;
use std::net::{TcpListener, TcpStream};

use dunlin_codec::{Qos, ReasonCode};
use dunlin_testkit::{Client, Daemon, LISTENER};
use rustix::process::Signal;

use super::status::get;
use super::{BOTH, CONNECTED, bridge};

pub fn reload(daemon: &mut Daemon, bridges: &str) {
    daemon.configure(&format!("{LISTENER}{bridges}"));
    daemon.signal(Signal::HUP);
    daemon.expect_log("configuration reloaded");
}

#[test]
fn bridges_are_added_kept_changed_and_removed_by_reloads() {
    let far = Daemon::with("");
    let port = far.listener(0).port();
    let mut near = Daemon::with("");
    reload(&mut near, &bridge(port, "", BOTH));
    near.expect_metric(CONNECTED, 1);
    let (mut here, mut there) = (near.client("here"), far.client("there"));
    there.subscribe("#", Qos::AtLeastOnce);
    here.publish("both/1", b"x", Qos::AtLeastOnce);
    there.expect_message("both/1", b"x");

    // A bridge whose configuration hasn't changed keeps its connection during a reload.
    let opened = far.metric("connections_opened_total");
    reload(
        &mut near,
        &format!("# the same\n{}", bridge(port, "", BOTH)),
    );
    here.publish("both/2", b"x", Qos::AtLeastOnce);
    there.expect_message("both/2", b"x");
    assert_eq!(far.metric("connections_opened_total"), opened);

    let topics = "{ filter = \"other/#\", qos = 1 }";
    reload(&mut near, &bridge(port, "", topics));
    near.expect_metric(CONNECTED, 1);
    here.publish("both/3", b"x", Qos::AtLeastOnce);
    here.publish("other/4", b"x", Qos::AtLeastOnce);
    there.expect_message("other/4", b"x");

    reload(&mut near, "");
    let (_, body) = near.http("GET", "/api/v1/bridges", "");
    assert_eq!(body, "{\"bridges\":[],\"missing\":[]}");
    let state = "$SYS/broker/connection/site/state";
    there.subscribe(state, Qos::AtLeastOnce);
    while there.receive().publish().payload != b"0" {}
}

#[test]
fn a_reload_with_an_invalid_bridge_changes_nothing() {
    let far = Daemon::with("");
    let port = far.listener(0).port();
    let mut near = super::bridged(port, "", BOTH);
    near.expect_metric(CONNECTED, 1);
    let tls = "tls = { authorities = [\"{dir}/none.pem\"] }";
    for (more, topics, expected) in [
        (
            "",
            "{ filter = \"a/#/b\" }",
            "bridge cloud: topic \"a/#/b\"",
        ),
        ("", "{ filter = \"\" }", "needs a local and a remote prefix"),
        (tls, BOTH, "bridges[0].tls.authorities[0]"),
    ] {
        near.configure(&format!("{LISTENER}{}", bridge(port, more, topics)));
        near.signal(Signal::HUP);
        let line = near.expect_log("reload refused");
        assert!(line.contains(expected), "{line}");
    }
    assert_eq!(near.metric(CONNECTED), 1);
    assert_eq!(near.metric("bridge_reconnects_total{bridge=\"cloud\"}"), 0);
}

#[test]
fn reconnecting_ignores_the_configuration_file_and_keeps_the_counters() {
    let far = Daemon::with("");
    let bridge = bridge(far.listener(0).port(), "", BOTH);
    let near = Daemon::start(&format!("{LISTENER}{bridge}"));
    near.expect_metric(CONNECTED, 1);
    let (mut here, mut there) = (near.client("here"), far.client("there"));
    there.subscribe("both/#", Qos::AtLeastOnce);
    here.publish("both/1", b"x", Qos::AtLeastOnce);
    there.expect_message("both/1", b"x");
    let sent = "bridge_messages_total{bridge=\"cloud\",direction=\"out\"}";
    near.expect_metric(sent, 1);

    near.configure(&format!("unknown = 1\n{LISTENER}{bridge}"));
    let (status, body) = near.http("POST", "/api/v1/bridges/cloud/reconnect", "");
    assert_eq!(status, 204, "{body}");
    near.expect_metric("bridge_reconnects_total{bridge=\"cloud\"}", 1);
    assert!(get(&near, "bridges")["bridges"][0]["last_success_at"].is_u64());
    here.publish("both/2", b"x", Qos::AtLeastOnce);
    there.expect_message("both/2", b"x");
    near.expect_metric(sent, 2);
}

#[test]
fn a_stopping_broker_publishes_the_bridge_state() {
    let far = Daemon::with("");
    let mut near = super::bridged(far.listener(0).port(), "", BOTH);
    near.expect_metric(CONNECTED, 1);
    let state = "$SYS/broker/connection/site/state";
    let mut there = far.client("there");
    there.subscribe(state, Qos::AtLeastOnce);
    there.expect_message(state, b"1");
    near.signal(Signal::TERM);
    there.expect_message(state, b"0");
    assert!(near.wait().success());
}

#[test]
fn a_hanging_bridge_does_not_delay_the_shutdown_of_clients() {
    let (mut near, mut here, _far) = hanging();
    near.signal(Signal::TERM);
    here.expect_end(ReasonCode::ServerShuttingDown);
    assert!(near.wait().success());
}

#[test]
fn a_readded_bridge_waits_until_the_previous_one_has_stopped() {
    let (mut near, _here, far) = hanging();
    reload(&mut near, "");
    near.configure(&format!("{LISTENER}{}", waiting(&far.0)));
    near.signal(Signal::HUP);
    // The new bridge must not connect before the old one has stopped, because it would take over the old one's session.
    near.expect_log("bridge stopped");
    near.expect_log("bridge connected to the local broker");
    near.expect_log("configuration reloaded");
}

#[test]
fn the_session_of_a_removed_bridge_is_deleted_unless_it_has_messages() {
    let far = Daemon::with("");
    let mut near = Daemon::with("");
    reload(&mut near, &bridge(far.listener(0).port(), "", BOTH));
    near.expect_metric(CONNECTED, 1);
    let session = "/api/v1/clients/%24bridge.cloud";
    near.expect_status(session, 200);
    reload(&mut near, "");
    near.expect_status(session, 404);

    let (mut near, _here, _far) = hanging();
    reload(&mut near, "");
    let line = near.expect_log("messages are queued for a bridge that is no longer configured");
    assert!(line.contains("messages=1"), "{line}");
    near.expect_status(session, 200);
    assert_eq!(get(&near, "clients/%24bridge.cloud")["queued_messages"], 1);
    let problems = || get(&near, "overview")["attention"].to_string();
    let remedy = "`dunlin disconnect --session '$bridge.cloud'`";
    let found = problems();
    assert!(
        found.contains("Queued: 1.") && found.contains(remedy),
        "{found}"
    );
    // A purge keeps the subscription, so the problem stays.
    let (status, _) = near.http("POST", "/api/v1/client/purge?id=%24bridge.cloud", "");
    assert_eq!(status, 200);
    assert!(problems().contains(remedy));

    let (mut near, _here, _far) = hanging();
    near.crash();
    near.configure(LISTENER);
    near.start_again();
    near.expect_log("messages are queued for a bridge that is no longer configured");
    near.expect_status(session, 200);
}

/// Starts a broker with a message in flight on its bridge that the remote broker never acknowledges.
fn hanging() -> (Daemon, Client, (TcpListener, TcpStream)) {
    let far = TcpListener::bind("127.0.0.1:0").expect("a port");
    let bridge = waiting(&far);
    let near = Daemon::start(&format!("drain_timeout = \"2s\"\n{LISTENER}{bridge}"));
    let (mut hung, _) = far.accept().expect("the bridge");
    hung.write_all(&[0x20, 3, 0, 0, 0]).expect("it reads");
    near.expect_metric(CONNECTED, 1);
    let mut here = near.client("here");
    here.publish("a", b"x", Qos::AtLeastOnce);
    near.expect_metric("bridge_in_flight{bridge=\"cloud\"}", 2);
    (near, here, (far, hung))
}

fn waiting(far: &TcpListener) -> String {
    let port = far.local_addr().expect("an address").port();
    bridge(port, "", "{ filter = \"a\", qos = 1 }")
}
