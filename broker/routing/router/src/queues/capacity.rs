//! Space in the queues of sessions: the limits that apply to each queue.
//!
//! The submodules apply these limits. Start reading at [`Capacity::push`].

mod enqueue;
mod eviction;
mod reports;
mod shortages;

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use dunlin_codec::Qos;
use dunlin_time::Clock;

use super::backlogs::Backlogs;
use super::dropped::DropCountsByClientId;
use super::expiry::ExpirySearch;
use super::limits::{LimitsWaivedWithDiskBacklog, QueueLimits, WhenFull};
use super::node_limits::NodeLimits;
use super::overflow::Overflow;
use super::own_limits::LimitsByClientId;
use super::refusing::RefusingQueues;
use crate::memory::{CurrentPressure, MemoryPressure};
use crate::ports::PluginTime;
use crate::sessions::reserved_ids::DEAD_LETTERS_CLIENT_ID_PREFIX;
use crate::sessions::session::{FullReason, QueueOwner, Session};
use crate::settings::Settings;
use crate::store_log::StoreLog;
use crate::tenants::Tenants;

/// Limit for a queue that isn't stored while memory is short, unless its session is persistent and would lose messages.
const MAX_BYTES_UNDER_MEMORY_PRESSURE: usize = 512 * 1024;

/// Limits of all queues, and the memory pressure of the process.
pub(crate) struct Capacity {
    pub limits: QueueLimits,
    clean_when_full: WhenFull,
    pub pressure: CurrentPressure,
    pub own_drops: DropCountsByClientId,
    pub own_limits: LimitsByClientId,
    pub overflow: Overflow,
    pub backlogs: Backlogs,
    pub refusing: RefusingQueues,
    pub expiry_search: ExpirySearch,
    /// Whether the disk is low on space. Clients' messages above QoS 0 and retained messages are then refused.
    pub is_storage_low: AtomicBool,
    pub node_limits: NodeLimits,
    pub clock: Clock,
    store: StoreLog,
    tenants: Arc<Tenants>,
}

impl Capacity {
    pub fn new(settings: &Settings, clock: Clock, store: StoreLog, tenants: Arc<Tenants>) -> Self {
        Capacity {
            limits: settings.queue,
            clean_when_full: settings.clean_when_full,
            pressure: CurrentPressure::default(),
            own_drops: DropCountsByClientId::default(),
            own_limits: LimitsByClientId::default(),
            overflow: Overflow::new(settings, clock),
            backlogs: Backlogs::new(),
            refusing: RefusingQueues::default(),
            expiry_search: ExpirySearch::new(),
            is_storage_low: AtomicBool::new(false),
            node_limits: NodeLimits::new(settings),
            clock,
            store,
            tenants,
        }
    }

    pub fn is_store_busy(&self) -> bool {
        self.store.is_busy()
    }

    /// Returns whether a declared queue has `max_bytes`, and makes room by dropping its oldest messages.
    pub fn drops_oldest_at_own_limit(&self, session: &Session) -> bool {
        let limits = self.own_limits.get(&session.client_id);
        limits.is_some_and(|limits| {
            limits.when_full == WhenFull::DropOldest && limits.bytes < usize::MAX
        })
    }

    /// Returns the queue limits of a session.
    #[inline(always)]
    pub fn limits_of(&self, session: &Session) -> QueueLimits {
        let limits = match session.owner() {
            QueueOwner::Client if session.is_stored() || session.is_persistent() => self.limits,
            QueueOwner::Client => QueueLimits {
                when_full: self.clean_when_full,
                ..self.limits
            },
            QueueOwner::Bridge => self.own_limits.get_or(&session.client_id, self.limits),
            QueueOwner::Node => self.node_limits.get(),
            QueueOwner::DeclaredQueue | QueueOwner::Stream => self
                .own_limits
                .get(&session.client_id)
                .unwrap_or(QueueLimits::FEED),
        };
        let mut limits = self.effective_queue_limits(limits, session.is_stored());
        if !session.is_stored() {
            limits.bytes = limits.bytes.min(session.byte_limit_from_tenant_quota());
            if self.pressure.get() >= MemoryPressure::High
                && (!session.is_persistent() || limits.when_full == WhenFull::Refuse)
            {
                limits.bytes = limits.bytes.min(MAX_BYTES_UNDER_MEMORY_PRESSURE);
            }
        } else if session.owner().is_feed() || session.is_exempt_from_disk_budget() {
            // Dead letters stay open, because removing one appends those before it again. Their queue is closed instead.
            let is_closed = session.full_reason().is_some()
                && limits.when_full != WhenFull::DropOldest
                && !session.client_id.starts_with(DEAD_LETTERS_CLIENT_ID_PREFIX);
            limits.backlog_bytes = if is_closed { 0 } else { usize::MAX };
        } else if session.owner() == QueueOwner::Node && session.full_reason().is_some() {
            limits.backlog_bytes = 0;
        }
        if session.is_closed_by_dead_letters() {
            // Dropping queued messages would free nothing.
            limits.when_full = WhenFull::Refuse;
            limits.backlog_bytes = 0;
        }
        limits
    }

    /// Returns the limits of a session's queue that apply to a message that stays in memory only. They equal
    /// [`Capacity::limits_of`], except that a queue for another node accepts such a message even if the disk budget is
    /// used up.
    #[inline(always)]
    fn limits_in_memory(&self, session: &Session) -> QueueLimits {
        let mut limits = self.limits_of(session);
        if session.owner() == QueueOwner::Node {
            limits.backlog_bytes = usize::MAX;
        }
        limits
    }

    /// Removes the disk budget from `limits` if the message belongs to a tenant within its quota. Applies to declared
    /// queues and to queues for other nodes.
    pub fn lift_disk_limit_for_tenant_within_quota(
        &self,
        session: &Session,
        topic: &str,
        limits: &mut QueueLimits,
    ) {
        let account = || self.tenants.owner_of(topic);
        let is_exempt = if session.owner() == QueueOwner::Node {
            account().is_some_and(|account| account.is_exempt_from_disk_budget_in_node_queues())
        } else {
            session.owner().is_feed()
                && session.full_reason() == Some(FullReason::DiskBudget)
                && account().is_some_and(|account| account.is_exempt_from_disk_budget())
        };
        if is_exempt {
            limits.backlog_bytes = usize::MAX;
        }
    }

    /// Returns the limits that apply now to a queue with these configured limits.
    #[inline(always)]
    pub fn effective_queue_limits(&self, mut limits: QueueLimits, is_stored: bool) -> QueueLimits {
        if !is_stored || !self.store.has_backlogs() {
            limits.lifted = LimitsWaivedWithDiskBacklog::default();
            return limits;
        }
        if limits.lifted.messages {
            limits.messages = usize::MAX;
        }
        // A queue that drops its oldest messages takes all new ones, and the store makes room.
        if limits.when_full != WhenFull::DropOldest {
            limits.backlog_bytes = self.backlogs.max_bytes();
        }
        limits
    }

    /// Returns whether a delivery to a session can go into its backlog. QoS 0 messages can't, because they must stay in
    /// memory to be dropped when other messages need room.
    #[inline]
    pub fn may_store_in_disk_backlog(&self, session: &Session, qos: Qos) -> bool {
        session.is_stored() && qos != Qos::AtMostOnce && self.store.has_backlogs()
    }

    /// Returns a new time budget for plugin calls.
    pub fn plugin_time(&self) -> PluginTime {
        PluginTime::new(self.clock)
    }
}
