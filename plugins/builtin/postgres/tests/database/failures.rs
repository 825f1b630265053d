//! Crashes, lost answers and timeouts.

use std::{
    cell::{Cell, RefCell},
    net::TcpStream,
    rc::Rc,
    time::Duration,
};

use dunlin_sdk::{
    Connector,
    connector::Outcome,
    mock::{self, Peer},
    tcp,
};
use serde_json::json;

use crate::server::{Server, WAIT, assert_outcomes, assert_retry, attempt, batch};

const INSERT: &str = "INSERT INTO t VALUES ({payload})";

/// Failure of the next request that contains COMMIT.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The server commits, but its answer is lost.
    LostAnswer,
    /// The server gets the rows, but neither COMMIT nor the end of the connection.
    LostCommit,
}

#[derive(Default)]
struct Network {
    /// Port of the server, which changes with a restart.
    port: Cell<u16>,
    fault: Cell<Option<Fault>>,
    /// Connections that remain open for the server, with the data that hasn't reached it.
    interrupted: RefCell<Vec<(TcpStream, Vec<u8>)>>,
}

struct Link {
    stream: TcpStream,
    network: Rc<Network>,
    is_cut: bool,
}

impl Network {
    fn install(server: &Server) -> Rc<Self> {
        let network = Rc::new(Network::default());
        network.port.set(server.port);
        let shared = network.clone();
        mock::tcp(move |host, _| {
            let stream = TcpStream::connect((host, shared.port.get()))?;
            Ok(Box::new(Link {
                stream,
                network: shared.clone(),
                is_cut: false,
            }))
        });
        network
    }
}

impl Peer for Link {
    fn write(&mut self, bytes: &[u8], timeout: Duration) -> Result<(), tcp::Error> {
        let commit = bytes.windows(6).position(|window| window == b"COMMIT");
        let Some((commit, fault)) =
            commit.and_then(|commit| Some((commit, self.network.fault.take()?)))
        else {
            return self.stream.write(bytes, timeout);
        };
        self.is_cut = true;
        match fault {
            Fault::LostAnswer => {
                self.stream.write(bytes, timeout)?;
                let mut answer = Vec::new();
                while !answer.ends_with(b"Z\0\0\0\x05I") {
                    let bytes = self.stream.read(4096, timeout)?;
                    assert!(
                        !bytes.is_empty() && !bytes.ends_with(b"Z\0\0\0\x05E"),
                        "the commit has failed"
                    );
                    answer.extend(bytes);
                }
            }
            Fault::LostCommit => {
                self.stream.write(&bytes[..commit], timeout)?;
                self.network
                    .interrupted
                    .borrow_mut()
                    .push((self.stream.try_clone()?, bytes[commit..].to_vec()));
            }
        }
        Ok(())
    }

    fn read(&mut self, max_bytes: usize, timeout: Duration) -> Result<Vec<u8>, tcp::Error> {
        if self.is_cut {
            Err(tcp::Error::TimedOut)
        } else {
            self.stream.read(max_bytes, timeout)
        }
    }
}

#[test]
fn an_unknown_commit_neither_loses_nor_repeats_rows() {
    let mut server = Server::start();
    let network = Network::install(&server);
    // The connector has to override the first setting, or the crash loses its commits.
    server.sql("ALTER SYSTEM SET wal_writer_delay = '10s'");
    server.sql("ALTER ROLE dunlin SET synchronous_commit = off; SELECT pg_reload_conf()");
    server.define("CREATE TABLE t (n integer); CREATE TABLE other (n integer)");
    for fault in [Fault::LostAnswer, Fault::LostCommit] {
        for has_crash in [false, true] {
            server.sql("TRUNCATE t");
            let mut connector = server.connector(INSERT);
            assert_outcomes(connector.deliver(&batch(["1"])), &["done"]);
            let mut messages = batch(["2", "\0", "3"]);
            network.fault.set(Some(fault));
            assert_retry(attempt(&mut connector, &mut messages), "timed out");
            if has_crash {
                server.crash();
                network.port.set(server.port);
                // These transactions can get the ID of the lost one.
                server.sql(&"BEGIN; INSERT INTO other VALUES (1); COMMIT;".repeat(10));
            }
            let committed = if matches!(fault, Fault::LostAnswer) {
                "3"
            } else {
                "1"
            };
            assert_eq!(
                server.sql("SELECT count(*) FROM t"),
                committed,
                "{fault:?}, {has_crash}"
            );

            assert_outcomes(
                attempt(&mut connector, &mut messages),
                &["done", "NUL", "done"],
            );
            assert_outcomes(connector.deliver(&batch(["4"])), &["done"]);
            connector.close();
            // The network recovers and delivers the old COMMIT, unless the server has closed the connection.
            for (mut stream, rest) in network.interrupted.take() {
                let _ = stream.write(&rest, Duration::from_secs(60));
            }
            server.wait_until("count(*) = 0 FROM pg_stat_activity WHERE usename = 'dunlin'");
            assert_eq!(
                server.sql("SELECT n FROM t ORDER BY n"),
                "1\n2\n3\n4",
                "{fault:?}, {has_crash}"
            );
        }
    }
}

#[test]
fn a_new_instance_learns_the_outcomes_unless_deduplication_is_off() {
    let server = Server::start();
    let network = Network::install(&server);
    server.define("CREATE TABLE t (n integer)");
    let mut messages = batch(["1", "é😀", "2"]);
    assert_outcomes(
        server.connector(INSERT).deliver(&messages),
        &["done", "é😀", "done"],
    );
    messages.attempt = 1;
    assert_outcomes(
        server.connector(INSERT).deliver(&messages),
        &["done", "é😀", "done"],
    );

    let mut connector = server.connector_with(INSERT, &json!({"deduplicate": false}));
    let mut messages = batch(["3"]);
    network.fault.set(Some(Fault::LostAnswer));
    assert_retry(attempt(&mut connector, &mut messages), "timed out");
    assert_outcomes(attempt(&mut connector, &mut messages), &["done"]);
    assert_eq!(server.sql("SELECT n FROM t ORDER BY n"), "1\n2\n3\n3");

    server.sql("UPDATE dunlin_progress SET updated = now() - interval '31 days'");
    assert_outcomes(server.connector(INSERT).deliver(&batch(["4"])), &["done"]);
    assert_eq!(server.sql("SELECT messages FROM dunlin_progress"), "1");
}

#[test]
fn a_batch_that_exceeds_the_timeout_is_written_in_parts() {
    let server = Server::start();
    server.define("CREATE TABLE t (id serial, n integer CHECK (n <> 11), pause text DEFAULT pg_sleep(0.1)::text)");
    let mut connector = server.connector_with(
        "INSERT INTO t (n) VALUES ({payload})",
        &json!({"timeout_ms": 1000}),
    );
    let mut messages = batch((0..12).map(|n| n.to_string()));
    let mut rejected = Vec::new();
    WAIT.until("the batch", || {
        let settled = messages.settled.len();
        let outcomes = attempt(&mut connector, &mut messages).unwrap_or_default();
        rejected.extend(
            (settled..outcomes.len())
                .filter(|&index| matches!(outcomes[index], Outcome::Rejected(_))),
        );
        messages.settled.len() == 12
    });
    assert!(messages.attempt > 1);
    assert_eq!(rejected, [11]);
    assert_eq!(
        server.sql("SELECT string_agg(n::text, ',' ORDER BY id) FROM t"),
        "0,1,2,3,4,5,6,7,8,9,10"
    );
}
