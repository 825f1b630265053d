//! Memory for the messages that hosts hand out, which all queues and all readers of a node share.
//!
//! Each queue and each reader has an equal share, so none can starve the others. A message that exceeds the share first
//! waits for its turn at a common [pool](LargePool).
//!
//! After its share has shrunk, a queue can keep twice as much. A stalled reader gives up its messages from the pool,
//! and gets them again later.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Lower limit for one queue's share of the memory budget.
const MIN_QUEUE_BYTES: usize = 8 << 10;
/// Upper limit for one queue's share of the memory budget.
const MAX_QUEUE_BYTES: usize = 32 << 20;

/// Lower limit for the size of a batch of messages for a stream reader.
pub(crate) const MIN_BATCH_BYTES: usize = 2 << 10;
/// Upper limit for the size of a batch of messages for a stream reader.
const MAX_BATCH_BYTES: usize = 256 << 10;

/// Maximum number of pages that are being read for readers at the same time.
pub const MAX_READS: usize = 2;

/// Number of bytes that one semaphore permit of a [`LargePool`] stands for.
const PERMIT_BYTES: usize = 1024;

pub(crate) struct FeedMemory {
    /// Memory budget that each of three groups gets: all queues together, all stream readers together, and all indexes
    /// of the last message per topic together.
    bytes: usize,
    /// Number of queues that have consumers or messages in memory.
    pub queues: Tally,
    pub readers: Tally,
    /// Size of the batches that readers have not sent yet.
    pub batch_bytes: Tally,
    pub index_bytes: Tally,
    pub large_jobs: LargePool,
    pub large_batches: LargePool,
    /// Permit to wait for room in `limits.memory`. Each such wait has a time limit, which must not end for all readers at once.
    pub large_reads: Semaphore,
    pub reads: Semaphore,
    /// Permit to read a page for an index of last values. It is separate from `reads`: many readers wait for an index, so
    /// the index must not queue behind all other readers for each page.
    pub index_reads: Semaphore,
}

/// Sum of the [`TallyGuard`]s that exist.
#[derive(Default)]
pub(crate) struct Tally(Arc<AtomicUsize>);

/// Amount that counts in a [`Tally`] until it is dropped.
pub(crate) struct TallyGuard {
    total: Arc<AtomicUsize>,
    amount: usize,
}

/// Memory pool for messages that are too large for the regular memory share of their queue or stream reader. Requests
/// are served first come, first served. A message that is larger than the pool takes the whole pool.
pub(crate) struct LargePool {
    permits: Arc<Semaphore>,
    total: u32,
    waiting: Tally,
}

/// Memory from a [`LargePool`]. Dropping the reservation returns the memory to the pool.
pub(crate) struct Reservation {
    pub bytes: usize,
    _permit: Option<OwnedSemaphorePermit>,
}

impl FeedMemory {
    pub fn new(bytes: usize) -> Self {
        FeedMemory {
            bytes,
            queues: Tally::default(),
            readers: Tally::default(),
            batch_bytes: Tally::default(),
            index_bytes: Tally::default(),
            large_jobs: LargePool::new(bytes.saturating_mul(2)),
            large_batches: LargePool::new(bytes),
            large_reads: Semaphore::new(1),
            reads: Semaphore::new(MAX_READS),
            index_reads: Semaphore::new(1),
        }
    }

    /// Returns how many bytes of the memory budget one queue may use.
    pub fn queue_share(&self) -> usize {
        (self.bytes / self.queues.get().max(1)).clamp(MIN_QUEUE_BYTES, MAX_QUEUE_BYTES)
    }

    /// Returns the part of `large_jobs` that one queue may have for several messages. Half of the pool is left for starved
    /// consumers, and for queues that get consumers later.
    pub fn large_message_bytes_per_queue(&self) -> usize {
        self.bytes / self.queues.get().div_ceil(2).max(1)
    }

    /// Returns the size limit in bytes for the next batch of messages for a stream reader. The limit shrinks with the
    /// number of readers, and when unsent batches use up the memory budget of all readers.
    pub fn next_batch_bytes(&self) -> usize {
        let free = self.bytes.saturating_sub(self.batch_bytes.get());
        (self.reader_share() / 2)
            .min(free / 8)
            .clamp(MIN_BATCH_BYTES, MAX_BATCH_BYTES)
    }

    /// Returns whether a stream reader whose client has stalled must drop its prefetched messages, because other
    /// readers need the memory. `has_large` is set if the reader holds memory from the pool for large messages.
    pub fn must_drop_prefetched_batches(&self, held_bytes: usize, has_large: bool) -> bool {
        let is_scarce = self.batch_bytes.get() > self.bytes / 2;
        has_large && self.large_batches.waiting.get() > 0
            || is_scarce && held_bytes > self.reader_share()
    }

    pub fn has_room_for_index(&self, bytes: usize) -> bool {
        self.index_bytes.get() + bytes <= self.bytes
    }

    fn reader_share(&self) -> usize {
        self.bytes / self.readers.get().max(1)
    }
}

impl Tally {
    pub fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    pub fn charge(&self, amount: usize) -> TallyGuard {
        self.0.fetch_add(amount, Ordering::Relaxed);
        let total = self.0.clone();
        TallyGuard { total, amount }
    }
}

impl TallyGuard {
    pub fn contribution_to_tally(&self) -> usize {
        self.amount
    }

    pub fn set(&mut self, amount: usize) {
        if amount != self.amount {
            // The addition wraps, so it also subtracts.
            self.total
                .fetch_add(amount.wrapping_sub(self.amount), Ordering::Relaxed);
        }
        self.amount = amount;
    }
}

impl Drop for TallyGuard {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl LargePool {
    fn new(bytes: usize) -> Self {
        let total = (bytes / PERMIT_BYTES).clamp(1, 1 << 20) as u32;
        LargePool {
            permits: Arc::new(Semaphore::new(total as usize)),
            total,
            waiting: Tally::default(),
        }
    }

    /// Waits until the pool has this much memory, and all earlier requests are served.
    pub fn reserve(&self, bytes: usize) -> impl Future<Output = Reservation> + use<> {
        let wanted = bytes.div_ceil(PERMIT_BYTES).min(self.total as usize) as u32;
        let permit = self.permits.clone().acquire_many_owned(wanted);
        let waiting = self.waiting.charge(1);
        async move {
            // This can't fail, because the semaphore is never closed.
            let _permit = permit.await.ok();
            drop(waiting);
            Reservation { bytes, _permit }
        }
    }
}
