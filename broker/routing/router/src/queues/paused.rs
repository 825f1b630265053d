//! Publishers on this node that wait because a subscriber's queue on another node is full.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Waker;

use dunlin_session::SessionId;
use dunlin_time::{Clock, Monotonic};
use parking_lot::Mutex;

use super::overflow::QueueFillLevel;

/// Publishers that other nodes have asked to wait.
pub(crate) struct PausedPublishers {
    has_any: AtomicBool,
    // Bounded by the publishers that have sent a message within the duration of a pause. No other lock is taken while
    // it is held.
    pauses: Mutex<BTreeMap<SessionId, Pause>>,
    clock: Clock,
}

struct Pause {
    /// Fill level of the queue on the other node.
    level: QueueFillLevel,
    until: Monotonic,
    waker: Option<Waker>,
}

impl PausedPublishers {
    pub fn new(clock: Clock) -> Self {
        PausedPublishers {
            has_any: AtomicBool::new(false),
            pauses: Mutex::default(),
            clock,
        }
    }

    /// Pauses `publishers` until the time `until`, or ends their pause if `level` is `None`.
    pub fn pause_or_resume_publishers(
        &self,
        publishers: &[SessionId],
        level: Option<QueueFillLevel>,
        until: Monotonic,
    ) {
        let mut pauses = self.pauses.lock();
        let mut wakers = Vec::new();
        for &publisher in publishers {
            let mut earlier = pauses.remove(&publisher);
            if let Some(level) = level {
                let is_unchanged = |earlier: &mut Pause| earlier.level == level;
                let waker = earlier.take_if(is_unchanged).and_then(|pause| pause.waker);
                pauses.insert(
                    publisher,
                    Pause {
                        level,
                        until,
                        waker,
                    },
                );
            }
            wakers.extend(earlier.and_then(|pause| pause.waker));
        }
        self.has_any.store(!pauses.is_empty(), Ordering::Relaxed);
        drop(pauses);
        wakers.into_iter().for_each(Waker::wake);
    }

    /// Returns the latest time until which a publisher must wait, or `None` if it needn't wait. `waker` is woken if the
    /// pause ends earlier.
    #[inline]
    pub fn publisher_paused_until(
        &self,
        publisher: SessionId,
        level: QueueFillLevel,
        waker: Option<&Waker>,
    ) -> Option<Monotonic> {
        if !self.has_any.load(Ordering::Relaxed) {
            return None;
        }
        let mut pauses = self.pauses.lock();
        let pause = pauses.get_mut(&publisher)?;
        if pause.level < level || pause.until <= self.clock.now().monotonic {
            return None;
        }
        pause.waker = waker.cloned();
        Some(pause.until)
    }

    /// Forgets pauses that have expired, for example because the other node has failed.
    pub fn sweep(&self, now: Monotonic) {
        if self.has_any.load(Ordering::Relaxed) {
            let mut pauses = self.pauses.lock();
            pauses.retain(|_, pause| now < pause.until);
            self.has_any.store(!pauses.is_empty(), Ordering::Relaxed);
        }
    }
}
