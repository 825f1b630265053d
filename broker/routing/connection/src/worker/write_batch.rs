//! Small writes of a worker's connections, which are made together after all ready connections had their turn.
//!
//! Running all turns and then all writes is cheaper than alternating between them, probably because they evict each other's
//! code from the CPU's caches. A connection with two turns also writes only once.

use std::cell::RefCell;
use std::future::poll_fn;
use std::ops::Range;
use std::rc::Weak;
use std::task::{Context, Poll, Waker};

use tokio::task::unconstrained;

use super::budget::run_ready_tasks;

/// Maximum bytes of one connection in a batch. Larger output isn't worth the copy.
const MAX_WRITE_BYTES: usize = 4096;
/// Maximum total size of the output in a write batch. If a connection's output doesn't fit, the connection writes it to
/// its socket immediately.
const MAX_BATCH_BYTES: usize = 256 * 1024;
/// A batch with at least this many writes is delayed until the ready tasks have run once more, so that subscribers
/// woken by the batch's publishers can add their output. Otherwise, only some subscribers would be included, and
/// clients would respond with more and smaller TCP segments.
const MIN_WRITES_TO_WAIT_FOR_WOKEN_SUBSCRIBERS: usize = 16;

/// Connection that can have output in a [`WriteBatch`].
pub(crate) trait BatchWriter {
    /// Writes the connection's bytes from the batch, and forgets its [`BatchEntry`]. Must not use the batch, which is
    /// borrowed during the call.
    fn write(&self, bytes: &[u8]);
}

/// Position of a connection's output in the batch.
#[derive(Debug)]
pub(crate) struct BatchEntry(u32);

/// Small outputs of several connections, which the worker writes together after it has polled all ready connections.
/// With many writes, it first polls the newly woken subscribers too, so that their output joins the batch.
#[derive(Default)]
pub(crate) struct WriteBatch(RefCell<Batch>);

#[derive(Default)]
struct Batch {
    bytes: Vec<u8>,
    /// Connections with the position of their output in `bytes`. The range is empty if the connection has removed its
    /// output with [`WriteBatch::take_back`] to write it directly.
    writes: Vec<(Weak<dyn BatchWriter>, Range<usize>)>,
    /// Waker of [`WriteBatch::run`], while the batch is empty.
    waker: Option<Waker>,
}

impl WriteBatch {
    /// Adds output of a connection, after the output of its existing `entry`. Returns `false`, and has no effect, if the
    /// connection must write by itself.
    pub fn try_add(
        &self,
        entry: &mut Option<BatchEntry>,
        writer: Weak<dyn BatchWriter>,
        output: &[u8],
    ) -> bool {
        if output.is_empty() {
            return entry.is_some();
        }
        let Batch {
            bytes,
            writes,
            waker,
        } = &mut *self.0.borrow_mut();
        let position = entry
            .as_ref()
            .map_or(writes.len(), |entry| entry.0 as usize);
        let earlier = writes
            .get(position)
            .map_or(0..0, |(_, range)| range.clone());
        let (start, length) = (bytes.len(), earlier.len() + output.len());
        if length > MAX_WRITE_BYTES || start + length > MAX_BATCH_BYTES {
            return false;
        }
        if entry.is_some() {
            bytes.extend_from_within(earlier);
            writes[position].1 = start..start + length;
        } else {
            writes.push((writer, start..start + length));
            *entry = Some(BatchEntry(position as u32));
        }
        bytes.extend_from_slice(output);
        if let Some(waker) = waker.take() {
            waker.wake();
        }
        true
    }

    /// Removes a connection's bytes from the batch and passes them to `keep`. Used when the connection writes to its
    /// socket directly, and must send these earlier bytes first.
    pub fn take_back(&self, entry: BatchEntry, keep: impl FnOnce(&[u8])) {
        let Batch { bytes, writes, .. } = &mut *self.0.borrow_mut();
        keep(&bytes[std::mem::take(&mut writes[entry.0 as usize].1)]);
    }

    /// Writes the batched output of the worker's connections to their sockets whenever there is some. Never returns.
    pub async fn run(&self) {
        // Without `unconstrained`, the runtime would report sockets as busy after 128 writes of one task.
        unconstrained(async {
            loop {
                let writes = poll_fn(|context| self.poll_writes(context)).await;
                if writes >= MIN_WRITES_TO_WAIT_FOR_WOKEN_SUBSCRIBERS {
                    run_ready_tasks().await;
                }
                self.write_all();
            }
        })
        .await;
    }

    /// Polls until the batch isn't empty, and returns the number of writes in it.
    fn poll_writes(&self, context: &Context<'_>) -> Poll<usize> {
        let batch = &mut *self.0.borrow_mut();
        if batch.writes.is_empty() {
            batch.waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(batch.writes.len())
    }

    fn write_all(&self) {
        let batch = &mut *self.0.borrow_mut();
        for (writer, range) in batch.writes.drain(..) {
            if let Some(writer) = writer.upgrade().filter(|_| !range.is_empty()) {
                writer.write(&batch.bytes[range]);
            }
        }
        batch.bytes.clear();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::rc::Rc;

    use super::*;

    #[derive(Default)]
    struct Writes(RefCell<Vec<Vec<u8>>>);

    impl BatchWriter for Writes {
        fn write(&self, bytes: &[u8]) {
            self.0.borrow_mut().push(bytes.into());
        }
    }

    fn add(
        batch: &WriteBatch,
        entry: &mut Option<BatchEntry>,
        to: &Rc<Writes>,
        bytes: &[u8],
    ) -> bool {
        batch.try_add(entry, Rc::<Writes>::downgrade(to), bytes)
    }

    #[test]
    fn each_connection_writes_once_unless_it_takes_its_output_back() {
        let (batch, writes) = (WriteBatch::default(), Rc::default());
        let mut entries = [None, None, None];
        for (connection, bytes) in [(0, b"a"), (1, b"b"), (2, b"c"), (0, b"d"), (1, b"e")] {
            assert!(add(&batch, &mut entries[connection], &writes, bytes));
        }
        let mut kept = Vec::<u8>::new();
        batch.take_back(entries[1].take().unwrap(), |bytes| kept.extend(bytes));
        batch.write_all();
        assert_eq!(kept, b"be");
        assert_eq!(writes.0.take(), [&b"ad"[..], b"c"]);
    }

    #[test]
    fn only_a_long_batch_waits_for_further_turns() {
        let (batch, writes) = (WriteBatch::default(), Rc::<Writes>::default());
        let mut run = pin!(batch.run());
        let mut count_writes_of_poll = || {
            let context = &mut Context::from_waker(Waker::noop());
            assert!(run.as_mut().poll(context).is_pending());
            writes.0.take().len()
        };
        assert!(add(&batch, &mut None, &writes, b"a"));
        assert_eq!(count_writes_of_poll(), 1);
        for _ in 0..MIN_WRITES_TO_WAIT_FOR_WOKEN_SUBSCRIBERS {
            assert!(add(&batch, &mut None, &writes, b"a"));
        }
        assert_eq!(count_writes_of_poll(), 0);
        assert!(add(&batch, &mut None, &writes, b"a"));
        assert_eq!(
            count_writes_of_poll(),
            MIN_WRITES_TO_WAIT_FOR_WOKEN_SUBSCRIBERS + 1
        );
    }

    #[test]
    fn a_batch_is_bounded() {
        let (batch, writes) = (WriteBatch::default(), Rc::default());
        let (mut entry, largest) = (None, [0; MAX_WRITE_BYTES]);
        assert!(add(&batch, &mut entry, &writes, &largest));
        assert!(!add(&batch, &mut entry, &writes, b"a"));
        while add(&batch, &mut None, &writes, &largest) {}
        batch.write_all();
        assert_eq!(writes.0.take().concat().len(), MAX_BATCH_BYTES);
        assert!(add(&batch, &mut None, &writes, &largest));
    }
}
