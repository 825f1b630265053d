//! Limits of the queues for other nodes.

use std::sync::atomic::{AtomicBool, Ordering};

use super::limits::{LimitsWaivedWithDiskBacklog, QueueLimits, WhenFull};
use crate::settings::Settings;

/// Limits of the queues that hold messages for other nodes. Flags can override the configured `when_full`, so that
/// these queues refuse new messages instead of dropping any.
pub(crate) struct NodeLimits {
    configured: QueueLimits,
    /// Whether any declared queue refuses messages when it is full. The queues for other nodes may hold messages for
    /// such a queue, so they must not drop messages either.
    has_refusing_queues: AtomicBool,
    /// Whether any bridge, webhook or connector refuses messages when it is full.
    has_refusing_systems: AtomicBool,
    /// Whether disk space is reserved for the quotas of tenants, which then lose no messages within their quotas. The
    /// queues for other nodes may hold messages of these tenants, so they must not drop messages.
    has_promised_quotas: AtomicBool,
}

impl NodeLimits {
    pub fn new(settings: &Settings) -> Self {
        NodeLimits {
            configured: QueueLimits {
                messages: usize::MAX,
                bytes: settings.node_queue_bytes.max(settings.queue.bytes),
                when_full: settings.node_when_full,
                lifted: LimitsWaivedWithDiskBacklog {
                    messages: true,
                    bytes: true,
                },
                ..settings.queue
            },
            has_refusing_queues: AtomicBool::new(false),
            has_refusing_systems: AtomicBool::new(false),
            has_promised_quotas: AtomicBool::new(false),
        }
    }

    /// Returns the limits that apply now.
    #[inline(always)]
    pub fn get(&self) -> QueueLimits {
        let must_refuse = self.has_refusing_queues.load(Ordering::Relaxed)
            || self.has_refusing_systems.load(Ordering::Relaxed)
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

    pub fn set_any_queue_refuses_messages_when_full(&self, has_any: bool) {
        self.has_refusing_queues.store(has_any, Ordering::Relaxed);
    }

    pub fn set_any_system_refuses_messages_when_full(&self, has_any: bool) {
        self.has_refusing_systems.store(has_any, Ordering::Relaxed);
    }

    pub fn set_disk_is_reserved_for_tenant_quotas(&self, has_any: bool) {
        self.has_promised_quotas.store(has_any, Ordering::Relaxed);
    }
}
