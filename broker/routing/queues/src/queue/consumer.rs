//! Consumer of a queue, with the messages that it has not settled.
//!
//! MQTT doesn't tell when a client begins a message, but clients begin them in the order of arrival. So the answers divide the
//! unanswered messages into three [stages](Stage):
//!
//! ```text
//!  oldest   skipped   (answered)   skipped   (answered)   current   prefetched   prefetched   newest
//! ```
//!
//! An answer restarts the timeout of all newer messages, which may have waited for the answered one.

use std::collections::VecDeque;
use std::time::Duration;

use dunlin_time::Monotonic;

use super::jobs::{Job, JobId, KeyHash};
use super::pace::Pace;
use crate::definition::QueueSettings;
use crate::link::{ClientProgress, Consumer, TopicMatcher};
use crate::management::ConsumerStatus;

/// Limit for [`QueueConsumer::timeouts_in_a_row`], each of which doubles the consumer's backoff.
const MAX_TIMEOUTS_IN_A_ROW: u32 = 4;

/// A consumer is evicted if all its `max_inflight` slots stay occupied by timed-out messages for this many times
/// `ack_timeout`. The wait gives the consumer time to finish a long job.
const ACK_TIMEOUTS_BEFORE_EVICTION: u32 = 10;

/// Work that a consumer may have queued and still counts as keeping up.
const MAX_QUEUED_WORK: Duration = Duration::from_millis(100);

/// Consumer whose messages are identified by `J`.
pub(super) struct QueueConsumer<J = JobId> {
    pub client: Consumer,
    matcher: TopicMatcher,
    /// Receive Maximum of the client.
    window: usize,
    /// ID of the consumer's current permissions. It changes with the access rules, so that unreadable messages are
    /// offered again.
    pub access: u64,
    /// Position in the queue's list of ready messages at which the search for this consumer's next message starts. The
    /// consumer couldn't take any message before this position.
    pub cursor: u64,
    pub is_stopped: bool,
    /// Whether the client's connection is on this node.
    pub is_local: bool,
    pub pace: Pace,
    /// Number of messages that a paused consumer of a partition has asked for. `None` unless it is paused.
    pub credit: Option<usize>,
    /// Time until which a consumer of a partition is probably busy with the messages of other partitions.
    pub other_work_until: Monotonic,
    /// Last [`ClientProgress::current`] of a consumer of a partition. `None` if all its messages are in `leases`.
    reported_current: Option<u64>,
    /// Unanswered deliveries, ordered by their numbers. Bounded by [`QueueConsumer::room`].
    leases: VecDeque<Lease<J>>,
    /// Number of `leases` that are overdue.
    overdue: usize,
    /// Number of the newest delivery for which the client has sent a PUBACK. Deliveries are numbered in ascending
    /// order.
    last_answered: Option<u64>,
    /// Number of timeouts since the client's last answer.
    timeouts_in_a_row: u32,
    /// Time from which the consumer's backoff and eviction are measured: when a delivery last exceeded `ack_timeout`,
    /// or when the client last sent a PUBACK while it had such overdue deliveries.
    overdue_since: Monotonic,
}

/// One delivery of a message.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lease<J = JobId> {
    pub number: u64,
    pub job: J,
    /// Whether the lease has timed out, so that its message has returned to the queue. A message has at most one lease that
    /// isn't overdue.
    pub is_overdue: bool,
    /// Whether the connection broke after the message was sent and before the client acknowledged it. The delivery then
    /// fails, and the message stays in the queue.
    pub is_lost: bool,
    /// Ordering key that stays locked until this delivery ends or times out. It is set if this delivery is a retry, and
    /// a late PUBACK for an earlier delivery has already removed the message. The lock keeps the next message with the
    /// key from overtaking the retry.
    pub held_key: Option<KeyHash>,
    /// Start of the `ack_timeout` of this delivery. The consumer's newer deliveries never time out before this one.
    since: Monotonic,
    is_retry: bool,
}

/// Guess of how far a client is with a message that it hasn't acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The client has probably ignored the message, because it has already sent a PUBACK for a newer one.
    Skipped,
    Current,
    /// The client has received the message, but is still processing an older one.
    Prefetched,
}

/// Methods that decide whether the consumer can take further messages.
impl<J: Copy + PartialEq> QueueConsumer<J> {
    pub fn new(client: Consumer, window: u16, access: u64) -> Self {
        QueueConsumer {
            matcher: TopicMatcher::new(&client),
            client,
            window: window.into(),
            access,
            cursor: 0,
            is_stopped: false,
            is_local: false,
            pace: Pace::default(),
            credit: None,
            other_work_until: Monotonic::default(),
            reported_current: None,
            leases: VecDeque::new(),
            overdue: 0,
            last_answered: None,
            timeouts_in_a_row: 0,
            overdue_since: Monotonic::default(),
        }
    }

    /// Returns how many more messages the consumer can take.
    pub fn room(&self, max_inflight: usize) -> usize {
        if self.is_stopped {
            return 0;
        }
        let free = self.free_slots(max_inflight);
        free.min(self.credit.unwrap_or(usize::MAX))
    }

    /// Returns the part of the client's window that has no messages from this queue or partition.
    pub fn free_slots(&self, max_inflight: usize) -> usize {
        max_inflight
            .min(self.window)
            .saturating_sub(self.leases.len())
    }

    /// Returns whether a partition serves this consumer first, because it is on its node and keeps up.
    pub fn is_preferred(&self, now: Monotonic) -> bool {
        self.is_local && self.is_responsive() && self.keeps_up(now)
    }

    pub fn keeps_up(&self, now: Monotonic) -> bool {
        self.queued_work(now)
            .is_some_and(|time| time <= MAX_QUEUED_WORK)
    }

    /// Returns whether a new message would wait behind those of other partitions.
    pub fn has_other_work(&self, now: Monotonic) -> bool {
        self.other_work_until > now + MAX_QUEUED_WORK
    }

    /// Returns whether the client is at its last message, or will have answered all in a moment.
    pub fn is_nearly_done(&self, now: Monotonic) -> bool {
        let mut leases = self.running_leases();
        let Some(first) = leases.next() else {
            return true;
        };
        // A partition only learns with a delay that the client has begun a new message.
        if self.stage(first) == Stage::Prefetched && self.pace.has_waited_too_long(now) {
            return false;
        }
        let is_quick = |time| time <= 5 * MAX_QUEUED_WORK;
        leases.next().is_none() || self.queued_work(now).is_some_and(is_quick)
    }

    /// Returns for how long the client has been at its oldest message, or at one before it.
    pub fn time_without_progress(&self, now: Monotonic) -> Duration {
        let oldest = self.running_leases().next();
        oldest.map_or(Duration::ZERO, |lease| now - lease.since)
    }

    /// Estimates how long the client needs for its messages and one more. The longer the current one has taken, the longer it
    /// is likely to take.
    fn queued_work(&self, now: Monotonic) -> Option<Duration> {
        let busy_time = self
            .current()
            .map_or(Duration::ZERO, |lease| now - lease.since);
        Some(busy_time + self.pace.time_for(self.leases.len() + 1)?)
    }

    pub fn can_take(&self, job: &Job) -> bool {
        self.matcher.matches(&job.message) && !job.unreadable.contains(&self.access)
    }

    pub fn is_responsive(&self) -> bool {
        self.timeouts_in_a_row == 0 && !self.is_stopped
    }

    /// Returns whether the consumer has no messages except overdue ones.
    pub fn is_idle(&self) -> bool {
        self.leases.len() == self.overdue
    }

    pub fn has_sent_any_puback(&self) -> bool {
        self.last_answered.is_some()
    }

    /// Returns whether the consumer may get a message whose earlier delivery has failed. A consumer that has exceeded
    /// `ack_timeout` gets only one such message at a time. If it is merely slow, it still has its timed-out messages,
    /// and would process all of them twice if it got their retries.
    pub fn accepts_retries(&self) -> bool {
        self.is_responsive() || !self.running_leases().any(|lease| lease.is_retry)
    }

    /// Returns whether the consumer may get a message that a responsive consumer could take. After a backoff, an unresponsive one
    /// gets a single message, which shows whether it has recovered.
    pub fn may_compete_for_messages(&self, now: Monotonic, timeout: Duration) -> bool {
        if self.is_responsive() {
            return true;
        }
        self.is_idle() && now >= self.overdue_since + timeout * (1 << self.timeouts_in_a_row)
    }

    /// Returns whether the consumer must be evicted, because messages that it hasn't acknowledged within `ack_timeout`
    /// have occupied all its in-flight slots for too long. Only a PUBACK or a new connection frees these slots.
    pub fn is_stuck(&self, now: Monotonic, settings: &QueueSettings) -> bool {
        // Evict the consumer after a single `ack_timeout` if its timed-out, unacknowledged messages fill the client's
        // Receive Maximum, because that also blocks the client's other subscriptions.
        let timeouts = if self.overdue >= self.window {
            1
        } else if self.overdue >= usize::from(settings.max_inflight.get()) {
            if self.has_ignored_most_messages() {
                1
            } else {
                ACK_TIMEOUTS_BEFORE_EVICTION
            }
        } else {
            return false;
        };
        now >= self.overdue_since + settings.ack_timeout * timeouts
    }

    /// Returns whether the client has skipped most of its messages, which is how MQTT 3 clients reject them. Unlike a
    /// message that takes long to process, a skipped message will never be answered.
    fn has_ignored_most_messages(&self) -> bool {
        let skipped = self.position(self.last_answered.unwrap_or(0));
        2 * skipped > self.leases.len()
    }

    pub fn describe(&self) -> ConsumerStatus {
        ConsumerStatus {
            client_id: self.client.client_id.clone(),
            filter: self.client.filter.clone(),
            inflight: (self.leases.len() - self.overdue) as u64,
            overdue: self.overdue as u64,
            lag: 0,
        }
    }
}

/// Methods that track the consumer's leases, that is, its unacknowledged deliveries.
impl<J: Copy + PartialEq> QueueConsumer<J> {
    pub fn leases(&self) -> impl Iterator<Item = &Lease<J>> {
        self.leases.iter()
    }

    /// Returns the leases that aren't overdue, oldest first.
    pub fn running_leases(&self) -> impl Iterator<Item = &Lease<J>> {
        self.leases().filter(|lease| !lease.is_overdue)
    }

    pub fn running_lease_of(&mut self, job: J) -> Option<&mut Lease<J>> {
        self.leases
            .iter_mut()
            .find(|lease| lease.job == job && !lease.is_overdue)
    }

    pub fn stage(&self, lease: &Lease<J>) -> Stage {
        let last_answered = self.last_answered.unwrap_or(0);
        let current = self.current().filter(|current| {
            self.reported_current
                .is_none_or(|number| number == current.number)
        });
        if lease.number < last_answered {
            Stage::Skipped
        } else if current.is_some_and(|current| current.job == lease.job) {
            Stage::Current
        } else {
            Stage::Prefetched
        }
    }

    pub fn add_lease(&mut self, number: u64, id: J, is_retry: bool, now: Monotonic) {
        self.pace.note_delivery(now);
        if let Some(credit) = &mut self.credit {
            *credit -= 1;
        }
        debug_assert!(self.leases.back().is_none_or(|last| last.number < number));
        self.leases.push_back(Lease {
            number,
            job: id,
            is_overdue: false,
            is_lost: false,
            held_key: None,
            since: now,
            is_retry,
        });
    }

    pub fn remove(&mut self, number: u64) -> Option<Lease<J>> {
        let at = self.find(number)?;
        let lease = self.leases.remove(at)?;
        if lease.is_overdue {
            self.overdue -= 1;
        }
        debug_assert!(
            self.overdue <= self.leases.len(),
            "more leases are overdue than exist"
        );
        if let Some(next) = self.leases.get_mut(at) {
            next.since = next.since.max(lease.since);
        }
        if self.timeouts_in_a_row > 0 {
            // Restart the search for ready messages, because the consumer may now get some that it has skipped.
            self.cursor = 0;
        }
        Some(lease)
    }

    /// Marks a lease whose connection has broken, and returns it.
    pub fn mark_lost(&mut self, number: u64) -> Option<Lease<J>> {
        self.is_stopped = true;
        let at = self.find(number)?;
        self.leases[at].is_lost = true;
        Some(self.leases[at])
    }

    /// Notes that the client has sent a PUBACK for a lease.
    pub fn note_answer(&mut self, lease: &Lease<J>, now: Monotonic) {
        self.last_answered = self.last_answered.max(Some(lease.number));
        self.timeouts_in_a_row = 0;
        self.pace.note_answer(now - lease.since);
    }

    /// Notes how far the client is, if it also has messages of other partitions.
    pub fn note_progress(&mut self, progress: ClientProgress) {
        self.reported_current = Some(progress.current);
        if progress.skipped_below > 0 {
            self.last_answered = self.last_answered.max(Some(progress.skipped_below));
        }
    }

    /// Restarts the timeouts of the leases from `first_lease_number` on. An overdue lease becomes a running one again
    /// if `try_lease_again` can lease its message again.
    pub fn restart_ack_timeouts(
        &mut self,
        first_lease_number: u64,
        now: Monotonic,
        mut try_lease_again: impl FnMut(J) -> bool,
    ) {
        let at = self.position(first_lease_number);
        if let Some(first) = self.leases.get_mut(at) {
            first.since = now;
        }
        if self.overdue == 0 {
            return;
        }
        self.overdue_since = now;
        for lease in self.leases.range_mut(at..) {
            if !lease.is_overdue {
                continue;
            }
            if try_lease_again(lease.job) {
                lease.is_overdue = false;
                self.overdue -= 1;
            }
        }
    }

    /// Returns the leases that have become overdue. The caller releases their keys.
    pub fn time_out(&mut self, now: Monotonic, timeout: Duration) -> Vec<Lease<J>> {
        let mut late = Vec::new();
        let expired = self
            .leases
            .iter_mut()
            .take_while(|lease| lease.since + timeout <= now);
        for lease in expired.filter(|lease| !lease.is_overdue) {
            lease.is_overdue = true;
            late.push(*lease);
            lease.held_key = None;
        }
        if !late.is_empty() {
            self.overdue += late.len();
            self.timeouts_in_a_row = MAX_TIMEOUTS_IN_A_ROW.min(self.timeouts_in_a_row + 1);
            self.overdue_since = now;
        }
        late
    }

    /// Returns the oldest lease that the client hasn't skipped.
    fn current(&self) -> Option<&Lease<J>> {
        self.leases
            .get(self.position(self.last_answered.unwrap_or(0)))
    }

    fn find(&self, number: u64) -> Option<usize> {
        let at = self.position(number);
        (self.leases.get(at)?.number == number).then_some(at)
    }

    /// Returns the index of the first lease with at least this number.
    fn position(&self, number: u64) -> usize {
        // Most clients answer in order, so the oldest lease is nearly always the result.
        if self
            .leases
            .front()
            .is_none_or(|oldest| oldest.number >= number)
        {
            return 0;
        }
        self.leases.partition_point(|lease| lease.number < number)
    }
}
