//! Interface for asking whether a client may read a message, before the message enters its queue.

use std::any::Any;
use std::time::{Duration, Instant};

use dunlin_codec::Qos;
use dunlin_metrics::{Incident, WorkerCounters};
use dunlin_time::{Clock, Monotonic};

/// Read permissions of a session's client, whether it is connected or offline. Any thread that publishes calls it.
pub trait ReadAccess: Any + Send + Sync {
    /// Decides whether the client may read a message. Calls plugins only through `plugin_time`.
    fn check(&self, request: ReadRequest<'_>, plugin_time: &mut PluginTime) -> ReadDecision;

    /// Logs that the client doesn't get a message, because it may not read the topic. `origin` returns an incident with
    /// the client's address and the listener of its relay.
    fn report_denied(
        &self,
        topic: &str,
        origin: &dyn Fn() -> Incident,
        counters: &WorkerCounters,
        plugin_time: &mut PluginTime,
    );

    /// Forgets cached decisions, because one of them has turned out to be outdated.
    fn clear_cache(&self);
}

/// Message as a subscriber would receive it.
#[derive(Clone, Copy, Debug)]
pub struct ReadRequest<'a> {
    pub topic: &'a str,
    pub qos: Qos,
    pub retain: bool,
}

/// Result of [`ReadAccess::check`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadDecision {
    /// The client may read the message until the access rules change.
    Allowed,
    /// The client may read the message now. The decision can expire, so the message is checked again on delivery.
    AllowedForNow,
    /// The client may not read the message.
    Denied,
    /// No decision is possible now. The message is queued, and checked on delivery.
    Undecided,
}

/// Budget for the time that a thread spends in plugins to check the read permissions of subscribers. It lasts for one
/// turn, which ends when the thread flushes its deliveries. Keeps a slow plugin from blocking a thread that publishes
/// to many subscribers.
pub struct PluginTime {
    clock: Clock,
    /// Cached result of [`PluginTime::now`], until the budget is reset.
    now: Option<Monotonic>,
    used: Duration,
    limit: Duration,
}

/// Maximum total time that a thread spends in plugins to check read permissions between two flushes of its deliveries.
/// After that, checks that need a plugin are postponed until the message is delivered. A plugin call that has started
/// isn't interrupted.
const MAX_PER_TURN: Duration = Duration::from_millis(10);
/// Time for plugins after which a connection yields, so that its next message has most of `MAX_PER_TURN` available.
const YIELD_AFTER: Duration = Duration::from_millis(1);
/// Maximum total time of the plugin calls that check read permissions while the thread holds a lock that other workers
/// need.
const MAX_PLUGIN_TIME_UNDER_SHARED_LOCK: Duration = Duration::from_millis(2);

impl PluginTime {
    /// Creates an unused time budget for plugin calls.
    pub fn new(clock: Clock) -> Self {
        PluginTime {
            clock,
            now: None,
            used: Duration::ZERO,
            limit: MAX_PER_TURN,
        }
    }

    /// Creates a budget that permits no calls of plugins.
    pub(crate) fn with_zero_budget(clock: Clock) -> Self {
        PluginTime {
            limit: Duration::ZERO,
            ..PluginTime::new(clock)
        }
    }

    /// Returns the time for the expiry of cached decisions. Reads the clock at most once per turn.
    pub fn now(&mut self) -> Monotonic {
        *self.now.get_or_insert_with(|| self.clock.now().monotonic)
    }

    /// Runs a function that calls plugins, and charges its duration to this time budget. Returns `None`, without
    /// running the function, if the budget is used up.
    pub fn run<T>(&mut self, call: impl FnOnce() -> T) -> Option<T> {
        if self.used >= self.limit {
            return None;
        }
        let start = Instant::now();
        let result = call();
        self.used += start.elapsed();
        Some(result)
    }

    /// Lowers the time limit for plugins while the thread holds a lock that other workers need, or restores the normal
    /// limit.
    pub(crate) fn set_thread_holds_shared_lock(&mut self, is_locked: bool) {
        self.limit = if is_locked {
            MAX_PER_TURN.min(self.used + MAX_PLUGIN_TIME_UNDER_SHARED_LOCK)
        } else {
            MAX_PER_TURN
        };
    }

    /// Returns whether plugins have used so much time that the thread should yield before it handles another message.
    #[inline]
    pub(crate) fn should_yield(&self) -> bool {
        self.used >= YIELD_AFTER
    }

    /// Makes the whole time budget for plugin calls available again, and makes [`PluginTime::now`] read the clock anew.
    /// Called when the thread flushes its deliveries.
    #[inline]
    pub(crate) fn reset(&mut self) {
        self.now = None;
        self.used = Duration::ZERO;
    }
}
