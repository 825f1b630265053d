//! Data directories written by an earlier release: this release must find all sessions and messages.
//!
//! The directories are in `stored`, next to these tests. Its README describes how to create those of another release.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use dunlin_codec::{
    Connect, Packet, Properties, Property, Publish, Qos, ReasonCode, RetainHandling,
    SubscriptionOptions, Version, Will,
};
use dunlin_testkit::{Client, Daemon, Frame, dial, id, properties, run_each_isolated};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::mixed::cluster_of;
use crate::networks;
use crate::nodes::{ONE_DISK_SUFFICES, cluster_command, expect_voters, node, own_status};
use crate::reference::{REFERENCE, reference_binary};
use crate::replication::expect_replicas;

/// Setting that keeps sessions for 100 years. Sessions in the archives must not expire, as they would after 30 days by
/// default.
const NO_EXPIRY: &str = "sessions.session_expiry_max = \"36500d\"\n";
/// Two listeners. The broker adds the prefix `site/` to all topics of clients at the second one.
const LISTENERS: &str = "\n[[listeners]]\naddress = \"127.0.0.1:0\"\n\
    \n[[listeners]]\naddress = \"127.0.0.1:0\"\nmount_point = \"site/\"\n";
/// Expiry interval of a session that never expires.
const NEVER_EXPIRES: Property<'static> = Property::SessionExpiryInterval(u32::MAX);
/// Message expiry interval of 100 years in seconds, so no message in the archives expires.
const CENTURY: u32 = 100 * 365 * 86_400;
const TIMEOUT: Duration = Duration::from_secs(60);

fn settings() -> String {
    format!("{NO_EXPIRY}{LISTENERS}")
}

/// Commits of the releases whose data directories are archived.
const RELEASES: [&str; 5] = ["5baadb1", "331779a2", "92f258fe", "65bdddd4", REFERENCE];

pub fn archive(release: &str, name: &str) -> PathBuf {
    let stored = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/cluster/stored");
    Path::new(stored).join(format!("{release}-{name}.tar.gz"))
}

pub fn tar(arguments: &[&str], archive: &Path, directory: &Path) {
    let mut tar = Command::new("tar");
    let tar = tar.args(arguments).arg(archive).arg("-C").arg(directory);
    let status = tar.arg("dunlin-data").status().expect("tar is there");
    assert!(status.success(), "{}", archive.display());
}

/// Unpacks an archived data directory of the earlier release into a temporary directory.
pub fn unpacked(release: &str, name: &str) -> TempDir {
    let directory = TempDir::new().expect("a directory");
    tar(&["-xzf"], &archive(release, name), directory.path());
    directory
}

/// Connects a client whose session never expires. Returns whether the session existed.
fn resume(broker: &Daemon, listener: usize, client_id: &str, version: Version) -> (Client, bool) {
    let expiry = properties(&[NEVER_EXPIRES]);
    let connect = Connect {
        version,
        client_id,
        properties: match version {
            Version::Mqtt5 => expiry.as_properties(),
            _ => Properties::EMPTY,
        },
        ..Connect::default()
    };
    connect_to(broker, listener, &connect)
}

fn connect_to(broker: &Daemon, listener: usize, connect: &Connect<'_>) -> (Client, bool) {
    let stream = dial(broker.listener(listener));
    let (client, answer) = Client::request_over(stream, connect);
    let connack = answer.connack();
    assert_eq!(connack.reason, ReasonCode::Success, "{}", connect.client_id);
    (client, connack.session_present)
}

/// All properties of a PUBLISH that brokers forward unchanged to subscribers.
const DETAILS: [Property<'static>; 6] = [
    Property::PayloadFormatIndicator(true),
    Property::ContentType("text/plain"),
    Property::ResponseTopic("answers/1"),
    Property::CorrelationData(&[0, 1, 255]),
    Property::UserProperty("site", "7"),
    Property::UserProperty("site", "8"),
];

/// Stores data of every kind in a broker of the earlier release.
fn store_everything(broker: &mut Daemon) {
    subscribe(broker);
    let mut publisher = broker.client("publisher");
    let mut details = properties(&[Property::MessageExpiryInterval(CENTURY)]);
    for property in DETAILS {
        details.push(property).expect("it has an encoding");
    }
    for (topic, payload, retain) in [("a/1", &b"one"[..], false), ("r/1", b"kept", true)] {
        publisher.publish_packet(&Publish {
            topic,
            payload,
            qos: Qos::AtLeastOnce,
            retain,
            properties: details.as_properties(),
            ..Publish::default()
        });
    }
    publisher.publish("a/2", &[0, 255], Qos::ExactlyOnce);
    publisher.publish("s/1", b"shared", Qos::AtLeastOnce);
    publisher.publish_retained("r/2", &[0, 255], Qos::ExactlyOnce);
    publisher.publish_retained("r/3", b"cleared", Qos::AtLeastOnce);
    publisher.publish_retained("r/3", b"", Qos::AtLeastOnce);
    let (mut mounted, _) = resume(broker, 1, "publisher at the site", Version::Mqtt311);
    mounted.publish("a/1", b"at the site", Qos::AtLeastOnce);
    begin_flows(broker, &mut publisher);
    let body = r#"{"kind":"client","value":"banned"}"#;
    assert_eq!(broker.http("POST", "/api/v1/bans", body).0, 200);
    // The connection of this client breaks. The delay of its will ends after this broker has stopped, so the next
    // broker must publish the will.
    with_will(broker, "lost earlier", "w/later", Some(5)).lose();
    let _mourned = with_will(broker, "lost with the broker", "w/now", None);
    broker.crash();
}

fn subscribe(broker: &Daemon) {
    let (mut five, _) = resume(broker, 0, "five", Version::Mqtt5);
    let all_options = SubscriptionOptions {
        qos: Qos::AtLeastOnce,
        no_local: true,
        retain_as_published: true,
        retain_handling: RetainHandling::DoNotSend,
    };
    let at_most = |qos| SubscriptionOptions {
        qos,
        ..SubscriptionOptions::default()
    };
    for (filter, options, identifier) in [
        ("a/+", all_options, Some(7)),
        ("a/#", at_most(Qos::ExactlyOnce), Some(268_435_455)),
        ("$share/group/s/#", at_most(Qos::AtLeastOnce), None),
        ("w/#", at_most(Qos::AtLeastOnce), None),
    ] {
        let identifier = identifier.map(Property::SubscriptionIdentifier);
        let identifier = properties(identifier.as_slice());
        let reasons = five.subscribe_all(&[(filter, options)], identifier.as_properties());
        assert_eq!(reasons, [ReasonCode::granted(options.qos)]);
    }
    five.disconnect();
    let (mut three, _) = resume(broker, 0, "three", Version::Mqtt311);
    three.subscribe("a/#", Qos::AtLeastOnce);
    three.disconnect();
    let (mut mounted, _) = resume(broker, 1, "at the site", Version::Mqtt311);
    mounted.subscribe("a/#", Qos::AtLeastOnce);
    mounted.disconnect();
}

/// Begins QoS 1 and QoS 2 exchanges in both directions, and leaves them incomplete, each in another state.
fn begin_flows(broker: &Daemon, publisher: &mut Client) {
    let (mut flows, _) = resume(broker, 0, "flows", Version::Mqtt5);
    flows.subscribe("f/#", Qos::ExactlyOnce);
    publisher.publish("f/1", b"sent", Qos::AtLeastOnce);
    publisher.publish("f/2", b"sent", Qos::ExactlyOnce);
    publisher.publish("f/3", b"received", Qos::ExactlyOnce);
    for (place, topic) in (1..).zip(["f/1", "f/2", "f/3"]) {
        let frame = flows.receive();
        let publish = frame.publish();
        assert_eq!((publish.topic, publish.packet_id), (topic, Some(id(place))));
    }
    flows.pubrec(id(3));
    flows.expect_pubrel(id(3));
    flows.send(&Packet::Publish(unreleased_message(false)));
    assert_eq!(flows.receive().pubrec().0, 9);
    flows.lose();
    publisher.publish("f/4", b"queued", Qos::AtLeastOnce);
}

/// Returns a QoS 2 PUBLISH that the client sends to the old broker, and resends to the new one before its PUBREL.
fn unreleased_message(dup: bool) -> Publish<'static> {
    Publish {
        topic: "a/3",
        payload: b"half",
        qos: Qos::ExactlyOnce,
        dup,
        packet_id: Some(id(9)),
        ..Publish::default()
    }
}

fn with_will(broker: &Daemon, client_id: &str, topic: &str, delay: Option<u32>) -> Client {
    let delay = delay.map(Property::WillDelayInterval);
    let (expiry, delay) = (properties(&[NEVER_EXPIRES]), properties(delay.as_slice()));
    let connect = Connect {
        version: Version::Mqtt5,
        client_id,
        properties: expiry.as_properties(),
        will: Some(Will {
            qos: Qos::AtLeastOnce,
            retain: false,
            topic,
            payload: client_id.as_bytes(),
            properties: delay.as_properties(),
        }),
        ..Connect::default()
    };
    connect_to(broker, 0, &connect).0
}

/// Formats a received message as one line: topic, payload, QoS, RETAIN, DUP and properties.
fn line(frame: &Frame) -> String {
    let publish = frame.publish();
    let mut line = format!(
        "{} {} {}",
        publish.topic,
        publish.payload.escape_ascii(),
        publish.qos as u8
    );
    let flags = [(publish.retain, " retained"), (publish.dup, " again")];
    line.extend(
        flags
            .iter()
            .filter(|(is_set, _)| *is_set)
            .map(|(_, flag)| *flag),
    );
    let (mut identifiers, mut details) = (Vec::new(), Vec::new());
    for property in publish.properties.iter() {
        match property {
            Property::MessageExpiryInterval(left) => {
                assert!(left > CENTURY / 2, "{left} s are left");
                line += " expires";
            }
            Property::SubscriptionIdentifier(identifier) => identifiers.push(identifier),
            other => details.push(other),
        }
    }
    if !details.is_empty() {
        assert_eq!(details, DETAILS);
        line += " details";
    }
    identifiers.sort_unstable();
    for identifier in identifiers {
        line += &format!(" #{identifier}");
    }
    line
}

/// Receives and acknowledges this number of messages, and returns them as text.
fn receive(client: &mut Client, count: usize) -> Vec<String> {
    let mut lines = Vec::new();
    while lines.len() < count {
        let frame = client.receive();
        match frame.packet() {
            Packet::Publish(publish) => {
                match (publish.qos, publish.packet_id) {
                    (Qos::AtLeastOnce, Some(packet_id)) => client.puback(packet_id),
                    (Qos::ExactlyOnce, Some(packet_id)) => client.pubrec(packet_id),
                    _ => {}
                }
                lines.push(line(&frame));
            }
            Packet::Pubrel(ack) => client.pubcomp(ack.packet_id),
            other => panic!("{other:?}"),
        }
    }
    lines
}

/// Checks that clients find all data stored by [`store_everything`].
fn expect_everything(broker: &Daemon) {
    let (mut five, is_present) = resume(broker, 0, "five", Version::Mqtt5);
    assert!(is_present);
    let mut lines = receive(&mut five, 6);
    // Sort the last messages, which are wills, because they may arrive in any order.
    lines[4..].sort_unstable();
    let expected = [
        "a/1 one 1 expires details #7 #268435455",
        "a/2 \\x00\\xff 2 #7 #268435455",
        "s/1 shared 1",
        "a/3 half 2 #7 #268435455",
        "w/later lost earlier 1",
        "w/now lost with the broker 1",
    ];
    assert_eq!(lines, expected);

    let (mut three, is_present) = resume(broker, 0, "three", Version::Mqtt311);
    assert!(is_present);
    let expected = ["a/1 one 1", "a/2 \\x00\\xff 1", "a/3 half 1"];
    assert_eq!(receive(&mut three, 3), expected);
    let (mut mounted, is_present) = resume(broker, 1, "at the site", Version::Mqtt311);
    assert!(is_present);
    assert_eq!(receive(&mut mounted, 1), ["a/1 at the site 1"]);

    expect_flows(broker);
    // Check that all subscriptions still exist, and that no other messages are queued.
    let mut publisher = broker.client("publisher");
    publisher.publish("a/4", b"new", Qos::AtLeastOnce);
    let copies = ["a/4 new 1 #7", "a/4 new 1 #268435455"];
    assert_eq!(receive(&mut five, 2), copies);
    assert_eq!(receive(&mut three, 1), ["a/4 new 1"]);
    five.publish("a/5", b"own", Qos::AtLeastOnce);
    assert_eq!(receive(&mut five, 1), ["a/5 own 1 #268435455"]);

    let mut reader = broker.client("reader");
    reader.subscribe("r/#", Qos::ExactlyOnce);
    let mut lines = receive(&mut reader, 2);
    lines.sort_unstable();
    let expected = [
        "r/1 kept 1 retained expires details",
        "r/2 \\x00\\xff 2 retained",
    ];
    assert_eq!(lines, expected);

    let banned = Connect {
        version: Version::Mqtt5,
        client_id: "banned",
        clean_start: true,
        ..Connect::default()
    };
    assert_eq!(broker.ask(&banned).1, ReasonCode::Banned);
}

fn expect_flows(broker: &Daemon) {
    let (mut flows, is_present) = resume(broker, 0, "flows", Version::Mqtt5);
    assert!(is_present);
    for (topic, packet_id) in [("f/1", 1), ("f/2", 2)] {
        let frame = flows.receive();
        let publish = frame.publish();
        let found = (publish.topic, publish.dup, publish.packet_id);
        assert_eq!(found, (topic, true, Some(id(packet_id))));
    }
    // The client sent PUBREC for this message before the update, so the broker resends only PUBREL.
    assert_eq!(flows.receive().pubrel().0, 3);
    flows.pubcomp(id(3));
    flows.puback(id(1));
    flows.pubrec(id(2));
    flows.send(&Packet::Publish(unreleased_message(true)));
    flows.pubrel(id(9));
    let mut answers = vec![
        Packet::Pubrel(dunlin_codec::Ack::success(id(2))),
        Packet::Pubrec(dunlin_codec::Ack::success(id(9))),
        Packet::Pubcomp(dunlin_codec::Ack::success(id(9))),
    ];
    let mut queued = None;
    while !answers.is_empty() || queued.is_none() {
        let frame = flows.receive();
        match frame.packet() {
            Packet::Publish(_) => queued = Some(line(&frame)),
            answer => {
                let place = answers.iter().position(|expected| *expected == answer);
                answers.remove(place.unwrap_or_else(|| panic!("{answer:?}")));
            }
        }
    }
    assert_eq!(queued.as_deref(), Some("f/4 queued 1"));
}

#[test]
fn data_of_an_earlier_release_is_complete() {
    // Each broker waits for the delay of a will.
    thread::scope(|scope| {
        for release in RELEASES {
            scope.spawn(move || {
                expect_everything(&Daemon::prepared(unpacked(release, "alone"), &settings()));
            });
        }
    });
}

#[test]
fn data_of_an_earlier_release_survives_kills_during_the_first_start() {
    thread::scope(|scope| {
        for release in RELEASES {
            scope.spawn(move || {
                let directory = unpacked(release, "alone");
                expect_everything(&Daemon::prepared_after_kills(directory, &settings()));
            });
        }
    });
}

/// Port at which the archived cluster node listens for other nodes. Its metadata log contains this port, and the
/// process that serves the replica must find the node there. The port is below the range of automatically assigned
/// ports, so no other test uses it.
const PORT: u16 = 17_883;
/// Client IDs of two sessions in the archived cluster node: one of its own, and one in its replica of another node's
/// data.
const SESSIONS: [&str; 2] = ["own", "replicated"];

/// Creates the data directory of a cluster node with sessions, the metadata log and a replica of another node. The node
/// can start without the others.
fn fill_cluster() -> TempDir {
    let mut nodes = cluster_of([&*reference_binary(); 3], PORT, NO_EXPIRY);
    expect_voters(&nodes[0], 3);
    expect_replicas(&nodes[0], 3);
    let leads = |node: &Daemon| own_status(node)["leader"] == true;
    assert!(leads(&nodes[0]), "another node leads by now: try again");
    cluster_command(&nodes[0], &["voters", "1"]);
    expect_voters(&nodes[0], 1);
    let name = own_status(&nodes[0])["name"].clone();
    let is_followed = |node: &Daemon| own_status(node)["replicas"][0] == name;
    let other = 1 + nodes[1..].iter().position(is_followed).expect("a replica");
    nodes.swap(1, other);
    for (node, client_id) in nodes.iter().zip(SESSIONS) {
        let (mut client, _) = resume(node, 0, client_id, Version::Mqtt5);
        client.subscribe("t", Qos::ExactlyOnce);
        client.disconnect();
    }
    let mut publisher = nodes[0].client("publisher");
    publisher.publish("t", b"1", Qos::ExactlyOnce);
    publisher.publish_retained("r", b"2", Qos::AtLeastOnce);
    for node in &mut nodes[1..] {
        node.signal(Signal::TERM);
        assert!(node.wait().success());
    }
    // Wait until the other two nodes count as down. This is too short for another node to take over their sessions.
    let begin = Instant::now();
    while cluster_command(&nodes[0], &["status", "--json"])
        .matches("\"status\":\"down\"")
        .count()
        < 2
    {
        assert!(begin.elapsed() < TIMEOUT, "they are up");
    }
    nodes[0].crash();
    let directory = TempDir::new().expect("a directory");
    let data = directory.path().join("dunlin-data");
    std::fs::rename(nodes[0].file("dunlin-data"), data).expect("a directory");
    directory
}

/// Makes the unpacked logs below this directory look like the original files after a restart of the machine, as in an
/// upgrade. A node would otherwise notice that they are copies, and wait for other nodes that may have newer data.
pub fn mark_as_original(directory: &Path) {
    for entry in directory.read_dir().expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            mark_as_original(&path);
        } else if path.ends_with("end") {
            // `broker/base/log/src/end_mark.rs` describes the two slots of this file.
            let identity = dunlin_os::file::identity(&File::open(&path).expect("a file"));
            let identity = identity.expect("metadata");
            let mut mark = std::fs::read(&path).expect("a file");
            for slot in mark.chunks_mut(512) {
                let unknown_boot = 0u64;
                slot[26..34].copy_from_slice(&unknown_boot.to_le_bytes());
                slot[34..42].copy_from_slice(&identity.to_le_bytes());
                let checksum = crc32fast::hash(&slot[..42]);
                slot[42..46].copy_from_slice(&checksum.to_le_bytes());
            }
            std::fs::write(&path, mark).expect("a file");
        }
    }
}

fn expect_cluster(directory: TempDir, start: impl FnOnce(TempDir, &str) -> Daemon) {
    // The two other members never start.
    let settings = node(
        PORT,
        &format!("cluster.takeover = \"1s\"\n{ONE_DISK_SUFFICES}"),
    );
    let broker = start(directory, &settings);
    for client_id in SESSIONS {
        let begin = Instant::now();
        let mut client = loop {
            let (client, reason, is_present) = crate::nodes::ask_for_session(&broker, client_id);
            if reason == ReasonCode::Success {
                assert!(is_present, "{client_id} has lost its session");
                break client;
            }
            assert!(begin.elapsed() < TIMEOUT, "{client_id}: {reason:?}");
            thread::sleep(Duration::from_millis(100));
        };
        client.expect_message("t", b"1");
        client.subscribe("r", Qos::AtLeastOnce);
        client.expect_message("r", b"2");
    }
}

/// Checks all releases at the same time, because their nodes mostly wait for the missing members. Each needs [`PORT`],
/// and so a network of its own.
fn expect_all_clusters(test: &str, start: fn(TempDir, &str) -> Daemon) {
    run_each_isolated(test, &RELEASES, |release| {
        networks::run("ip link set lo up");
        let directory = unpacked(release, "node");
        mark_as_original(directory.path());
        expect_cluster(directory, start);
    });
}

#[test]
fn a_node_continues_with_data_of_an_earlier_release() {
    let test = "stored::a_node_continues_with_data_of_an_earlier_release";
    expect_all_clusters(test, Daemon::prepared);
}

#[test]
fn a_node_of_an_earlier_release_survives_kills_during_the_first_start() {
    let test = "stored::a_node_of_an_earlier_release_survives_kills_during_the_first_start";
    expect_all_clusters(test, Daemon::prepared_after_kills);
}

/// Creates the archives in `stored` with the binary of the earlier release, and checks that the same binary finds all
/// data in them.
#[test]
#[ignore = "it writes files into the repository: see stored/README.md"]
fn make() {
    let start = |directory, settings: &str| {
        Daemon::within(Command::new(reference_binary()), directory, settings)
    };
    let mut broker = start(TempDir::new().expect("a directory"), &settings());
    store_everything(&mut broker);
    tar(&["-czf"], &archive(REFERENCE, "alone"), &broker.file(""));
    let began = Instant::now();
    broker.start_again();
    expect_everything(&broker);
    println!("everything was found within {:?}", began.elapsed());

    let directory = fill_cluster();
    tar(&["-czf"], &archive(REFERENCE, "node"), directory.path());
    expect_cluster(directory, start);
}
