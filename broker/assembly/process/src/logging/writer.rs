//! Writes log lines on a separate thread, so that a slow disk or reader doesn't block the broker.
//!
//! `tracing-appender` doesn't fit: it wakes its thread for each line, limits lines instead of bytes, and can't wait until
//! an error is written without ending the log.

use std::io::{self, Write};
use std::sync::Arc;
use std::thread::Builder;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tracing::Level;

/// Maximum size in bytes of the queued log lines. Further lines are dropped and counted.
const MAX_QUEUED_BYTES: usize = 1024 * 1024;
/// Maximum pause between two writes to the log. Lines that are logged during the pause are written together.
const WRITE_INTERVAL: Duration = Duration::from_millis(25);
/// Size in bytes of the queued log lines that ends the pause between two writes.
const BATCH_BYTES: usize = 32 * 1024;
/// Maximum time that the broker waits until an error is written to the log. The error may be the last line before a
/// crash.
const ERROR_FLUSH_TIMEOUT: Duration = Duration::from_millis(100);
/// Capacity in bytes that the buffer for log lines keeps after a write.
const KEPT_CAPACITY: usize = 64 * 1024;

/// Queues log lines for the writer thread. Clones use the same queue.
#[derive(Clone)]
pub struct LogWriter(Arc<Queue>);

#[derive(Default)]
struct Queue {
    // This lock is held briefly to add a line or to take all lines.
    state: Mutex<QueueState>,
    /// Signalled when a line is queued while the writer sleeps.
    line_queued: Condvar,
    /// Signalled when the queued lines have become urgent.
    became_urgent: Condvar,
    /// Signalled when the writer thread has written the lines that it took.
    written: Condvar,
}

#[derive(Default)]
struct QueueState {
    lines: Vec<u8>,
    dropped: u64,
    is_asleep: bool,
    /// Whether the queued lines must not wait for the end of the pause between two writes.
    is_urgent: bool,
    is_writing: bool,
    /// Whether waiting for the writer thread has timed out. Until the thread has completed a write,
    /// [`LogWriter::flush`] returns at once.
    has_timed_out: bool,
}

impl Queue {
    /// Makes the writer thread take the queued lines without a pause.
    fn end_pause(&self, state: &mut QueueState) {
        if !state.lines.is_empty() && !state.is_urgent {
            state.is_urgent = true;
            self.became_urgent.notify_one();
        }
    }
}

impl LogWriter {
    /// Starts a thread that writes the queued lines to `out`.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start(out: impl Write + Send + 'static) -> io::Result<Self> {
        Self::with_interval(out, WRITE_INTERVAL)
    }

    fn with_interval(out: impl Write + Send + 'static, interval: Duration) -> io::Result<Self> {
        let lines = LogWriter(Arc::default());
        let shared = lines.0.clone();
        Builder::new()
            .name("logging".into())
            .spawn(move || write(&shared, out, interval))?;
        Ok(lines)
    }

    /// Waits until all queued log lines are written, or until the timeout.
    pub fn flush(&self, timeout: Duration) {
        let mut state = self.0.state.lock();
        if state.has_timed_out {
            return;
        }
        let is_busy = |state: &mut QueueState| {
            // Repeated after each write, because other threads may have queued more lines.
            self.0.end_pause(state);
            state.is_writing || !state.lines.is_empty()
        };
        let written = &self.0.written;
        let waited = written.wait_while_for(&mut state, is_busy, timeout);
        state.has_timed_out = waited.timed_out();
    }

    /// Queues a log line. If the line is an error, waits briefly until it is written.
    pub fn push(&self, line: &str, level: Level) {
        self.add(line.as_bytes());
        if level == Level::ERROR {
            self.flush(ERROR_FLUSH_TIMEOUT);
        } else if level == Level::WARN {
            // A warning may announce that the process replaces itself, which discards the queued lines.
            self.0.end_pause(&mut self.0.state.lock());
        }
    }

    fn add(&self, line: &[u8]) {
        let mut state = self.0.state.lock();
        if state.lines.len() + line.len() > MAX_QUEUED_BYTES {
            state.dropped += 1;
            return;
        }
        state.lines.extend_from_slice(line);
        if std::mem::take(&mut state.is_asleep) {
            self.0.line_queued.notify_one();
        }
        if state.lines.len() >= BATCH_BYTES {
            self.0.end_pause(&mut state);
        }
    }
}

/// Writes queued log lines to `out`, and pauses for at most `interval` after each write. Never returns.
fn write(shared: &Queue, mut out: impl Write, interval: Duration) {
    let mut lines = Vec::new();
    loop {
        let dropped = {
            let mut state = shared.state.lock();
            while state.lines.is_empty() {
                state.is_asleep = true;
                shared.line_queued.wait(&mut state);
            }
            state.is_writing = true;
            state.is_urgent = false;
            std::mem::swap(&mut state.lines, &mut lines);
            std::mem::take(&mut state.dropped)
        };
        // If the log can't be written, the error can't be reported either.
        let _ = out.write_all(&lines).and_then(|()| out.flush());
        lines.clear();
        lines.shrink_to(KEPT_CAPACITY);
        {
            let mut state = shared.state.lock();
            (state.is_writing, state.has_timed_out) = (false, false);
            shared.written.notify_all();
        }
        if dropped > 0 {
            tracing::warn!(
                dropped,
                "dropped log lines because the log file or terminal was too slow"
            );
        }
        let mut state = shared.state.lock();
        let may_pause = |state: &mut QueueState| !state.is_urgent;
        shared
            .became_urgent
            .wait_while_for(&mut state, may_pause, interval);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

    /// A writer that blocks while its buffer is locked.
    #[derive(Clone, Default)]
    struct Reader(Arc<Mutex<Vec<u8>>>);

    impl Write for Reader {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl Reader {
        fn expect_bytes(&self, count: usize) {
            let deadline = Instant::now() + TIMEOUT;
            while self.0.lock().len() != count {
                assert!(Instant::now() < deadline, "expected {count} bytes");
                std::thread::yield_now();
            }
        }
    }

    #[test]
    fn first_lines_errors_warnings_and_full_batches_do_not_wait_for_the_interval() {
        let reader = Reader::default();
        let lines = LogWriter::with_interval(reader.clone(), 100 * TIMEOUT).unwrap();
        lines.push("a", Level::INFO);
        reader.expect_bytes(1);
        lines.push("b", Level::INFO);
        lines.push("c", Level::ERROR);
        reader.expect_bytes(3);
        lines.push("d", Level::WARN);
        reader.expect_bytes(4);
        lines.add(&[b'x'; BATCH_BYTES]);
        reader.expect_bytes(4 + BATCH_BYTES);
    }

    #[test]
    fn a_blocked_reader_does_not_block_logging() {
        let reader = Reader::default();
        let lines = LogWriter::start(reader.clone()).unwrap();
        let asleep = reader.0.lock();
        let line = [b'x'; 1024];
        for _ in 0..3 * MAX_QUEUED_BYTES / line.len() {
            lines.add(&line);
        }
        drop(asleep);
        lines.flush(TIMEOUT);
        let read = reader.0.lock().len();
        // The reader gets the lines that the writer thread had already taken, and a full queue.
        assert!(
            (MAX_QUEUED_BYTES..=2 * MAX_QUEUED_BYTES).contains(&read),
            "{read}"
        );
    }
}
