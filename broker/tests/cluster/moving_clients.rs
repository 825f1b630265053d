//! Clients that move from one node to another while a node doesn't respond.

use dunlin_codec::{Connect, Packet, Version};
use dunlin_testkit::Client;
use rustix::process::Signal;

use crate::nodes::three_nodes_with;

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
