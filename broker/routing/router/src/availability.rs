//! Period in which this node serves clients. It ends with a shutdown, or when the cluster may treat the node as failed.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use dunlin_time::{Clock, Monotonic};
use tokio::sync::Notify;

/// Disconnect reason that clients get while this node is disconnected from its cluster.
pub const NODE_ISOLATED: &str = "this node is disconnected from its cluster";

/// Whether a node may serve its clients at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServiceState {
    /// The node serves its clients.
    Serving,
    /// The system clock is outside the period of the node's lease, but the monotonic clock is not. The machine was
    /// suspended, or its system clock was adjusted. Connections stay open, but neither read nor write until the lease
    /// is renewed or expires.
    Paused,
    /// The cluster may treat the node as failed. Connections are closed with [`NODE_ISOLATED`] as the reason.
    Expired,
}

pub(crate) struct Availability {
    shutting_down: AtomicBool,
    /// Notified when `shutting_down` is set.
    shutdown_started: Notify,
    /// Whether the sessions of this node are moving to another process.
    is_moving: AtomicBool,
    /// Notified when `is_moving` changes.
    move_changed: Notify,
    /// End of the period in which this cluster node may serve clients, in milliseconds of [`Monotonic`].
    serve_until: AtomicU64,
    /// Time of the system clock from which the node pauses, in milliseconds since 1970. `u64::MAX` without a lease.
    pause_at_ms: AtomicU64,
    /// Time of the system clock before which the node pauses, in milliseconds since 1970.
    pause_before_ms: AtomicU64,
}

impl Availability {
    pub fn new() -> Self {
        Availability {
            shutting_down: AtomicBool::new(false),
            shutdown_started: Notify::new(),
            is_moving: AtomicBool::new(false),
            move_changed: Notify::new(),
            serve_until: AtomicU64::new(u64::MAX),
            pause_at_ms: AtomicU64::new(u64::MAX),
            pause_before_ms: AtomicU64::new(0),
        }
    }

    pub fn shut_down(&self) {
        self.shutting_down.store(true, Ordering::Release);
        self.shutdown_started.notify_waiters();
    }

    pub fn is_shutting_down(&self) -> bool {
        self.shutting_down.load(Ordering::Acquire)
    }

    pub async fn wait_for_shutdown(&self) {
        let started = self.shutdown_started.notified();
        if !self.is_shutting_down() {
            started.await;
        }
    }

    pub fn set_moving(&self, is_moving: bool) {
        self.is_moving.store(is_moving, Ordering::Release);
        self.move_changed.notify_waiters();
    }

    pub fn is_moving(&self) -> bool {
        self.is_moving.load(Ordering::Acquire)
    }

    pub async fn wait_until_moved(&self) {
        let changed = self.move_changed.notified();
        if self.is_moving() {
            changed.await;
        }
    }

    pub fn serve_until(&self, until: Monotonic) {
        if self.serve_until.load(Ordering::Relaxed) != until.0 {
            self.serve_until.store(until.0, Ordering::Relaxed);
        }
    }

    pub fn pause_outside(&self, system_ms: Range<u64>) {
        // `Release` ensures that a thread that reads a new bound also sees the `serve_until` that was stored before.
        if self.pause_before_ms.load(Ordering::Relaxed) != system_ms.start {
            self.pause_before_ms
                .store(system_ms.start, Ordering::Release);
        }
        if self.pause_at_ms.load(Ordering::Relaxed) != system_ms.end {
            self.pause_at_ms.store(system_ms.end, Ordering::Release);
        }
    }

    pub fn state(&self, now: Monotonic, clock: &Clock) -> ServiceState {
        let end = self.pause_at_ms.load(Ordering::Acquire);
        let start = self.pause_before_ms.load(Ordering::Acquire);
        if now.0 >= self.serve_until.load(Ordering::Relaxed) {
            ServiceState::Expired
        } else if end != u64::MAX && !(start..end).contains(&clock.system_ms()) {
            ServiceState::Paused
        } else {
            ServiceState::Serving
        }
    }
}

#[cfg(test)]
mod tests {
    use dunlin_time::{ManualClock, WallTime};

    use super::*;

    #[test]
    fn a_jump_of_the_system_clock_pauses_only_nodes_with_a_lease() {
        let manual = Box::leak(Box::new(ManualClock::at(WallTime(1_000))));
        let (clock, availability) = (Clock::manual(manual), Availability::new());
        let state = |now| availability.state(Monotonic(now), &clock);
        manual.set_system_clock(60_000);
        assert_eq!(state(0), ServiceState::Serving);
        availability.serve_until(Monotonic(10_000));
        availability.pause_outside(60_000..70_000);
        assert_eq!(state(0), ServiceState::Serving);
        manual.set_system_clock(59_999);
        assert_eq!(state(0), ServiceState::Paused);
        manual.set_system_clock(70_000);
        assert_eq!(state(0), ServiceState::Paused);
        assert_eq!(state(10_000), ServiceState::Expired);
    }
}
