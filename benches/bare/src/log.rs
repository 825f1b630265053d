//! Append-only file with group commits. A thread of its own syncs it, so that deliveries don't wait for the disk.

use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use std::{
    fs::{self, File},
    io::{self, PipeReader, PipeWriter, Read, Write},
    os::fd::{AsFd, BorrowedFd},
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

/// Default of `commit_delay` in `dunlin-log`.
const COMMIT_DELAY: Duration = Duration::from_micros(3_250);

/// Step in which the file grows. A sync is cheaper if the length hasn't changed.
const RESERVE_BYTES: u64 = 1 << 20;

/// Maximum number of unwritten bytes before an append fails.
const MAX_QUEUED_BYTES: usize = 256 * 1024 * 1024;

/// Log whose records are numbered from 1. It becomes readable after each commit.
pub struct Log {
    shared: Arc<Shared>,
    commits: PipeReader,
    thread: Option<JoinHandle<io::Result<()>>>,
}

struct Shared {
    /// Timer that starts the next commit. Unlike a condition variable, it doesn't wake the thread to set a deadline.
    timer: File,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    bytes: Vec<u8>,
    last_record: u64,
    last_commit_start: Option<Instant>,
    is_committing: bool,
    is_closed: bool,
}

impl Log {
    /// Creates an empty log, which replaces an existing file.
    pub fn create(directory: &Path, name: &str) -> io::Result<Log> {
        fs::create_dir_all(directory)?;
        let file = File::create(directory.join(name))?;
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
        let shared = Arc::new(Shared {
            timer: File::from(timer),
            queue: Mutex::default(),
        });
        let (commits, writer) = io::pipe()?;
        let committer = Arc::clone(&shared);
        let builder = thread::Builder::new().name("log".into());
        let thread = builder.spawn(move || committer.run(file, writer))?;
        Ok(Log {
            shared,
            commits,
            thread: Some(thread),
        })
    }

    /// Queues a record for the next commit and returns its number.
    pub fn append(&self, record: &[u8]) -> io::Result<u64> {
        let mut queue = self.shared.lock();
        if queue.bytes.len() > MAX_QUEUED_BYTES {
            return Err(io::Error::other("the disk is too slow"));
        }
        let delay = queue.bytes.is_empty().then(|| queue.delay(Instant::now()));
        queue.bytes.extend_from_slice(record);
        queue.last_record += 1;
        let number = queue.last_record;
        drop(queue);
        if let Some(delay) = delay {
            self.shared.wake_after(delay)?;
        }
        Ok(number)
    }

    /// Waits for the next commit and returns the number of its last record.
    pub fn read_commit(&mut self) -> io::Result<u64> {
        let mut number = [0; 8];
        if let Err(closed) = self.commits.read_exact(&mut number) {
            let outcome = self.thread.take().and_then(|thread| thread.join().ok());
            return Err(outcome.and_then(Result::err).unwrap_or(closed));
        }
        Ok(u64::from_le_bytes(number))
    }
}

impl AsFd for Log {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.commits.as_fd()
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.shared.lock().is_closed = true;
        let _ = self.shared.wake_after(Duration::ZERO);
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the timer to `delay`, which must be less than a second.
    fn wake_after(&self, delay: Duration) -> io::Result<()> {
        let nanoseconds = |count: u32| Timespec {
            tv_sec: 0,
            tv_nsec: count.into(),
        };
        let time = Itimerspec {
            it_interval: nanoseconds(0),
            // Zero would stop the timer.
            it_value: nanoseconds(delay.subsec_nanos().max(1)),
        };
        timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &time)?;
        Ok(())
    }

    /// Commits the queue whenever the timer expires, and writes the number of the last record to `commits`.
    fn run(&self, mut file: File, mut commits: PipeWriter) -> io::Result<()> {
        let mut batch = Vec::new();
        let mut end: u64 = 0;
        let mut reserved: u64 = 0;
        loop {
            (&self.timer).read_exact(&mut [0; 8])?;
            let mut queue = self.lock();
            if queue.is_closed {
                return Ok(());
            }
            std::mem::swap(&mut batch, &mut queue.bytes);
            queue.last_commit_start = Some(Instant::now());
            queue.is_committing = true;
            let last_record = queue.last_record;
            drop(queue);

            end += batch.len() as u64;
            if end > reserved {
                let more = (end - reserved).next_multiple_of(RESERVE_BYTES);
                match fallocate(&file, FallocateFlags::empty(), reserved, more) {
                    Ok(()) | Err(Errno::OPNOTSUPP) => reserved += more,
                    Err(error) => return Err(error.into()),
                }
            }
            file.write_all(&batch)?;
            file.sync_data()?;
            batch.clear();
            self.lock().is_committing = false;
            commits.write_all(&last_record.to_le_bytes())?;
        }
    }
}

impl Queue {
    /// Returns how long the first record of a commit waits for further records, by the rules of `dunlin-log`.
    fn delay(&self, now: Instant) -> Duration {
        match self.last_commit_start.map(|start| now - start) {
            Some(elapsed) if self.is_committing => COMMIT_DELAY.saturating_sub(elapsed),
            Some(elapsed) if elapsed < 2 * COMMIT_DELAY => COMMIT_DELAY,
            _ => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_busy_log_delays_commits() {
        let start = Instant::now();
        let millisecond = Duration::from_millis(1);
        let mut queue = Queue::default();
        assert_eq!(queue.delay(start), Duration::ZERO);
        queue.last_commit_start = Some(start);
        assert_eq!(queue.delay(start + millisecond), COMMIT_DELAY);
        assert_eq!(queue.delay(start + 2 * COMMIT_DELAY), Duration::ZERO);
        queue.is_committing = true;
        assert_eq!(queue.delay(start + millisecond), COMMIT_DELAY - millisecond);
    }
}
