//! Shared subscriptions: section 4.8.2 of MQTT 5.

use std::collections::HashSet;

use dunlin_codec::{Ack, Packet, Qos, ReasonCode, Version};
use dunlin_testkit::{Client, fresh};

use crate::broker::Broker;

/// Connects a client with a shared subscription to `filter` in this group.
fn member(broker: &Broker, group: &str, filter: &str, qos: Qos) -> Client {
    let mut client = Client::clean(broker, Version::Mqtt5, &fresh("client"));
    client.subscribe(&format!("$share/{group}/{filter}"), qos);
    client
}

#[test]
fn mqtt5_4_8_2_each_message_is_sent_to_one_client_per_group() {
    let broker = Broker::shared();
    let topic = fresh("topic");
    let mut members = [(); 3].map(|()| member(&broker, "group", &topic, Qos::AtLeastOnce));
    let mut other = member(&broker, "other", &format!("{topic}/#"), Qos::AtLeastOnce);
    let mut alone = Client::clean(&broker, Version::Mqtt311, &fresh("client"));
    alone.subscribe(&topic, Qos::AtLeastOnce);
    let mut publisher = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
    for number in 0..30 {
        publisher.publish(&topic, &[number], Qos::AtLeastOnce);
    }
    for number in 0..30 {
        other.expect_message(&topic, &[number]);
        alone.expect_message(&topic, &[number]);
    }
    let mut seen = HashSet::new();
    for member in &mut members {
        // The broker distributes messages among the members of the group in turn, so each of the three receives a
        // third.
        for _ in 0..10 {
            let frame = member.receive();
            assert!(seen.insert(frame.publish().payload.to_vec()));
            member.puback(frame.publish().packet_id.expect("an id"));
        }
        member.ping();
    }
    assert_eq!(seen.len(), 30);
}

// proves: MQTT5 [MQTT-4.8.2-3]
#[test]
fn mqtt5_4_8_2_3_each_client_of_a_group_has_its_granted_qos() {
    let broker = Broker::shared();
    let topic = fresh("topic");
    let mut members = [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce]
        .map(|qos| (qos, member(&broker, "group", &topic, qos)));
    let mut publisher = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
    for _ in 0..3 {
        publisher.publish(&topic, b"", Qos::ExactlyOnce);
    }
    for (qos, member) in &mut members {
        assert_eq!(member.expect_message(&topic, b"").publish().qos, *qos);
    }
}

#[test]
fn mqtt5_4_8_2_shared_subscriptions_get_no_retained_messages() {
    let broker = Broker::shared();
    let topic = fresh("topic");
    let mut publisher = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
    publisher.publish_retained(&topic, b"kept", Qos::AtLeastOnce);
    let mut member = member(&broker, "group", &topic, Qos::AtLeastOnce);
    member.ping();
    publisher.publish(&topic, b"live", Qos::AtLeastOnce);
    member.expect_message(&topic, b"live");
    publisher.publish_retained(&topic, b"", Qos::AtMostOnce);
}

// proves: MQTT5 [MQTT-4.8.2-4]
#[test]
fn mqtt5_4_8_2_4_a_started_qos_2_delivery_is_completed_with_the_same_client() {
    let broker = Broker::shared();
    let (name, topic) = (fresh("client"), fresh("topic"));
    let (mut first, _) = Client::resuming(&broker, Version::Mqtt5, &name);
    first.subscribe(&format!("$share/group/{topic}"), Qos::ExactlyOnce);
    let mut publisher = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
    publisher.publish(&topic, b"begun", Qos::ExactlyOnce);
    let begun = first.receive().publish().packet_id;
    let mut second = member(&broker, "group", &topic, Qos::ExactlyOnce);
    first.lose();
    let (mut first, had_session) = Client::resuming(&broker, Version::Mqtt5, &name);
    assert!(had_session);
    let again = first.expect_message(&topic, b"begun");
    assert_eq!(again.publish().packet_id, begun);
    second.ping();
}

// proves: MQTT5 [MQTT-4.8.2-5]
#[test]
fn mqtt5_4_8_2_5_a_started_qos_2_delivery_ends_with_its_session() {
    let broker = Broker::shared();
    let topic = fresh("topic");
    let mut first = member(&broker, "group", &topic, Qos::ExactlyOnce);
    let mut publisher = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
    publisher.publish(&topic, b"begun", Qos::ExactlyOnce);
    assert_eq!(first.receive().publish().payload, b"begun");
    let mut second = member(&broker, "group", &topic, Qos::ExactlyOnce);
    first.disconnect();
    publisher.publish(&topic, b"next", Qos::ExactlyOnce);
    second.expect_message(&topic, b"next");
    second.ping();
}

#[test]
fn mqtt5_4_8_2_a_qos_1_message_moves_to_another_client_when_its_session_ends() {
    let broker = Broker::shared();
    let topic = fresh("topic");
    let mut first = member(&broker, "group", &topic, Qos::AtLeastOnce);
    let mut publisher = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
    publisher.publish(&topic, b"unacknowledged", Qos::AtLeastOnce);
    assert_eq!(first.receive().publish().payload, b"unacknowledged");
    let mut second = member(&broker, "group", &topic, Qos::AtLeastOnce);
    first.disconnect();
    second.expect_message(&topic, b"unacknowledged");
}

// proves: MQTT5 [MQTT-4.8.2-6]
#[test]
fn mqtt5_4_8_2_6_a_message_refused_by_a_client_is_not_sent_to_another() {
    let broker = Broker::shared();
    for qos in [Qos::AtLeastOnce, Qos::ExactlyOnce] {
        let topic = fresh("topic");
        let mut first = member(&broker, "group", &topic, qos);
        let mut publisher = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
        publisher.publish(&topic, b"unwanted", qos);
        let packet_id = first.receive().publish().packet_id.expect("an id");
        let mut second = member(&broker, "group", &topic, qos);
        let refusal = Ack {
            packet_id,
            reason: ReasonCode::ImplementationSpecificError,
            properties: Default::default(),
        };
        match qos {
            Qos::AtLeastOnce => first.send(&Packet::Puback(refusal)),
            _ => first.send(&Packet::Pubrec(refusal)),
        }
        first.ping();
        first.disconnect();
        publisher.publish(&topic, b"next", qos);
        second.expect_message(&topic, b"next");
        second.ping();
    }
}

#[test]
fn mqtt5_4_8_2_disconnected_clients_are_skipped() {
    let broker = Broker::shared();
    let (name, topic) = (fresh("client"), fresh("topic"));
    let (mut away, _) = Client::resuming(&broker, Version::Mqtt5, &name);
    away.subscribe(&format!("$share/group/{topic}"), Qos::AtLeastOnce);
    away.disconnect();
    let mut here = member(&broker, "group", &topic, Qos::AtLeastOnce);
    let mut publisher = Client::clean(&broker, Version::Mqtt5, &fresh("client"));
    for number in 0..4 {
        publisher.publish(&topic, &[number], Qos::AtLeastOnce);
        here.expect_message(&topic, &[number]);
    }
    here.disconnect();
    // No client of the group is connected, so the message waits until one reconnects.
    publisher.publish(&topic, b"waits", Qos::AtLeastOnce);
    let (mut back, _) = Client::resuming(&broker, Version::Mqtt5, &name);
    back.expect_message(&topic, b"waits");
}

#[test]
fn mqtt5_4_8_2_leaving_a_group_keeps_other_subscriptions() {
    let broker = Broker::shared();
    let topic = fresh("topic");
    let mut client = member(&broker, "group", &topic, Qos::AtLeastOnce);
    let shared = format!("$share/group/{topic}");
    client.subscribe(&topic, Qos::AtLeastOnce);
    assert_eq!(
        client.unsubscribe(&[&shared, &shared]),
        [ReasonCode::Success, ReasonCode::NoSubscriptionExisted,]
    );
    client.publish(&topic, b"alone", Qos::AtLeastOnce);
    client.expect_message(&topic, b"alone");
    client.ping();
}
