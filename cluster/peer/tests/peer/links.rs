//! Tests of links between nodes on loopback.

mod admission;
mod channels;

use std::net::UdpSocket;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Barrier, Mutex, mpsc};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use dunlin_peer::{
    Channel, Identity, JoinToken, LinkHandler, LinkStream, NodeId, SendError, Transport, join,
    renew,
};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::cluster::{Cluster, EventSender, NO_ANSWER, Node, SOFTWARE, STEP_TIMEOUT, id, link};

#[test]
fn frames_arrive_in_order_on_every_channel() {
    let cluster = Cluster::new(1);
    let (a, b) = (cluster.node(1), cluster.node(2));
    link(&[&a, &b]);
    let channels = [
        (Channel::Control, 0),
        (Channel::Messages, 0),
        (Channel::Messages, 1),
        (Channel::Messages, 255),
        (Channel::Bulk, 0),
    ];
    const EACH: u32 = 5_000;
    for number in 0..EACH {
        for (index, (channel, stream)) in channels.iter().enumerate() {
            let frame = [&[index as u8][..], &number.to_be_bytes()].concat();
            a.quic
                .send(b.id, *channel, *stream, frame.into())
                .expect("room");
        }
    }
    let mut next = [0; 5];
    for _ in 0..EACH * channels.len() as u32 {
        let (from, channel, frame) = b.next_frame();
        let index = usize::from(frame[0]);
        assert_eq!((from, channel), (a.id, channels[index].0));
        assert_eq!(frame[1..], u32::to_be_bytes(next[index]));
        next[index] += 1;
    }
    let sent = a.status(b.id).channels[1];
    assert_eq!(sent.bytes_sent, 75_000);
    assert_eq!(b.status(a.id).channels[1].bytes_received, 75_000);
    assert!(a.status(b.id).path_mtu >= Some(1_200));
}

#[test]
fn three_nodes_have_one_link_per_pair() {
    let cluster = Cluster::new(1);
    let nodes = [cluster.node(1), cluster.node(2), cluster.node(3)];
    link(&[&nodes[0], &nodes[1], &nodes[2]]);
    for from in &nodes {
        for to in nodes.iter().filter(|to| to.id != from.id) {
            let sent = from
                .quic
                .send(to.id, Channel::Control, 0, Bytes::from_static(b"hello"));
            assert_eq!(sent, Ok(()));
            assert_eq!(
                to.next_frame(),
                (from.id, Channel::Control, Bytes::from_static(b"hello"))
            );
            assert_eq!(from.status(to.id).links, 1);
        }
    }
}

#[test]
fn simultaneous_attempts_result_in_one_link() {
    let cluster = Cluster::new(1);
    for _ in 0..10 {
        let (a, b) = (cluster.node(1), cluster.node(2));
        let barrier = Barrier::new(2);
        std::thread::scope(|scope| {
            for (node, peer) in [(&a, &b), (&b, &a)] {
                let (quic, id, address) = (&node.quic, peer.id, peer.address.to_string());
                let barrier = &barrier;
                scope.spawn(move || {
                    barrier.wait();
                    quic.set_peer(id, vec![address]);
                });
            }
        });
        a.wait_connected();
        b.wait_connected();
        for (from, to) in [(&a, &b), (&b, &a)] {
            from.quic
                .send(to.id, Channel::Control, 0, Bytes::new())
                .expect("a link");
            // If there had been a second link, a `Disconnected` event would come before the frame, and `next_frame`
            // would panic.
            assert_eq!(to.next_frame().0, from.id);
        }
    }
}

#[test]
fn a_copied_data_directory_is_detected() {
    let cluster = Cluster::new(1);
    let (a, b) = (cluster.node(1), cluster.node(2));
    link(&[&a, &b]);
    // Starts a second process with the identity of `b`, as if the data directory of `b` had been copied.
    let copy = cluster.start(b.identity.clone());
    copy.add_peer(&a);
    copy.wait_connected();
    b.wait_for_error(
        a.id,
        "another process has the identity of this node: was its data directory copied?",
    );
    assert_eq!(a.wait_disconnected().0, b.id);
    a.wait_connected();
    a.quic
        .send(b.id, Channel::Control, 0, Bytes::from_static(b"one"))
        .expect("a link");
    assert_eq!(copy.next_frame().2, b"one"[..]);
}

#[test]
fn a_restarted_node_can_have_a_new_address() {
    let cluster = Cluster::new(1);
    for (stays, returns) in [(1, 2), (2, 1)] {
        let stays = cluster.node(stays);
        let returns = cluster.node(returns);
        link(&[&stays, &returns]);
        let identity = returns.identity.clone();
        drop(returns);
        // `stays` doesn't know the new address, so the returning node has to connect.
        let returns = cluster.start(identity);
        returns.add_peer(&stays);
        returns.wait_connected();
        assert_eq!(stays.wait_disconnected().0, returns.id);
        stays.wait_connected();
    }
}

#[tokio::test]
async fn shutdown_delivers_all_frames_and_reports_the_reason() {
    let cluster = Cluster::new(1);
    let (a, b) = (cluster.node(1), cluster.node(2));
    link(&[&a, &b]);
    for _ in 0..1_000 {
        let frame = Bytes::from_static(&[0; 1_000]);
        a.quic
            .send(b.id, Channel::Messages, 1, frame)
            .expect("room");
    }
    a.quic.shut_down().await;
    for _ in 0..1_000 {
        b.next_frame();
    }
    assert_eq!(b.wait_disconnected(), (a.id, "the node shut down".into()));
    let sent = a.quic.send(b.id, Channel::Messages, 1, Bytes::new());
    assert_eq!(sent, Err(SendError::NotConnected));
}

#[test]
fn both_nodes_detect_a_broken_path() {
    let cluster = Cluster::new(1);
    let (a, b) = (cluster.node(1), cluster.node(2));
    let path = LossyPath::to(&b);
    // Only `a` knows an address, which is that of the proxy `path`, so all traffic passes through the proxy.
    a.quic.set_peer(b.id, vec![path.address.clone()]);
    b.quic.set_peer(a.id, vec![]);
    a.wait_connected();
    b.wait_connected();
    path.max_packet_bytes.store(0, Relaxed);
    let cut = Instant::now();
    for node in [&a, &b] {
        let (_, why) = node.wait_disconnected();
        assert_eq!(why, "peer stopped responding");
    }
    assert!(
        cut.elapsed() < Duration::from_secs(10),
        "{:?}",
        cut.elapsed()
    );
    a.wait_for_error(b.id, "does the network let UDP through");
    path.max_packet_bytes.store(usize::MAX, Relaxed);
    a.wait_connected();
    b.wait_connected();
}

#[test]
fn a_link_is_established_although_a_handshake_takes_long() {
    let cluster = Cluster::new(1);
    let [a, b] = [1, 2].map(|number| cluster.node(number));
    let mut first_seen = std::collections::HashMap::new();
    let path = LossyPath::with_filter(&b, move |packet| {
        // A long header has the connection ID at offset 6. The connection for streams has the number 4.
        if packet[0] & 0x80 == 0 || packet[6] & 0b111 != 4 {
            return true;
        }
        let since = first_seen
            .entry(packet[6..14].to_vec())
            .or_insert_with(Instant::now);
        since.elapsed() > Duration::from_millis(3_500)
    });
    b.quic.set_peer(a.id, vec![]);
    a.quic.set_peer(b.id, vec![path.address.clone()]);
    assert_eq!(a.wait_connected(), b.id);
}

#[test]
fn connection_timeouts_are_explained() {
    let cluster = Cluster::new(1);
    let (a, b) = (cluster.node(1), cluster.node(2));
    let path = LossyPath::to(&b);
    let unused = UdpSocket::bind("127.0.0.1:0").and_then(|socket| socket.local_addr());
    let unused = unused.expect("a port").to_string();
    for (max_packet_bytes, address, words) in [
        (
            1_100,
            &path.address,
            "the network drops UDP packets of 1,200 bytes",
        ),
        (0, &path.address, "does the network let UDP through"),
        (0, &unused, "no node listens at this address"),
    ] {
        path.max_packet_bytes.store(max_packet_bytes, Relaxed);
        a.quic.set_peer(b.id, vec![address.clone()]);
        a.wait_for_error(b.id, words);
    }
}

#[test]
fn a_link_survives_a_smaller_path_mtu() {
    let cluster = Cluster::new(1);
    let (a, b) = (cluster.node(1), cluster.node(2));
    let path = LossyPath::to(&b);
    a.quic.set_peer(b.id, vec![path.address.clone()]);
    b.quic.set_peer(a.id, vec![]);
    a.wait_connected();
    b.wait_connected();
    for largest in [usize::MAX, 1_250] {
        path.max_packet_bytes.store(largest, Relaxed);
        for channel in Channel::ALL {
            let frame = Bytes::from_owner(vec![7; 1 << 20]);
            a.quic.send(b.id, channel, 0, frame.clone()).expect("room");
            assert!(b.next_frame() == (a.id, channel, frame));
        }
    }
    assert!(a.status(b.id).path_mtu <= Some(1_250));
}

#[test]
fn only_lost_probes_show_that_large_packets_are_dropped() {
    let cluster = Cluster::new(1);
    for (largest, is_limited) in [(usize::MAX, false), (1_290, true), (1_250, true)] {
        let (a, b) = (cluster.node(1), cluster.node(2));
        let path = LossyPath::to(&b);
        path.max_packet_bytes.store(largest, Relaxed);
        a.quic.set_peer(b.id, vec![path.address.clone()]);
        b.quic.set_peer(a.id, vec![]);
        a.wait_connected();
        b.wait_connected();
        let begin = Instant::now();
        loop {
            let status = a.status(b.id);
            assert!(is_limited || !status.drops_larger_packets, "{status:?}");
            if status.drops_larger_packets || status.path_mtu > Some(6_000) {
                assert_eq!(status.path_mtu < Some(1_300), is_limited, "{status:?}");
                break;
            }
            assert!(begin.elapsed() < STEP_TIMEOUT, "{status:?}");
            // A probe counts as lost when later packets are acknowledged.
            let frame = Bytes::from_static(b"heartbeat");
            a.quic.send(b.id, Channel::Control, 0, frame).expect("room");
            b.next_frame();
        }
    }
}

/// UDP proxy in front of a node, which drops packets above a given size.
struct LossyPath {
    address: String,
    max_packet_bytes: Arc<AtomicUsize>,
}

impl LossyPath {
    fn to(node: &Node) -> Self {
        Self::with_filter(node, |_| true)
    }

    /// Creates a path on which only packets that `passes` accepts reach the node.
    fn with_filter(node: &Node, mut passes: impl FnMut(&[u8]) -> bool + Send + 'static) -> Self {
        let near = UdpSocket::bind("127.0.0.1:0").expect("a socket");
        let address = near.local_addr().expect("an address").to_string();
        let far = node.address;
        let max_packet_bytes = Arc::new(AtomicUsize::new(usize::MAX));
        let largest = max_packet_bytes.clone();
        // The threads that forward packets run until the test process exits.
        std::thread::spawn(move || {
            let mut sockets: Vec<(std::net::SocketAddr, UdpSocket)> = Vec::new();
            let mut packet = vec![0; 1 << 16];
            while let Ok((length, from)) = near.recv_from(&mut packet) {
                if !passes(&packet[..length]) {
                    continue;
                }
                if !sockets.iter().any(|(caller, _)| *caller == from) {
                    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
                    socket.connect(far).expect("connected");
                    sockets.push((from, socket.try_clone().expect("a socket")));
                    let (near, largest) = (near.try_clone().expect("a socket"), largest.clone());
                    std::thread::spawn(move || {
                        let mut packet = vec![0; 1 << 16];
                        while let Ok(length) = socket.recv(&mut packet) {
                            if length <= largest.load(Relaxed) {
                                let _ = near.send_to(&packet[..length], from);
                            }
                        }
                    });
                }
                let socket = sockets.iter().find(|(caller, _)| *caller == from);
                if let Some((_, socket)) = socket.filter(|_| length <= largest.load(Relaxed)) {
                    let _ = socket.send(&packet[..length]);
                }
            }
        });
        Self {
            address,
            max_packet_bytes,
        }
    }
}
