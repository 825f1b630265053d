//! Shared subscriptions whose members hang, leave, or keep their topics.

use std::collections::BTreeSet;
use std::num::NonZeroU16;

use dunlin_codec::{Connect, PropertiesBuf, Property, Qos, Version};
use dunlin_testkit::{Client, Daemon};
use rustix::process::Signal;

/// Connects a member with a persistent session and a Receive Maximum of 1.
pub fn member(daemon: &Daemon, client_id: &str) -> Client {
    let mut properties = PropertiesBuf::new();
    for property in [
        Property::ReceiveMaximum(NonZeroU16::MIN),
        Property::SessionExpiryInterval(600),
    ] {
        properties.push(property).expect("a valid property");
    }
    let mut client = daemon.client_with(&Connect {
        version: Version::Mqtt5,
        client_id,
        properties: properties.as_properties(),
        ..Connect::default()
    });
    client.subscribe("$share/workers/t", Qos::AtLeastOnce);
    client
}

fn publish(daemon: &Daemon, count: u8) {
    let mut publisher = daemon.client("publisher");
    (0..count).for_each(|number| publisher.publish("t", &[number], Qos::AtLeastOnce));
}

/// Receives and acknowledges messages, and returns their numbers.
fn work(member: &mut Client, count: usize) -> BTreeSet<u8> {
    let next = |_| {
        let frame = member.receive();
        member.puback(frame.publish().packet_id.expect("QoS 1"));
        frame.publish().payload[0]
    };
    (0..count).map(next).collect()
}

#[test]
fn a_hung_member_keeps_only_its_message_in_flight_until_it_is_gone() {
    let daemon = Daemon::with("");
    let (mut hung, mut worker) = (member(&daemon, "hung"), member(&daemon, "worker"));
    publish(&daemon, 100);
    let held = hung.receive().publish().payload[0];
    assert_eq!(
        work(&mut worker, 99),
        (0..100).filter(|it| *it != held).collect()
    );
    hung.lose();
    assert_eq!(work(&mut worker, 1), [held].into());
    member(&daemon, "hung").ping();
}

#[test]
fn a_new_member_gets_the_messages_of_all_offline_ones() {
    let daemon = Daemon::with("");
    member(&daemon, "one").disconnect();
    member(&daemon, "two").disconnect();
    daemon.expect_metric("clients_connected", 0);
    publish(&daemon, 10);
    assert_eq!(work(&mut member(&daemon, "new"), 10), (0..10).collect());
}

#[test]
fn sticky_strategies_keep_messages_with_one_member() {
    for strategy in ["topic", "client_id"] {
        let daemon = Daemon::with(&format!("sessions.shared_strategy = \"{strategy}\"\n"));
        let _members = ["one", "two", "three"].map(|name| member(&daemon, name));
        publish(&daemon, 30);
        // Each member would have one message in flight if they took turns.
        daemon.expect_metric("queued_messages", 29);
        assert_eq!(daemon.metric("shared_messages_moved_total"), 0);
    }
}

#[test]
fn stored_messages_stay_on_disk_until_a_clean_member_has_acknowledged_them() {
    let mut daemon = Daemon::with("");
    member(&daemon, "absent").disconnect();
    daemon.expect_metric("clients_connected", 0);
    publish(&daemon, 10);
    let mut clean = daemon.client("clean");
    clean.subscribe("$share/workers/t", Qos::AtLeastOnce);
    (0..10).for_each(|_| drop(clean.receive()));
    daemon.crash();
    daemon.start_again();
    let mut clean = daemon.client("clean");
    clean.subscribe("$share/workers/t", Qos::AtLeastOnce);
    assert_eq!(work(&mut clean, 10), (0..10).collect());
    clean.disconnect();
    daemon.expect_metric("clients_connected", 0);

    // The next move also removes the acknowledged messages from the store, and the last SUBACK shows that this is on disk.
    publish(&daemon, 1);
    let mut clean = daemon.client("clean");
    clean.subscribe("$share/workers/t", Qos::AtLeastOnce);
    clean.receive();
    Client::resuming(&daemon, Version::Mqtt5, "other")
        .0
        .subscribe("other", Qos::AtLeastOnce);
    daemon.crash();
    daemon.start_again();
    daemon.expect_metric("queued_messages", 1);
}

/// Connects a member with a clean session.
fn clean_member(daemon: &Daemon, client_id: &str) -> Client {
    let mut client = daemon.client(client_id);
    client.subscribe("$share/workers/t", Qos::AtLeastOnce);
    client
}

#[test]
fn stored_messages_stay_on_disk_when_their_sessions_end() {
    let mut daemon = Daemon::with("");
    let _hung = member(&daemon, "hung");
    publish(&daemon, 10);
    let mut first = clean_member(&daemon, "first");
    (0..9).for_each(|_| drop(first.receive()));
    // A clean start ends the session, which still has one message in flight.
    daemon.client("hung").disconnect();
    first.receive();
    let mut second = clean_member(&daemon, "second");
    first.lose();
    (0..10).for_each(|_| drop(second.receive()));
    daemon.crash();
    daemon.start_again();
    daemon.expect_metric("queued_messages", 10);
    assert_eq!(work(&mut member(&daemon, "new"), 10), (0..10).collect());
}

#[test]
fn lent_messages_survive_each_way_in_which_a_clean_member_leaves() {
    let mut daemon = Daemon::with("");
    member(&daemon, "absent").disconnect();
    daemon.expect_metric("clients_connected", 0);
    publish(&daemon, 10);
    let borrow = |client_id| {
        let mut clean = clean_member(&daemon, client_id);
        (0..10).for_each(|_| drop(clean.receive()));
        clean
    };
    borrow("disconnects").disconnect();
    borrow("is lost").lose();
    let _replaced = borrow("is replaced");
    daemon.client("is replaced").disconnect();
    let _connected = borrow("stays until the broker stops");
    daemon.signal(Signal::TERM);
    daemon.wait();
    daemon.start_again();
    assert_eq!(work(&mut member(&daemon, "new"), 10), (0..10).collect());
}

#[test]
fn a_message_that_two_groups_lend_returns_to_the_one_that_has_not_acknowledged_it() {
    let mut daemon = Daemon::with("");
    let mut absent = member(&daemon, "absent");
    absent.subscribe("$share/others/t", Qos::AtLeastOnce);
    absent.disconnect();
    daemon.expect_metric("clients_connected", 0);
    publish(&daemon, 1);
    let mut hung = clean_member(&daemon, "hung");
    hung.receive();
    let mut other = daemon.client("other");
    other.subscribe("$share/others/t", Qos::AtLeastOnce);
    work(&mut other, 1);
    other.disconnect();
    daemon.expect_metric("clients_connected", 1);
    // The next move commits the removal of the second original.
    let mut publisher = daemon.client("publisher");
    publisher.publish("t", &[1], Qos::AtLeastOnce);
    let mut other = daemon.client("other");
    other.subscribe("$share/others/t", Qos::AtLeastOnce);
    other.receive();
    daemon.crash();
    daemon.start_again();
    clean_member(&daemon, "new").expect_message("t", &[0]);
}

#[test]
fn unsent_messages_with_qos_2_move_to_a_persistent_member_once() {
    let daemon = Daemon::with("");
    let join = |client_id: &str| {
        let mut member = member(&daemon, client_id);
        member.subscribe("$share/workers/t", Qos::ExactlyOnce);
        member
    };
    let (mut absent, mut publisher) = (join("absent"), daemon.client("publisher"));
    (0..3).for_each(|number| publisher.publish("t", &[number], Qos::ExactlyOnce));
    assert_eq!(absent.receive().publish().payload, [0]);
    let mut new = Client::resuming(&daemon, Version::Mqtt5, "new").0;
    absent.lose();
    new.subscribe("$share/workers/t", Qos::ExactlyOnce);
    let moved = [(); 2].map(|()| new.receive().publish().payload[0]);
    assert_eq!(BTreeSet::from(moved), [1, 2].into());
    // [MQTT-4.8.2-5]: the message that was sent waits for its member.
    Client::resuming(&daemon, Version::Mqtt5, "absent")
        .0
        .expect_message("t", &[0]);
    new.ping();
}
