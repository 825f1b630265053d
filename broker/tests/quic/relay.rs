//! A QUIC client whose session is on another node of a cluster.

use std::process::Command;

use dunlin_codec::{Connect, Property, Qos, ReasonCode};
use dunlin_testkit::{Daemon, binary, free_port, properties};

use crate::fixture::{Authority, QUIC, QuicBroker, connect};
use crate::moves::ban;

fn two_nodes() -> [QuicBroker; 2] {
    let authority = Authority::new();
    let directory = authority.directory();
    let mut init = Command::new(binary());
    init.args(["cluster", "init"]).current_dir(&directory);
    let output = String::from_utf8(init.output().unwrap().stdout).unwrap();
    let token = output.split("--token ").nth(1).unwrap().trim();
    let address = format!("127.0.0.1:{}", free_port());
    let daemon = Daemon::prepared(
        directory,
        &format!("cluster.address = \"{address}\"\n{QUIC}"),
    );
    let second = QuicBroker::start(&format!(
        "cluster.address = \"127.0.0.1:0\"\ncluster.join = [\"{address}\"]\ncluster.token = \"{token}\"\n{QUIC}"
    ));
    daemon.expect_status("/readyz", 200);
    second.daemon.expect_status("/readyz", 200);
    [QuicBroker { daemon, authority }, second]
}

#[test]
#[cfg_attr(not(feature = "cluster"), ignore = "needs the feature `cluster`")]
fn the_relaying_node_follows_the_address_of_its_client() {
    let [owner, mut relaying] = two_nodes();
    let expiry = properties(&[Property::SessionExpiryInterval(3600)]);
    let persistent = Connect {
        clean_start: false,
        properties: expiry.as_properties(),
        ..connect("mobile")
    };
    let mut client = owner.dial().accepted(&persistent);
    client.subscribe("a", Qos::AtLeastOnce);
    client.disconnect();

    let quic = relaying.dial();
    let mut client = quic.accepted(&persistent);
    relaying.daemon.expect_metric("relays_opened_total", 1);
    quic.move_to([127, 0, 0, 2]);
    relaying.daemon.expect_log("client address changed");
    client.publish("a", b"moved", Qos::AtLeastOnce);
    client.expect_message("a", b"moved");
    ban(&relaying, "127.0.0.2");
    client.expect_end(ReasonCode::AdministrativeAction);

    let quic = relaying.dial();
    let mut client = quic.accepted(&persistent);
    quic.move_to([127, 0, 0, 2]);
    // The first message may be sent again if its PUBACK was lost with the previous connection.
    let last = std::iter::from_fn(|| client.next()).last().unwrap();
    assert_eq!(last.disconnect().reason, ReasonCode::AdministrativeAction);
}
