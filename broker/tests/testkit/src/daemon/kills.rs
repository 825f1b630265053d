//! Interrupts the first start of a broker.

use std::hash::{BuildHasher, RandomState};
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::{Daemon, complete};

/// Maximum time between a log line and the kill, in microseconds.
const MAX_DELAY_US: u64 = 10_000;

impl Daemon {
    /// Like [`Daemon::prepared`], but first kills the broker with SIGKILL at several random points of its start. Each
    /// attempt gets further than the previous one, and the last one is killed when it has become ready.
    pub fn prepared_after_kills(directory: TempDir, toml: &str) -> Daemon {
        let toml = complete(&directory, toml);
        let mut daemon = Daemon::spawn(directory, &toml);
        // Log lines measure the progress, so that the kills cover the start on a machine of any speed.
        let mut lines = 0;
        let mut is_ready = false;
        while !is_ready {
            lines += 1 + lines / 2 + random_below(4);
            let since = Instant::now();
            is_ready = (0..lines).any(|_| {
                let line = daemon.read_start_line(since);
                line.contains("ready for clients")
            });
            let delay = Duration::from_micros(random_below(MAX_DELAY_US));
            thread::sleep(delay);
            daemon.crash();
            println!("killed {delay:?} after {:?}", daemon.before.last());
            daemon.launch_again();
        }
        daemon.read_start();
        daemon
    }
}

fn random_below(limit: u64) -> u64 {
    // A new `RandomState` has random keys.
    RandomState::new().hash_one(0) % limit
}
