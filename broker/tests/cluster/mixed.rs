//! Clusters of nodes with two releases, as during a rolling update and its rollback.
//!
//! To run these tests with release binaries: `DUNLIN_TEST_OLD=old DUNLIN_TEST_NEW=new DUNLIN_TEST_RATE=500 cargo test
//! -p dunlin --test cluster mixed -- --nocapture`

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::Poll;
use std::thread;
use std::time::{Duration, Instant};

use dunlin_codec::{
    Connect, Packet, Property, Qos, ReasonCode, Subscribe, SubscribeFiltersBuf,
    SubscriptionOptions, Version,
};
use dunlin_testkit::backlog::{drain, fill};
use dunlin_testkit::{Client, Daemon, Wait, dial, free_port, fresh, id, properties};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::failover::{create_session, resume};
use crate::failures::SETTINGS;
use crate::load::{Load, NodeIndex, StopOnDrop, lock_load};
use crate::nodes::{cluster_command, expect_voters, node, own_status};
use crate::reference::{current_binary, reference_binary};
use crate::replication::expect_replicas;

/// Number of QoS 1 messages per second that a cluster of debug binaries can forward on a busy machine.
/// `DUNLIN_TEST_RATE` overrides it.
const RATE: u32 = 60;
/// Time limit for each event that the test waits for.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between two checks of a condition, and between two attempts to connect.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Client ID of a client whose session is stored at the node that fails.
const CLIENT: &str = "patient";
/// Number of messages that wait for an offline client and for a bridge during the whole update.
const QUEUED: u32 = 20;

/// Starts a node with this binary.
fn start(binary: &Path, directory: TempDir, settings: &str) -> Daemon {
    Daemon::within(Command::new(binary), directory, settings)
}

/// Creates a cluster with this binary. Returns the directory of the first node, and a join token.
fn create_cluster(binary: &Path) -> (TempDir, String) {
    let directory = TempDir::new().expect("a directory");
    let mut init = Command::new(binary);
    let output = init
        .args(["cluster", "init"])
        .current_dir(&directory)
        .output();
    let said = String::from_utf8(output.expect("it runs").stdout).expect("text");
    let token = said.split("--token ").nth(1).expect("a token").trim();
    (directory, token.to_owned())
}

/// Starts a cluster with one node for each binary. The first node creates the cluster, and listens on `port` for the
/// others.
pub fn cluster_of<const N: usize>(binaries: [&Path; N], port: u16, settings: &str) -> [Daemon; N] {
    let (directory, token) = create_cluster(binaries[0]);
    let mut founder = Some(start(binaries[0], directory, &node(port, settings)));
    let token = |founder: &Daemon, place: NodeIndex| match place {
        1 => token.clone(),
        // A join token admits only one node.
        _ => cluster_command(founder, &["token"]).trim().to_owned(),
    };
    let mut others = Vec::new();
    for (place, binary) in binaries.iter().enumerate().skip(1) {
        let token = token(founder.as_ref().expect("it runs"), place);
        let join = format!(
            "{settings}cluster.join = [\"127.0.0.1:{port}\"]\ncluster.token = \"{token}\"\n"
        );
        let directory = TempDir::new().expect("a directory");
        // Choose a port for the node, because the earlier release doesn't reserve one while it joins the cluster.
        others.push(start(binary, directory, &node(free_port(), &join)));
    }
    let mut others = others.into_iter();
    std::array::from_fn(|_| {
        founder
            .take()
            .or_else(|| others.next())
            .expect("as many as binaries")
    })
}

/// A cluster under load whose nodes are updated.
struct Update<'a> {
    nodes: [Daemon; 3],
    load: &'a Load,
    /// Current addresses of the nodes, for the threads that send SUBSCRIBE packets to them.
    addresses: &'a Mutex<[SocketAddr; 3]>,
}

impl Update<'_> {
    /// Stops a node, and starts it again with this binary.
    fn install(&mut self, place: NodeIndex, binary: &Path) {
        expect_replicas(&self.nodes[(place + 1) % 3], 3);
        let stop = |node: &mut Daemon| {
            node.signal(Signal::TERM);
            assert!(node.wait().success());
            node.install(binary);
        };
        let start = |node: &mut Daemon| {
            let end = Instant::now();
            node.start_again();
            end
        };
        let node = &mut self.nodes[place];
        let round = self.load.interrupt(place, node, stop, start);
        self.update_address(place);
        println!("node {place} runs {}: {round:?}", binary.display());
    }

    /// Kills a node, waits until the node with its replica serves its sessions, and restarts the killed node.
    fn fail_over(&mut self, place: NodeIndex) {
        let other = (place + 1) % 3;
        expect_replicas(&self.nodes[other], 3);
        let others = [1, 2].map(|step| self.nodes[(place + step) % 3].listener(0));
        let mut served = Duration::ZERO;
        let start = |node: &mut Daemon| {
            let begin = Instant::now();
            expect_session(others[0]);
            served = begin.elapsed();
            let end = Instant::now();
            node.start_again();
            end
        };
        let node = &mut self.nodes[place];
        let round = self.load.interrupt(place, node, Daemon::crash, start);
        self.update_address(place);
        expect_replicas(&self.nodes[other], 3);
        expect_session(self.nodes[place].listener(0));
        println!("node {place} was lost, its sessions served after {served:.1?}: {round:?}");
    }

    /// Updates `addresses` after a restart of this node.
    fn update_address(&self, place: NodeIndex) {
        let mut addresses = self.addresses.lock().expect("nobody panicked");
        addresses[place] = self.nodes[place].listener(0);
    }
}

fn connect_client(address: SocketAddr) -> (Client, ReasonCode, bool) {
    let expiry = properties(&[Property::SessionExpiryInterval(3600)]);
    let connect = Connect {
        version: Version::Mqtt5,
        client_id: CLIENT,
        properties: expiry.as_properties(),
        ..Connect::default()
    };
    let (client, answer) = Client::request_over(dial(address), &connect);
    let connack = answer.connack();
    (client, connack.reason, connack.session_present)
}

/// Waits until the client [`CLIENT`] can resume its session through this node, whichever node stores the session.
fn expect_session(address: SocketAddr) {
    Wait::up_to(TIMEOUT).every_ms(50).ok(|| {
        let (client, reason, present) = connect_client(address);
        if reason == ReasonCode::Success {
            assert!(present, "its session is lost");
            client.disconnect();
            return Ok(());
        }
        Err(format!("{reason:?}"))
    });
}

/// Counts of SUBSCRIBE packets with and without a SUBACK.
#[derive(Debug, Default)]
struct Subscribed {
    answered: usize,
    /// Number of SUBSCRIBE packets without a SUBACK while the connection stayed open.
    unanswered: usize,
    slowest: Duration,
}

/// Subscribes to new filters, at one node after another, until `is_over` is set.
fn subscribe(addresses: &Mutex<[SocketAddr; 3]>, is_over: &AtomicBool) -> Subscribed {
    let mut subscribed = Subscribed::default();
    for place in (0..3).cycle() {
        if is_over.load(Relaxed) {
            break;
        }
        let address = addresses.lock().expect("nobody panicked")[place];
        let begin = Instant::now();
        match subscribe_once(address) {
            Poll::Ready(true) => {
                subscribed.answered += 1;
                subscribed.slowest = subscribed.slowest.max(begin.elapsed());
            }
            // No SUBACK is expected if the node is stopping or doesn't accept clients.
            Poll::Ready(false) => {}
            Poll::Pending => subscribed.unanswered += 1,
        }
        thread::sleep(RETRY_INTERVAL);
    }
    subscribed
}

/// Subscribes to a new filter. Returns whether a SUBACK arrived, or `Pending` if the node neither answers nor closes
/// the connection.
fn subscribe_once(address: SocketAddr) -> Poll<bool> {
    let Ok(stream) = std::net::TcpStream::connect(address) else {
        return Poll::Ready(false);
    };
    let name = fresh("subscribes");
    let mut client = Client::over(stream, Version::Mqtt5);
    client.set_timeout(TIMEOUT / 2);
    client.send_if_there(&Packet::Connect(Connect {
        version: Version::Mqtt5,
        client_id: &name,
        clean_start: true,
        ..Connect::default()
    }));
    match client.poll_until_gone() {
        Poll::Ready(Some(answer)) if answer.connack().reason == ReasonCode::Success => {}
        _ => return Poll::Ready(false),
    }
    let mut filters = SubscribeFiltersBuf::new();
    let options = SubscriptionOptions::default();
    filters.push(&name, options).expect("it has an encoding");
    client.send_if_there(&Packet::Subscribe(Subscribe {
        packet_id: id(1),
        properties: Default::default(),
        filters: filters.as_filters(),
    }));
    client
        .poll_until_gone()
        .map(|answer| answer.is_some_and(|answer| matches!(answer.packet(), Packet::Suback(_))))
}

/// Returns a stopped broker with the session `away`, and the setting for a bridge that sends the topic `t` to it.
fn stopped_bridge_target() -> (Daemon, String) {
    let address = format!("127.0.0.1:{}", free_port());
    let mut far = Daemon::start(&format!("[[listeners]]\naddress = \"{address}\"\n"));
    create_session(&far, "away");
    far.crash();
    let bridge = format!(
        "bridges = [{{ name = \"cloud\", addresses = [\"{address}\"], restart_pause = \"1s\", restart_pause_max = \"1s\", \
         topics = [{{ filter = \"t\", direction = \"out\", qos = 1 }}] }}]\n"
    );
    (far, bridge)
}

#[test]
fn a_rolling_update_and_its_rollback_lose_no_messages() {
    let _alone = lock_load();
    let (old, new) = (reference_binary(), current_binary());
    let (mut far, bridge) = stopped_bridge_target();
    let settings = format!("{SETTINGS}cluster.takeover = \"5s\"\n{bridge}");
    let nodes = cluster_of([&*old; 3], free_port(), &settings);
    expect_voters(&nodes[0], 3);
    // The first node runs the bridge, because it starts before the others.
    nodes[0].expect_metric_at_least("subscriptions", 1);
    create_session(&nodes[1], "away");
    fill(&mut nodes[0].client("publisher"), 0..QUEUED);
    let (mut client, ..) = connect_client(nodes[1].listener(0));
    client.subscribe("patient", Qos::AtLeastOnce);
    client.disconnect();

    let addresses = nodes.each_ref().map(|node| node.listener(0));
    let rate = std::env::var("DUNLIN_TEST_RATE").map_or(RATE, |rate| {
        rate.parse().expect("DUNLIN_TEST_RATE is a number")
    });
    let load = Load::at_rate(addresses, rate);
    let (addresses, is_over) = (Mutex::new(addresses), AtomicBool::new(false));
    let (nodes, sum, subscribed) = thread::scope(|scope| {
        let over = StopOnDrop(&is_over);
        let subscribing = [(); 2].map(|()| scope.spawn(|| subscribe(&addresses, &is_over)));
        let mut update = Update {
            nodes,
            load: &load,
            addresses: &addresses,
        };
        let sum = load.run(|| {
            // Run one node with the new release among two with the old one. When the new node fails, an old node must
            // serve the sessions that the new one has written.
            update.install(1, &new);
            update.fail_over(1);
            update.install(1, &old);
            // Run one node with the old release among two with the new one.
            update.install(0, &new);
            update.install(2, &new);
            update.fail_over(1);
            update.install(1, &new);
        });
        drop(over);
        let subscribed = subscribing.map(|thread| thread.join().expect("it ends"));
        (update.nodes, sum, subscribed)
    });
    println!("{sum:?}\n{subscribed:?}");
    assert_eq!((sum.lost, sum.duplicated, sum.closed), (0, 0, 0), "{sum:?}");
    for Subscribed {
        answered,
        unanswered,
        ..
    } in subscribed
    {
        assert!(
            answered > 0 && unanswered == 0,
            "{unanswered} of {answered}"
        );
    }

    for node in &nodes {
        node.expect_metric("cluster_copies", 3);
    }
    far.start_again();
    for broker in [&nodes[1], &far] {
        drain(&mut resume(broker, "away"), 0..QUEUED);
    }
}

#[test]
fn nodes_of_both_releases_join_a_cluster_of_the_earlier_one() {
    let (old, new) = (reference_binary(), current_binary());
    let nodes = cluster_of([&*old, &*new, &*old], free_port(), "");
    let mut subscriber = nodes[1].client("subscriber");
    subscriber.subscribe("t", Qos::ExactlyOnce);
    nodes[0]
        .client("publisher")
        .publish("t", b"1", Qos::ExactlyOnce);
    subscriber.expect_message("t", b"1");
    // To answer this API request, each node requests data from the other one, which runs the other release.
    for node in &nodes {
        let (status, text) = node.http("GET", "/api/v1/clients", "");
        assert_eq!(status, 200, "{text}");
        let clients: serde_json::Value = serde_json::from_str(&text).expect("JSON");
        assert_eq!(clients["missing"], serde_json::json!([]), "{text}");
        assert!(text.contains("\"subscriber\""), "{text}");
    }
    // The earlier release would ignore these conditions.
    for (method, query) in [
        ("GET", "client_id=other"),
        ("GET", "attribute=site&node=any"),
        ("DELETE", "search=subscriber&confirm=true"),
    ] {
        let (status, text) = nodes[1].http(method, &format!("/api/v1/clients?{query}"), "");
        assert_eq!(status, 503, "{query}: {text}");
    }
    subscriber.ping();
}

#[test]
fn a_node_can_be_removed_during_an_update() {
    let old = reference_binary();
    let new = current_binary();
    let nodes = cluster_of([&*old, &*new, &*new], free_port(), SETTINGS);
    expect_voters(&nodes[0], 3);
    expect_replicas(&nodes[0], 3);
    connect_client(nodes[2].listener(0)).0.disconnect();
    let status = own_status(&nodes[2]);
    let node_id = status["id"].as_str().expect("an ID");
    cluster_command(&nodes[1], &["remove", node_id]);
    expect_session(nodes[1].listener(0));
}

/// Returns a stopped single broker whose store has format 5.
fn single_broker_with_format_5() -> Daemon {
    let mut single = Daemon::with("streams = [{ name = 'log', topics = ['r'] }]\n");
    single
        .client("publisher")
        .publish_retained("r", b"1", Qos::AtLeastOnce);
    single.crash();
    // As after a restore, the stream gets a gap in its offsets, which needs format 5.
    single.write("dunlin-data/outdated", "");
    single.start_again();
    single.crash();
    single
}

#[test]
fn a_single_broker_with_data_joins_clusters_of_both_releases() {
    for binary in [reference_binary(), current_binary()] {
        let mut single = single_broker_with_format_5();
        let ((directory, token), port) = (create_cluster(&binary), free_port());
        let founder = start(&binary, directory, &node(port, ""));
        let join = format!("cluster.join = [\"127.0.0.1:{port}\"]\ncluster.token = \"{token}\"\n");
        single.configure(&node(0, &join));
        single.start_again();
        let mut subscriber = founder.client("subscriber");
        subscriber.subscribe("t", Qos::AtLeastOnce);
        single
            .client("publisher")
            .publish("t", b"2", Qos::AtLeastOnce);
        subscriber.expect_message("t", b"2");
    }
}
