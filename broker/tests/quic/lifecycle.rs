//! QUIC connections during reloads, shutdowns and restarts.

use std::net::SocketAddr;

use dunlin_codec::{Packet, ReasonCode};
use dunlin_testkit::LISTENER;
use quinn::ConnectionError;
use rustix::process::Signal;

use crate::fixture::{Authority, QUIC, QuicBroker, QuicConnection, connect};

/// Returns the configuration of a QUIC listener with this address.
pub fn quic_at(address: SocketAddr) -> String {
    QUIC.replace("127.0.0.1:0", &address.to_string())
}

/// Replaces the configuration. The broker notices the changed file by itself.
fn reload(broker: &mut QuicBroker, toml: &str) {
    broker.daemon.configure(toml);
    broker.daemon.expect_log("configuration reloaded");
}

#[test]
fn new_connections_use_a_new_certificate_and_old_ones_stay() {
    let mut broker = QuicBroker::start(QUIC);
    let (mut stays, _connection) = broker.client("stays");
    let previous = std::mem::replace(&mut broker.authority, Authority::new());
    for (name, text) in broker.authority.files() {
        broker.daemon.write(name, &text);
    }
    broker.daemon.signal(Signal::HUP);
    broker.daemon.expect_log("configuration reloaded");
    broker.client("new").0.ping();
    assert!(QuicConnection::open(broker.daemon.listener(0), previous.client(None)).is_err());
    stays.ping();
}

#[test]
fn connections_survive_the_removal_and_return_of_their_listener() {
    let mut broker = QuicBroker::start(QUIC);
    let address = broker.daemon.listener(0);
    let (mut stays, _connection) = broker.client("stays");
    reload(&mut broker, LISTENER);
    assert!(broker.daemon.has_logged("listener closed"));
    stays.ping();
    reload(&mut broker, &quic_at(address));
    broker.client("new").0.ping();
    stays.ping();
}

#[test]
fn a_new_listener_takes_the_port_of_a_removed_one() {
    let mut broker = QuicBroker::start(QUIC);
    let (mut old, _connection) = broker.client("old");
    let port = broker.daemon.listener(0).port();
    reload(&mut broker, &quic_at(([0, 0, 0, 0], port).into()));
    old.expect_close();
    broker.client("new").0.ping();
}

#[test]
fn a_shutdown_notifies_clients_and_closes_their_connections() {
    let mut broker = QuicBroker::start(QUIC);
    let (mut client, quic) = broker.client("a");
    broker.daemon.signal(Signal::TERM);
    client.expect_end(ReasonCode::ServerShuttingDown);
    let closed = quic.closed();
    assert!(matches!(closed, ConnectionError::ApplicationClosed(_)));
    assert!(broker.daemon.wait().success());
}

#[cfg(target_os = "linux")]
#[test]
fn a_restarted_broker_resets_the_connections_of_its_predecessor() {
    // No other test uses this IP address, so the port stays free during the restart.
    let mut broker = QuicBroker::start(&quic_at(([127, 0, 145, 67], 0).into()));
    let quic = broker.dial();
    let mut client = quic.accepted(&connect("a"));
    broker.daemon.crash();
    broker.daemon.configure(&quic_at(broker.daemon.listener(0)));
    broker.daemon.start_again();
    client.send_if_there(&Packet::Pingreq);
    assert_eq!(quic.closed(), ConnectionError::Reset);
}
