//! Detection of periods in which this process did not run, so that the log names the real cause
//! of an expired lease.

use std::time::Duration;

use dunlin_time::{ClockSample, Monotonic};

use crate::metadata::lease::{LeaseEnd, MIN_CLOCK_MARGIN};

/// Time between two iterations of the metadata thread's loop above which the process counts as stalled, in percent of
/// the lease.
const STALL_THRESHOLD_PERCENT_OF_LEASE: u64 = 40;

#[derive(Default)]
pub(crate) struct PauseDetector {
    /// Time of the boot clock at the last update, in milliseconds.
    last_update_ms: Option<u64>,
    /// Last time at which the process was found to be stalled or paused.
    stalled_at: Option<Monotonic>,
    /// Whether connections wait for the renewal of the lease.
    is_paused: bool,
}

impl PauseDetector {
    /// Checks the clocks, and logs the start and the end of a pause. `lease` is the duration of this node's leases.
    pub fn update(&mut self, end: LeaseEnd, lease: Duration, now: ClockSample) {
        let last_ms = self.last_update_ms.replace(now.boot_ms);
        let stall_ms = lease.as_millis() as u64 * STALL_THRESHOLD_PERCENT_OF_LEASE / 100;
        let has_stalled = last_ms.is_some_and(|last| now.boot_ms.saturating_sub(last) > stall_ms);
        let remaining = end.until - now.monotonic;
        let is_outside = end.is_outside(now);
        let was_paused = self.is_paused;
        // A system clock before or after the lease suggests that the machine was suspended. But the clock also passes
        // the end just before a lease expires normally, so a pause only counts if more than a margin is left.
        let margin = if was_paused {
            Duration::ZERO
        } else {
            MIN_CLOCK_MARGIN
        };
        self.is_paused = is_outside && remaining > margin;
        if has_stalled || self.is_paused {
            self.stalled_at = Some(now.monotonic);
        }
        let has_ended = was_paused && !is_outside && !remaining.is_zero();
        if self.is_paused && !was_paused {
            tracing::info!(
                "the system or boot clock has jumped, so this machine may have been suspended: pausing clients, without disconnecting them, until the cluster leader renews this node's lease (its permission to serve clients)"
            );
        } else if has_ended {
            tracing::info!(
                "lease renewed, serving clients again: the cluster leader has confirmed this node's permission to serve them"
            );
        }
    }

    /// Logs why this node disconnects its clients. `missing` describes the members to which it has
    /// no link.
    pub fn log_interruption(&self, missing: &[String], lease: Duration, now: ClockSample) {
        let is_recent = |at: Monotonic| now.monotonic - at < lease;
        if self.stalled_at.is_some_and(is_recent) {
            tracing::warn!(
                "the lease expired while this process or its machine was suspended or stalled, disconnecting all clients until the lease is renewed: the cluster leader grants it as this node's permission to serve clients"
            );
        } else if missing.is_empty() {
            tracing::warn!(
                "the cluster has not renewed the lease of this node although all links are up, disconnecting all clients until it does: check the nodes for slow disks and overload, or raise cluster.lease"
            );
        } else {
            tracing::warn!(
                ?missing,
                "lost the majority of the cluster, disconnecting all clients until it is back"
            );
        }
    }
}
