//! Additional rules for a partition, whose consumers also get messages from other partitions.

use dunlin_router::Partition;
use dunlin_time::Monotonic;

use super::draining::MAX_PAUSE;
use super::{ConsumerId, LeaseAttempt, Schedule};
use crate::link::{ClientProgress, FrameToConsumer};
use crate::queue::consumer::QueueConsumer;

impl Schedule {
    /// Makes this the schedule of a partition. Call it before consumers join.
    pub fn set_partition(&mut self, partition: &Partition) {
        self.is_partition = true;
        self.lease_numbers.restrict_to(partition);
    }

    /// Notes that a consumer's connection is on this node.
    pub fn mark_local(&mut self, id: ConsumerId) {
        if let Some(consumer) = self.consumers.get_mut(&id) {
            consumer.is_local = true;
        }
    }

    /// Gives a consumer no messages until it pulls them.
    pub fn pause(&mut self, id: ConsumerId) {
        if let Some(consumer) = self.consumers.get_mut(&id) {
            consumer.credit = Some(0);
        }
    }

    /// Lets a paused consumer have up to `count` messages until [`Schedule::finish_pulls`].
    pub fn pull(&mut self, id: ConsumerId, count: u16, now: Monotonic) {
        let Some(consumer) = self.consumers.get_mut(&id) else {
            return;
        };
        consumer.credit = Some(count.into());
        self.pulling.push((id, count.into()));
        // A pull offers all free room, so other partitions have filled the rest.
        let free = consumer.free_slots(self.settings.max_inflight.get().into());
        let others = free.saturating_sub(count.into());
        let estimate = consumer.pace.time_for(others);
        let time = estimate.unwrap_or(MAX_PAUSE * others as u32);
        // The estimate can be far too high. If the client is still busy afterwards, it returns the next message and pulls again.
        consumer.other_work_until = now + time.min(MAX_PAUSE);
    }

    pub fn note_progress(&mut self, id: ConsumerId, progress: ClientProgress) {
        if let Some(consumer) = self.consumers.get_mut(&id) {
            consumer.note_progress(progress);
        }
    }

    /// Returns the responses to all pulls. A consumer stays paused if the partition is likely to have messages for its next pull.
    pub fn finish_pulls(&mut self, now: Monotonic) -> Vec<(ConsumerId, FrameToConsumer)> {
        let has_preferred = !self.pulling.is_empty() && self.has_preferred_consumer(now);
        let has_blocked = self.jobs.blocked_count() > 0;
        let finish = |(id, count): (ConsumerId, usize)| {
            let consumer = self.consumers.get_mut(&id)?;
            let has_got_any = consumer.credit.is_some_and(|credit| credit < count);
            // Blocked messages become ready after the client's answers, when other partitions have taken the free room. If
            // they were pushed then, they would only come back. An empty pull ends the pause, or pulls would never stop.
            let has_more = consumer.credit == Some(0) || has_got_any && has_blocked;
            consumer.credit = has_more.then_some(0);
            let has_nearer_consumer = has_preferred && !consumer.is_local;
            Some((
                id,
                FrameToConsumer::Pulled {
                    has_more,
                    has_nearer_consumer,
                },
            ))
        };
        self.pulling.drain(..).filter_map(finish).collect()
    }

    /// Leases messages to the consumers on this node as long as they keep up, after one for each consumer that would
    /// otherwise starve.
    pub(super) fn serve_preferred_consumers(&mut self, turns: &[ConsumerId], now: Monotonic) {
        if self.has_preferred_consumer(now) {
            self.serve_in_turn(turns, now, |consumer| {
                consumer.pace.has_waited_too_long(now)
            });
            self.serve_in_turn(turns, now, |consumer| consumer.is_preferred(now));
        }
    }

    fn has_preferred_consumer(&self, now: Monotonic) -> bool {
        self.consumers
            .values()
            .any(|consumer| consumer.is_preferred(now))
    }

    fn serve_in_turn(
        &mut self,
        turns: &[ConsumerId],
        now: Monotonic,
        is_selected: impl Fn(&QueueConsumer) -> bool,
    ) {
        let max_inflight = self.settings.max_inflight.get().into();
        let is_due =
            |consumer: &QueueConsumer| consumer.room(max_inflight) > 0 && is_selected(consumer);
        let mut turns = turns.to_vec();
        while !turns.is_empty() {
            turns.retain(|&id| {
                self.consumers.get(&id).is_some_and(is_due)
                    && self.try_lease_next_message(id, now) == LeaseAttempt::Leased
            });
        }
    }
}
