//! Channels and byte streams of a link.

use super::*;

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

/// Runs `test` on a new thread with its own runtime.
fn spawn_thread(test: impl Future<Output = ()> + Send + 'static) -> std::thread::JoinHandle<()> {
    std::thread::spawn(move || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().build().expect("a runtime");
        let ended = runtime.block_on(async { tokio::time::timeout(STEP_TIMEOUT, test).await });
        ended.expect("no write is left unsent");
    })
}

/// Opens a bulk stream, and returns both ends.
async fn open_bulk(from: &Node, to: &Node) -> (LinkStream, LinkStream) {
    let mut near = from.quic.open_bulk(to.id).await.expect("a link");
    near.write_u8(0).await.expect("written");
    let (_, mut far) = to.next_stream();
    far.read_u8().await.expect("read");
    (near, far)
}

#[tokio::test]
async fn several_threads_exchange_requests_and_responses_on_bulk_streams() {
    /// Sizes of the requests. The thread that writes sends only the small ones itself.
    fn sizes() -> impl Iterator<Item = usize> {
        [1, 500, 8_000, 20, 40_000].into_iter().cycle().take(500)
    }

    let cluster = Cluster::new(1);
    let (a, b) = (cluster.node(1), cluster.node(2));
    link(&[&a, &b]);
    let mut threads = Vec::new();
    for (from, to) in [(&a, &b), (&a, &b), (&b, &a)] {
        let (mut near, mut far) = open_bulk(from, to).await;
        threads.push(spawn_thread(async move {
            for size in sizes() {
                let request = vec![size as u8; size];
                near.write_all(&request).await.expect("written");
                assert_eq!(near.read_u64().await.expect("read"), size as u64);
            }
        }));
        threads.push(spawn_thread(async move {
            for size in sizes() {
                let mut request = vec![0; size];
                far.read_exact(&mut request).await.expect("read");
                assert!(request.iter().all(|byte| *byte == size as u8));
                far.write_u64(size as u64).await.expect("written");
            }
        }));
    }
    for thread in threads {
        thread.join().expect("no panic");
    }
}

#[tokio::test]
async fn small_writes_beyond_the_congestion_window_arrive_after_the_writer_has_stopped() {
    const WRITES: usize = 500;
    const PIECE: [u8; 4_000] = [7; 4_000];

    let cluster = Cluster::new(1);
    let (a, b) = (cluster.node(1), cluster.node(2));
    link(&[&a, &b]);
    let (mut near, mut far) = open_bulk(&a, &b).await;
    // Closing the stream would wake the endpoint's thread, so it stays open in this channel.
    let (keep, _kept) = mpsc::channel();
    let writer = spawn_thread(async move {
        for _ in 0..WRITES {
            near.write_all(&PIECE).await.expect("written");
        }
        assert!(keep.send(near).is_ok());
    });
    writer.join().expect("no panic");
    let mut received = vec![0; WRITES * PIECE.len()];
    let read = tokio::time::timeout(STEP_TIMEOUT, far.read_exact(&mut received)).await;
    read.expect("all data is sent").expect("read");
    assert!(received.iter().all(|byte| *byte == PIECE[0]));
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
