//! Queues of bridges whose remote broker is unreachable.

use std::net::TcpListener;

use dunlin_codec::Qos;
use dunlin_testkit::{Daemon, LISTENER};

use super::reloading::reload;
use super::{CONNECTED, bridge};

/// Number of QoS 1 messages to publish before the QoS 0 messages, and again after them. A bridge keeps fewer messages
/// in flight, so the rest waits in its queue.
const MESSAGES: usize = 150;

#[test]
fn qos_0_messages_do_not_displace_others_in_the_queue() {
    // Listen on a port without accepting connections, as an unreachable remote broker.
    let port = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = port.local_addr().expect("an address");
    let near = Daemon::start(&format!(
        "limits.queued_messages = {}\n{LISTENER}{}",
        2 * MESSAGES,
        bridge(
            address.port(),
            "notifications = false",
            "{ filter = \"home/#\", qos = 1 }"
        )
    ));
    // With this subscriber, the publisher would get no error if the queue of the bridge were full.
    let mut here = near.client("here");
    here.subscribe("home/door", Qos::AtMostOnce);
    let mut writer = near.client("writer");
    let mut publish = |half: usize| {
        for n in 0..MESSAGES {
            let payload = format!("{half} {n}");
            writer.publish("home/door", payload.as_bytes(), Qos::AtLeastOnce);
        }
    };
    publish(1);
    let queued = near.metric("queued_messages");
    let mut camera = near.client("camera");
    for _ in 0..4 * MESSAGES {
        camera.publish("home/camera", b"frame", Qos::AtMostOnce);
    }
    // The messages at QoS 0 were not added to the bridge's queue. It may be shorter than before if the bridge has taken
    // a message from it.
    assert!(near.metric("queued_messages") <= queued);
    publish(2);
    let dropped = "bridge_dropped_total{bridge=\"cloud\",direction=\"out\"}";
    near.expect_metric(dropped, 4 * MESSAGES as u64);

    let mut far = Daemon::with("");
    let mut there = far.client("there");
    there.subscribe("home/#", Qos::AtLeastOnce);
    drop(port);
    reload(
        &mut far,
        &format!("[[listeners]]\naddress = \"{address}\"\n"),
    );
    near.expect_metric(CONNECTED, 1);
    for half in 1..=2 {
        for n in 0..MESSAGES {
            there.expect_message("home/door", format!("{half} {n}").as_bytes());
        }
    }
}
