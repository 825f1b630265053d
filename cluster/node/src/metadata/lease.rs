//! Leases, which limit how long a node serves clients without contact to a majority.
//!
//! ```text
//!  node ──Renew, at t──▶ leader ──heartbeats──▶ majority responds ──▶ leader ──Renewed, t──▶ node
//!                                                             (serves until t + duration)
//! ```
//!
//! The majority only responds if it has not elected another leader. So the next leader is elected
//! after `t`, and waits until the lease has expired before it marks the node as down (`expiry.rs`).
//!
//! A node with a long lease asks when it responds to a heartbeat, and the leader confirms the request with its next
//! regular heartbeats. Any other request gets a round of heartbeats at the leader's next tick.
//!
//! The leader waits for the duration that the node has announced in the metadata log. So a node uses the announced or
//! the configured duration, whichever is shorter.
//!
//! The monotonic clock stops while a machine is suspended, so a lease also ends by other clocks:
//!
//! | Clock that shows the end of the lease | Meaning | The node |
//! |---|---|---|
//! | Monotonic clock or boot clock | The time has passed | disconnects its clients |
//! | Only the system clock, or that of another node | A suspension, or a clock was adjusted | pauses until the next renewal |
//!
//! A system clock that was set back to before the lease would hide a suspension, so the node then pauses too.

use std::collections::{BTreeMap, VecDeque};
use std::range::Range;
use std::time::Duration;

use dunlin_meta::{ClusterState, Command, DEFAULT_MEMBER_LEASE_DURATION, Epoch, NodeId};
use dunlin_time::{ClockSample, Monotonic};

use crate::metadata::consensus::{Consensus, HEARTBEAT_INTERVAL};

/// Difference between the clocks of two nodes that is tolerated over the duration of any lease.
pub(crate) const MIN_CLOCK_MARGIN: Duration = Duration::from_millis(500);
/// Minimum number of requests to renew a lease within its duration. A node therefore survives a stall or an interruption of
/// almost the whole duration.
const RENEWALS_PER_LEASE: u32 = 10;
/// Maximum interval between requests of a node to renew its lease.
const MAX_RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// Shortest lease that is renewed with the regular heartbeats. That takes two of their intervals, as long as a tenth of
/// this lease and one tick of the leader.
pub(crate) const MIN_LONG_LEASE: Duration = Duration::from_secs(5);
/// Deviation from [`HEARTBEAT_INTERVAL`] up to which two requests count as responses to successive heartbeats.
const MAX_HEARTBEAT_JITTER: Duration = Duration::from_millis(50);
/// Maximum number of heartbeat rounds that wait for responses of a majority. The oldest ones are
/// dropped.
const MAX_PENDING_ROUNDS: usize = 16;

/// Maximum number of this node's requests that wait for the leader's response. The oldest ones are
/// dropped. A paused node sends one request per tick, so this number covers 12 seconds.
const MAX_OWN_REQUESTS: usize = 128;

/// End of this node's lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LeaseEnd {
    /// Time at which the node disconnects its clients.
    pub until: Monotonic,
    /// Period of the lease on the system clock, in milliseconds since 1970, with a margin before its start. If that clock
    /// leaves it before `until`, the machine may have been suspended, so the node pauses its clients until a renewal.
    pub system_period_ms: Range<u64>,
    /// Time at which this node requested the lease. A majority has confirmed the granting leader since then.
    pub confirmed_at: Monotonic,
}

impl LeaseEnd {
    /// End of a lease that does not expire.
    pub const NEVER: LeaseEnd = LeaseEnd {
        until: Monotonic(u64::MAX),
        system_period_ms: Range {
            start: 0,
            end: u64::MAX,
        },
        confirmed_at: Monotonic(u64::MAX),
    };

    /// Returns whether the system clock is outside the period of the lease.
    pub fn is_outside(self, now: ClockSample) -> bool {
        !self.system_period_ms.contains(&now.system_ms)
    }
}

/// Lease request: the node, its epoch, and the time of the request on the node's own clock.
type LeaseRequest = (NodeId, Epoch, u64);

#[derive(Default)]
pub(crate) struct Lease {
    /// Value of `cluster.lease`.
    configured: Duration,
    /// Duration of this node's leases at the moment.
    duration: Duration,
    /// Last epoch in which this process has proposed to write its `cluster.lease` setting to the metadata log.
    announced_in: Option<Epoch>,
    /// Time when this node last requested a lease.
    requested_at: Option<Monotonic>,
    /// Whether the next request must not wait for the usual interval.
    is_urgent: bool,
    /// Times at which this node sent lease requests that the leader has not granted yet, the oldest first.
    own_requests: VecDeque<ClockSample>,
    /// Time of the latest request that the leader has granted, at which this node's lease starts.
    start: Option<ClockSample>,
    /// Time by which this node's clocks have fallen behind according to other nodes, and when this was noticed.
    missed: Option<(Duration, Monotonic)>,
    /// On the leader: lease requests received since the last heartbeat round.
    requests: Vec<LeaseRequest>,
    /// On the leader: whether one of `requests` must not wait for the regular heartbeats.
    is_round_urgent: bool,
    /// On the leader: timestamp of the last request of each member.
    last_requests: BTreeMap<NodeId, u64>,
    /// On the leader: numbers of unconfirmed heartbeat rounds, with the lease requests that wait
    /// for them.
    rounds: VecDeque<(u64, Vec<LeaseRequest>)>,
    round: u64,
}

impl Lease {
    pub fn new(configured: Duration) -> Self {
        Lease {
            // Rounded down to milliseconds, so that the value can equal the duration in the metadata log.
            configured: Duration::from_millis(configured.as_millis() as u64),
            duration: DEFAULT_MEMBER_LEASE_DURATION,
            ..Lease::default()
        }
    }

    /// Returns the duration of this node's leases.
    pub fn duration(&self) -> Duration {
        self.duration
    }

    /// Updates the duration from the metadata log. The new duration also applies to the current lease.
    pub fn update_duration(&mut self, state: &ClusterState, me: NodeId) {
        self.duration = self.configured.min(state.lease(me));
    }

    /// Returns the command that writes this node's `cluster.lease` to the metadata log, if the log has a different
    /// duration. Returns it at most once in each epoch. Before proposing it, the caller must make the node stop serving
    /// at [`Lease::current_lease_end`], because the leader may then mark the node as down after the new, shorter
    /// duration.
    pub fn command_to_announce_lease_duration(
        &mut self,
        state: &ClusterState,
        me: NodeId,
        epoch: Epoch,
    ) -> Option<Command> {
        let is_due =
            state.lease(me) != self.configured && self.announced_in.replace(epoch) != Some(epoch);
        debug_assert!(
            !is_due || self.duration <= self.configured,
            "a node must shorten its own lease before it announces the shorter duration to the leader"
        );
        let lease_ms = self.configured.as_millis() as u64;
        is_due.then_some(Command::Lease { lease_ms })
    }

    /// Makes the next request due, because a former leader may not have granted the last ones.
    pub fn leader_changed(&mut self) {
        self.is_urgent = true;
    }

    /// Makes the next request for a long lease due, so that it shares a datagram with a heartbeat or its response.
    pub fn note_heartbeat(&mut self, now: Monotonic) {
        // The heartbeats of an extra round must not cause requests for another one.
        let is_regular = self
            .requested_at
            .is_some_and(|requested_at| now - requested_at >= HEARTBEAT_INTERVAL / 2);
        if is_regular && self.duration >= MIN_LONG_LEASE {
            self.is_urgent = true;
        }
    }

    /// Returns whether nothing is due before the next regular heartbeat: this node's lease is long, was renewed recently
    /// and isn't paused, and no request is urgent.
    pub fn can_wait_for_heartbeat(&self, now: ClockSample) -> bool {
        let end = self.end_of_last_granted_lease(now);
        self.duration >= MIN_LONG_LEASE
            && now.monotonic + self.duration < end.until + 3 * HEARTBEAT_INTERVAL
            && !end.is_outside(now)
            && !self.is_urgent
            && !self.is_round_urgent
    }

    /// Records a new lease request if one is due, and returns its timestamp (monotonic milliseconds), which the caller
    /// sends to the leader to identify the request. Returns `None` if no request is due yet.
    pub fn start_request_if_due(&mut self, now: ClockSample) -> Option<u64> {
        let end = self.end_of_last_granted_lease(now);
        let is_paused = end.is_outside(now) && now.monotonic < end.until;
        // Even urgent requests are at least 1 ms apart, because each is identified by its timestamp in milliseconds.
        let interval = if is_paused || self.is_urgent {
            Duration::from_millis(1)
        } else {
            MAX_RENEWAL_INTERVAL.min(self.duration / RENEWALS_PER_LEASE)
        };
        if self
            .requested_at
            .is_some_and(|requested_at| now.monotonic - requested_at < interval)
        {
            return None;
        }
        (self.requested_at, self.is_urgent) = (Some(now.monotonic), false);
        self.own_requests.push_back(now);
        if self.own_requests.len() > MAX_OWN_REQUESTS {
            self.own_requests.pop_front();
        }
        Some(now.monotonic.0)
    }

    /// Extends this node's lease after the leader has granted the request that this node sent at the monotonic time
    /// `at`.
    pub fn renew(&mut self, at: u64) {
        let at = Monotonic(at);
        while let Some(request) = self.own_requests.front().copied()
            && request.monotonic <= at
        {
            self.own_requests.pop_front();
            if request.monotonic == at {
                self.start = Some(request);
                self.missed.take_if(|(_, noticed_at)| *noticed_at < at);
            }
        }
    }

    /// Ends this node's lease. Only the grant of a later request begins a new one.
    pub fn release(&mut self) {
        self.start = None;
        self.own_requests.clear();
    }

    /// Records that the clock of another node has advanced by `missed` more than this node's
    /// monotonic clock. This machine may have been suspended for that long, so the time counts
    /// against the lease until a later request is granted.
    pub fn record_suspected_suspension(&mut self, missed: Duration, now: Monotonic) {
        if missed > MIN_CLOCK_MARGIN {
            let known = self.missed.map_or(Duration::ZERO, |(known, _)| known);
            self.missed = Some((known.max(missed), now));
        }
    }

    /// Returns the end of this node's lease. The lease does not expire while this node is the only
    /// voter, because no other node can become leader.
    pub fn current_lease_end(
        &self,
        consensus: &Consensus,
        me: NodeId,
        now: ClockSample,
    ) -> LeaseEnd {
        if consensus.is_leader() && consensus.voters_and_learners().0 == [me] {
            LeaseEnd::NEVER
        } else {
            self.end_of_last_granted_lease(now)
        }
    }

    /// Returns the end of the lease that the leader has granted last.
    fn end_of_last_granted_lease(&self, now: ClockSample) -> LeaseEnd {
        let Some(start) = self.start else {
            return LeaseEnd {
                until: Monotonic(0),
                confirmed_at: Monotonic(0),
                ..LeaseEnd::NEVER
            };
        };
        let elapsed = Duration::from_millis(now.boot_ms.saturating_sub(start.boot_ms));
        let suspended = elapsed.saturating_sub(now.monotonic - start.monotonic);
        let missed = self.missed.map_or(Duration::ZERO, |(missed, _)| missed);
        let until_pause = self.duration.saturating_sub(missed).as_millis() as u64;
        let margin_ms = MIN_CLOCK_MARGIN.as_millis() as u64;
        LeaseEnd {
            until: start.monotonic + self.duration.saturating_sub(suspended),
            system_period_ms: Range {
                start: start.system_ms.saturating_sub(margin_ms),
                end: start.system_ms.saturating_add(until_pause),
            },
            confirmed_at: start.monotonic,
        }
    }

    /// Handles a node's lease request on the leader.
    pub fn request(&mut self, node: NodeId, epoch: Epoch, at: u64, state: &ClusterState) {
        self.requests.push((node, epoch, at));
        let previous = self.last_requests.insert(node, at);
        if previous.is_none() {
            self.last_requests
                .retain(|node, _| state.member(*node).is_ok());
        }
        let follows_heartbeats = previous.is_some_and(|previous| {
            let interval = Duration::from_millis(at.saturating_sub(previous));
            interval.abs_diff(HEARTBEAT_INTERVAL) <= MAX_HEARTBEAT_JITTER
        });
        if !follows_heartbeats || state.lease(node) < MIN_LONG_LEASE {
            self.is_round_urgent = true;
        }
    }

    /// Returns whether a request must not wait for the regular heartbeats.
    pub fn is_round_urgent(&self) -> bool {
        self.is_round_urgent
    }

    /// Starts a round of heartbeats. If a majority responds, this node is still the leader and can
    /// grant the pending lease requests.
    pub fn begin_heartbeat_round(&mut self, consensus: &mut Consensus) {
        if self.requests.is_empty() {
            return;
        }
        self.is_round_urgent = false;
        self.round += 1;
        self.rounds
            .push_back((self.round, std::mem::take(&mut self.requests)));
        if self.rounds.len() > MAX_PENDING_ROUNDS {
            self.rounds.pop_front();
        }
        consensus.confirm_leadership(self.round);
    }

    /// Drops all lease requests, because this node is not the leader. The requests stay invalid
    /// even if this node becomes leader again.
    pub fn clear_requests(&mut self) {
        self.requests.clear();
        self.is_round_urgent = false;
        self.last_requests.clear();
        self.rounds.clear();
    }

    /// Handles the confirmation of a heartbeat round by a majority, which also confirms earlier
    /// rounds. Returns the lease requests that have waited for the confirmation.
    pub fn confirm_round(&mut self, round: u64) -> Vec<LeaseRequest> {
        let answered = self.rounds.partition_point(|(number, _)| *number <= round);
        self.rounds
            .drain(..answered)
            .flat_map(|(_, requested_at)| requested_at)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use dunlin_router::ServiceState::{self, Expired, Paused, Serving};
    use dunlin_time::{Clock, ManualClock, WallTime};

    use super::*;
    use crate::testing::{apply_command, cluster_of_version, id};

    const TICK: Duration = Duration::from_millis(100);
    const MINUTE: Duration = Duration::from_secs(60);

    /// Returns a lease that was just granted, with its clock.
    fn granted() -> (Lease, &'static ManualClock, Clock) {
        let manual = Box::leak(Box::new(ManualClock::at(WallTime(1_000_000))));
        let (mut lease, clock) = (Lease::new(MINUTE), Clock::manual(manual));
        let at = lease
            .start_request_if_due(clock.sample())
            .expect("the first request");
        lease.renew(at);
        (lease, manual, clock)
    }

    fn state(lease: &Lease, clock: Clock) -> ServiceState {
        let now = clock.sample();
        match lease.end_of_last_granted_lease(now) {
            end if now.monotonic >= end.until => Expired,
            end if end.is_outside(now) => Paused,
            _ => Serving,
        }
    }

    #[test]
    fn a_delayed_grant_does_not_renew_a_released_lease() {
        let (mut lease, manual, clock) = granted();
        manual.advance(MAX_RENEWAL_INTERVAL);
        let at = lease
            .start_request_if_due(clock.sample())
            .expect("the second request");
        lease.release();
        lease.renew(at);
        assert_eq!(state(&lease, clock), Expired);
    }

    #[test]
    fn a_node_never_serves_for_longer_than_the_leader_waits() {
        let seconds = Duration::from_secs;
        // Configured duration, and the durations before and after the announcement.
        for (configured, before, after) in [(5, 5, Some(5)), (10, 10, None), (30, 10, Some(30))] {
            let (mut state, mut lease) = (cluster_of_version(5), Lease::new(seconds(configured)));
            lease.update_duration(&state, id(1));
            assert_eq!(lease.duration(), seconds(before));
            let announcement = lease.command_to_announce_lease_duration(&state, id(1), Epoch(2));
            assert_eq!(
                lease.command_to_announce_lease_duration(&state, id(1), Epoch(2)),
                None
            );
            // A batch is dropped at the end of its epoch.
            assert_eq!(
                lease.command_to_announce_lease_duration(&state, id(1), Epoch(9)),
                announcement
            );
            let announced = announcement.map(|command| {
                apply_command(&mut state, 1, command);
                lease.update_duration(&state, id(1));
                lease.duration()
            });
            assert_eq!(announced, after.map(seconds));
            assert!(lease.duration() <= state.lease(id(1)));
        }
    }

    #[test]
    fn a_lease_is_renewed_ten_times_in_its_duration_and_after_an_election() {
        let (mut lease, manual, clock) = granted();
        lease.duration = Duration::from_secs(5);
        let is_due_after = |lease: &mut Lease, ticks| {
            manual.advance(TICK * ticks);
            lease.start_request_if_due(clock.sample()).is_some()
        };
        assert!(!is_due_after(&mut lease, 4));
        assert!(is_due_after(&mut lease, 1));
        lease.leader_changed();
        assert!(is_due_after(&mut lease, 1));
        assert!(!is_due_after(&mut lease, 1));
    }

    #[test]
    fn only_a_long_lease_is_requested_at_each_regular_heartbeat() {
        for (seconds, ticks, is_due) in [(5, 3, true), (5, 1, false), (4, 3, false)] {
            let (mut lease, manual, clock) = granted();
            lease.duration = Duration::from_secs(seconds);
            manual.advance(TICK * ticks);
            lease.note_heartbeat(clock.now().monotonic);
            let request = lease.start_request_if_due(clock.sample());
            assert_eq!(request.is_some(), is_due, "{seconds} s, {ticks} ticks");
        }
    }

    #[test]
    fn only_requests_at_the_interval_of_heartbeats_wait_for_the_next_ones() {
        let state = cluster_of_version(5);
        // A paused node asks after 100 ms, and one that gets no heartbeats after 500 ms.
        for (interval_ms, is_urgent) in [(100, true), (300, false), (500, true)] {
            let mut lease = Lease::new(MINUTE);
            lease.request(id(1), Epoch(2), 1_000, &state);
            assert!(std::mem::take(&mut lease.is_round_urgent));
            lease.request(id(1), Epoch(2), 1_000 + interval_ms, &state);
            assert_eq!(lease.is_round_urgent(), is_urgent, "{interval_ms} ms");
        }
    }

    #[test]
    fn a_suspension_counts_against_the_lease() {
        let (lease, manual, clock) = granted();
        manual.suspend(Duration::from_secs(6));
        assert_eq!(state(&lease, clock), Serving);
        manual.advance(Duration::from_secs(4));
        assert_eq!(state(&lease, clock), Expired);
    }

    #[test]
    fn only_a_request_after_a_clock_jump_ends_the_pause() {
        // The own clock jumps ahead or back, or that of another node jumps ahead.
        for own_step_ms in [Some(60_000), Some(-60_000), None] {
            let (mut lease, manual, clock) = granted();
            manual.advance(MAX_RENEWAL_INTERVAL);
            let before = lease
                .start_request_if_due(clock.sample())
                .expect("a request is due");
            if let Some(step_ms) = own_step_ms {
                manual.set_system_clock(clock.system_ms().saturating_add_signed(step_ms));
            } else {
                lease.record_suspected_suspension(MINUTE, clock.now().monotonic);
            }
            lease.renew(before);
            assert_eq!(state(&lease, clock), Paused);
            manual.advance(TICK);
            let after = lease
                .start_request_if_due(clock.sample())
                .expect("a paused node asks at once");
            lease.renew(after);
            assert_eq!(state(&lease, clock), Serving);
        }
    }

    #[test]
    fn setting_the_system_clock_back_does_not_extend_the_lease() {
        let (lease, manual, clock) = granted();
        manual.set_system_clock(clock.system_ms() - 100);
        assert_eq!(state(&lease, clock), Serving);
        manual.set_system_clock(0);
        assert_eq!(state(&lease, clock), Paused);
        manual.advance(DEFAULT_MEMBER_LEASE_DURATION);
        assert_eq!(state(&lease, clock), Expired);
    }
}
