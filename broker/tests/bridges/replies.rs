//! Requests and replies that cross a bridge with prefixes.

use dunlin_codec::{Property, Publish, Qos};
use dunlin_testkit::fleet::Device;
use dunlin_testkit::{Client, Daemon, LISTENER, properties};

use super::{CONNECTED, bridge, bridged};

/// Publishes a request, replies to the Response Topic that arrives, and expects the reply on `reply_topic`. `topics` has
/// the topic of the request for the caller and for the responder.
fn exchange(
    caller: &mut Client,
    responder: &mut Client,
    topics: [&str; 2],
    response_topic: &str,
    reply_topic: &str,
) {
    caller.subscribe(reply_topic, Qos::AtLeastOnce);
    responder.subscribe(topics[1], Qos::AtLeastOnce);
    caller.publish_packet(&Publish {
        topic: topics[0],
        payload: b"request",
        qos: Qos::AtLeastOnce,
        properties: properties(&[Property::ResponseTopic(response_topic)]).as_properties(),
        ..Publish::default()
    });
    let frame = responder.expect_message(topics[1], b"request");
    let received = frame.publish().properties;
    let topic = received.response_topic().expect("a response topic");
    responder.publish(topic, b"reply", Qos::AtLeastOnce);
    caller.expect_message(reply_topic, b"reply");
}

#[test]
fn replies_return_in_both_directions() {
    let far = Daemon::with("");
    let topics = "{ filter = '#', direction = 'both', local_prefix = 'l/', remote_prefix = 'r/' }";
    let near = bridged(far.listener(0).port(), "", topics);
    near.expect_metric(CONNECTED, 1);
    let mut here = near.client("here");
    let mut there = far.client("there");
    exchange(&mut there, &mut here, ["r/in", "l/in"], "r/1", "r/1");
    exchange(&mut here, &mut there, ["l/out", "r/out"], "l/2", "l/2");
    // The caller names the topic of the other broker.
    exchange(&mut there, &mut here, ["r/in", "l/in"], "l/3", "r/3");
}

#[test]
fn devices_of_tenants_and_behind_mount_points_can_reply() {
    let far = Daemon::with("");
    let topics = "{ filter = '#', direction = 'both', local_prefix = '$tenant/a/', remote_prefix = 'a/' }, \
                  { filter = '#', direction = 'both', local_prefix = 'plant/', remote_prefix = 'p/' }";
    let bridge = bridge(far.listener(0).port(), "", topics);
    let near = Daemon::start(&format!(
        "tenants = [{{ name = 'a' }}]\n{LISTENER}{LISTENER}mount_point = 'plant/'\n{bridge}"
    ));
    near.expect_metric(CONNECTED, 1);
    let mut there = far.client("there");
    let mut pump = Device::new("pump", "ada@a").connect(&near);
    exchange(&mut there, &mut pump, ["a/in", "in"], "a/1", "a/1");
    exchange(&mut pump, &mut there, ["out", "a/out"], "2", "2");
    let mut valve = Device::new("valve", "bob").on(1).connect(&near);
    exchange(&mut there, &mut valve, ["p/in", "in"], "p/1", "p/1");
    exchange(&mut valve, &mut there, ["out", "p/out"], "2", "2");
}
