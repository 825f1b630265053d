//! Messages, retained messages and wills, delivered from each node to all others.

use std::time::Duration;

use dunlin_codec::{
    Connect, Packet, PacketId, Properties, Publish, Qos, SubscriptionOptions, Version, Will,
};
use dunlin_testkit::Client;
use rustix::process::Signal;

use crate::nodes::{connect_persistent, three_nodes, three_nodes_with};

#[test]
fn a_message_reaches_subscribers_at_every_node() {
    let nodes = three_nodes();
    let mut subscribers = [0, 1, 2].map(|at| {
        let mut client = nodes[at].client(&format!("subscriber {at}"));
        client.subscribe("a/+", Qos::ExactlyOnce);
        client
    });
    for (at, node) in nodes.iter().enumerate() {
        let mut publisher = node.client(&format!("publisher {at}"));
        for qos in [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce] {
            let payload = [at as u8, qos as u8];
            publisher.publish("a/b", &payload, qos);
            for subscriber in &mut subscribers {
                subscriber.expect_message("a/b", &payload);
            }
        }
    }
    let mut late = nodes[2].client("late");
    let mut publisher = nodes[0].client("retains");
    publisher.publish_retained("kept", b"value", Qos::AtLeastOnce);
    late.subscribe("kept", Qos::AtLeastOnce);
    late.expect_message("kept", b"value");
}

#[test]
fn publishers_that_share_confirmations_are_all_acknowledged() {
    let nodes = three_nodes();
    let mut subscriber = nodes[1].client("subscriber");
    subscriber.subscribe("t", Qos::AtLeastOnce);
    let connect = |number| nodes[0].client(&format!("publisher {number}"));
    let mut publishers: Vec<_> = (0..200).map(connect).collect();
    for (number, publisher) in (0..).zip(&mut publishers) {
        publisher.send(&Packet::Publish(Publish {
            topic: "t",
            payload: &[number],
            qos: Qos::AtLeastOnce,
            packet_id: PacketId::new(1),
            ..Publish::default()
        }));
        // The next message is sent after this one has arrived, so that each has its own batch.
        subscriber.expect_message("t", &[number]);
    }
    for publisher in &mut publishers {
        assert_eq!(publisher.receive().puback().0, 1);
    }
}

#[test]
fn large_and_small_messages_of_a_publisher_arrive_once_and_in_order() {
    let nodes = three_nodes();
    let mut subscriber = nodes[1].client("subscriber");
    subscriber.subscribe("t", Qos::AtMostOnce);
    let mut publisher = nodes[0].client("publisher");
    for qos in [Qos::AtMostOnce, Qos::AtLeastOnce] {
        let sizes = [1, 900_000, 2, 3, 300_000, 4, 5, 600_000, 6];
        let payloads = sizes.map(|size| vec![qos as u8; size]);
        // The subscription has QoS 0, so the publisher doesn't wait for the other node.
        for payload in &payloads {
            publisher.publish("t", payload, qos);
        }
        for payload in &payloads {
            subscriber.expect_message("t", payload);
        }
    }
}

#[test]
fn a_large_fan_out_at_another_node_delivers_each_message_once_and_in_order() {
    const TOPIC: &str = "a/a/a/a/a/a/a/a";
    let nodes = three_nodes();
    // 33 clients with 256 matching filters each exceed the 8,192 subscriptions above which a node delivers in slices.
    let filter = |bits: u32| {
        (0..8)
            .map(|at| ["a", "+"][(bits >> at & 1) as usize])
            .collect::<Vec<_>>()
            .join("/")
    };
    let filters: Vec<_> = (0..256).map(filter).collect();
    let options = SubscriptionOptions {
        qos: Qos::ExactlyOnce,
        ..SubscriptionOptions::default()
    };
    let filters: Vec<_> = filters.iter().map(|it| (it.as_str(), options)).collect();
    let subscribe = |number| {
        let (mut client, _) = connect_persistent(&nodes[1], &format!("subscriber {number}"));
        client.subscribe_all(&filters, Properties::EMPTY);
        client
    };
    let mut subscribers: Vec<_> = (0..33).map(subscribe).collect();
    let mut publisher = nodes[0].client("publisher");
    for qos in [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce] {
        publisher.publish(TOPIC, &[qos as u8], qos);
        subscribers
            .iter_mut()
            .for_each(|it| drop(it.expect_message(TOPIC, &[qos as u8])));
    }
    for payload in [b"1", b"2", b"3"] {
        publisher.publish(TOPIC, payload, Qos::AtMostOnce);
    }
    for subscriber in &mut subscribers {
        for payload in [b"1", b"2", b"3"] {
            subscriber.expect_message(TOPIC, payload);
        }
        subscriber.ping();
    }
}

#[test]
fn messages_stay_in_order_when_a_publisher_reconnects_to_another_worker() {
    let nodes = three_nodes();
    let mut subscriber = nodes[1].client("subscriber");
    subscriber.subscribe("t", Qos::AtMostOnce);
    // Connections are assigned to the workers in turn. The small messages would overtake the large ones.
    let payloads = [900_000, 1, 900_001, 2].map(|size| vec![7; size]);
    for payload in &payloads {
        let mut publisher = nodes[0].client("publisher");
        publisher.publish("t", payload, Qos::AtLeastOnce);
        publisher.disconnect();
    }
    for payload in &payloads {
        subscriber.expect_message("t", payload);
    }
}

#[test]
fn no_local_does_not_affect_messages_from_other_nodes() {
    let nodes = three_nodes();
    // Subscribe with No Local, like a bridge. Messages from other nodes must still arrive, although sessions of
    // different nodes may have the same number.
    let options = SubscriptionOptions {
        qos: Qos::AtLeastOnce,
        no_local: true,
        ..SubscriptionOptions::default()
    };
    let mut subscribers = [(); 5].map(|()| {
        let mut client = nodes[1].client("");
        client.subscribe_all(&[("t", options)], Properties::EMPTY);
        client
    });
    for number in 0..10 {
        let mut publisher = nodes[2].client("");
        publisher.publish("t", &[number], Qos::AtLeastOnce);
        for subscriber in &mut subscribers {
            subscriber.expect_message("t", &[number]);
        }
    }
}

#[test]
fn a_restarted_node_gets_new_retained_messages() {
    let mut nodes = three_nodes();
    let mut publisher = nodes[0].client("publisher");
    let mut retain = |topic, payload| publisher.publish_retained(topic, payload, Qos::AtLeastOnce);
    for topic in ["changed", "cleared", "left"] {
        retain(topic, b"old");
    }
    nodes[2].signal(Signal::TERM);
    assert!(nodes[2].wait().success());
    retain("changed", b"new");
    retain("cleared", b"");
    retain("set", b"new");
    nodes[2].start_again();
    for node in &nodes {
        let mut late = node.client("late");
        late.subscribe("#", Qos::AtLeastOnce);
        late.expect_message("changed", b"new");
        late.expect_message("left", b"old");
        late.expect_message("set", b"new");
    }
}

/// Receives and acknowledges messages until one with the topic `last`, and returns the payloads received before.
fn payloads_before(client: &mut Client, last: &str) -> Vec<u8> {
    let mut payloads = Vec::new();
    loop {
        let frame = client.receive();
        let publish = frame.publish();
        if let Some(packet_id) = publish.packet_id {
            client.puback(packet_id);
        }
        if publish.topic == last {
            return payloads;
        }
        payloads.extend(publish.payload);
    }
}

#[test]
fn shared_subscriptions_deliver_once_across_nodes() {
    let nodes = three_nodes();
    let mut members = [1, 2].map(|at: usize| {
        let mut member = nodes[at].client(&format!("member {at}"));
        member.subscribe("$share/workers/jobs/+", Qos::AtLeastOnce);
        member.subscribe("end", Qos::AtLeastOnce);
        member
    });
    let mut everyone = nodes[1].client("no member");
    everyone.subscribe("jobs/+", Qos::AtLeastOnce);
    let mut publisher = nodes[0].client("publisher");
    for job in 0..10 {
        publisher.publish("jobs/a", &[job], Qos::AtLeastOnce);
        everyone.expect_message("jobs/a", &[job]);
    }
    publisher.publish("end", b"", Qos::AtLeastOnce);
    let jobs = members.each_mut().map(|it| payloads_before(it, "end"));
    assert!(jobs.iter().all(|jobs| !jobs.is_empty()), "{jobs:?}");
    let mut jobs = jobs.concat();
    jobs.sort_unstable();
    assert_eq!(jobs, (0..10).collect::<Vec<_>>());
    let [one, mut other] = members;
    one.disconnect();
    publisher.publish("jobs/b", b"rest", Qos::AtLeastOnce);
    other.expect_message("jobs/b", b"rest");
}

/// Publishes 30 jobs on one topic, and returns how many the member at each of three nodes gets, fewest first.
fn split_of_jobs(strategy: &str, publishing_nodes: [usize; 3]) -> [usize; 3] {
    let nodes = three_nodes_with(&format!("sessions.shared_strategy = \"{strategy}\"\n"));
    let mut members = [0, 1, 2].map(|at: usize| {
        let mut member = nodes[at].client(&format!("member {at}"));
        member.subscribe("$share/workers/job", Qos::AtLeastOnce);
        member.subscribe("end", Qos::AtLeastOnce);
        member
    });
    let mut publishers = publishing_nodes.map(|at| nodes[at].client(""));
    for publisher in &mut publishers {
        (0..10).for_each(|job| publisher.publish("job", &[job], Qos::AtLeastOnce));
        publisher.publish("end", b"", Qos::AtLeastOnce);
    }
    let count = |member: &mut _| (0..3).map(|_| payloads_before(member, "end").len()).sum();
    let mut split = members.each_mut().map(count);
    split.sort_unstable();
    split
}

#[test]
fn members_at_all_nodes_get_equal_shares() {
    assert_eq!(split_of_jobs("round_robin", [0, 0, 0]), [10, 10, 10]);
}

#[test]
fn all_nodes_send_a_topic_to_the_same_member() {
    assert_eq!(split_of_jobs("topic", [0, 1, 2]), [0, 0, 30]);
}

#[test]
fn the_local_strategy_keeps_messages_on_their_node() {
    assert_eq!(split_of_jobs("local", [0, 0, 1]), [0, 10, 20]);
}

#[test]
fn a_hung_member_leaves_its_share_to_a_member_at_another_node() {
    let nodes = three_nodes();
    let mut properties = dunlin_codec::PropertiesBuf::new();
    let window = dunlin_codec::Property::ReceiveMaximum(std::num::NonZeroU16::MIN);
    properties.push(window).expect("a valid property");
    let mut hung = nodes[0].client_with(&Connect {
        version: Version::Mqtt5,
        client_id: "hung",
        properties: properties.as_properties(),
        ..Connect::default()
    });
    hung.subscribe("$share/workers/job", Qos::AtLeastOnce);
    let mut publisher = nodes[0].client("publisher");
    (0..10).for_each(|job| publisher.publish("job", &[job], Qos::AtLeastOnce));
    let mut worker = nodes[1].client("worker");
    worker.subscribe("$share/workers/job", Qos::AtLeastOnce);
    (10..20).for_each(|job| publisher.publish("job", &[job], Qos::AtLeastOnce));
    let mut jobs = Vec::new();
    for _ in 1..20 {
        let frame = worker.receive();
        worker.puback(frame.publish().packet_id.expect("QoS 1"));
        jobs.push(frame.publish().payload[0]);
    }
    jobs.sort_unstable();
    assert_eq!(jobs, Vec::from_iter(1..20));
}

#[test]
fn unacknowledged_shared_messages_move_to_a_client_at_another_node() {
    let nodes = three_nodes();
    let mut one = nodes[1].client("one");
    one.subscribe("$share/workers/job", Qos::AtLeastOnce);
    nodes[1]
        .client("publisher")
        .publish("job", b"1", Qos::AtLeastOnce);
    assert_eq!(one.receive().publish().payload, b"1");
    let mut other = nodes[2].client("other");
    other.subscribe("$share/workers/job", Qos::AtLeastOnce);
    one.lose();
    other.expect_message("job", b"1");
}

#[test]
fn a_will_is_published_once_after_its_node_crashed() {
    let mut nodes = three_nodes();
    let mut witness = nodes[2].client("witness");
    witness.subscribe("will/#", Qos::AtLeastOnce);
    witness.set_timeout(Duration::from_secs(30));
    let will = |topic| Will {
        topic,
        payload: b"gone",
        qos: Qos::AtLeastOnce,
        ..Will::default()
    };
    let with_will = |client_id, topic| Connect {
        version: Version::Mqtt5,
        client_id,
        clean_start: true,
        will: Some(will(topic)),
        ..Connect::default()
    };
    let _dies = nodes[1].client_with(&with_will("dies", "will/dies"));
    // The will of this client must not be published, because the client sends DISCONNECT.
    nodes[1]
        .client_with(&with_will("leaves", "will/leaves"))
        .disconnect();
    // Wait until all nodes know both wills: each node confirms this message after it has processed all previous
    // changes.
    nodes[1]
        .client("next")
        .publish_retained("later", b"1", Qos::AtLeastOnce);
    nodes[1].crash();
    witness.expect_message("will/dies", b"gone");
    nodes[1].start_again();
    nodes[1]
        .client("last")
        .publish("will/none", b"", Qos::AtLeastOnce);
    witness.expect_message("will/none", b"");
}

#[test]
fn each_node_reports_the_size_of_the_cluster() {
    let mut nodes = three_nodes_with("sys.interval = \"1s\"\n");
    let mut clients = [0, 1].map(|at: usize| {
        let mut client = nodes[at].client("");
        client.subscribe("$SYS/broker/cluster/nodes/up", Qos::AtMostOnce);
        client
    });
    let mut expect = |count: &[u8]| {
        for client in &mut clients {
            while client.receive().publish().payload != count {}
        }
    };
    expect(b"3");
    nodes[2].signal(Signal::TERM);
    assert!(nodes[2].wait().success());
    expect(b"2");
}

#[test]
fn mqtt_3_3_1_13_a_message_that_is_not_retained_keeps_its_flag_on_all_nodes() {
    let nodes = three_nodes_with("limits.retained_messages = 1\n");
    let mut publisher = nodes[0].client("publisher");
    publisher.publish_retained("t/kept", b"1", Qos::AtLeastOnce);
    let as_published = SubscriptionOptions {
        retain_as_published: true,
        ..SubscriptionOptions::default()
    };
    let subscriptions = [
        (0, "t/refused"),
        (1, "t/refused"),
        (2, "$share/g/t/refused"),
    ];
    let subscribers = subscriptions.map(|(at, filter)| {
        let mut client = nodes[at].client(&format!("subscriber {at}"));
        client.subscribe_all(&[(filter, as_published)], Properties::EMPTY);
        client
    });
    publisher.publish_retained("t/refused", b"2", Qos::AtMostOnce);
    for (node, mut subscriber) in nodes.iter().zip(subscribers) {
        let frame = subscriber.receive();
        let publish = frame.publish();
        assert_eq!((publish.topic, publish.retain), ("t/refused", true));
        let mut late = node.client("late");
        late.subscribe("t/refused", Qos::AtMostOnce);
        late.subscribe("t/kept", Qos::AtMostOnce);
        late.expect_message("t/kept", b"1");
        late.ping();
    }
    assert_eq!(nodes[0].metric("retained_refused_total"), 1);
}
