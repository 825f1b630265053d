//! Finds the slow writes and syncs of this process, also while they are still running.
//!
//! Operations are tracked in a global variable, because the store, the replicas and the metadata log share the disk of
//! one data directory. Only system calls are timed, so waiting for a replica or for free space doesn't count.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Duration from which a write or a sync is slow.
pub const SLOW_OPERATION: Duration = Duration::from_secs(1);

static OPERATIONS: Mutex<Operations> = Mutex::new(Operations::new());

/// Returns the path of a slow write or sync in any [`Directory`](crate::Directory) that is running, or has ended after
/// `since`.
pub fn slow_file(since: Instant) -> Option<Arc<Path>> {
    OPERATIONS.lock().slow_file(since, Instant::now())
}

/// Returns the earliest time at which an operation that is running, or hasn't started yet, can be slow.
pub fn earliest_slow_operation() -> Instant {
    OPERATIONS.lock().earliest_slow(Instant::now())
}

/// Runs `call`, which writes or syncs the file at `path`, and measures its duration, so that [`slow_file`] can report
/// the file if the call is slow.
pub(crate) fn timed<T>(path: &Arc<Path>, call: impl FnOnce() -> T) -> T {
    let operation = (Instant::now(), path.clone());
    OPERATIONS.lock().running.push(operation.clone());
    let result = call();
    OPERATIONS.lock().finish(&operation, Instant::now());
    result
}

struct Operations {
    /// Start and file of each running operation, at most one per thread.
    running: Vec<(Instant, Arc<Path>)>,
    /// End and file of the last slow operation.
    last_slow: Option<(Instant, Arc<Path>)>,
}

impl Operations {
    const fn new() -> Self {
        Operations {
            running: Vec::new(),
            last_slow: None,
        }
    }

    fn finish(&mut self, operation: &(Instant, Arc<Path>), now: Instant) {
        let index = self.running.iter().position(|other| other == operation);
        let index = index.expect("only its own thread finishes an operation");
        let (start, path) = self.running.swap_remove(index);
        if now - start >= SLOW_OPERATION {
            self.last_slow = Some((now, path));
        }
    }

    fn earliest_slow(&self, now: Instant) -> Instant {
        let starts = self.running.iter().map(|(start, _)| *start);
        starts.fold(now, Instant::min) + SLOW_OPERATION
    }

    fn slow_file(&self, since: Instant, now: Instant) -> Option<Arc<Path>> {
        let mut running = self.running.iter();
        let running = running.find(|(start, _)| now - *start >= SLOW_OPERATION);
        let ended = self.last_slow.as_ref().filter(|(end, _)| *end > since);
        running.or(ended).map(|(_, path)| path.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_operation_is_found_while_it_runs_and_after_its_end() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let [fast, slow] = ["fast", "slow"].map(|name| (start, Arc::from(Path::new(name))));
        let mut operations = Operations::new();
        assert_eq!(operations.earliest_slow(at(300)), at(1_300));
        operations.running = vec![fast.clone(), slow.clone()];
        assert_eq!(operations.earliest_slow(at(300)), at(1_000));
        operations.finish(&fast, at(900));
        assert_eq!(operations.slow_file(start, at(950)), None);
        assert_eq!(operations.slow_file(start, at(1_000)), Some(slow.1.clone()));
        operations.finish(&slow, at(1_100));
        assert_eq!(operations.slow_file(at(1_000), at(1_200)), Some(slow.1));
        assert_eq!(operations.slow_file(at(1_200), at(1_400)), None);
    }
}
