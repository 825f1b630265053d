//! A web server that stores the points that it receives in InfluxDB's line protocol.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use dunlin_testkit::http::{HttpServer, ServerAction, response};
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

pub struct Database {
    address: SocketAddr,
    shared: Arc<(Mutex<Contents>, Condvar)>,
}

impl Database {
    pub fn start() -> Self {
        let shared = Arc::<(Mutex<Contents>, Condvar)>::default();
        let served = Arc::clone(&shared);
        let server = HttpServer::start(move |request| {
            let status = Self::store(&served, &String::from_utf8_lossy(&request.body));
            ServerAction::Send(response(status, "", ""))
        });
        let address = server.detach();
        Database { address, shared }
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

    fn store((contents, changed): &(Mutex<Contents>, Condvar), lines: &str) -> &'static str {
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
