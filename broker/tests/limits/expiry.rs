//! `limits.default_message_expiry` and `limits.max_message_expiry`.

use dunlin_codec::{Property, Publish, Qos, Version};
use dunlin_testkit::managed::get;
use dunlin_testkit::{Client, Daemon, Wait, id, properties};

const WAIT: Wait = Wait::seconds(60).every_ms(100);

/// Starts a broker with the offline session `away`, which has subscribed to `t`.
fn with_session(settings: &str) -> Daemon {
    let daemon = Daemon::with(settings);
    let mut client = Client::resuming(&daemon, Version::Mqtt5, "away").0;
    client.subscribe("t", Qos::AtLeastOnce);
    client.disconnect();
    daemon.expect_metric("clients_connected", 0);
    daemon
}

fn publish_for_an_hour(client: &mut Client, payload: &[u8]) {
    let expiry = properties(&[Property::MessageExpiryInterval(3600)]);
    client.publish_packet(&Publish {
        topic: "t",
        payload,
        qos: Qos::AtLeastOnce,
        packet_id: Some(id(1)),
        properties: expiry.as_properties(),
        ..Publish::default()
    });
}

/// Waits until the retained message of `clock` has expired, and with it all earlier messages with the same interval.
fn wait_for_clock(daemon: &Daemon) {
    WAIT.matching(
        || get(daemon, "retained?filter=clock"),
        |page| page["retained"][0].is_null(),
    );
}

#[test]
fn the_default_expiry_applies_to_messages_without_one_unless_they_are_retained() {
    let daemon = with_session("limits.default_message_expiry = \"1s\"\n");
    let mut old = Client::clean(&daemon, Version::Mqtt311, "old");
    old.publish("t", b"stale", Qos::AtLeastOnce);
    old.publish_retained("kept", b"1", Qos::AtLeastOnce);
    let mut publisher = daemon.client("publisher");
    publish_for_an_hour(&mut publisher, b"fresh");
    let expiry = properties(&[Property::MessageExpiryInterval(2)]);
    publisher.publish_packet(&Publish {
        topic: "clock",
        payload: b"1",
        qos: Qos::AtLeastOnce,
        retain: true,
        packet_id: Some(id(2)),
        properties: expiry.as_properties(),
        ..Publish::default()
    });
    wait_for_clock(&daemon);
    let mut client = Client::resuming(&daemon, Version::Mqtt5, "away").0;
    client.expect_message("t", b"fresh");
    client.subscribe("kept", Qos::AtLeastOnce);
    client.expect_message("kept", b"1");
}

#[test]
fn the_maximum_expiry_shortens_all_messages_and_retained_ones() {
    let daemon = with_session("limits.max_message_expiry = \"4s\"\n");
    let mut publisher = daemon.client("publisher");
    publish_for_an_hour(&mut publisher, b"shortened");
    publisher.publish("t", b"unlimited", Qos::AtLeastOnce);
    publisher.publish_retained("clock", b"1", Qos::AtLeastOnce);
    wait_for_clock(&daemon);
    let mut client = Client::resuming(&daemon, Version::Mqtt5, "away").0;
    publisher.publish("t", b"fresh", Qos::AtLeastOnce);
    client.expect_message("t", b"fresh");
}
