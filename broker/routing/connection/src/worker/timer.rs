//! Timers of all connections of a worker.

use std::cell::RefCell;
use std::task::Waker;

use dunlin_time::{Clock, Monotonic, TimerKey, TimerWheel};
use tokio::sync::Notify;

pub(crate) struct Timers {
    clock: Clock,
    wheel: RefCell<TimerWheel<Waker>>,
    /// Notified when a new timer may be the next to expire.
    changed: Notify,
}

/// Timer of a connection, for the earliest of its deadlines.
#[derive(Debug)]
pub(crate) struct ConnectionTimer {
    key: TimerKey,
    /// Time of expiry, or [`NEVER`] if the timer isn't set.
    at: Monotonic,
}

const NEVER: Monotonic = Monotonic(u64::MAX);

impl Default for ConnectionTimer {
    fn default() -> Self {
        ConnectionTimer {
            key: TimerKey::default(),
            at: NEVER,
        }
    }
}

impl Timers {
    pub fn new(clock: Clock) -> Self {
        Timers {
            clock,
            wheel: RefCell::new(TimerWheel::new(clock.now().monotonic)),
            changed: Notify::new(),
        }
    }

    pub async fn run(&self) {
        let mut expired = Vec::new();
        loop {
            let now = self.clock.now().monotonic;
            self.wheel.borrow_mut().advance(now, &mut expired);
            expired.drain(..).for_each(Waker::wake);
            let next = self.wheel.borrow().next_wake();
            match next {
                Some(at) => {
                    let changed = self.changed.notified();
                    // It doesn't matter whether the time has passed or a timer was added: the timers are checked in any
                    // case.
                    let _ = tokio::time::timeout(at - now, changed).await;
                }
                None => self.changed.notified().await,
            }
        }
    }

    /// Ensures that `waker` is woken at `deadline` or earlier.
    pub fn arm(&self, timer: &mut ConnectionTimer, deadline: Option<Monotonic>, waker: &Waker) {
        let Some(deadline) = deadline else { return };
        if timer.at <= deadline {
            return;
        }
        self.disarm(timer);
        let mut wheel = self.wheel.borrow_mut();
        let is_next = wheel.next_wake().is_none_or(|next| deadline < next);
        *timer = ConnectionTimer {
            key: wheel.insert(deadline, waker.clone()),
            at: deadline,
        };
        if is_next {
            self.changed.notify_one();
        }
    }

    /// Resets a timer that has expired.
    pub fn clear_expired(&self, timer: &mut ConnectionTimer, now: Monotonic) {
        if timer.at <= now {
            self.disarm(timer);
        }
    }

    pub fn disarm(&self, timer: &mut ConnectionTimer) {
        if timer.at != NEVER {
            self.wheel.borrow_mut().cancel(timer.key);
            timer.at = NEVER;
        }
    }
}
