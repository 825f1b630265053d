//! Unacknowledged messages are resent with the same packet IDs, also after a restart of the broker. Otherwise a late
//! acknowledgement could confirm the wrong message.

use dunlin_codec::{Connect, PacketId, Property, Qos, SubscriptionOptions, Version};
use dunlin_testkit::{Client, Daemon, LISTENER, properties};
use rustix::process::Signal;

fn resume(daemon: &Daemon) -> (Client, bool) {
    let connect = Connect {
        version: Version::Mqtt311,
        client_id: "lasts",
        ..Connect::default()
    };
    let (client, connack) = Client::request_over(daemon.dial(), &connect);
    let session_present = connack.connack().session_present;
    (client, session_present)
}

/// Receives a message without acknowledging it. Returns its packet ID, its payload and its DUP flag.
fn message(client: &mut Client) -> (PacketId, Vec<u8>, bool) {
    let frame = client.receive();
    let publish = frame.publish();
    let id = publish.packet_id.expect("QoS 1");
    (id, publish.payload.to_vec(), publish.dup)
}

fn after(end: impl FnOnce(&mut Daemon)) {
    let mut daemon = Daemon::start(LISTENER);
    let (mut client, _) = resume(&daemon);
    client.subscribe("t", Qos::AtLeastOnce);
    let mut publisher = daemon.client("publisher");
    let sent = ["a", "b", "c"].map(|payload| {
        publisher.publish("t", payload.as_bytes(), Qos::AtLeastOnce);
        message(&mut client)
    });
    client.puback(sent[0].0);
    client.ping();
    // The broker stores changes in order. When it acknowledges this message, all previous changes are stored too.
    publisher.publish_retained("other", b"kept", Qos::AtLeastOnce);
    end(&mut daemon);
    daemon.start_again();

    let (mut client, session_present) = resume(&daemon);
    assert!(session_present);
    let again = [message(&mut client), message(&mut client)];
    let [_, b, c] = &sent;
    let expected = [b, c].map(|(id, payload, _)| (*id, payload.clone(), true));
    assert_eq!(again, expected);
    // The client acknowledges only message "b".
    client.puback(b.0);
    client.ping();
    client.lose();
    let (mut client, _) = resume(&daemon);
    assert_eq!(message(&mut client), (c.0, b"c".to_vec(), true));
    client.ping();
}

#[test]
fn mqtt_4_4_0_1_a_killed_broker_resends_with_the_same_packet_ids() {
    after(Daemon::crash);
}

#[test]
fn mqtt_4_4_0_1_a_stopped_broker_resends_with_the_same_packet_ids() {
    after(|daemon| {
        daemon.signal(Signal::TERM);
        assert!(daemon.wait().success());
    });
}

#[test]
fn a_message_for_two_shared_subscriptions_keeps_its_packet_id() {
    let mut daemon = Daemon::with("");
    let connect = Connect {
        version: Version::Mqtt311,
        client_id: "member",
        ..Connect::default()
    };
    let mut member = daemon.client_with(&connect);
    member.subscribe("$share/one/t", Qos::AtLeastOnce);
    member.subscribe("$share/two/t", Qos::AtLeastOnce);
    daemon
        .client("publisher")
        .publish("t", b"", Qos::AtLeastOnce);
    let [first, second] = [(); 2].map(|()| member.receive().publish().packet_id);
    member.puback(second.expect("QoS 1"));
    // SUBACK is sent once the earlier acknowledgement is on disk.
    member.subscribe("other", Qos::AtLeastOnce);
    daemon.crash();
    daemon.start_again();
    let mut member = daemon.client_with(&connect);
    assert_eq!(member.receive().publish().packet_id, first);
    member.ping();
}

#[test]
fn each_copy_for_a_subscription_identifier_keeps_its_packet_id() {
    let mut daemon = Daemon::with("");
    let connect =
        |daemon: &Daemon| Client::resuming(&daemon.listener(0), Version::Mqtt5, "flows").0;
    let mut client = connect(&daemon);
    for (filter, identifier, qos) in [
        ("a/b", 1, Qos::AtLeastOnce),
        ("a/+", 2, Qos::AtLeastOnce),
        ("a/#", 3, Qos::ExactlyOnce),
    ] {
        let options = SubscriptionOptions {
            qos,
            ..SubscriptionOptions::default()
        };
        let identifier = properties(&[Property::SubscriptionIdentifier(identifier)]);
        client.subscribe_all(&[(filter, options)], identifier.as_properties());
    }
    daemon
        .client("publisher")
        .publish("a/b", b"", Qos::ExactlyOnce);
    let receive = |client: &mut Client| {
        let frame = client.receive();
        let publish = frame.publish();
        let packet_id = publish.packet_id.expect("QoS 1 or 2");
        (publish.properties.subscription_identifier(), packet_id)
    };
    let [first, second, third] = [(); 3].map(|()| receive(&mut client));
    assert_eq!([first.0, second.0, third.0], [Some(3), Some(1), Some(2)]);
    client.puback(third.1);
    // SUBACK is sent once the earlier acknowledgement is on disk.
    client.subscribe("other", Qos::AtLeastOnce);
    daemon.crash();
    daemon.start_again();
    let mut client = connect(&daemon);
    assert_eq!([(); 2].map(|()| receive(&mut client)), [first, second]);
    client.ping();
}
