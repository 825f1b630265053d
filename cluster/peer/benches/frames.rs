//! Measures the CPU time that frames cost on both nodes, and how much they delay heartbeats.
//!
//! `cargo bench -p dunlin-peer` measures several loads, `cargo bench -p dunlin-peer -- 10000 1` only the given one:
//! 10,000 frames per second in bursts of one.

#[path = "../tests/peer/cluster.rs"]
#[allow(dead_code, reason = "the benchmark uses a part of it")]
mod cluster;

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster::{Cluster, EventSender, Node, link};
use dunlin_peer::{Channel, LinkHandler, LinkStream, NodeId, SendError, Transport};

const FRAME_BYTES: usize = 100;

/// Measured loads: the number of frames per second (`u64::MAX` for as many as possible), and the number of frames sent
/// in one burst.
const ROWS: [(u64, u64); 6] = [
    (1_000, 1),
    (10_000, 1),
    (50_000, 1),
    (50_000, 50),
    (200_000, 200),
    (u64::MAX, 100),
];

/// Link handler that counts received message frames and records the delay of each heartbeat.
struct Recorder {
    events: EventSender,
    messages: AtomicU64,
    start: Instant,
    delays: Mutex<Vec<Duration>>,
}

impl LinkHandler for Recorder {
    fn connected(&self, peer: NodeId) {
        self.events.connected(peer);
    }

    fn disconnected(&self, _: NodeId, why: &str) {
        println!("disconnected: {why}");
    }

    fn frame_received(&self, _: NodeId, channel: Channel, frame: Bytes) {
        if channel == Channel::Messages {
            // The counter is atomic, because the connections of a link call this handler on several threads.
            self.messages.fetch_add(1, Relaxed);
        } else if let Ok(sent) = frame.as_ref().try_into() {
            let sent = Duration::from_nanos(u64::from_be_bytes(sent));
            let delay = self.start.elapsed().saturating_sub(sent);
            self.delays.lock().expect("no panic").push(delay);
        }
    }

    fn stream_opened(&self, _: NodeId, _: LinkStream) {}
}

fn main() {
    let cluster = Cluster::new(1);
    let (sender, events) = mpsc::channel();
    let recorder = Arc::new(Recorder {
        events: EventSender(Mutex::new(sender)),
        messages: AtomicU64::new(0),
        start: Instant::now(),
        delays: Mutex::default(),
    });
    let a = cluster.node(1);
    let b = cluster.start_with(cluster.identity(2), recorder.clone(), events);
    link(&[&a, &b]);
    // Waits until path MTU discovery has finished, which would affect the measurement.
    thread::sleep(Duration::from_millis(500));

    let idle = cpu();
    thread::sleep(Duration::from_secs(5));
    println!(
        "idle link, both ends: {:.2} ms CPU a second",
        (cpu() - idle).as_secs_f64() * 200.0
    );

    println!(
        "{:>12} {:>6} {:>10} {:>10}  heartbeat p50, p99, worst",
        "frames/s", "burst", "got/s", "ns/frame"
    );
    let numbers = std::env::args().filter_map(|argument| argument.parse().ok());
    match numbers.collect::<Vec<u64>>().as_slice() {
        [rate, burst] => measure(&a, &b, &recorder, *rate, *burst),
        _ => {
            for (rate, burst) in ROWS {
                measure(&a, &b, &recorder, rate, burst);
            }
        }
    }
    for (thread, cpu) in threads() {
        println!("{thread:>20} {cpu:?}");
    }
    println!("{:#?}", a.status(b.id));
}

/// Sends `rate` frames per second for three seconds, in bursts of `burst` frames.
fn measure(a: &Node, b: &Node, recorder: &Recorder, rate: u64, burst: u64) {
    recorder.delays.lock().expect("no panic").clear();
    let before = recorder.messages.load(Relaxed);
    let frame = Bytes::from_static(&[7; FRAME_BYTES]);
    let (begin, cpu_before) = (Instant::now(), cpu());
    let (mut sent, mut heartbeats) = (0, 0);
    while begin.elapsed() < Duration::from_secs(3) {
        if begin.elapsed() > Duration::from_millis(10) * heartbeats {
            heartbeats += 1;
            let now = recorder.start.elapsed().as_nanos() as u64;
            let now = Bytes::copy_from_slice(&now.to_be_bytes());
            a.quic.send(b.id, Channel::Control, 0, now).expect("room");
        }
        let due = match rate {
            u64::MAX => u64::MAX,
            rate => (begin.elapsed().as_secs_f64() * rate as f64) as u64,
        };
        if due < sent + burst {
            // Sleeps instead of waiting in a busy loop, which would compete with the measured threads for the CPU.
            thread::sleep(Duration::from_micros(1));
            continue;
        }
        for _ in 0..burst {
            match a.quic.send(b.id, Channel::Messages, 0, frame.clone()) {
                Ok(()) => sent += 1,
                Err(SendError::Full) => {
                    thread::sleep(Duration::from_micros(200));
                    break;
                }
                Err(SendError::NotConnected) => panic!("the link ended"),
            }
        }
    }
    while recorder.messages.load(Relaxed) - before < sent {
        thread::sleep(Duration::from_millis(1));
    }
    let (elapsed, cpu) = (begin.elapsed(), cpu() - cpu_before);
    let mut delays = recorder.delays.lock().expect("no panic");
    delays.sort();
    let delay = |part: f64| delays[((delays.len() - 1) as f64 * part) as usize];
    println!(
        "{:>12} {burst:>6} {:>10.0} {:>10}  {:?} {:?} {:?}",
        if rate == u64::MAX {
            "all".into()
        } else {
            rate.to_string()
        },
        sent as f64 / elapsed.as_secs_f64(),
        cpu.as_nanos() as u64 / sent,
        delay(0.5),
        delay(0.99),
        delay(1.0),
    );
}

/// Returns the CPU time used so far by the threads that send and receive on links.
fn cpu() -> Duration {
    let links = threads()
        .into_iter()
        .filter(|(name, _)| name.starts_with("peers-"));
    links.map(|(_, cpu)| cpu).sum()
}

fn threads() -> Vec<(String, Duration)> {
    let tasks = std::fs::read_dir("/proc/self/task").expect("Linux");
    let read = |path: std::path::PathBuf| std::fs::read_to_string(path).unwrap_or_default();
    tasks
        .flatten()
        .map(|task| {
            // The first field of `schedstat` is the thread's CPU time in nanoseconds.
            let times = read(task.path().join("schedstat"));
            let nanoseconds = times.split(' ').next().and_then(|time| time.parse().ok());
            let name = read(task.path().join("comm")).trim().to_owned();
            (name, Duration::from_nanos(nanoseconds.unwrap_or_default()))
        })
        .collect()
}
