//! Writes log lines on a separate thread, so that a slow disk or reader doesn't block the broker.

use std::io::{self, Write};
use std::sync::Arc;
use std::thread::{self, Builder};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

/// Maximum size in bytes of the queued log lines. Further lines are dropped and counted.
const MAX_QUEUED_BYTES: usize = 1024 * 1024;
/// Pause between two writes to the log. Lines that are logged during the pause are written together.
const WRITE_INTERVAL: Duration = Duration::from_millis(5);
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
    /// Signalled when the writer thread has written the lines that it took.
    written: Condvar,
}

#[derive(Default)]
struct QueueState {
    lines: Vec<u8>,
    dropped: u64,
    is_asleep: bool,
    is_writing: bool,
    /// Whether waiting for the writer thread has timed out. Until the thread has completed a write,
    /// [`LogWriter::flush`] returns at once.
    has_timed_out: bool,
}

impl LogWriter {
    /// Starts a thread that writes the queued lines to `out`.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start(out: impl Write + Send + 'static) -> io::Result<Self> {
        let lines = LogWriter(Arc::default());
        let shared = lines.0.clone();
        Builder::new()
            .name("logging".into())
            .spawn(move || write(&shared, out))?;
        Ok(lines)
    }

    /// Waits until all queued log lines are written, or until the timeout.
    pub fn flush(&self, timeout: Duration) {
        let mut state = self.0.state.lock();
        if state.has_timed_out {
            return;
        }
        let is_busy = |state: &mut QueueState| state.is_writing || !state.lines.is_empty();
        let written = &self.0.written;
        let waited = written.wait_while_for(&mut state, is_busy, timeout);
        state.has_timed_out = waited.timed_out();
    }

    /// Queues a log line. If the line is an error, waits briefly until it is written.
    pub fn push(&self, line: &str, is_error: bool) {
        self.add(line.as_bytes());
        if is_error {
            self.flush(ERROR_FLUSH_TIMEOUT);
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
    }
}

/// Writes queued log lines to `out`. Never returns.
fn write(shared: &Queue, mut out: impl Write) {
    let mut lines = Vec::new();
    loop {
        let dropped = {
            let mut state = shared.state.lock();
            while state.lines.is_empty() {
                state.is_asleep = true;
                shared.line_queued.wait(&mut state);
            }
            state.is_writing = true;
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
        thread::sleep(WRITE_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        lines.flush(Duration::from_secs(10));
        let read = reader.0.lock().len();
        // The reader gets the lines that the writer thread had already taken, and a full queue.
        assert!(
            (MAX_QUEUED_BYTES..=2 * MAX_QUEUED_BYTES).contains(&read),
            "{read}"
        );
    }
}
