//! The share of queues that stays in memory, and requests to load the rest.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use dunlin_codec::Qos;
use dunlin_session::Delivery;
use parking_lot::Mutex;

use crate::sessions::session::{QueueOwner, Session};

/// Bytes of a persistent queue that are kept in memory. The store keeps further messages in a backlog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueMemory {
    /// Size from which the queue of a connected client defers messages. Must not be 0.
    pub connected_bytes: usize,
    /// Size from which the queue of an offline client defers messages.
    pub offline_bytes: usize,
    /// Size below which the queue of a connected client gets more messages from its backlog. Must not be 0.
    pub read_ahead_bytes: usize,
}

impl QueueMemory {
    /// No queue starts a backlog.
    pub const UNLIMITED: QueueMemory = QueueMemory {
        connected_bytes: usize::MAX,
        offline_bytes: usize::MAX,
        read_ahead_bytes: 1 << 20,
    };
}

pub(crate) struct Backlogs {
    /// The fields of [`QueueMemory`], in their order.
    memory: [AtomicUsize; 3],
    // Sessions that wait for the store, each at most once per backlog. No other lock is taken while it is held.
    requests: Mutex<VecDeque<Arc<Session>>>,
}

impl Backlogs {
    pub fn new() -> Self {
        let backlogs = Backlogs {
            memory: Default::default(),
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
        let values = self.memory.each_ref().map(|it| it.load(Ordering::Relaxed));
        let [connected_bytes, offline_bytes, read_ahead_bytes] = values;
        QueueMemory {
            connected_bytes,
            offline_bytes,
            read_ahead_bytes,
        }
    }

    /// Returns the limits for a delivery that the store records, or `None` if it must stay in memory: QoS 0 messages
    /// make room for others, and those of shared subscriptions go to another member if the session ends.
    #[inline]
    pub fn memory_for(&self, session: &Session, delivery: &Delivery) -> Option<QueueMemory> {
        let may_defer = delivery.qos != Qos::AtMostOnce
            && delivery.group.is_none()
            && session.owner() != QueueOwner::Node;
        may_defer.then(|| self.memory())
    }

    /// Adds a request for a session that needs messages from its backlog, unless one is pending. Returns `true` if it is new.
    pub fn request(&self, session: &Arc<Session>) -> bool {
        let is_new = session.begin_load_request(self.memory().read_ahead_bytes);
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
