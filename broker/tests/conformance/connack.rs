//! The properties of CONNACK: section 3.2 of MQTT 5.

use dunlin_codec::{
    Connect, Packet, Property, Publish, Qos, ReasonCode, SubscriptionOptions, Version, Will,
};
use dunlin_testkit::{Client, fresh, id, properties};

use crate::broker::Broker;

// proves: MQTT5 [MQTT-3.2.2-9] [MQTT-3.2.2-10] [MQTT-3.2.2-12]
#[test]
fn mqtt5_3_2_2_9_the_maximum_qos_is_announced_and_enforced() {
    let broker = Broker::start("", "max_qos = 1");
    let name = fresh("client");
    let connect = Connect {
        version: Version::Mqtt5,
        client_id: &name,
        ..Connect::default()
    };
    let (mut client, connack) = Client::request(&broker, &connect);
    let maximum = connack.connack().properties.maximum_qos();
    assert_eq!(maximum, Some(Qos::AtLeastOnce));
    let asked = SubscriptionOptions {
        qos: Qos::ExactlyOnce,
        ..Default::default()
    };
    let reasons = client.subscribe_all(&[("a", asked)], Default::default());
    assert_eq!(reasons, [ReasonCode::GrantedQos1]);
    client.send(&Packet::Publish(Publish {
        topic: "a",
        qos: Qos::ExactlyOnce,
        packet_id: Some(id(1)),
        ..Publish::default()
    }));
    client.expect_end(ReasonCode::QosNotSupported);

    let will = Will {
        topic: "a",
        qos: Qos::ExactlyOnce,
        ..Will::default()
    };
    let connect = Connect {
        will: Some(will),
        ..connect
    };
    let (mut client, connack) = Client::request(&broker, &connect);
    assert_eq!(connack.connack().reason, ReasonCode::QosNotSupported);
    client.expect_close();
}

// proves: MQTT5 [MQTT-3.2.2-13]
#[test]
fn mqtt5_3_2_2_13_retain_available_is_announced_and_enforced() {
    let broker = Broker::start("", "retain_available = false");
    let name = fresh("client");
    let connect = Connect {
        version: Version::Mqtt5,
        client_id: &name,
        ..Connect::default()
    };
    let (mut client, connack) = Client::request(&broker, &connect);
    assert!(!connack.connack().properties.retain_available());
    client.send(&Packet::Publish(Publish {
        topic: "a",
        retain: true,
        ..Publish::default()
    }));
    client.expect_end(ReasonCode::RetainNotSupported);

    let will = Will {
        topic: "a",
        retain: true,
        ..Will::default()
    };
    let connect = Connect {
        will: Some(will),
        ..connect
    };
    let (mut client, connack) = Client::request(&broker, &connect);
    assert_eq!(connack.connack().reason, ReasonCode::RetainNotSupported);
    client.expect_close();
}

// proves: MQTT5 [MQTT-3.1.2-28]
#[test]
fn mqtt5_3_1_2_28_response_information_is_sent_only_on_request() {
    let broker = Broker::shared();
    let name = fresh("client");
    let declined = properties(&[Property::RequestResponseInformation(false)]);
    for properties in [Default::default(), declined.as_properties()] {
        let connect = Connect {
            version: Version::Mqtt5,
            client_id: &name,
            properties,
            ..Connect::default()
        };
        let (client, connack) = Client::request(&broker, &connect);
        assert_eq!(connack.connack().properties.response_information(), None);
        client.disconnect();
    }
}

// proves: MQTT5 [MQTT-3.2.2-19] [MQTT-3.2.2-20]
#[test]
fn mqtt5_3_2_2_19_connack_respects_the_clients_maximum_packet_size() {
    let broker = Broker::start("access.allow_anonymous = false", "");
    for maximum in [5, 6, 20, 60, 1000] {
        let maximum = std::num::NonZeroU32::new(maximum).expect("not zero");
        let properties = properties(&[Property::MaximumPacketSize(maximum)]);
        let connect = Connect {
            version: Version::Mqtt5,
            client_id: "client",
            properties: properties.as_properties(),
            ..Connect::default()
        };
        // The test client fails if the CONNACK exceeds its Maximum Packet Size.
        let (mut client, connack) = Client::request(&broker, &connect);
        assert_eq!(connack.connack().reason, ReasonCode::NotAuthorized);
        client.expect_close();
    }
}

// proves: MQTT5 [MQTT-3.1.2-24]
#[test]
fn mqtt5_3_1_2_24_a_maximum_packet_size_below_the_connack_is_refused() {
    let broker = Broker::shared();
    let properties = properties(&[Property::MaximumPacketSize(
        core::num::NonZeroU32::new(10).unwrap(),
    )]);
    let (_client, connack) = Client::request(
        &broker,
        &Connect {
            version: Version::Mqtt5,
            client_id: &fresh("client"),
            clean_start: true,
            properties: properties.as_properties(),
            ..Connect::default()
        },
    );
    assert_eq!(connack.connack().reason, ReasonCode::PacketTooLarge);
    assert!(connack.bytes().len() <= 10);
}
