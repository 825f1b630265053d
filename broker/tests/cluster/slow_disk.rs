//! Brokers whose syncs hang.

use std::fs;

use dunlin_codec::{Packet, Publish, Qos, Version};
use dunlin_testkit::fleet::{Device, expect_events, receive_json};
use dunlin_testkit::{Client, Daemon, LISTENER, free_port};
use tempfile::TempDir;

use crate::failover::{WAIT, create_session, expect_even_replicas, instances, resume};
use crate::faulty::{self, Fault};
use crate::nodes::{ask_for_session, cluster_command, expect_voters, init_cluster, node};

/// Starts a broker whose syncs hang while its file `hold` exists.
fn start_faulty(directory: TempDir, settings: &str) -> Daemon {
    let hold = directory.path().join("hold");
    let program = faulty::dunlin(directory.path(), Fault::HoldSync, &hold);
    Daemon::within(program, directory, settings)
}

/// Starts a cluster whose first node is one of [`start_faulty`].
fn three_nodes_with_faulty(settings: &str) -> [Daemon; 3] {
    let (directory, token) = init_cluster();
    let port = free_port();
    let own = format!("{settings}cluster.name = \"slow\"\n");
    let slow = start_faulty(directory, &node(port, &own));
    let join =
        format!("{settings}cluster.join = [\"127.0.0.1:{port}\"]\ncluster.token = \"{token}\"\n");
    let start = |name| Daemon::start(&node(0, &format!("{join}cluster.name = \"{name}\"\n")));
    let nodes = [slow, start("one"), start("two")];
    expect_voters(&nodes[0], 3);
    expect_even_replicas(&nodes);
    nodes
}

fn expect_stall(broker: &mut Daemon) {
    WAIT.until("the broker is not ready", || {
        let (status, text) = broker.http("GET", "/readyz", "");
        status == 503 && text.contains("the disk of data_dir is stalled")
    });
    broker.expect_log("the disk of data_dir is stalled");
    assert_eq!(broker.metric("disk_stalled"), 1);
}

#[test]
fn a_single_broker_reports_a_stall() {
    let directory = TempDir::new().expect("a directory");
    let mut broker = start_faulty(directory, &format!("cluster.lease = \"3s\"\n{LISTENER}"));
    let mut client = broker.client("publisher");
    broker.write("hold", "");
    let publisher =
        std::thread::spawn(move || client.publish_retained("t", b"1", Qos::AtLeastOnce));
    expect_stall(&mut broker);
    let (_, overview) = broker.http("GET", "/api/v1/overview", "");
    assert!(overview.contains("disk_stalled"), "{overview}");
    fs::remove_file(broker.file("hold")).expect("it exists");
    publisher.join().expect("the message is acknowledged");
}

#[test]
fn a_stalled_node_gives_up_its_sessions_and_returns() {
    let mut nodes = three_nodes_with_faulty("");
    let [slow, one, two] = &mut nodes;
    create_session(slow, "reader");
    one.client("publisher")
        .publish("t", b"before", Qos::AtLeastOnce);

    slow.write("hold", "");
    // A new session makes each node sync its metadata log.
    let _ = ask_for_session(one, "other");
    expect_stall(slow);
    resume(two, "reader").expect_message("t", b"before");
    one.client("publisher")
        .publish_retained("state", b"during", Qos::AtLeastOnce);
    WAIT.until("the status shows the stall", || {
        cluster_command(one, &["status"]).contains("the disk of slow is stalled")
    });

    fs::remove_file(slow.file("hold")).expect("it exists");
    WAIT.until("the sessions are back", || {
        let status = cluster_command(one, &["status"]);
        !status.contains("stalled") && instances(one).is_empty() && instances(two).is_empty()
    });
    resume(two, "reader");
}

/// Otherwise, a power failure on all nodes could leave a connect without its disconnect.
#[test]
fn a_state_is_online_on_all_disks_until_both_events_are_stored() {
    const EVENTS: &str = "$SYS/brokers/+/clients/pump/+";
    let [slow, one, mut two] = three_nodes_with_faulty("presence.enabled = true\n");
    let mut stored = Device::new("stored", "").persistent().connect(&slow);
    stored.subscribe(EVENTS, Qos::AtLeastOnce);
    let pump = Device::new("pump", "").connect(&two);
    let mut watcher = Device::new("watcher", "").connect(&one);
    watcher.subscribe(EVENTS, Qos::AtLeastOnce);
    watcher.subscribe("$SYS/clients/pump/state", Qos::AtLeastOnce);
    let expect_state = |watcher: &mut Client, is_online: bool| {
        let (topic, state) = receive_json(watcher);
        assert_eq!(topic, "$SYS/clients/pump/state");
        assert_eq!(state["connected"], is_online);
    };
    expect_state(&mut watcher, true);

    slow.write("hold", "");
    pump.disconnect();
    expect_events(&mut watcher, &["normal"]);
    watcher.ping();
    fs::remove_file(slow.file("hold")).expect("it exists");
    expect_state(&mut watcher, false);
    // The acknowledgement follows the sync of the state.
    watcher.publish_retained("synced", b"1", Qos::AtLeastOnce);

    slow.write("hold", "");
    let mut pump = Client::open(&two, Version::Mqtt5);
    Device::new("pump", "").send_connect(&mut pump);
    expect_state(&mut watcher, true);
    watcher.ping();
    two.crash();
    fs::remove_file(slow.file("hold")).expect("it exists");
    expect_events(&mut watcher, &["connected", "node_down"]);
    expect_state(&mut watcher, false);
}

#[test]
fn a_connection_that_ends_before_its_connect_is_stored_gets_no_connack_and_publishes_nothing() {
    let directory = TempDir::new().expect("a directory");
    let broker = start_faulty(directory, &format!("presence.enabled = true\n{LISTENER}"));
    let mut watcher = Device::new("watcher", "").connect(&broker);
    watcher.subscribe("$SYS/clients/pump/state", Qos::AtLeastOnce);
    let mut reader = Device::new("reader", "").connect(&broker);
    reader.subscribe("pressure", Qos::AtMostOnce);
    broker.write("hold", "");
    let [mut first, mut second] = [(); 2].map(|()| Client::open(&broker, Version::Mqtt5));
    Device::new("pump", "").send_connect(&mut first);
    first.send(&Packet::Publish(Publish {
        topic: "pressure",
        payload: b"before the connect event",
        ..Publish::default()
    }));
    receive_json(&mut watcher);
    Device::new("pump", "").send_connect(&mut second);
    first.expect_close();
    fs::remove_file(broker.file("hold")).expect("it exists");
    assert!(!second.receive().connack().reason.is_error());
    second.publish("pressure", b"after the connect event", Qos::AtMostOnce);
    reader.expect_message("pressure", b"after the connect event");
}
