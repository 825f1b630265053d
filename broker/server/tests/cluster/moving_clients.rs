//! Clients that move from one node to another while a node is down or doesn't respond.

use dunlin_codec::{Connect, Packet, Qos, Version};
use dunlin_testkit::Client;
use rustix::process::Signal;

use crate::nodes::{connect_persistent, three_nodes_with};

#[test]
fn messages_keep_their_order_when_the_publisher_moves_while_the_subscriber_is_down() {
    let mut nodes = three_nodes_with("cluster.takeover = \"1h\"\n");
    let (mut lamp, _) = connect_persistent(&nodes[0], "lamp");
    lamp.subscribe("lamp/#", Qos::ExactlyOnce);
    lamp.disconnect();
    nodes[0].crash();

    let topics = [("lamp/1", Qos::AtLeastOnce), ("lamp/2", Qos::ExactlyOnce)];
    for number in 0..6 {
        let mut switch = nodes[1 + usize::from(number) % 2].client("switch");
        for (topic, qos) in topics {
            switch.publish(topic, &[number], qos);
        }
        switch.disconnect();
    }

    nodes[0].start_again();
    let (mut lamp, is_present) = connect_persistent(&nodes[0], "lamp");
    assert!(is_present);
    let mut received = [Vec::new(), Vec::new()];
    for _ in 0..12 {
        let frame = lamp.receive();
        let publish = frame.publish();
        received[usize::from(publish.topic == "lamp/2")].push(publish.payload[0]);
    }
    assert_eq!(received, [[0, 1, 2, 3, 4, 5]; 2]);
}

#[test]
fn an_abandoned_connect_does_not_close_the_next_connection_of_its_client() {
    let nodes = three_nodes_with("");
    let client_ids: Vec<_> = (0..12).map(|number| format!("device {number}")).collect();
    let connect_all = || client_ids.iter().map(|it| nodes[1].client(it));
    let mut devices: Vec<_> = connect_all().collect();

    // The node finds each CONNECT, followed by the end of its connection, when it continues.
    nodes[0].signal(Signal::STOP);
    for client_id in &client_ids {
        let mut attempt = Client::over(nodes[0].dial(), Version::Mqtt5);
        attempt.send(&Packet::Connect(Connect {
            version: Version::Mqtt5,
            client_id,
            clean_start: true,
            ..Connect::default()
        }));
    }
    nodes[0].signal(Signal::CONT);

    // These connections are accepted after the abandoned ones, and involve the same nodes.
    for number in 0..12 {
        nodes[0].client(&format!("other {number}")).disconnect();
    }
    devices.iter_mut().for_each(Client::ping);
}
