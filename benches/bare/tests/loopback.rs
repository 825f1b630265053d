//! Tests the load generator with the bare router. Each message must arrive exactly once, in order and with the
//! requested QoS.

use dunlin_bare::{BareRouter, Options};
use dunlin_codec::{Qos, Version};
use dunlin_load::error::Error;
use dunlin_load::fleet::Target;
use dunlin_load::payload::Payload;
use dunlin_load::plan::{Pace, Plan};
use dunlin_load::process::Process;
use dunlin_load::report::{Report, TrafficReport};
use dunlin_load::topology::{Pattern, Topology};
use dunlin_load::{idle, subscribe, traffic, visits};
use std::{
    fs,
    io::{self, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream, UdpSocket},
    panic::{self, AssertUnwindSafe},
    path::Path,
    sync::{
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

/// Starts a bare router, calls `load` with its address and returns the result of `load`.
fn beside_a_router<T>(load: impl FnOnce(Target) -> Result<T, Error>) -> Result<T, Error> {
    beside_a_node(Options::default(), |address| {
        Target::new(address(), Version::Mqtt311).and_then(load)
    })
}

/// Starts a bare router and returns the result of `test`, whose argument waits for the router's address.
fn beside_a_node<T>(options: Options, test: impl FnOnce(&dyn Fn() -> SocketAddr) -> T) -> T {
    let (tell, address) = mpsc::channel();
    let done = &AtomicBool::new(false);
    thread::scope(|scope| {
        let router = scope.spawn(move || -> io::Result<()> {
            let mut router = BareRouter::with_options(any_port(), options)?;
            tell.send(router.address()?).map_err(io::Error::other)?;
            while !done.load(Ordering::Relaxed) {
                router.turn(Some(Duration::from_millis(5)))?;
            }
            Ok(())
        });
        // The router must also stop after a failed assertion, because the scope waits for it.
        let result = panic::catch_unwind(AssertUnwindSafe(|| {
            test(&|| address.recv().expect("the router listens"))
        }));
        done.store(true, Ordering::Relaxed);
        assert!(router.join().is_ok_and(|outcome| outcome.is_ok()));
        result.unwrap_or_else(|payload| panic::resume_unwind(payload))
    })
}

fn any_port() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 0))
}

/// Returns the options of two linked nodes. With `logs`, they write to its subdirectories `a` and `b`.
fn two_nodes(logs: Option<&Path>) -> [Options; 2] {
    let [a, b] = [(); 2].map(|()| UdpSocket::bind(any_port()).expect("a free port"));
    for (from, to) in [(&a, &b), (&b, &a)] {
        let address = to.local_addr().expect("a bound socket");
        from.connect(address).expect("a loopback address");
    }
    [(a, "a"), (b, "b")].map(|(socket, name)| Options {
        peer: Some(socket),
        log: logs.map(|logs| logs.join(name)),
    })
}

fn plan(target: Target, topology: Topology, qos: Qos, pace: Pace) -> Plan {
    Plan {
        target,
        subscribe_at: None,
        process: Some(Process::current()),
        topology,
        qos,
        persistent: true,
        payload: Payload::Binary(100),
        pace,
        warm_up: Duration::from_millis(1),
        duration: Duration::from_secs(10),
        deliveries: Some(2_000),
    }
}

/// Checks the counts of a benchmark that ended after the requested number of deliveries.
fn assert_complete(report: &TrafficReport, receivers: u64) {
    assert!(report.is_complete(), "{report:?}");
    assert!(report.deliveries >= 2_000, "{report:?}");
    assert_eq!(report.delivered, report.sent * receivers, "{report:?}");
    assert_eq!((report.lost, report.repeated), (0, 0), "{report:?}");
    let latency = report.latency.expect("something was delivered");
    assert!(latency.p50_us > 0.0 && latency.p50_us <= latency.max_us);
}

#[test]
fn all_patterns_and_qos_levels() -> Result<(), Error> {
    let topologies = [
        (Topology::new(Pattern::Pairs, 3, 3)?, 1),
        (Topology::new(Pattern::Fan, 2, 5)?, 5),
        (Topology::new(Pattern::Shared, 3, 2)?, 1),
        (Topology::new(Pattern::Wildcard, 3, 4)?, 4),
    ];
    for (topology, receivers) in topologies {
        for qos in [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce] {
            for pace in [Pace::Window(7), Pace::Together(5)] {
                let report =
                    beside_a_router(|target| traffic::run(&plan(target, topology, qos, pace)))?;
                assert_complete(&report, receivers);
            }
        }
    }
    Ok(())
}

#[test]
fn open_loop_respects_its_rate() -> Result<(), Error> {
    let topology = Topology::new(Pattern::Pairs, 10, 10)?;
    let pace = Pace::PerSecond(20_000.0);
    let report =
        beside_a_router(|target| traffic::run(&plan(target, topology, Qos::AtLeastOnce, pace)))?;
    assert_complete(&report, 1);
    let rate = report.deliveries as f64 / report.seconds;
    assert!(rate < 40_000.0, "{rate} deliveries a second");
    Ok(())
}

#[test]
fn large_payloads_arrive_complete() -> Result<(), Error> {
    let topology = Topology::new(Pattern::Fan, 1, 3)?;
    let report = beside_a_router(|target| {
        let small = plan(target, topology, Qos::AtLeastOnce, Pace::Window(4));
        traffic::run(&Plan {
            payload: Payload::Binary(100_000),
            ..small
        })
    })?;
    assert_complete(&report, 3);
    Ok(())
}

#[test]
fn measures_idle_connections() -> Result<(), Error> {
    let clients = idle::Clients {
        connections: 300,
        interval: Duration::ZERO,
        subscribe: true,
    };
    let report = beside_a_router(|target| idle::run(target, Process::current(), clients))?;
    assert_eq!(report.connections, 300);
    assert!(report.connects_per_second > 0.0);
    Ok(())
}

#[test]
fn connections_respect_their_rate() -> Result<(), Error> {
    let clients = idle::Clients {
        connections: 11,
        interval: Duration::from_millis(10),
        subscribe: false,
    };
    let report = beside_a_router(|target| idle::run(target, Process::current(), clients))?;
    assert!(report.connects_per_second <= 110.0, "{report:?}");
    Ok(())
}

#[test]
fn samples_of_a_fleet_cover_all_messages() -> Result<(), Error> {
    let topology = Topology::new(Pattern::Fleet, 10, 3)?;
    let mut deliveries = Vec::new();
    let last = beside_a_router(|target| {
        let plan = Plan {
            payload: Payload::Json,
            ..plan(target, topology, Qos::AtLeastOnce, Pace::Window(4))
        };
        traffic::sample(&plan, 3, |phase| {
            deliveries.push(phase.deliveries);
            Ok(())
        })
    })?;
    assert_eq!(deliveries.len(), 4, "the warm-up and three samples");
    assert_eq!(deliveries.iter().sum::<u64>() + last.deliveries, last.sent);
    assert!(last.is_complete() && last.sent >= 6_000, "{last:?}");
    Ok(())
}

#[test]
fn measures_short_connections() -> Result<(), Error> {
    let report = beside_a_router(|target| visits::run(target, Process::current(), 120, 50))?;
    assert_eq!(report.clients, 120);
    assert!(report.clients_per_second > 0.0);
    Ok(())
}

#[test]
fn measures_subscribe_latency() -> Result<(), Error> {
    let report = beside_a_router(|target| subscribe::run(target, None, 50))?;
    assert!(report.latency.is_some_and(|latency| latency.p99_us > 0.0));
    Ok(())
}

#[test]
fn remote_brokers_are_rejected() {
    for address in ["192.0.2.1:1883", "[2001:db8::1]:1883", "0.0.0.0:1883"] {
        let address = address.parse().expect("an address");
        let target = Target::new(address, Version::Mqtt5);
        assert!(matches!(target, Err(Error::Refused(_))), "{address}");
    }
}

#[test]
fn dropped_qos_0_messages_count_as_lost() -> Result<(), Error> {
    let listener = TcpListener::bind("127.0.0.1:0").map_err(Error::system("bind"))?;
    let address = listener.local_addr().map_err(Error::system("bind"))?;
    // Serves each client in its own thread, which ends when the client disconnects.
    thread::spawn(move || {
        for client in listener.incoming().take(2) {
            thread::spawn(move || client.and_then(swallow));
        }
    });
    let target = Target::new(address, Version::Mqtt311)?;
    let topology = Topology::new(Pattern::Pairs, 1, 1)?;
    let report = traffic::run(&Plan {
        duration: Duration::from_millis(10),
        ..plan(target, topology, Qos::AtMostOnce, Pace::Window(3))
    })?;
    assert_eq!((report.sent, report.delivered, report.lost), (3, 0, 3));
    assert!(report.latency.is_none() && report.is_complete());
    Ok(())
}

/// Accepts a client and its subscription, but ignores all messages.
fn swallow(mut client: TcpStream) -> io::Result<()> {
    let mut bytes = [0; 1024];
    while client.read(&mut bytes)? > 0 {
        match bytes[0] >> 4 {
            1 => client.write_all(&[0x20, 2, 0, 0])?,
            8 => client.write_all(&[0x90, 3, bytes[2], bytes[3], 0])?,
            _ => {}
        }
    }
    Ok(())
}

#[test]
fn closed_connection_is_a_broker_error() -> Result<(), Error> {
    // This server accepts a connection and closes it immediately.
    let listener = TcpListener::bind("127.0.0.1:0").map_err(Error::system("bind"))?;
    let address = listener.local_addr().map_err(Error::system("bind"))?;
    let hangs_up = thread::spawn(move || listener.accept().map(drop));
    let target = Target::new(address, Version::Mqtt311)?;
    let outcome = subscribe::run(target, None, 1);
    assert!(matches!(outcome, Err(Error::Broker(_))));
    assert!(hangs_up.join().is_ok_and(|accepted| accepted.is_ok()));
    Ok(())
}

#[test]
fn messages_cross_two_nodes() -> Result<(), Error> {
    let directory = tempfile::tempdir().map_err(Error::system("create a directory"))?;
    let topology = Topology::new(Pattern::Pairs, 20, 20)?;
    for logs in [None, Some(directory.path())] {
        for qos in [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce] {
            let [a, b] = two_nodes(logs);
            let report = beside_a_node(a, |a| {
                beside_a_node(b, |b| {
                    let target = Target::new(a(), Version::Mqtt311)?;
                    traffic::run(&Plan {
                        subscribe_at: Some(b()),
                        ..plan(target, topology, qos, Pace::Window(7))
                    })
                })
            })?;
            assert_complete(&report, 1);
        }
    }
    Ok(())
}

const SUBSCRIBE: &[u8] = b"\x82\x06\x00\x01\x00\x01t\x01";
const SUBACK: &[u8] = b"\x90\x03\x00\x01\x01";
const PUBLISH: &[u8] = b"\x32\x07\x00\x01t\x00\x01hi";
const PUBACK: &[u8] = b"\x40\x02\x00\x01";

/// Connects a client, and runs `router` until the CONNACK arrives.
fn connect(router: &mut BareRouter, to: SocketAddr, is_persistent: bool) -> io::Result<TcpStream> {
    let mut packet = *b"\x10\x0d\x00\x04MQTT\x04\x02\x00\x00\x00\x01c";
    if is_persistent {
        packet[9] = 0;
    }
    let mut client = TcpStream::connect(to)?;
    client.write_all(&packet)?;
    assert_receives(router, &mut client, b"\x20\x02\x00\x00")?;
    Ok(client)
}

/// Runs `router` until `client` has received `expected`.
fn assert_receives(
    router: &mut BareRouter,
    client: &mut TcpStream,
    expected: &[u8],
) -> io::Result<()> {
    let deadline = Instant::now() + Duration::from_secs(10);
    let mut bytes = vec![0; expected.len()];
    client.set_nonblocking(true)?;
    while client.peek(&mut bytes).unwrap_or(0) < expected.len() {
        assert!(Instant::now() < deadline, "{expected:?} is missing");
        router.turn(Some(Duration::from_millis(1)))?;
    }
    client.set_nonblocking(false)?;
    client.read_exact(&mut bytes)?;
    assert_eq!(bytes, expected);
    Ok(())
}

fn assert_silent(client: &TcpStream) -> io::Result<()> {
    client.set_read_timeout(Some(Duration::from_millis(50)))?;
    let error = client.peek(&mut [0]).expect_err("nothing may arrive yet");
    assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
    Ok(())
}

fn is_logged(directory: &Path) -> io::Result<bool> {
    Ok(fs::read(directory.join("bare-0.log"))?.starts_with(PUBLISH))
}

#[test]
fn puback_waits_for_a_peer_with_a_subscriber() -> io::Result<()> {
    for is_persistent in [false, true] {
        let logs = tempfile::tempdir()?;
        let [a, b] = two_nodes(Some(logs.path()));
        beside_a_node(a, |a| -> io::Result<()> {
            // The peer only runs during `connect` and `assert_receives`.
            let peer = &mut BareRouter::with_options(any_port(), b)?;
            let address = peer.address()?;
            let mut subscriber = connect(peer, address, is_persistent)?;
            let mut publisher = connect(peer, a(), false)?;
            subscriber.write_all(SUBSCRIBE)?;
            assert_receives(peer, &mut subscriber, SUBACK)?;

            // The second message has no subscriber, but its PUBACK must not overtake the first.
            publisher.write_all(PUBLISH)?;
            publisher.write_all(b"\x32\x05\x00\x01u\x00\x02")?;
            assert_silent(&publisher)?;
            assert_receives(peer, &mut publisher, b"\x40\x02\x00\x01\x40\x02\x00\x02")?;
            assert_eq!(is_logged(&logs.path().join("a"))?, is_persistent);
            assert_eq!(is_logged(&logs.path().join("b"))?, is_persistent);
            assert_receives(peer, &mut subscriber, PUBLISH)
        })?;
    }
    Ok(())
}

#[test]
fn suback_and_stored_messages_wait_for_the_peer() -> io::Result<()> {
    let logs = tempfile::tempdir()?;
    let [a, b] = two_nodes(Some(logs.path()));
    beside_a_node(a, |a| {
        let peer = &mut BareRouter::with_options(any_port(), b)?;
        let mut client = connect(peer, a(), true)?;
        client.write_all(SUBSCRIBE)?;
        assert_silent(&client)?;
        assert_receives(peer, &mut client, SUBACK)?;

        // The delivery doesn't wait for the peer.
        client.write_all(PUBLISH)?;
        client.set_read_timeout(Some(Duration::from_secs(10)))?;
        client.read_exact(&mut [0; PUBLISH.len()])?;
        assert_silent(&client)?;
        assert_receives(peer, &mut client, PUBACK)?;
        assert!(is_logged(&logs.path().join("a"))? && is_logged(&logs.path().join("b"))?);
        Ok(())
    })
}

#[test]
fn log_works_without_a_peer() -> io::Result<()> {
    let directory = tempfile::tempdir()?;
    let options = Options {
        peer: None,
        log: Some(directory.path().into()),
    };
    let router = &mut BareRouter::with_options(any_port(), options)?;
    let address = router.address()?;
    let mut client = connect(router, address, true)?;
    client.write_all(SUBSCRIBE)?;
    assert_receives(router, &mut client, SUBACK)?;
    client.write_all(PUBLISH)?;
    assert_receives(router, &mut client, &[PUBLISH, PUBACK].concat())?;
    assert!(is_logged(directory.path())?);
    Ok(())
}
