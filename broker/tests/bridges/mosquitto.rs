//! Bridges between Dunlin and Debian's Mosquitto, configured in either broker.

use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};

use dunlin_codec::{Connect, Qos, Version};
use dunlin_testkit::{Client, Daemon, Mosquitto, Wait, binary, dial, free_port};
use tempfile::TempDir;

/// Starts Dunlin with a mosquitto.conf as its only configuration.
fn from_conf(conf: &str) -> (Child, TempDir) {
    let directory = TempDir::new().expect("a directory");
    std::fs::write(directory.path().join("mosquitto.conf"), conf).expect("a file");
    let process = Command::new(binary())
        .args(["serve", "--mosquitto-conf", "mosquitto.conf"])
        .env("DUNLIN__ADMIN__ADDRESS", "off")
        .current_dir(&directory)
        .stderr(Stdio::null())
        .spawn();
    (process.expect("a process"), directory)
}

fn connected(port: u16, client_id: &str) -> Client {
    let wait = Wait::seconds(20).every_ms(5);
    wait.until("the broker listens", || {
        TcpStream::connect(("127.0.0.1", port)).is_ok()
    });
    let connect = Connect {
        version: Version::Mqtt311,
        client_id,
        clean_start: true,
        ..Connect::default()
    };
    let stream = dial(SocketAddr::from(([127, 0, 0, 1], port)));
    Client::request_over(stream, &connect).0
}

/// Dunlin runs a bridge to Mosquitto that is configured in a mosquitto.conf.
#[test]
fn a_bridge_configured_in_a_mosquitto_conf() {
    let far = Mosquitto::open();
    let port = free_port();
    let (mut process, _directory) = from_conf(&format!(
        "listener {port} 127.0.0.1\nallow_anonymous true\n\
         connection to-far\naddress 127.0.0.1:{}\nremote_clientid site\nrestart_timeout 1\n\
         topic up/# out 1 l/ r/\ntopic down/# in 2\n",
        far.port
    ));
    let state = "$SYS/broker/connection/site/state";
    let mut there = far.client("there");
    there.subscribe(state, Qos::AtLeastOnce);
    there.expect_message(state, b"1");
    let mut here = connected(port, "here");
    here.subscribe("down/#", Qos::ExactlyOnce);
    there.subscribe("r/up/#", Qos::AtLeastOnce);
    here.publish("l/up/x", b"out", Qos::AtLeastOnce);
    there.expect_message("r/up/x", b"out");
    // This message is retained, because the bridge may not have subscribed at Mosquitto yet.
    there.publish_retained("down/x", b"in", Qos::ExactlyOnce);
    here.expect_message("down/x", b"in");
    process.kill().expect("it runs");
    process.wait().expect("a child");
}

/// Mosquitto's bridge identifies itself as a bridge, so Dunlin doesn't echo its messages.
#[test]
fn mosquittos_bridge_gets_no_echo() {
    let ours = Daemon::with("");
    let theirs = Mosquitto::start(&format!(
        "allow_anonymous true\nconnection ours\naddress {}\nremote_clientid theirs\n\
         restart_timeout 1\ntopic both/# both 1\n",
        ours.listener(0)
    ));
    let state = "$SYS/broker/connection/theirs/state";
    let mut near = ours.client("near");
    near.subscribe("both/#", Qos::AtLeastOnce);
    let mut far = theirs.client("far");
    far.subscribe(state, Qos::AtLeastOnce);
    while far.receive().publish().payload != b"1" {}
    ours.expect_metric("subscriptions", 2);
    far.subscribe("both/#", Qos::AtLeastOnce);
    for n in 0..5 {
        let payload = format!("{n}");
        far.publish("both/a", payload.as_bytes(), Qos::AtLeastOnce);
        far.expect_message("both/a", payload.as_bytes());
        near.expect_message("both/a", payload.as_bytes());
    }
    near.publish_retained("both/b", b"last", Qos::AtLeastOnce);
    near.expect_message("both/b", b"last");
    far.expect_message("both/b", b"last");
    // Messages retained at Dunlin are also retained at Mosquitto.
    let mut later = theirs.client("later");
    later.subscribe("both/b", Qos::AtLeastOnce);
    assert!(later.expect_message("both/b", b"last").publish().retain);
}
