//! Shared wake-ups of periodic tasks, which become rare while the process is idle.
//!
//! A process is *busy* for a short time after [`Ticks::note_activity`], and *idle* otherwise. Code that changes the input
//! of a periodic task notes activity after the change. A task that waits for a timeout notes activity in each round.
//!
//! | Source | Activity |
//! |---|---|
//! | Clients, bridges, other nodes | A new connection, a turn of one, a published batch, a new timer of a session |
//! | Operators | A reload, a shutdown, an API request that changes something |
//! | Resources | Memory pressure, growth by 1 MiB, a disk that becomes full or free, a failover instance |
//! | Cluster | An applied entry, another leader, a changed link or condition, a slow disk, a member that isn't ready |
//! | Watchdog | Each check, so that the workers report progress before the next one |
//!
//! All periods start at the origin of the process's clock, so tasks share their wake-ups. In an idle process, workers
//! and the session copy sleep for five seconds. The measurement of memory from half of `limits.memory`, the reports of
//! tenants in a cluster, and the retention of streams keep their intervals.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Waker};
use std::time::Duration;

use dunlin_time::Clock;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until, timeout_at};

/// Time for which a process stays busy after its last activity.
const BUSY_TIME: Duration = Duration::from_millis(500);

/// Timer for the periodic tasks of a process. Tasks share their wake-ups, because all periods start at one origin.
pub struct Ticks {
    clock: Clock,
    /// Whether there was activity since the last call of [`Ticks::is_busy`].
    has_activity: AtomicBool,
    /// Notified when `has_activity` is set.
    activity: Notify,
    // No other lock is taken while it is held.
    busy_until: Mutex<Option<Instant>>,
}

impl Ticks {
    /// Interval of polls while the process is idle.
    pub const IDLE_INTERVAL: Duration = Duration::from_secs(1);

    /// Creates the timer of a process that is busy with its start.
    pub fn new(clock: Clock) -> Self {
        Ticks {
            clock,
            has_activity: AtomicBool::new(true),
            activity: Notify::new(),
            busy_until: Mutex::default(),
        }
    }

    /// Makes the process busy. Costs one atomic load, except for the first call after each poll.
    #[inline]
    pub fn note_activity(&self) {
        // An outdated `true` loses nothing: the poll that has just cleared the flag keeps the process busy.
        if !self.has_activity.load(Ordering::Relaxed) {
            self.wake_idle_tasks();
        }
    }

    /// Returns whether there was activity recently.
    pub fn is_busy(&self) -> bool {
        let now = Instant::now();
        let mut busy_until = self.busy_until.lock();
        if self.has_activity.swap(false, Ordering::AcqRel) {
            *busy_until = Some(now + BUSY_TIME);
        }
        busy_until.is_some_and(|until| now < until)
    }

    /// Waits until the clock reaches the next multiple of `period`.
    pub async fn next(&self, period: Duration) {
        sleep_until(self.next_multiple(period)).await;
    }

    /// Waits for the last whole second within `pause`, which must be at least a second.
    pub async fn sleep_at_most(&self, pause: Duration) {
        let further_seconds = Duration::from_secs(pause.as_secs().saturating_sub(1));
        sleep_until(self.next_multiple(Self::IDLE_INTERVAL) + further_seconds).await;
    }

    /// Waits for the next multiple of `interval` at which the process is busy, or else for the next whole second.
    ///
    /// Activity counts from this call on. A task that may be slow to read its input should call this first, and await
    /// the result afterwards.
    pub fn next_poll(&self, interval: Duration) -> impl Future<Output = ()> {
        self.next_poll_within(interval, Self::IDLE_INTERVAL)
    }

    /// Like [`Ticks::next_poll`], but an idle process waits for the next multiple of `idle_interval`.
    pub fn next_poll_within(
        &self,
        interval: Duration,
        idle_interval: Duration,
    ) -> impl Future<Output = ()> {
        let activity = self.activity.notified();
        let was_busy = self.is_busy();
        async move {
            if was_busy
                || timeout_at(self.next_multiple(idle_interval), activity)
                    .await
                    .is_ok()
            {
                self.next(interval).await;
            }
        }
    }

    /// Calls `block` if the process is idle, and returns whether it has. Activity wakes `waker` meanwhile, which must
    /// make `block` return. For threads without a runtime.
    pub fn block_if_idle(&self, waker: &Waker, block: impl FnOnce()) -> bool {
        let mut activity = pin!(self.activity.notified());
        let mut context = Context::from_waker(waker);
        let is_idle = !self.is_busy() && activity.as_mut().poll(&mut context).is_pending();
        if is_idle {
            block();
        }
        is_idle
    }

    #[cold]
    fn wake_idle_tasks(&self) {
        if !self.has_activity.swap(true, Ordering::AcqRel) {
            self.activity.notify_waiters();
        }
    }

    fn next_multiple(&self, period: Duration) -> Instant {
        let now = Instant::now();
        let elapsed = match self.clock.origin() {
            Some(origin) => now.saturating_duration_since(Instant::from_std(origin)),
            None => Duration::from_millis(self.clock.now().monotonic.0),
        };
        let past_nanos = elapsed.as_nanos() % period.as_nanos().max(1);
        now + (period - Duration::from_nanos(past_nanos as u64))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::task::Wake;

    use tokio::time::sleep;

    use super::*;

    const INTERVAL: Duration = Duration::from_millis(100);
    /// Upper bound for the wait of a busy task. Tokio rounds deadlines up to milliseconds.
    const MAX_BUSY_WAIT: Duration = Duration::from_millis(102);

    /// Returns the timer of an idle process, right after a whole second.
    async fn idle_ticks() -> Ticks {
        let ticks = Ticks::new(Clock::start());
        assert!(ticks.is_busy());
        sleep(BUSY_TIME).await;
        ticks.next(Ticks::IDLE_INTERVAL).await;
        assert!(!ticks.is_busy());
        ticks
    }

    async fn duration_of(future: impl Future<Output = ()>) -> Duration {
        let start = Instant::now();
        future.await;
        start.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_process_polls_once_per_second() {
        let ticks = idle_ticks().await;
        for _ in 0..3 {
            let waited = duration_of(ticks.next_poll(INTERVAL)).await;
            assert!((998..=1002).contains(&waited.as_millis()), "{waited:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn activity_restores_the_interval_for_a_while() {
        let ticks = idle_ticks().await;
        let activity = async {
            sleep(Duration::from_millis(230)).await;
            ticks.note_activity();
        };
        let (waited, ()) = tokio::join!(duration_of(ticks.next_poll(INTERVAL)), activity);
        assert!((298..=302).contains(&waited.as_millis()), "{waited:?}");
        for _ in 0..4 {
            assert!(duration_of(ticks.next_poll(INTERVAL)).await <= MAX_BUSY_WAIT);
        }
        sleep(BUSY_TIME).await;
        assert!(!ticks.is_busy());
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_task_misses_no_activity() {
        let ticks = idle_ticks().await;
        let poll = ticks.next_poll(INTERVAL);
        ticks.note_activity();
        assert!(ticks.is_busy());
        sleep(2 * BUSY_TIME).await;
        assert!(!ticks.is_busy());
        assert!(duration_of(poll).await <= MAX_BUSY_WAIT);
    }

    #[tokio::test(start_paused = true)]
    async fn tasks_share_their_deadlines() {
        let ticks = idle_ticks().await;
        let first = ticks.next_multiple(Ticks::IDLE_INTERVAL);
        sleep(Duration::from_millis(930)).await;
        assert_eq!(ticks.next_multiple(INTERVAL), first);
    }

    #[tokio::test(start_paused = true)]
    async fn activity_wakes_a_blocked_thread() {
        struct Woken(AtomicBool);
        impl Wake for Woken {
            fn wake(self: Arc<Self>) {
                self.0.store(true, Ordering::Relaxed);
            }
        }
        let ticks = idle_ticks().await;
        let woken = Arc::new(Woken(AtomicBool::new(false)));
        let waker = Waker::from(woken.clone());
        assert!(ticks.block_if_idle(&waker, || ticks.note_activity()));
        assert!(woken.0.load(Ordering::Relaxed));
        assert!(!ticks.block_if_idle(&waker, || {}));
    }
}
