//! Limits the number of slow password hashes that are computed concurrently.

use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, OnceLock, Weak},
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit},
    task::spawn_blocking,
};

use super::{HashError, cache::VerifiedCache};

/// Maximum number of clients that wait for a hash. A quarter of them may come from one network.
const MAX_WAITING: usize = 16_384;
/// Time to cache verified credentials.
const VERIFIED_LIFETIME: Duration = Duration::from_secs(600);
/// Maximum number of cached credentials, more than the largest password file has users. An entry takes about 100 bytes.
const MAX_VERIFIED: usize = 400_000;

/// Computes slow password hashes on blocking threads, with limited concurrency and a bounded queue.
///
/// All listeners share the pool. It limits the CPU time and memory (19 MiB for an argon2id hash) that clients with
/// wrong passwords can use. Clients first wait in a queue for their IP network, which lets only `concurrent` of them
/// into the shared queue. Many clients from one network therefore hardly delay the others.
#[derive(Debug)]
pub struct HashingPool {
    concurrent: usize,
    /// Whether hashes are computed on the caller's thread.
    is_inline: bool,
    /// One permit for each hash that may be computed at the same time.
    slots: Arc<Semaphore>,
    /// One permit for each client whose password may be verified or wait for verification at the same time.
    queue_slots: Semaphore,
    max_waiting: usize,
    /// Moving average of the time needed to compute one password hash.
    hash_time: Mutex<Duration>,
    /// Cache of verified credentials. An entry depends only on its own user's password hash, so it stays
    /// valid when other users or rules change.
    verified: OnceLock<Arc<VerifiedCache>>,
    /// Queue of waiting clients for each IP network. Its number of permits is the number of hashes that may be computed
    /// at a time. Each client that is being verified or waiting holds a reference. Queues without references are
    /// removed before the map grows.
    // Locked only to look up the queue of a network.
    network_queues: Mutex<HashMap<Option<IpAddr>, Weak<Semaphore>>>,
}

/// Number of clients whose password verification is running or queued, and the time needed to finish them all.
#[derive(Clone, Copy, Debug)]
pub struct HashingBacklog {
    pub clients: usize,
    /// Estimated time until the passwords of all waiting clients are verified.
    pub duration: Duration,
}

/// Permission to compute one hash.
pub(super) struct Slot<'a> {
    /// Permit that the computation holds until it ends, even if the client disconnects before.
    slot: OwnedSemaphorePermit,
    network_permit: OwnedSemaphorePermit,
    _queue_slot: SemaphorePermit<'a>,
    hash_time: &'a Mutex<Duration>,
    is_inline: bool,
}

impl HashingPool {
    /// Creates a pool that computes `concurrent` hashes at a time (at least one) and lets `max_waiting` more clients
    /// wait.
    pub fn new(concurrent: usize, max_waiting: usize) -> Self {
        let concurrent = concurrent.clamp(1, Semaphore::MAX_PERMITS / 2);
        let max_waiting = max_waiting.min(Semaphore::MAX_PERMITS / 2);
        Self {
            concurrent,
            is_inline: false,
            slots: Arc::new(Semaphore::new(concurrent)),
            queue_slots: Semaphore::new(concurrent + max_waiting),
            max_waiting,
            hash_time: Mutex::default(),
            verified: OnceLock::new(),
            network_queues: Mutex::default(),
        }
    }

    /// Creates a pool that blocks the caller's thread for each hash. Only for simulations, whose results must not depend
    /// on the timing of another thread.
    pub fn inline() -> Self {
        Self {
            is_inline: true,
            ..Self::new(1, 0)
        }
    }

    /// Returns how many clients are waiting for password verification, and the estimated time to verify them all.
    pub fn backlog(&self) -> HashingBacklog {
        let clients = self.concurrent + self.max_waiting - self.queue_slots.available_permits();
        let rounds = u32::try_from(clients / self.concurrent).unwrap_or(u32::MAX);
        let duration = self.hash_time.lock().saturating_mul(rounds);
        HashingBacklog { clients, duration }
    }

    pub(super) fn verified_cache(&self) -> Result<Arc<VerifiedCache>, HashError> {
        let unused = VerifiedCache::new(MAX_VERIFIED, VERIFIED_LIFETIME)?;
        Ok(self.verified.get_or_init(|| Arc::new(unused)).clone())
    }

    /// Waits for permission to compute a hash. Returns `None` immediately if too many clients are waiting, in total or
    /// from this network.
    pub(super) async fn slot(&self, network: Option<IpAddr>) -> Option<Slot<'_>> {
        let queue_slot = self.queue_slots.try_acquire().ok()?;
        let network_permit = self
            .concurrency_semaphore_for_network(network)?
            .acquire_owned()
            .await
            .ok()?;
        let slot = Arc::clone(&self.slots).acquire_owned().await.ok()?;
        Some(Slot {
            slot,
            network_permit,
            _queue_slot: queue_slot,
            hash_time: &self.hash_time,
            is_inline: self.is_inline,
        })
    }

    fn concurrency_semaphore_for_network(&self, network: Option<IpAddr>) -> Option<Arc<Semaphore>> {
        let mut all = self.network_queues.lock();
        if let Some(network_queues) = all.get(&network).and_then(Weak::upgrade) {
            let limit = self.concurrent + self.max_waiting.div_ceil(4);
            return (Arc::strong_count(&network_queues) <= limit).then_some(network_queues);
        }
        if all.len() == all.capacity() {
            all.retain(|_, network_queues| network_queues.strong_count() > 0);
        }
        let network_queues = Arc::new(Semaphore::new(self.concurrent));
        all.insert(network, Arc::downgrade(&network_queues));
        Some(network_queues)
    }
}

impl Default for HashingPool {
    /// Creates a pool that uses half of the CPUs.
    fn default() -> Self {
        let cpus = std::thread::available_parallelism().map_or(1, usize::from);
        Self::new(cpus / 2, MAX_WAITING)
    }
}

impl Slot<'_> {
    /// Runs `task` on a blocking thread, unless the pool is inline. Returns `None` if the runtime is shutting down.
    pub(super) async fn run<T: Send + 'static>(
        self,
        task: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        if self.is_inline {
            return Some(task());
        }
        let (slot, network_permit) = (self.slot, self.network_permit);
        let result = spawn_blocking(move || {
            let start = Instant::now();
            let result = task();
            drop((slot, network_permit));
            (result, start.elapsed())
        });
        let (result, duration) = result.await.ok()?;
        // Uses a moving average, because a password file can mix hash formats with different costs.
        let mut average = self.hash_time.lock();
        *average = if average.is_zero() {
            duration
        } else {
            (*average * 7 + duration) / 8
        };
        Some(result)
    }
}
