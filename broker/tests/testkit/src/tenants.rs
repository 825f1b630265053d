//! Two customers with the same client ID, behind different mount points.

use dunlin_codec::{Connect, Property, Qos, ReasonCode, Version};

use crate::{Client, Daemon, dial, properties};

/// Listeners with the mount points `a/` and `b/`. Tests add a third one without a mount point.
pub const LISTENERS: &str = "\n[[listeners]]\naddress = \"127.0.0.1:0\"\nmount_point = \"a/\"\n\
    [[listeners]]\naddress = \"127.0.0.1:0\"\nmount_point = \"b/\"\n";

/// Connects the client `gateway` to a listener. Returns the reason code, and whether the session existed.
pub fn connect(
    broker: &Daemon,
    listener: usize,
    clean_start: bool,
    expiry: u32,
) -> (Client, ReasonCode, bool) {
    let expiry = properties(&[Property::SessionExpiryInterval(expiry)]);
    let connect = Connect {
        version: Version::Mqtt5,
        client_id: "gateway",
        clean_start,
        properties: expiry.as_properties(),
        ..Connect::default()
    };
    let (client, frame) = Client::request_over(dial(broker.listener(listener)), &connect);
    let connack = frame.connack();
    (client, connack.reason, connack.session_present)
}

/// Checks that `gateway` is refused on all listeners but the first, whatever session it requests.
pub fn expect_refusals(broker: &Daemon) {
    for listener in [1, 2] {
        for (clean_start, expiry) in [(false, 300), (true, 300), (true, 0)] {
            let (_, reason, _) = connect(broker, listener, clean_start, expiry);
            assert_eq!(reason, ReasonCode::ClientIdentifierNotValid);
        }
    }
}

/// Leaves a persistent session with one queued message behind the first mount point.
pub fn leave_session(broker: &Daemon) {
    let (mut client, ..) = connect(broker, 0, true, 300);
    client.subscribe("orders", Qos::AtLeastOnce);
    client.disconnect();
    broker
        .client("shop")
        .publish("orders", b"1", Qos::AtLeastOnce);
}

/// Checks that the session of [`leave_session`] is complete.
pub fn expect_session(broker: &Daemon) {
    let (mut client, reason, is_present) = connect(broker, 0, false, 300);
    assert_eq!((reason, is_present), (ReasonCode::Success, true));
    client.expect_message("orders", b"1");
}
