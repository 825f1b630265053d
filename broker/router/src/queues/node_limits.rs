//! Limits of the queues for other nodes.

use std::sync::atomic::{AtomicBool, Ordering};

use super::limits::{LiftedLimits, QueueLimits, WhenFull};
use crate::settings::Settings;

/// Configured limits of the queues for other nodes, and the reasons why these queues must not drop messages.
pub(crate) struct NodeLimits {
    configured: QueueLimits,
    /// Whether a queued message may be for a declared queue that refuses messages when it is full.
    has_refusing_queues: AtomicBool,
    /// Whether a queued message may be for a tenant that is guaranteed to lose no messages while it is within its
    /// quota.
    has_promised_quotas: AtomicBool,
}

impl NodeLimits {
    pub fn new(settings: &Settings) -> Self {
        NodeLimits {
            configured: QueueLimits {
                messages: usize::MAX,
                bytes: settings.node_queue_bytes.max(settings.queue.bytes),
                when_full: settings.node_when_full,
                lifted: LiftedLimits {
                    messages: true,
                    bytes: true,
                },
                ..settings.queue
            },
            has_refusing_queues: AtomicBool::new(false),
            has_promised_quotas: AtomicBool::new(false),
        }
    }

    /// Returns the limits that apply now.
    #[inline(always)]
    pub fn get(&self) -> QueueLimits {
        let must_refuse = self.has_refusing_queues.load(Ordering::Relaxed)
            || self.has_promised_quotas.load(Ordering::Relaxed);
        if must_refuse {
            QueueLimits {
                when_full: WhenFull::Refuse,
                ..self.configured
            }
        } else {
            self.configured
        }
    }

    pub fn set_has_refusing_queues(&self, has_any: bool) {
        self.has_refusing_queues.store(has_any, Ordering::Relaxed);
    }

    pub fn set_has_promised_quotas(&self, has_any: bool) {
        self.has_promised_quotas.store(has_any, Ordering::Relaxed);
    }
}
