//! A disk that does not respond: only clients whose data must be stored wait, and nothing is acknowledged before it is
//! stored.

use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use dunlin_codec::{Connect, Packet, Property, Publish, Qos, ReasonCode, Version, Will};
use dunlin_testkit::{Client, Daemon, LISTENER, id, properties, scaled};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::faulty::{Fault, dunlin};

/// Number and size of messages that together exceed the 64 MiB which the broker buffers for a slow disk.
const FLOOD: (usize, usize) = (900, 120_000);
/// Time limit for the broker's answers to clients that don't need the disk.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A broker whose disk does not respond while a file exists.
struct Hung {
    daemon: Daemon,
}

impl Hung {
    fn start(settings: &str) -> Hung {
        let home = TempDir::new().expect("a directory");
        let sign = home.path().join("sign");
        let program = dunlin(home.path(), Fault::HoldSync, &sign);
        let settings = format!(
            "limits.queued_messages = \"unlimited\"\nlimits.queued_bytes = \"unlimited\"\n\
             sys.interval = \"0s\"\n{settings}{LISTENER}"
        );
        Hung {
            daemon: Daemon::within(program, home, &settings),
        }
    }

    fn hold(&self) {
        self.daemon.write("sign", "");
    }

    fn release(&self) {
        std::fs::remove_file(self.daemon.file("sign")).expect("it was there");
    }

    /// Creates a persistent session that is subscribed to the topic `bulk`, and disconnects its client.
    fn create_session(&self) {
        let mut client = self.client("sleeper", true);
        client.subscribe("bulk", Qos::AtLeastOnce);
        client.disconnect();
    }

    /// Connects a client with a short time limit.
    fn client(&self, client_id: &str, is_persistent: bool) -> Client {
        let mut client = self.daemon.client_with(&Connect {
            version: Version::Mqtt311,
            client_id,
            clean_start: !is_persistent,
            ..Connect::default()
        });
        client.set_timeout(TIMEOUT);
        client
    }

    /// Publishes more data than the broker buffers for its disk.
    fn flood(&self) -> Flood {
        let flood = Flood::start(&self.daemon);
        self.daemon.expect_metric_at_least("disk_waits_total", 1);
        flood
    }
}

/// A client that publishes to the topic `bulk` as fast as possible.
struct Flood {
    acknowledged: Arc<AtomicUsize>,
    threads: [JoinHandle<()>; 2],
}

impl Flood {
    fn start(daemon: &Daemon) -> Flood {
        let stream = daemon.dial();
        let mut answers = stream.try_clone().expect("a socket");
        let (mut client, _) = Client::request_over(
            stream,
            &Connect {
                version: Version::Mqtt311,
                client_id: "flood",
                clean_start: true,
                ..Connect::default()
            },
        );
        client.set_timeout(Duration::from_secs(120));
        let acknowledged = Arc::new(AtomicUsize::new(0));
        let count = acknowledged.clone();
        let (messages, bytes) = FLOOD;
        let publish = move || {
            let payload = vec![b'x'; bytes];
            for n in 1..=messages {
                client.send(&bulk(n as u16, &payload));
            }
        };
        let listen = move || {
            let mut puback = [0; 4];
            while count.load(Ordering::Relaxed) < messages {
                answers.read_exact(&mut puback).expect("PUBACK");
                assert_eq!(puback[0], 0x40);
                count.fetch_add(1, Ordering::Relaxed);
            }
        };
        Flood {
            acknowledged,
            threads: [thread::spawn(publish), thread::spawn(listen)],
        }
    }

    fn acknowledged(&self) -> usize {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Waits until all messages of the flood are acknowledged.
    fn finish(self) {
        for thread in self.threads {
            thread.join().expect("no panic");
        }
    }
}

fn bulk(packet_id: u16, payload: &[u8]) -> Packet<'_> {
    Packet::Publish(Publish {
        topic: "bulk",
        payload,
        qos: Qos::AtLeastOnce,
        packet_id: Some(id(packet_id)),
        ..Publish::default()
    })
}

/// Exchanges messages at every QoS between clients without persistent sessions. Returns the longest response time.
fn exchange_messages(hung: &Hung, when: &str) -> Duration {
    let mut publisher = hung.client("publisher", false);
    let mut subscriber = hung.client("subscriber", false);
    subscriber.subscribe("news", Qos::ExactlyOnce);
    let mut took = Vec::new();
    let mut measure = |work: &mut dyn FnMut()| {
        let start = Instant::now();
        work();
        took.push(start.elapsed());
    };
    let begun = Instant::now();
    for _ in 0..scaled(100) {
        for qos in [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce] {
            measure(&mut || {
                publisher.publish("news", b"new", qos);
                subscriber.expect_message("news", b"new");
            });
        }
        measure(&mut || subscriber.ping());
        measure(&mut || publisher.subscribe("other", Qos::AtLeastOnce));
        measure(&mut || drop(hung.client("third", false)));
    }
    let a_second = took.len() as f64 / begun.elapsed().as_secs_f64();
    took.sort();
    let (half, p99) = (took[took.len() / 2], took[took.len() * 99 / 100]);
    let longest = took[took.len() - 1];
    println!("{when}: {a_second:.0} a second; half {half:?}, p99 {p99:?}, longest {longest:?}");
    longest
}

#[test]
fn clients_without_stored_data_continue_and_nothing_is_acknowledged_early() {
    // The lease is also the time after which a hung disk makes the broker unready.
    let hung = Hung::start("cluster.lease = \"60s\"\n");
    hung.create_session();
    exchange_messages(&hung, "before");
    hung.hold();
    let flood = hung.flood();
    let longest = exchange_messages(&hung, "while the disk does not answer");
    assert!(longest < TIMEOUT, "{longest:?}");
    let start = Instant::now();
    for path in ["/livez", "/readyz", "/metrics", "/api/v1/clients"] {
        assert_eq!(hung.daemon.http("GET", path, "").0, 200, "{path}");
    }
    assert!(start.elapsed() < TIMEOUT, "{:?}", start.elapsed());
    assert_eq!(flood.acknowledged(), 0);
    hung.release();
    flood.finish();
    exchange_messages(&hung, "after");
    let mut sleeper = hung.client("sleeper", true);
    for _ in 0..FLOOD.0 {
        let frame = sleeper.receive();
        assert_eq!(frame.publish().payload.len(), FLOOD.1);
        sleeper.puback(frame.publish().packet_id.expect("one of QoS 1"));
    }
}

#[test]
fn clients_waiting_for_the_disk_still_get_pings_and_qos_0() {
    const TOPICS: [&str; 2] = ["down/early", "down/late"];
    let hung = Hung::start("");
    hung.create_session();
    let mut stranger = hung.client("stranger", false);
    stranger.subscribe("up", Qos::AtMostOnce);
    let mut clients = ["early", "late"].map(|client_id| hung.client(client_id, true));
    for (client, topic) in clients.iter_mut().zip(TOPICS) {
        client.subscribe(topic, Qos::AtMostOnce);
    }
    hung.hold();
    let mut flood = None;
    for (client, topic) in clients.iter_mut().zip(TOPICS) {
        // Each client publishes a message that must be stored, and waits for the PUBACK: the first before the broker's
        // buffer for the disk is full, the second afterwards.
        client.send(&bulk(1, b"kept"));
        client.publish("up", b"not kept", Qos::AtMostOnce);
        stranger.expect_message("up", b"not kept");
        stranger.publish(topic, b"not kept", Qos::AtMostOnce);
        client.expect_message(topic, b"not kept");
        client.ping();
        flood.get_or_insert_with(|| hung.flood());
    }
    hung.release();
    for client in &mut clients {
        assert_eq!(client.receive().puback().0, 1);
    }
    flood.expect("it began").finish();
}

#[test]
fn a_shutdown_does_not_wait_for_the_disk_forever() {
    let mut hung = Hung::start("drain_timeout = \"2s\"\n");
    hung.create_session();
    let mut lasting = hung.client("lasting", true);
    lasting.publish("bulk", b"acknowledged", Qos::AtLeastOnce);
    hung.hold();
    lasting.send(&bulk(7, b"not acknowledged"));
    // The server must not send DISCONNECT before CONNACK [MQTT-3.2.0-1].
    let expiry = properties(&[Property::SessionExpiryInterval(300)]);
    let mut waiting = Client::over(hung.daemon.dial(), Version::Mqtt5);
    waiting.send(&Packet::Connect(Connect {
        version: Version::Mqtt5,
        client_id: "waiting",
        properties: expiry.as_properties(),
        ..Connect::default()
    }));
    hung.daemon
        .expect_metric_at_least("sessions_created_total", 3);
    let start = Instant::now();
    hung.daemon.signal(Signal::TERM);
    lasting.expect_close();
    waiting.expect_close();
    let told = start.elapsed();
    let (code, said) = hung.daemon.last_words();
    println!(
        "clients were told after {told:?}, the process ended after {:?}",
        start.elapsed()
    );
    assert!(told < Duration::from_secs(2), "{told:?}");
    assert!(start.elapsed() < Duration::from_secs(2) + TIMEOUT);
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("data_dir does not respond"), "{said}");
    hung.release();
    hung.daemon.start_again();
    let mut sleeper = hung.client("sleeper", true);
    sleeper.expect_message("bulk", b"acknowledged");
}

#[test]
fn data_of_disconnected_clients_is_bounded() {
    let hung = Hung::start("");
    hung.create_session();
    hung.hold();
    let flood = hung.flood();
    let payload = [b'x'; 60_000];
    let will = Will {
        topic: "will",
        payload: &payload,
        qos: Qos::AtLeastOnce,
        retain: true,
        ..Will::default()
    };
    let ask = |client_id: &str, will| {
        let connect = Connect {
            version: Version::Mqtt5,
            client_id,
            clean_start: true,
            will,
            ..Connect::default()
        };
        hung.daemon.ask(&connect).1
    };
    let mut let_in = 0;
    while ask(&format!("will{let_in}"), Some(will)) == ReasonCode::Success {
        let_in += 1;
        assert!(let_in < 3000, "there is no end");
    }
    let waiting = hung.daemon.metric("store_waiting_bytes");
    println!("{let_in} wills were taken; {waiting} bytes wait for the disk");
    assert!(waiting < 140 << 20, "{waiting}");
    assert_eq!(ask("no will", None), ReasonCode::Success);
    hung.release();
    flood.finish();
}
