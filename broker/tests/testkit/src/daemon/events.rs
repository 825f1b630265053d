//! Reads event streams of the broker's HTTP API.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Instant;

use serde_json::Value;

use super::{Daemon, TIMEOUT, dial};

/// An open event stream of the broker's HTTP API.
pub struct Events(BufReader<TcpStream>);

impl Events {
    /// Opens the event stream at this path below `/api/v1/`.
    pub fn open(daemon: &Daemon, path: &str) -> Events {
        Events::open_with(daemon, path, &daemon.authorization())
    }

    /// Opens an event stream with this authorization header.
    pub fn open_with(daemon: &Daemon, path: &str, token: &str) -> Events {
        let mut stream = dial(daemon.admin());
        let host = daemon.admin();
        let request = format!("GET /api/v1/{path} HTTP/1.1\r\nHost: {host}\r\n{token}\r\n");
        stream.write_all(request.as_bytes()).expect("it reads");
        let mut events = Events(BufReader::new(stream));
        assert!(events.line().starts_with("HTTP/1.1 200"));
        while !events.line().is_empty() {}
        events
    }

    /// Waits for the next event of this kind, and returns its data.
    pub fn next(&mut self, kind: &str) -> Value {
        // Other events and keep-alive comments prevent the timeout of the socket.
        let deadline = Instant::now() + TIMEOUT;
        while self.line() != format!("event: {kind}") {
            assert!(Instant::now() < deadline, "no event {kind:?} has arrived");
        }
        let data = self.line();
        let data = data.strip_prefix("data: ").expect("data");
        serde_json::from_str(data).expect("JSON")
    }

    /// Waits until the broker completes the response and closes the connection.
    pub fn expect_end(self) {
        // The limit lets the test fail if the stream continues.
        let mut rest = Vec::new();
        let read = self.0.take(64 * 1024).read_to_end(&mut rest);
        read.expect("the stream ends");
        assert!(rest.ends_with(b"0\r\n\r\n"), "the last chunk is missing");
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        let read = self.0.read_line(&mut line).expect("it goes on");
        assert!(read > 0, "the stream has ended");
        line.trim_end().to_owned()
    }
}
