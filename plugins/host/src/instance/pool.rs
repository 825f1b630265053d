//! Pool of plugin instances.

use std::time::{Duration, Instant};

use dunlin_metrics::{Histogram, HistogramSnapshot};
use parking_lot::{Condvar, Mutex};

use crate::instance::{Instance, World};

/// Reusable instances of a plugin, created on demand up to a limit.
pub(crate) struct Pool<W: World> {
    /// The lock is never held during a plugin call. Any thread may call a plugin.
    state: Mutex<PoolState<W>>,
    returned: Condvar,
    limit: usize,
}

struct PoolState<W: World> {
    /// Idle instances. The most recently used one is reused first, because its memory is in the CPU
    /// cache.
    idle: Vec<Box<Instance<W>>>,
    /// Number of idle and busy instances.
    live: usize,
    took: Histogram,
    /// Part of the call durations that is missing in `took`, which counts whole microseconds.
    remainder: Duration,
}

/// Statistics of a pool.
#[derive(Clone, Debug)]
pub(crate) struct PoolStats {
    pub(crate) instances: usize,
    /// Durations of all calls since the plugin was loaded.
    pub(crate) call_durations: HistogramSnapshot,
}

/// Place in the pool that is reserved for one plugin call. Returns its instance to the pool when
/// dropped.
pub(crate) struct Checkout<'p, W: World> {
    pool: &'p Pool<W>,
    /// Plugin instance to call. `None` if the caller must create one. Set it to `None` if the
    /// instance must not be reused.
    pub(crate) instance: Option<Box<Instance<W>>>,
    /// Duration of the plugin call. If set, it is added to the statistics.
    pub(crate) call_duration: Option<Duration>,
}

impl<W: World> Pool<W> {
    /// Creates a pool with one instance.
    pub(crate) fn new(limit: usize, first: Instance<W>) -> Self {
        Pool {
            state: Mutex::new(PoolState {
                idle: vec![Box::new(first)],
                live: 1,
                took: Histogram::default(),
                remainder: Duration::ZERO,
            }),
            returned: Condvar::new(),
            limit,
        }
    }

    /// Returns an idle instance, or a slot for a new one. Returns `None` if all instances are busy
    /// until the deadline.
    pub(crate) fn acquire(&self, deadline: impl FnOnce() -> Instant) -> Option<Checkout<'_, W>> {
        let mut state = self.state.lock();
        if state.idle.is_empty() && state.live >= self.limit {
            let deadline = deadline();
            while state.idle.is_empty() && state.live >= self.limit {
                if self.returned.wait_until(&mut state, deadline).timed_out() {
                    break;
                }
            }
        }
        let instance = state.idle.pop();
        if instance.is_none() {
            if state.live >= self.limit {
                return None;
            }
            state.live += 1;
        }
        Some(Checkout {
            pool: self,
            instance,
            call_duration: None,
        })
    }

    pub(crate) fn stats(&self) -> PoolStats {
        let state = self.state.lock();
        PoolStats {
            instances: state.live,
            call_durations: state.took.snapshot(),
        }
    }
}

impl<W: World> Drop for Checkout<'_, W> {
    fn drop(&mut self) {
        let mut state = self.pool.state.lock();
        if let Some(worked) = self.call_duration {
            let worked = worked + state.remainder;
            let micros = worked.as_micros() as u64;
            state.remainder = worked - Duration::from_micros(micros);
            state.took.record(micros, 1);
        }
        match self.instance.take() {
            Some(instance) => state.idle.push(instance),
            None => state.live -= 1,
        }
        drop(state);
        self.pool.returned.notify_one();
    }
}
