//! Retained messages that a bridge sends to a remote broker without a session.

use std::net::TcpListener;

use dunlin_codec::Qos;
use dunlin_testkit::Daemon;

use super::bridged;
use super::reloading::reload;

#[test]
fn a_message_that_is_retained_while_the_bridge_connects_is_forwarded_once() {
    // Listen on a port without accepting connections, as an unreachable remote broker.
    let port = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = port.local_addr().expect("an address");
    let near = bridged(address.port(), "", "{ filter = \"home/#\", qos = 1 }");
    let mut here = near.client("here");
    here.publish_retained("home/door", b"open", Qos::AtLeastOnce);
    // The bridge drops this QoS 0 message, so that only the request for retained messages forwards it.
    here.publish_retained("home/lamp", b"on", Qos::AtMostOnce);
    near.expect_metric(
        "bridge_dropped_total{bridge=\"cloud\",direction=\"out\"}",
        1,
    );

    let mut far = Daemon::with("");
    let mut there = far.client("there");
    there.subscribe("home/#", Qos::AtLeastOnce);
    drop(port);
    reload(
        &mut far,
        &format!("[[listeners]]\naddress = \"{address}\"\n"),
    );
    there.expect_message("home/door", b"open");
    there.expect_message("home/lamp", b"on");
    // Messages that a client repeats are still forwarded.
    for payload in [&b"open"[..], b"open", b"shut"] {
        here.publish_retained("home/door", payload, Qos::AtLeastOnce);
        there.expect_message("home/door", payload);
    }
}
