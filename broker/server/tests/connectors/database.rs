//! A web server that stores the points that it receives in InfluxDB's line protocol.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, SystemTime};

use parking_lot::{Condvar, Mutex};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Value at which every write fails like in an outage.
pub const BLOCKING_NUMBER: u32 = 999_999_999;

/// Value and timestamp of a stored line.
#[derive(Clone, Copy, Debug)]
pub struct Point {
    pub number: u32,
    pub timestamp_ms: u64,
}

#[derive(Default)]
struct Contents {
    points: Vec<Point>,
    is_down: bool,
}

#[derive(Clone)]
pub struct Database {
    address: SocketAddr,
    shared: Arc<(Mutex<Contents>, Condvar)>,
}

impl Database {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let database = Database {
            address: listener.local_addr().expect("an address"),
            shared: Arc::default(),
        };
        let server = database.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let server = server.clone();
                thread::spawn(move || server.serve(stream));
            }
        });
        database
    }

    pub fn origin(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Starts or ends an outage, in which all writes are refused.
    pub fn set_down(&self, is_down: bool) {
        self.shared.0.lock().is_down = is_down;
    }

    /// Waits until this number is stored. Returns all points.
    pub fn wait_for(&self, number: u32) -> Vec<Point> {
        self.wait(|contents| contents.points.iter().rev().any(|it| it.number == number))
    }

    /// Waits for the numbers below `count`, and checks that none is missing and that they arrived in order. Returns the
    /// number of duplicates.
    pub fn expect_all(&self, count: u32) -> usize {
        let (points, mut next) = (self.wait_for(count - 1), 0);
        for point in &points {
            assert!(point.number <= next, "{point:?} arrived before {next}");
            next += u32::from(point.number == next);
        }
        points.len() - count as usize
    }

    fn wait(&self, is_reached: impl Fn(&Contents) -> bool) -> Vec<Point> {
        let (contents, changed) = &*self.shared;
        let mut contents = contents.lock();
        let waited = changed.wait_while_for(&mut contents, |it| !is_reached(it), TIMEOUT);
        assert!(!waited.timed_out(), "last: {:?}", contents.points.last());
        contents.points.clone()
    }

    fn serve(&self, stream: TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(stream);
        loop {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                if reader.read_line(&mut head)? == 0 {
                    return Ok(());
                }
            }
            let head = head.to_ascii_lowercase();
            let length = head.split("content-length: ").nth(1);
            let length = length.and_then(|rest| rest.lines().next()?.parse().ok());
            let mut body = vec![0; length.unwrap_or(0)];
            reader.read_exact(&mut body)?;
            let status = self.store(&String::from_utf8_lossy(&body));
            let answer = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n");
            reader.get_mut().write_all(answer.as_bytes())?;
        }
    }

    fn store(&self, lines: &str) -> &'static str {
        let (contents, changed) = &*self.shared;
        let mut contents = contents.lock();
        changed.notify_all();
        if contents.is_down && !lines.is_empty() {
            return "503 Service Unavailable";
        }
        if lines.contains(&format!("={BLOCKING_NUMBER} ")) {
            return "500 Internal Server Error";
        }
        let points = lines.lines().map(|it| parse(it).expect(it));
        contents.points.extend(points);
        "204 No Content"
    }
}

/// Parses a line such as `m value=7 1700000000000000000`.
fn parse(line: &str) -> Option<Point> {
    let (value, timestamp) = line.rsplit_once('=')?.1.split_once(' ')?;
    Some(Point {
        number: value.parse().ok()?,
        timestamp_ms: timestamp.get(..13)?.parse().ok()?,
    })
}

/// Returns the time in milliseconds since 1970.
pub fn now_ms() -> u64 {
    let since = SystemTime::UNIX_EPOCH.elapsed().expect("a later time");
    since.as_millis() as u64
}
