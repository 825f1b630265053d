//! Limits on the number and the rate of client connections.

use std::io::{Read, Write};
use std::time::{Duration, Instant};

use dunlin_codec::{Connect, ReasonCode, Version};
use dunlin_testkit::tls::Identity;
use dunlin_testkit::{Daemon, LISTENER, dial};

fn connect(client_id: &str) -> Connect<'_> {
    Connect {
        version: Version::Mqtt5,
        client_id,
        clean_start: true,
        ..Connect::default()
    }
}

/// Checks a limit of two connections: a third is refused until one of the others ends.
fn check_limit_of_two(settings: &str, counter: &str) {
    let mut daemon = Daemon::start(settings);
    let mut first = daemon.client("first");
    let second = daemon.client("second");
    let (_, reason) = daemon.ask(&connect("third"));
    assert_eq!(reason, ReasonCode::QuotaExceeded);
    assert_eq!(daemon.metric(counter), 1);
    daemon.expect_log("client refused client_id=\"third\"");
    first.ping();
    second.disconnect();
    daemon.client("third").ping();
    first.ping();
}

#[test]
fn reconnecting_clients_stay_within_the_connection_limit() {
    const LIMIT: usize = 20;
    let daemon = Daemon::with(&format!("limits.connections = {LIMIT}\n"));
    let mut clients: Vec<_> = (0..LIMIT).map(|n| daemon.client(&n.to_string())).collect();
    for n in LIMIT..LIMIT + 1000 {
        // One client closes its connection without DISCONNECT, and another connects at once, with a new or an already
        // used client ID.
        let id = match n % 2 {
            0 => n.to_string(),
            _ => (n % LIMIT).to_string(),
        };
        drop(clients.swap_remove(n % LIMIT));
        clients.push(daemon.client(&id));
    }
    assert_eq!(daemon.metric("connections_over_limit_total"), 0);
}

#[test]
fn a_reconnecting_client_replaces_its_stale_connection_at_the_limit() {
    let daemon = Daemon::with("limits.connections = 1\n");
    let _half_dead = daemon.client("phone");
    let mut back = daemon.client("phone");
    back.ping();
    let (_, reason) = daemon.ask(&connect("other"));
    assert_eq!(reason, ReasonCode::QuotaExceeded);
    back.ping();
}

#[test]
fn total_connections() {
    let settings = format!("limits.connections = 2\n{LISTENER}");
    check_limit_of_two(&settings, "connections_over_limit_total");
}

#[test]
fn connections_of_a_listener() {
    let settings = format!("{LISTENER}max_connections = 2\n");
    check_limit_of_two(&settings, "connections_over_listener_limit_total");
}

#[test]
fn connections_of_an_address() {
    let settings = format!("limits.connections_per_address = 2\n{LISTENER}");
    check_limit_of_two(&settings, "connections_over_address_limit_total");
}

#[test]
fn sessions() {
    let daemon = Daemon::with("limits.sessions = 2\n");
    let mut first = daemon.client("first");
    let _second = daemon.client("second");
    let (_, reason) = daemon.ask(&connect("third"));
    assert_eq!(reason, ReasonCode::QuotaExceeded);
    assert_eq!(daemon.metric("sessions_over_limit_total"), 1);
    // At the limit of sessions, a client that already has a session may reconnect.
    daemon.client("second").ping();
    first.ping();
}

#[test]
fn the_rate_of_tls_handshakes() {
    let directory = tempfile::tempdir().expect("a directory");
    Identity::self_signed("localhost").write(&directory, "certificate.pem", "key.pem");
    let tls = "tls = { certificate = \"{dir}/certificate.pem\", key = \"{dir}/key.pem\" }";
    let settings = format!("limits.handshakes_per_second = 10\n{LISTENER}{tls}\n{LISTENER}");
    let daemon = Daemon::prepared(directory, &settings);
    let start = Instant::now();
    let _sockets: Vec<_> = (0..25).map(|_| daemon.dial()).collect();
    // The limit doesn't delay connections without TLS.
    let mut plain: Vec<_> = (0..25).map(|_| dial(daemon.listener(1))).collect();
    plain.iter_mut().for_each(|socket| {
        // The first packet must be CONNECT. This is a PINGREQ, so the broker closes the connection.
        socket.write_all(&[0xC0, 0]).expect("it is open");
        assert_eq!(socket.read(&mut [0]).unwrap_or(0), 0);
    });
    assert!(start.elapsed() < Duration::from_secs(1));
    // The limit allows ten TLS handshakes at once, then ten per second.
    daemon.expect_metric_at_least("sockets_accepted_total", 50);
    assert!(start.elapsed() >= Duration::from_millis(1400));
    assert!(daemon.metric("accepts_paced_total") >= 14);
}
