//! Nodes connected by a slow and lossy network.
//!
//! ```text
//! other nodes ◀──▶ front: advertised address ◀── 20 ms, 50 Mbit/s ──▶ one socket per other node ◀──▶ the node
//! ```

use std::collections::HashMap;
use std::net::{SocketAddr, UdpSocket};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use dunlin_testkit::{Daemon, LISTENER, free_port, scaled};

use crate::failures::SETTINGS;
use crate::load::{Load, lock_load};
use crate::nodes::{expect_voters, init_cluster};

/// Latency of the simulated network in each direction.
const DELAY: Duration = Duration::from_millis(20);
/// Bandwidth of the simulated network in each direction, in bytes per second: 50 Mbit/s.
const RATE: u32 = 50_000_000 / 8;
/// The simulated network loses one out of this number of datagrams.
const LOST: usize = 200;
/// Maximum number of bytes that the simulated network queues in each direction. It loses datagrams beyond this limit.
const BUFFER: u32 = 512 << 10;
/// Size of the receive buffer, which no UDP datagram exceeds.
const DATAGRAM: usize = 65_536;

/// Relay for UDP datagrams in front of a node. It simulates a slow and lossy network.
struct Relay {
    front: Arc<UdpSocket>,
    /// Size of the longest datagram that the simulated network transmits, in bytes. It loses longer ones.
    longest: Arc<AtomicUsize>,
}

impl Relay {
    fn new(node: SocketAddr) -> Self {
        let front = Arc::new(UdpSocket::bind("127.0.0.1:0").expect("a socket"));
        let longest = Arc::new(AtomicUsize::new(usize::MAX));
        let relay = Relay {
            front: front.clone(),
            longest: longest.clone(),
        };
        thread::spawn(move || {
            let there = Wire::new(longest.clone());
            // The relay uses one socket for each sender, so the node can reply to each of them.
            let mut backs: HashMap<SocketAddr, Arc<UdpSocket>> = HashMap::new();
            let mut datagram = vec![0; DATAGRAM];
            while let Ok((length, from)) = front.recv_from(&mut datagram) {
                let back = backs.entry(from).or_insert_with(|| {
                    let back = Arc::new(UdpSocket::bind("127.0.0.1:0").expect("a socket"));
                    let (answers, front) = (back.clone(), front.clone());
                    let here = Wire::new(longest.clone());
                    thread::spawn(move || {
                        let mut datagram = vec![0; DATAGRAM];
                        while let Ok((length, _)) = answers.recv_from(&mut datagram) {
                            here.send(&datagram[..length], &front, from);
                        }
                    });
                    back
                });
                there.send(&datagram[..length], back, node);
            }
        });
        relay
    }

    fn address(&self) -> SocketAddr {
        self.front.local_addr().expect("an address")
    }
}

/// One direction of the simulated network.
struct Wire {
    waiting: Sender<Waiting>,
    longest: Arc<AtomicUsize>,
    /// Time at which all queued datagrams will be sent, and the total number of datagrams so far.
    state: Mutex<(Instant, usize)>,
}

struct Waiting {
    arrives: Instant,
    datagram: Vec<u8>,
    from: Arc<UdpSocket>,
    to: SocketAddr,
}

impl Wire {
    fn new(longest: Arc<AtomicUsize>) -> Self {
        let (waiting, arriving) = channel::<Waiting>();
        thread::spawn(move || {
            for Waiting {
                arrives,
                datagram,
                from,
                to,
            } in arriving
            {
                thread::sleep(arrives.saturating_duration_since(Instant::now()));
                // Ignore errors, because the receiver of the datagram may have stopped.
                let _ = from.send_to(&datagram, to);
            }
        });
        Wire {
            waiting,
            longest,
            state: Mutex::new((Instant::now(), 0)),
        }
    }

    fn send(&self, datagram: &[u8], from: &Arc<UdpSocket>, to: SocketAddr) {
        let mut state = self.state.lock().expect("nobody panicked");
        let (free, count) = &mut *state;
        *count += 1;
        let now = Instant::now();
        let begins = now.max(*free);
        let is_full = begins - now > Duration::from_secs(1) * BUFFER / RATE;
        if is_full || *count % LOST == 0 || datagram.len() > self.longest.load(Relaxed) {
            return;
        }
        *free = begins + Duration::from_secs(1) * datagram.len() as u32 / RATE;
        let waiting = Waiting {
            arrives: *free + DELAY,
            datagram: datagram.to_vec(),
            from: from.clone(),
            to,
        };
        // Ignore errors, because the test may have ended.
        let _ = self.waiting.send(waiting);
    }
}

/// Starts three nodes, each behind a relay.
fn three() -> ([Daemon; 3], [Relay; 3]) {
    let ports = [(); 3].map(|()| free_port());
    let relays = ports.map(|port| Relay::new(SocketAddr::from(([127, 0, 0, 1], port))));
    let (directory, token) = init_cluster();
    let configuration = |at: usize, join: &str| {
        let address = relays[at].address();
        format!(
            "cluster.address = \"127.0.0.1:{}\"\ncluster.advertise = [\"{address}\"]\n{join}{SETTINGS}{LISTENER}",
            ports[at]
        )
    };
    let one = Daemon::prepared(directory, &configuration(0, ""));
    let join = format!(
        "cluster.join = [\"{}\"]\ncluster.token = \"{token}\"\n",
        relays[0].address()
    );
    let [two, three] = [1, 2].map(|at| Daemon::start(&configuration(at, &join)));
    expect_voters(&one, 3);
    ([one, two, three], relays)
}

#[test]
fn messages_stay_in_order_over_a_slow_and_lossy_network() {
    let _alone = lock_load();
    let (nodes, relays) = three();
    let load = Load::new(nodes.each_ref().map(|node| node.listener(0)));
    let sum = load.run(|| {
        thread::sleep(Duration::from_secs(3) * scaled(1) as u32);
        // Simulate a new route with a smaller MTU, for example through a tunnel.
        relays
            .iter()
            .for_each(|relay| relay.longest.store(1_250, Relaxed));
        thread::sleep(Duration::from_secs(5) * scaled(1) as u32);
    });
    println!("{sum:?}");
    let broken = (sum.lost, sum.duplicated, sum.out_of_order, sum.closed);
    assert_eq!(broken, (0, 0, 0, 0), "{sum:?}");
}
