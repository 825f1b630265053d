//! Tests of message paths, the connections of workers and for large messages, on loopback.

use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use dunlin_peer::MessagePath::{Large, Worker};
use dunlin_peer::{
    BoxFuture, Channel, FramePermit, Identity, NodeId, PathHandler, PathHandlers, PeerRefusal,
    ReturnPath, SendError, Transport,
};
use tokio::sync::Semaphore;

use crate::cluster::{Cluster, EventSender, Node, STEP_TIMEOUT, link};

/// Node with workers. It replies to frames that start with `?`, and panics at the frame `panic`.
struct WorkerNode {
    node: Node,
    /// Frames that arrived on message paths, with the name of the receiving thread.
    frames: mpsc::Receiver<(String, Bytes)>,
    /// Each large frame needs one of these permits until it is handled.
    permits: Arc<Semaphore>,
}

struct Responder(mpsc::Sender<(String, Bytes)>, Arc<Semaphore>);

impl PathHandler for Responder {
    fn frame_received(&self, _: NodeId, frame: Bytes, reply: &Arc<dyn ReturnPath>) {
        assert!(frame != "panic", "the test asked for a panic");
        if frame.starts_with(b"?") {
            reply.send(frame.slice(1..)).expect("a link");
        }
        let thread = std::thread::current();
        let _ = self.0.send((thread.name().unwrap_or("").into(), frame));
    }

    fn admit_large_frame(&self, _: usize) -> Option<BoxFuture<FramePermit>> {
        let permit = self.1.clone().acquire_owned();
        Some(Box::pin(async { Box::new(permit.await) as FramePermit }))
    }
}

impl WorkerNode {
    /// Starts a node whose workers don't run yet.
    fn new(cluster: &Cluster, number: u64, workers: u16) -> Self {
        let (sender, frames) = mpsc::channel();
        let permits = Arc::new(Semaphore::new(1));
        let large: Arc<dyn PathHandler> = Arc::new(Responder(sender, permits.clone()));
        let workers = vec![large.clone(); workers.into()];
        let paths = Some(PathHandlers { workers, large });
        let (sender, events) = mpsc::channel();
        let handler = Arc::new(EventSender(Mutex::new(sender)));
        let node = cluster.start_with_paths(cluster.identity(number), handler, paths, events);
        Self {
            node,
            frames,
            permits,
        }
    }

    fn running(cluster: &Cluster, number: u64, workers: u16) -> Self {
        let node = Self::new(cluster, number, workers);
        (0..workers).for_each(|worker| drop(node.start_worker(worker)));
        node
    }

    fn start_worker(&self, number: u16) -> JoinHandle<()> {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().expect("a runtime");
        let entered = runtime.enter();
        let links = self.node.quic.attach_worker(number).expect("sockets");
        drop(entered);
        let thread = std::thread::Builder::new().name(format!("worker-{number}"));
        let thread = thread.spawn(move || runtime.block_on(links));
        thread.expect("a thread")
    }

    fn send(&self, to: &WorkerNode, path: dunlin_peer::MessagePath, frame: impl Into<Bytes>) {
        let sent = self.node.quic.send_on_path(to.node.id, path, frame.into());
        sent.expect("a link with room");
    }

    fn next_frame(&self) -> (String, Bytes) {
        self.frames.recv_timeout(STEP_TIMEOUT).expect("a frame")
    }
}

#[test]
fn frames_and_replies_stay_on_their_workers_and_in_order() {
    let cluster = Cluster::new(1);
    let a = WorkerNode::running(&cluster, 1, 3);
    let b = WorkerNode::running(&cluster, 2, 2);
    link(&[&a.node, &b.node]);
    for (from, to, path, sender, receiver) in [
        (&a, &b, Worker(0), "worker-0", "worker-1"),
        (&a, &b, Worker(1), "worker-1", "worker-0"),
        (&a, &b, Worker(2), "worker-2", "worker-1"),
        (&b, &a, Worker(0), "worker-0", "worker-2"),
        (&b, &a, Worker(1), "worker-1", "worker-0"),
        (&a, &b, Large, "peers-1", "peers-1"),
    ] {
        (0..1_000).for_each(|number| from.send(to, path, format!("?{number}")));
        for number in 0..1_000 {
            let frame = Bytes::from(format!("?{number}"));
            assert_eq!(from.next_frame(), (sender.into(), frame.slice(1..)));
            assert_eq!(to.next_frame(), (receiver.into(), frame));
        }
    }
    // Four times the frames, and twice the replies.
    let sent = a.node.status(b.node.id).channels[1].bytes_sent;
    assert_eq!(sent, 4 * 3_890 + 2 * 2_890);
}

#[test]
fn a_large_frame_that_is_not_admitted_delays_only_its_path() {
    let cluster = Cluster::new(1);
    let a = WorkerNode::running(&cluster, 1, 1);
    let b = WorkerNode::running(&cluster, 2, 1);
    link(&[&a.node, &b.node]);
    let taken = b.permits.try_acquire().expect("a permit");
    let frames = [vec![1; 1 << 20], vec![2], vec![3; 1 << 20]];
    for frame in &frames {
        a.send(&b, Large, frame.clone());
    }
    b.send(&a, Large, frames[0].clone());
    assert!(a.next_frame().1 == frames[0]);
    a.send(&b, Worker(0), "small");
    assert!(b.next_frame().1 == "small");
    drop(taken);
    for frame in frames {
        assert!(b.next_frame().1 == frame);
    }
}

#[test]
fn other_threads_and_older_nodes_use_the_shared_connection() {
    let cluster = Cluster::new(1);
    let a = WorkerNode::running(&cluster, 1, 1);
    let (b, old) = (WorkerNode::running(&cluster, 2, 1), cluster.node(3));
    link(&[&a.node, &b.node, &old]);
    for (from, to, path) in [
        (&a.node, &old, Worker(0)),
        (&a.node, &old, Large),
        (&old, &a.node, Worker(0)),
        (&a.node, &b.node, Worker(1)),
    ] {
        let sent = from.quic.send_on_path(to.id, path, "frame".into());
        sent.expect("a link");
        let expected = (from.id, Channel::Messages, "frame".into());
        assert_eq!(to.next_frame(), expected);
    }
}

#[test]
fn frames_wait_for_workers_that_start_after_the_link() {
    let cluster = Cluster::new(1);
    let [a, b] = [1, 2].map(|number| WorkerNode::new(&cluster, number, 1));
    link(&[&a.node, &b.node]);
    a.send(&b, Worker(0), "early");
    a.start_worker(0);
    b.start_worker(0);
    assert_eq!(b.next_frame().1, "early");
}

#[test]
fn the_link_ends_if_frames_cannot_reach_a_worker() {
    let cluster = Cluster::new(1);
    let a = WorkerNode::running(&cluster, 1, 1);
    let b = WorkerNode::new(&cluster, 2, 1);
    link(&[&a.node, &b.node]);
    a.send(&b, Worker(0), "lost");
    let (_, reason) = a.node.wait_disconnected();
    assert!(reason.contains("connection for messages"), "{reason}");
}

#[test]
fn a_failed_path_ends_the_link_and_works_on_the_next_one() {
    let cluster = Cluster::new(1);
    let [a, b] = [1, 2].map(|number| WorkerNode::running(&cluster, number, 1));
    link(&[&a.node, &b.node]);
    a.send(&b, Worker(0), "panic");
    assert!(b.node.wait_disconnected().1.contains("internal error"));
    a.node.wait_disconnected();
    a.node.wait_connected();
    a.send(&b, Worker(0), "again");
    assert_eq!(b.next_frame().1, "again");
}

#[test]
fn a_refusal_that_only_a_path_gets_counts_for_the_link() {
    let cluster = Cluster::new(1);
    let a = WorkerNode::running(&cluster, 1, 1);
    let b = WorkerNode::new(&cluster, 2, 1);
    link(&[&a.node, &b.node]);
    let last_year = SystemTime::now() - Duration::from_secs(365 * 86_400);
    let expired = Identity::generate(&cluster.authority, b.node.id, last_year);
    let expired = expired.expect("an identity");
    b.node.quic.set_identity(expired).expect("an identity");
    b.send(&a, Worker(0), "refused");
    drop(b.start_worker(0));

    let refusal = PeerRefusal::CertificateExpired;
    assert_eq!(b.node.wait_disconnected().1, refusal.to_string());
    assert_eq!(b.node.status(a.node.id).refusal, Some(refusal));
}

#[tokio::test]
async fn shutdown_delivers_all_frames_and_releases_the_workers() {
    let cluster = Cluster::new(1);
    let a = WorkerNode::new(&cluster, 1, 1);
    let (worker, b) = (a.start_worker(0), WorkerNode::running(&cluster, 2, 1));
    link(&[&a.node, &b.node]);
    a.send(&b, Worker(0), "first");
    b.next_frame();
    // No frame starts with `?`, because the reply could fail during the shutdown.
    (100..200).for_each(|number| a.send(&b, Worker(0), vec![number; 500]));
    a.node.quic.shut_down().await;
    (100..200).for_each(|number| assert_eq!(b.next_frame().1, vec![number; 500]));
    assert_eq!(b.node.wait_disconnected().1, "the node shut down");
    let sent = a.node.quic.send_on_path(b.node.id, Worker(0), Bytes::new());
    assert_eq!(sent, Err(SendError::NotConnected));
    worker.join().expect("the worker ends");
}

#[test]
fn paths_work_through_a_firewall_that_only_allows_the_listening_ports() {
    let cluster = Cluster::new(1);
    let [a, b] = [1, 2].map(|number| WorkerNode::running(&cluster, number, 1));
    let firewall = forward_between(a.node.address, b.node.address);
    a.node.quic.set_peer(b.node.id, vec![firewall.to_string()]);
    b.node.quic.set_peer(a.node.id, vec![]);
    a.node.wait_connected();
    b.node.wait_connected();
    for (from, to) in [(&a, &b), (&b, &a)] {
        from.send(to, Worker(0), "?frame");
        assert_eq!(to.next_frame().1, "?frame");
        assert_eq!(from.next_frame().1, "frame");
    }
}

/// Starts a UDP proxy that forwards packets between two addresses and drops all others. Returns its address.
fn forward_between(a: SocketAddr, b: SocketAddr) -> SocketAddr {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    let address = socket.local_addr().expect("an address");
    // The thread runs until the test process exits.
    std::thread::spawn(move || {
        let mut packet = vec![0; 1 << 16];
        while let Ok((length, from)) = socket.recv_from(&mut packet) {
            if from == a || from == b {
                let _ = socket.send_to(&packet[..length], if from == a { b } else { a });
            }
        }
    });
    address
}
