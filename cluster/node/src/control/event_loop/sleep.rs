//! Decides how long the metadata thread sleeps.
//!
//! A node is *quiet* if it has been idle for some seconds, and only heartbeats and leases pass through its thread. It then
//! postpones its ticks, and runs them when it wakes, before it handles any event. So Raft counts the same ticks as on a
//! busy node. Activity anywhere in the process ends the sleep.
//!
//! The leader sleeps until its next heartbeat, and a follower until one is overdue. A missing link, a late renewal or a
//! lease below 5 seconds prevents this.

use std::sync::mpsc::RecvTimeoutError;
use std::task::Waker;
use std::time::{Duration, Instant};

use super::{Metadata, TICK};
use crate::metadata::handle::MetadataEvent;
use crate::metadata::lease::MIN_LONG_LEASE;

/// Ticks without activity before a node is quiet. The timeout for confirming small messages ends earlier, unless large
/// ones are unconfirmed. Timeouts for those grow with their size, and can last longer. They still count each tick, but
/// end up to 400 ms late.
const IDLE_TICKS_BEFORE_QUIET: u32 = 40;

/// Time without a frame from a member after which the leader is not quiet. Far shorter than [`MIN_LONG_LEASE`], so no
/// lease expires during a sleep.
const MAX_MEMBER_SILENCE: Duration = Duration::from_secs(1);

/// Time after which a snapshot continues if its link was full. Links don't report when they have room again.
const FULL_LINK_DELAY: Duration = Duration::from_millis(5);

impl Metadata {
    /// Returns when the next turn is due, unless an event or activity causes an earlier one.
    fn next_deadline(&self, now: Instant) -> Instant {
        let is_merging = self.member.proposals.is_up && self.member.retained_sync.can_merge();
        if is_merging || self.member.snapshots.has_more_to_send() {
            return now;
        }
        let mut deadline = self.next_tick.unwrap_or(now) + TICK * self.postponed_ticks;
        if let Some(round) = self.rounds.next_check() {
            deadline = deadline.min(round);
        }
        if self.member.snapshots.is_sending() {
            deadline = deadline.min(now + FULL_LINK_DELAY);
        }
        deadline
    }

    /// Blocks until there is an event or the next turn is due. `waker` must send an event.
    pub(super) fn wait(&self, waker: &Waker) -> Result<MetadataEvent, RecvTimeoutError> {
        let time_left = self.deadline.map_or(Duration::ZERO, |deadline| {
            deadline.saturating_duration_since(Instant::now())
        });
        if self.postponed_ticks == 0 {
            return self.events.recv_timeout(time_left);
        }
        let mut result = Err(RecvTimeoutError::Timeout);
        let receive = || result = self.events.recv_timeout(time_left);
        self.member.ticks().block_if_idle(waker, receive);
        result
    }

    /// Returns whether [`Metadata::wait`] would still block at `now` if there was no event.
    pub(super) fn is_asleep(&self, now: Instant) -> bool {
        let has_activity = self.postponed_ticks > 0 && self.member.ticks().is_busy();
        !has_activity && self.deadline.is_some_and(|deadline| now < deadline)
    }

    /// Counts the ticks since the process was last busy.
    pub(super) fn count_idle_tick(&mut self) {
        self.idle_ticks = if self.member.ticks().is_busy() {
            0
        } else {
            self.idle_ticks.saturating_add(1)
        };
    }

    /// Plans the sleep at the end of a turn.
    pub(super) fn plan_sleep(&mut self, now: Instant) {
        let is_quiet = self.is_quiet(now);
        // The last turn must leave no view, because periodic tasks end when they get none.
        if is_quiet && self.shutdown_deadline.is_none() {
            self.member.quiet_view.set(self.view(now));
        }
        self.postponed_ticks = if is_quiet {
            self.consensus.postponable_ticks()
        } else {
            0
        };
        self.deadline = Some(self.next_deadline(now));
    }

    /// Must be called before the thread changes anything after a sleep.
    pub(super) fn end_sleep(&mut self, now: Instant) {
        self.member.quiet_view.clear();
        self.run_postponed_ticks(now);
    }

    /// Runs the postponed ticks that have passed. A stall beyond the planned sleep adds none, so a resumed node doesn't
    /// campaign at once.
    fn run_postponed_ticks(&mut self, now: Instant) {
        let postponed = std::mem::take(&mut self.postponed_ticks);
        if postponed > 0 && self.member.ticks().is_busy() {
            self.idle_ticks = 0;
        }
        // Activity may have just started timeouts, which must not count the ticks before it.
        let was_undisturbed = self.idle_ticks > 0;
        for _ in 0..postponed {
            let Some(due) = self.next_tick.filter(|due| *due <= now) else {
                return;
            };
            self.next_tick = Some(due + TICK);
            if was_undisturbed {
                self.member.effects.retry_unsent_frames();
            }
            self.tick(now);
        }
    }

    fn is_quiet(&self, now: Instant) -> bool {
        self.idle_ticks >= IDLE_TICKS_BEFORE_QUIET
            && self.member.proposals.can_propose()
            && !self.reachability.has_missing_links()
            && self.lease.can_wait_for_heartbeat(self.member.now())
            && (!self.consensus.is_leader() || self.are_all_leases_far_from_expiry(now))
    }

    fn are_all_leases_far_from_expiry(&self, now: Instant) -> bool {
        let contacts = &self.leader_tasks.expiry.last_contact;
        let is_recent = |at: &Instant| now.saturating_duration_since(*at) < MAX_MEMBER_SILENCE;
        self.member.live_peers().all(|node| {
            self.state().lease(node) >= MIN_LONG_LEASE && contacts.get(&node).is_some_and(is_recent)
        })
    }
}
