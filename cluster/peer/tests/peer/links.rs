//! Tests of links between nodes on loopback.

mod cluster;

use std::net::UdpSocket;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Barrier, Mutex, mpsc};
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use cluster::{Cluster, EventSender, NO_ANSWER, Node, SOFTWARE, STEP_TIMEOUT, id, link};
use dunlin_peer::{
    Channel, Identity, JoinToken, LinkHandler, LinkStream, NodeId, SendError, Transport, join,
    renew,
};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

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
    assert_eq!((sent.frames_sent, sent.bytes_sent), (15_000, 75_000));
    assert_eq!(b.status(a.id).channels[1].frames_received, 15_000);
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

#[test]
fn nodes_of_another_cluster_are_refused() {
    let (ours, theirs) = (Cluster::new(1), Cluster::new(2));
    let (a, b) = (ours.node(1), theirs.node(2));
    a.add_peer(&b);
    a.wait_for_error(b.id, "peer belongs to another cluster");
    a.quic.set_peer(b.id, vec![]);
    b.add_peer(&a);
    b.wait_for_error(a.id, "peer belongs to another cluster");
}

#[test]
fn only_members_are_linked() {
    let cluster = Cluster::new(1);
    let (a, b) = (cluster.node(1), cluster.node(2));
    b.add_peer(&a);
    b.wait_for_error(a.id, "peer doesn't know this node");
    a.add_peer(&b);
    a.wait_connected();
    b.wait_connected();
    a.quic.remove_peer(b.id);
    assert_eq!(
        b.wait_disconnected(),
        (a.id, "this node was removed from the cluster".into())
    );
    b.wait_for_error(a.id, "this node was removed from the cluster");
    assert_eq!(
        a.quic.send(b.id, Channel::Control, 0, Bytes::new()),
        Err(SendError::NotConnected)
    );
    assert!(a.quic.status().is_empty());
}

#[test]
fn a_wrong_node_at_an_address_is_reported() {
    let cluster = Cluster::new(1);
    let (a, b) = (cluster.node(1), cluster.node(2));
    a.add_peer(&b);
    a.quic.set_peer(id(3), vec![b.address.to_string()]);
    a.wait_for_error(
        id(3),
        "found node 0000000000000002 instead of node 0000000000000003",
    );
    a.quic.set_peer(id(3), vec!["unused.invalid:1".into()]);
    a.wait_for_error(id(3), "cannot resolve unused.invalid:1");
}

#[tokio::test]
async fn an_expired_certificate_can_be_renewed() {
    let cluster = Cluster::new(1);
    let a = cluster.node(1);
    let year = Duration::from_secs(365 * 86_400);
    let old = Identity::generate(&cluster.authority, id(2), SystemTime::now() - year);
    let old = old.expect("an identity");
    assert!(old.valid_until() < SystemTime::now());
    let b = cluster.start(old.clone());
    a.add_peer(&b);
    b.add_peer(&a);
    a.wait_for_error(b.id, "peer's certificate has expired");
    b.wait_for_error(a.id, "the certificate of this node has expired");

    let seed = a.address.to_string();
    let (new, answer) = renew(&seed, &old, Bytes::from_static(b"again"))
        .await
        .expect("renewed");
    assert_eq!((new.node(), answer.as_ref()), (b.id, &b"hello again"[..]));
    assert!(new.valid_until() > SystemTime::now());
    b.quic.set_identity(new).expect("an identity");
    a.wait_connected();
    b.wait_connected();
}

#[tokio::test]
async fn unknown_callers_cannot_block_certificate_renewal() {
    let cluster = Cluster::new(1);
    let a = cluster.node(1);
    let seed = a.address.to_string();
    let ask = || join(&seed, &cluster.token, Bytes::from_static(NO_ANSWER));
    let mut unauthenticated: FuturesUnordered<_> = (0..17).map(|_| ask()).collect();
    // Unknown callers may make 16 certificate requests at the same time, so one of the 17 is refused.
    assert!(
        unauthenticated
            .next()
            .await
            .is_some_and(|refused| refused.is_err())
    );
    a.quic.set_peer(id(2), Vec::new());
    let renewed = renew(&seed, &cluster.identity(2), Bytes::new()).await;
    assert_eq!(renewed.expect("renewed").0.node(), id(2));
}

#[tokio::test]
async fn a_join_token_admits_a_new_node() {
    let cluster = Cluster::new(1);
    let a = cluster.node(1);
    let seed = a.address.to_string();
    let token = cluster.token.to_string().parse().expect("a token");
    let joined = join(&seed, &token, Bytes::from_static(b"new node")).await;
    let (identity, answer) = joined.expect("a good token");
    assert_eq!(
        (identity.node(), answer.as_ref()),
        (id(100), &b"hello new node"[..])
    );

    let directory = tempfile::tempdir().expect("a directory");
    identity.save(directory.path()).expect("saved");
    let identity = Identity::load(directory.path())
        .expect("read")
        .expect("there");
    let b = cluster.start(identity);
    link(&[&a, &b]);
    assert_eq!(a.quic.status()[0].software, SOFTWARE);
}

#[tokio::test]
async fn invalid_join_tokens_are_explained() {
    let cluster = Cluster::new(1);
    let a = cluster.node(1);
    let seed = a.address.to_string();
    let error = async |token: &JoinToken| {
        let joined = join(&seed, token, Bytes::new()).await;
        joined.expect_err("a bad token").to_string()
    };
    let old = JoinToken::new(cluster.token.cluster, cluster.token.authority_fingerprint);
    let why = error(&old.expect("a token")).await;
    assert!(
        why.ends_with("this token is not valid any more: make a new one"),
        "{why}"
    );
    for (of, end) in [
        (2, "peer belongs to another cluster"),
        (1, "or use the cluster.secret of the other nodes"),
    ] {
        let why = error(&Cluster::new(of).token).await;
        assert!(why.ends_with(end), "{why}");
    }
}

#[test]
fn every_channel_carries_large_frames() {
    let cluster = Cluster::new(1);
    let (a, b) = (cluster.node(1), cluster.node(2));
    link(&[&a, &b]);
    for channel in Channel::ALL {
        let sent = (0..20 << 20)
            .map(|n: u32| (n / 1_000) as u8)
            .collect::<Bytes>();
        a.quic
            .send(b.id, channel, 0, sent.clone())
            .expect("room for one");
        let (_, _, received) = b.next_frame();
        assert!(sent == received);
    }
}

/// Link handler that calls `each` for every received frame, then reports the first four bytes of the frame as an event.
struct FrameHook<F> {
    events: EventSender,
    each: F,
}

impl<F: Fn(Channel, &Bytes) + Send + Sync + 'static> FrameHook<F> {
    fn start(cluster: &Cluster, number: u64, each: F) -> Node {
        let (sender, events) = mpsc::channel();
        let events_of = EventSender(Mutex::new(sender));
        let receiver = FrameHook {
            events: events_of,
            each,
        };
        cluster.start_with(cluster.identity(number), Arc::new(receiver), events)
    }
}

impl<F: Fn(Channel, &Bytes) + Send + Sync + 'static> LinkHandler for FrameHook<F> {
    fn connected(&self, peer: NodeId) {
        self.events.connected(peer);
    }

    fn disconnected(&self, peer: NodeId, why: &str) {
        self.events.disconnected(peer, why);
    }

    fn frame_received(&self, from: NodeId, channel: Channel, frame: Bytes) {
        (self.each)(channel, &frame);
        let start = Bytes::copy_from_slice(&frame[..4]);
        self.events.frame_received(from, channel, start);
    }

    fn stream_opened(&self, _: NodeId, _: LinkStream) {}
}

#[test]
fn a_panic_in_the_handler_closes_the_link() {
    let cluster = Cluster::new(1);
    let a = cluster.node(1);
    let b = FrameHook::start(&cluster, 2, |_, frame| {
        assert_ne!(frame, "fail", "as it should")
    });
    link(&[&a, &b]);
    a.quic
        .send(b.id, Channel::Bulk, 0, Bytes::from_static(b"fail"))
        .expect("a link");
    assert!(b.wait_disconnected().1.starts_with("internal error"));
    a.wait_disconnected();
    a.wait_connected();
    b.wait_connected();
}

#[test]
fn a_full_channel_does_not_block_the_others() {
    let cluster = Cluster::new(1);
    let messages = Arc::new(Mutex::new(()));
    let handler_lock = messages.clone();
    let a = cluster.node(1);
    let b = FrameHook::start(&cluster, 2, move |channel, _| {
        if channel == Channel::Messages {
            drop(handler_lock.lock());
        }
    });
    link(&[&a, &b]);

    let guard = messages.lock().expect("no panic");
    let begin = Instant::now();
    let mut taken = 0_u32;
    let mut full = 0;
    // Frames are refused for good only when the connection's buffers are full as well, so wait for 100 refused frames
    // in a row.
    while full < 100 {
        let mut frame = vec![0; 10_000];
        frame[..4].copy_from_slice(&taken.to_be_bytes());
        match a.quic.send(b.id, Channel::Messages, 0, frame.into()) {
            Ok(()) => (taken, full) = (taken + 1, 0),
            Err(SendError::Full) => {
                full += 1;
                std::thread::sleep(Duration::from_millis(1));
            }
            Err(SendError::NotConnected) => panic!("the link ended"),
        }
        assert!(begin.elapsed() < STEP_TIMEOUT, "never full");
    }
    assert!(taken < 10_000, "{taken} frames of 10 kB wait");
    for channel in [Channel::Control, Channel::Bulk] {
        let frame = Bytes::from_static(b"here");
        a.quic.send(b.id, channel, 0, frame.clone()).expect("room");
        assert_eq!(b.next_frame(), (a.id, channel, frame));
    }
    drop(guard);
    for number in 0..taken {
        assert_eq!(b.next_frame().2, number.to_be_bytes()[..]);
    }
    assert!(a.status(b.id).channels[1].refused >= 100);
}

#[tokio::test]
async fn byte_streams_are_bidirectional_until_either_side_closes() {
    let cluster = Cluster::new(1);
    let (a, b) = (cluster.node(1), cluster.node(2));
    let error = a.quic.open(b.id).await.err().expect("no link yet");
    assert_eq!(error.kind(), std::io::ErrorKind::NotConnected);
    link(&[&a, &b]);
    for (from, to) in [(&a, &b), (&b, &a)] {
        let mut near = from.quic.open(to.id).await.expect("a link");
        near.write_all(b"CONNECT").await.expect("written");
        let (peer, mut far) = to.next_stream();
        assert_eq!(peer, from.id);
        let mut bytes = [0; 7];
        far.read_exact(&mut bytes).await.expect("read");
        assert_eq!(&bytes, b"CONNECT");
        far.write_all(b"CONNACK").await.expect("written");
        far.shutdown().await.expect("ended");
        let mut answer = Vec::new();
        near.read_to_end(&mut answer).await.expect("the end");
        assert_eq!(answer, b"CONNACK");
        drop(far);
        let begin = Instant::now();
        while near.write_all(&[0; 100]).await.is_ok() {
            assert!(begin.elapsed() < STEP_TIMEOUT, "the stream was not closed");
            tokio::task::yield_now().await;
        }
    }
}

#[tokio::test]
async fn the_stream_limit_grows_with_the_number_of_relayed_clients() {
    let cluster = Cluster::new(1);
    let (a, b) = (cluster.node(1), cluster.node(2));
    link(&[&a, &b]);
    let mut open = Vec::new();
    for _ in 0..70 {
        for _ in 0..1_000 {
            open.push(a.quic.open(b.id).await.expect("below the limit"));
        }
        // Data on a stream also announces all earlier streams to the peer.
        let last = open.last_mut().expect("a stream");
        last.write_all(b"x").await.expect("written");
        open.extend((0..1_000).map(|_| b.next_stream().1));
    }
}

#[tokio::test]
async fn opening_a_stream_fails_at_the_limit() {
    let cluster = Cluster::new(1);
    let (a, b) = (cluster.node(1), cluster.node(2));
    link(&[&a, &b]);
    let mut open = Vec::new();
    let error = loop {
        match a.quic.open_bulk(b.id).await {
            Ok(stream) => open.push(stream),
            Err(error) => break error,
        }
    };
    assert_eq!(error.kind(), std::io::ErrorKind::QuotaExceeded);
    assert!(error.to_string().contains("limit of open streams"));
    assert!(open.len() >= 16);
}

/// UDP proxy in front of a node, which drops packets above a given size.
struct LossyPath {
    address: String,
    max_packet_bytes: Arc<AtomicUsize>,
}

impl LossyPath {
    fn to(node: &Node) -> Self {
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
