//! Bounded queue of comparisons, and the thread that runs them one at a time.

use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime};
use std::{io, iter, thread};

use dunlin_auth::BoxFuture;
use tokio::runtime::Builder;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::results::{Difference, Results};

/// Maximum memory of the waiting comparisons of one shadow plugin.
const MAX_QUEUED_BYTES: usize = 2 << 20;

/// Estimated memory of a comparison without the texts of its request.
const OVERHEAD_BYTES: usize = 1024;

/// Maximum time that a comparison waits. Later answers may differ only because a token has expired or a user has changed.
const MAX_WAIT: Duration = Duration::from_secs(10);

/// Pause after the queue has become empty, so that workers wake the thread once per batch instead of once per request.
const BATCH_INTERVAL: Duration = Duration::from_millis(5);

/// Asks the shadow plugin, and compares its answer with that of the active plugin.
type Comparison = BoxFuture<'static, Option<Difference>>;

/// Queue of one shadow plugin. Dropping it ends the thread, without waiting for it.
pub struct ComparisonQueue {
    sender: Sender<Job>,
    free_bytes: Arc<Semaphore>,
    results: Arc<Results>,
}

struct Job {
    comparison: Comparison,
    queued_at: Instant,
    _memory: OwnedSemaphorePermit,
}

impl ComparisonQueue {
    /// Creates a queue and starts its thread.
    ///
    /// # Errors
    /// The system refuses the thread.
    pub fn start() -> io::Result<Self> {
        let (sender, jobs) = channel();
        let results = Arc::new(Results::new(SystemTime::now()));
        let weak_results = Arc::downgrade(&results);
        let builder = thread::Builder::new().name("plugin-shadow".into());
        builder.spawn(move || {
            if let Err(error) = run(&jobs, &weak_results) {
                tracing::warn!(%error, "cannot run a shadow plugin, skipping all its requests");
            }
        })?;
        Ok(ComparisonQueue {
            sender,
            free_bytes: Arc::new(Semaphore::new(MAX_QUEUED_BYTES)),
            results,
        })
    }

    /// Queues the comparison that `prepare` creates by copying `bytes` bytes. If there is no room, counts it as skipped
    /// without calling `prepare`. Never waits.
    pub fn offer(&self, bytes: usize, prepare: impl FnOnce() -> Comparison) {
        let bytes = (bytes + OVERHEAD_BYTES).min(MAX_QUEUED_BYTES + 1) as u32;
        let Ok(memory) = self.free_bytes.clone().try_acquire_many_owned(bytes) else {
            self.results.skip();
            return;
        };
        let job = Job {
            comparison: prepare(),
            queued_at: Instant::now(),
            _memory: memory,
        };
        if self.sender.send(job).is_err() {
            self.results.skip();
        }
    }

    pub fn results(&self) -> &Results {
        &self.results
    }
}

fn run(jobs: &Receiver<Job>, results: &Weak<Results>) -> io::Result<()> {
    // With its own runtime, a shadow takes none of the blocking threads that logins need.
    let runtime = Builder::new_current_thread().enable_time().build()?;
    for first in jobs {
        for job in iter::once(first).chain(jobs.try_iter()) {
            let Some(results) = results.upgrade() else {
                return Ok(());
            };
            if job.queued_at.elapsed() > MAX_WAIT {
                results.skip();
            } else {
                results.record(runtime.block_on(job.comparison), SystemTime::now());
            }
        }
        thread::sleep(BATCH_INTERVAL);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_skipped_while_the_shadow_hangs() {
        let queue = ComparisonQueue::start().unwrap();
        let (release, released) = tokio::sync::oneshot::channel();
        queue.offer(0, || Box::pin(async { released.await.ok() }));
        let capacity = (MAX_QUEUED_BYTES / OVERHEAD_BYTES) as u64;
        for _ in 0..capacity + 6 {
            queue.offer(0, || Box::pin(async { None }));
        }
        assert_eq!(queue.results().report().skipped, 7);
        assert!(release.send(Difference::default()).is_ok());
        let start = Instant::now();
        while queue.free_bytes.available_permits() < MAX_QUEUED_BYTES {
            assert!(start.elapsed() < MAX_WAIT);
            thread::sleep(BATCH_INTERVAL);
        }
        let report = queue.results().report();
        assert_eq!((report.compared, report.different), (capacity, 1));
    }
}
