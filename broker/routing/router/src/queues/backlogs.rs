//! The share of queues that stays in memory, and requests to load the rest.
//!
//! A persistent queue defers new messages from 6 to 8 MiB on. That of an offline client defers at once if the stored
//! messages exceed an eighth of `limits.memory`, but at least 8 and at most 256 MiB.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use dunlin_session::SessionId;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::limits::QueueLimits;
use crate::selection::Selector;
use crate::sessions::session::Session;

/// Bytes of a persistent queue that are kept in memory. The store keeps further messages in a backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueMemory {
    /// Bytes in memory from which new messages for a connected client go into the backlog on disk. Must not be 0.
    pub connected_bytes: usize,
    /// Threshold for the queue of an offline client: once it has this many bytes in memory, new messages go into its
    /// backlog on disk.
    pub offline_bytes: usize,
    /// Size below which the queue of a connected client gets more messages from its backlog. Must not be 0.
    pub read_ahead_bytes: usize,
}

impl QueueMemory {
    /// Thresholds that are never reached, so that a queue keeps all messages in memory and never starts a backlog on
    /// disk.
    pub const UNLIMITED: QueueMemory = QueueMemory {
        connected_bytes: usize::MAX,
        offline_bytes: usize::MAX,
        read_ahead_bytes: 1 << 20,
    };
}

/// Request to delete the messages of a tenant from the backlog of a declared queue or stream.
pub struct TenantMessageErasureRequest {
    pub session: Arc<Session>,
    pub tenant: Box<str>,
    /// Gets the number of deleted messages.
    pub reply: oneshot::Sender<u64>,
}

pub(crate) struct Backlogs {
    /// The fields of [`QueueMemory`], in their order.
    memory: [AtomicUsize; 3],
    /// Maximum bytes of one session's backlog on disk. `usize::MAX`, except while the disk budget is used up. Doesn't
    /// apply to declared queues, streams, and the sessions of tenants within their quotas.
    max_bytes: AtomicUsize,
    /// Whether the disk budget is used up.
    pub is_budget_full: AtomicBool,
    // Contains one selector for each declared queue on this node. No other lock is taken while it is held.
    pub selectors: Mutex<BTreeMap<SessionId, Arc<dyn Selector>>>,
    // Contains one request for each running command that erases a tenant's messages. No other lock is taken while it is
    // held.
    pub erasures: Mutex<VecDeque<TenantMessageErasureRequest>>,
    // Sessions that wait for the store to load or drop messages of their backlogs on disk. A session isn't added again
    // while a request for its current backlog is pending. No other lock is taken while this one is held.
    requests: Mutex<VecDeque<Arc<Session>>>,
}

impl Backlogs {
    pub fn new() -> Self {
        let backlogs = Backlogs {
            memory: Default::default(),
            max_bytes: AtomicUsize::new(usize::MAX),
            is_budget_full: AtomicBool::new(false),
            selectors: Mutex::default(),
            erasures: Mutex::default(),
            requests: Mutex::default(),
        };
        backlogs.set_memory(QueueMemory::UNLIMITED);
        backlogs
    }

    pub fn set_memory(&self, memory: QueueMemory) {
        let values = [
            memory.connected_bytes,
            memory.offline_bytes,
            memory.read_ahead_bytes,
        ];
        for (field, value) in self.memory.iter().zip(values) {
            field.store(value, Ordering::Relaxed);
        }
    }

    #[inline]
    pub fn memory(&self) -> QueueMemory {
        let values = self
            .memory
            .each_ref()
            .map(|field| field.load(Ordering::Relaxed));
        let [connected_bytes, offline_bytes, read_ahead_bytes] = values;
        QueueMemory {
            connected_bytes,
            offline_bytes,
            read_ahead_bytes,
        }
    }

    /// Returns how much of a queue with these limits stays in memory. A quarter of its limit is left for messages that
    /// can't go into the backlog.
    #[inline]
    pub fn memory_for(&self, limits: &QueueLimits) -> QueueMemory {
        let mut memory = self.memory();
        if limits.lifted.bytes {
            let max_bytes = limits.bytes / 4 * 3;
            memory.connected_bytes = memory.connected_bytes.min(max_bytes);
            memory.offline_bytes = memory.offline_bytes.min(max_bytes);
        }
        memory
    }

    #[inline]
    pub fn max_bytes(&self) -> usize {
        self.max_bytes.load(Ordering::Relaxed)
    }

    pub fn set_max_bytes(&self, bytes: usize) {
        self.max_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Asks the store to load messages from a session's backlog on disk if the session needs them, or to drop the
    /// oldest ones if `exceeds_queue_limits` says that the queue exceeds its limits. Returns `true` if a request was
    /// added, which doesn't happen while one is pending.
    pub fn request_load_or_trim(&self, session: &Arc<Session>, exceeds_queue_limits: bool) -> bool {
        let is_new = session
            .try_mark_backlog_work_requested(self.memory().read_ahead_bytes, exceeds_queue_limits);
        if is_new {
            self.requests.lock().push_back(session.clone());
        }
        is_new
    }

    /// Asks the store to run the [`Selector`] of a declared queue, which chooses the messages to load from its backlog
    /// on disk. Returns `false` if such a request is already pending.
    pub fn request_backlog_selector_run(&self, session: &Arc<Session>) -> bool {
        let is_new = session.try_mark_selector_run_requested();
        if is_new {
            self.requests.lock().push_back(session.clone());
        }
        is_new
    }

    pub fn next_request(&self) -> Option<Arc<Session>> {
        self.requests.lock().pop_front()
    }

    pub fn request_count(&self) -> usize {
        self.requests.lock().len()
    }
}
