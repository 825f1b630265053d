//! Ends of leases: acknowledgements, timeouts and departures of consumers, and the retries and dead letters that follow.

use std::time::Duration;

use dunlin_time::Monotonic;

use super::{Cause, ConsumerId, Departure, FinalFailure, Retry, Schedule};
use crate::link::Outcome;
use crate::queue::consumer::{Lease, Stage};
use crate::queue::jobs::JobId;

/// Maximum number of consumers that are remembered as unable to receive one message, because of access rules or packet
/// size. Beyond this limit, the oldest entry is forgotten, and its consumer is offered the message again.
const MAX_UNREADABLE_ENTRIES: usize = 1024;

/// Number of times that consumers may disconnect cleanly without acknowledging a message, before this counts as a
/// failed delivery. Without a limit, a message on which every consumer shuts down cleanly would never become a dead
/// letter.
const MAX_DISCONNECTS_WITHOUT_PUBACK: u32 = 20;

impl Schedule {
    /// Applies the answer of a consumer about one message.
    pub fn settle(&mut self, id: ConsumerId, number: u64, outcome: Outcome, now: Monotonic) {
        let Some(consumer) = self.consumers.get_mut(&id) else {
            return;
        };
        if outcome == Outcome::Lost {
            // The connection is broken, so only mark the delivery. `Schedule::leave` is called next, and fails all
            // marked deliveries of the consumer together.
            consumer.mark_lost(number);
            return;
        }
        let Some(lease) = consumer.remove(number) else {
            return;
        };
        if outcome.is_from_client() {
            consumer.note_answer(&lease, now);
        }
        let cause = match outcome {
            Outcome::Rejected(reason) if !lease.is_overdue => Some(Cause::Rejected(reason)),
            Outcome::Discarded(reason) if !lease.is_overdue || !self.jobs.is_leased(lease.job) => {
                Some(Cause::Discarded(reason))
            }
            _ => None,
        };
        if let Some(cause) = cause {
            let client_id = consumer.client.client_id.clone();
            self.fail(lease.job, cause, Stage::Current, &client_id, now);
        } else if outcome == Outcome::Accepted {
            self.finish(&lease);
        } else if !lease.is_overdue {
            let access = consumer.access;
            self.requeue_unsent(lease.job, outcome, id, access);
        }
        self.release_held_key(&lease);
        if outcome.is_from_client() {
            self.restart_ack_timeouts(id, number, now);
        }
    }

    /// Restarts the `ack_timeout` of a consumer's deliveries whose sequence number is `first_lease_number` or higher.
    /// They may have been waiting behind an older message that the client has just acknowledged.
    pub fn restart_ack_timeouts(
        &mut self,
        id: ConsumerId,
        first_lease_number: u64,
        now: Monotonic,
    ) {
        let jobs = &mut self.jobs;
        if let Some(consumer) = self.consumers.get_mut(&id) {
            consumer.restart_ack_timeouts(first_lease_number, now, |job| {
                if jobs.is_leased(job) {
                    return false;
                }
                jobs.lease(job).is_some()
            });
        }
    }

    /// Removes a consumer, and returns its messages to the queue.
    pub fn leave(&mut self, id: ConsumerId, departure: Departure, now: Monotonic) {
        let Some(consumer) = self.consumers.remove(&id) else {
            return;
        };
        for lease in consumer.leases() {
            self.lease_numbers.prevent_packet_id_reuse(lease.number);
        }
        let client_id = &consumer.client.client_id;
        for lease in consumer.running_leases() {
            let stage = consumer.stage(lease);
            let is_first = stage == Stage::Current && !consumer.has_sent_any_puback();
            if lease.is_lost || departure == Departure::LinkLost {
                self.fail(lease.job, Cause::ConnectionLost, stage, client_id, now);
            } else if departure == Departure::Left && is_first {
                let is_within_limit = self.try_count_disconnect_without_puback(lease.job);
                if is_within_limit {
                    self.jobs.make_ready(lease.job);
                } else {
                    self.fail(lease.job, Cause::Disconnected, stage, client_id, now);
                }
            } else {
                self.jobs.make_ready(lease.job);
            }
            self.release_held_key(lease);
        }
        self.reset_consumer_cursors();
    }

    /// Ends the leases and pauses whose time is over.
    pub fn tick(&mut self, now: Monotonic) {
        let mut late = Vec::new();
        let mut stuck = Vec::new();
        for (id, consumer) in &mut self.consumers {
            for lease in consumer.time_out(now, self.settings.ack_timeout) {
                late.push((
                    lease,
                    consumer.stage(&lease),
                    consumer.client.client_id.clone(),
                ));
            }
            if consumer.is_stuck(now, &self.settings) {
                stuck.push(*id);
            }
        }
        for (lease, stage, client_id) in &late {
            self.fail(lease.job, Cause::Timeout, *stage, client_id, now);
            self.release_held_key(lease);
        }
        if !late.is_empty() {
            self.reset_consumer_cursors();
        }
        for id in stuck {
            self.leave(id, Departure::EndedByNode, now);
            self.effects.evicted.push(id);
        }
        self.fail_oversized(now);
        self.jobs.resume(now);
    }

    /// Returns the pause after a number of failures. A message without failures waits as long as after the first.
    pub(super) fn retry_delay(&self, failures: u32) -> Duration {
        let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
        let limit = self.settings.max_retry_delay.max(self.settings.retry_delay);
        self.settings.retry_delay.saturating_mul(factor).min(limit)
    }

    /// Removes an acknowledged message, even if it was leased again meanwhile.
    fn finish(&mut self, lease: &Lease) {
        let Some(job) = self.jobs.remove(lease.job) else {
            return;
        };
        // If this PUBACK came after the timeout, a consumer may already be processing a retry of the message. Keep the
        // message's ordering key locked until that retry ends, so that the key's next message can't overtake it.
        if lease.is_overdue
            && let Some(key) = job.key
            && let Some(retry) = self
                .consumers
                .values_mut()
                .find_map(|consumer| consumer.running_lease_of(lease.job))
        {
            retry.held_key = Some(key);
            self.jobs.keep_ordering_key_locked(key);
        }
        self.totals.acknowledged += 1;
        self.effects.finished.push(job);
    }

    fn release_held_key(&mut self, lease: &Lease) {
        if let Some(key) = lease.held_key {
            self.jobs.release(key);
        }
    }

    /// Makes a message available for delivery again, because the consumer's connection didn't send it. If access rules
    /// or the packet size prevented the sending, the message is no longer offered to the consumer with the permission
    /// ID `access`.
    fn requeue_unsent(&mut self, id: JobId, outcome: Outcome, consumer: ConsumerId, access: u64) {
        debug_assert!(!outcome.is_from_client());
        if outcome != Outcome::Returned
            && let Some(job) = self.jobs.get_mut(id)
        {
            if job.unreadable.len() == MAX_UNREADABLE_ENTRIES {
                job.unreadable.remove(0);
            }
            job.unreadable.push(access);
        }
        if outcome == Outcome::TooLarge {
            self.oversized.insert(id, consumer);
        }
        self.unsent_deliveries += 1;
        self.jobs.make_ready(id);
    }

    /// Increments the `returns` of a message. Returns `false` if they have already reached
    /// `MAX_DISCONNECTS_WITHOUT_PUBACK`.
    fn try_count_disconnect_without_puback(&mut self, id: JobId) -> bool {
        let Some(job) = self
            .jobs
            .get_mut(id)
            .filter(|job| job.history.returns < MAX_DISCONNECTS_WITHOUT_PUBACK)
        else {
            return false;
        };
        job.history.returns += 1;
        true
    }

    /// Fails the messages that are too large for a consumer, and that no other consumer can take.
    fn fail_oversized(&mut self, now: Monotonic) {
        for (id, refused_by) in std::mem::take(&mut self.oversized) {
            let Some(job) = self.jobs.get_mut(id) else {
                continue;
            };
            let mut consumers = self
                .consumers
                .values()
                .filter(|consumer| !consumer.is_stopped);
            if !job.is_ready() || consumers.any(|consumer| consumer.can_take(job)) {
                self.oversized.insert(id, refused_by);
                continue;
            }
            // Forget which consumers couldn't receive the message, so that the retry is offered to all of them again.
            job.unreadable.clear();
            if let Some(consumer) = self.consumers.get(&refused_by) {
                let client_id = consumer.client.client_id.clone();
                self.fail(id, Cause::TooLarge, Stage::Current, &client_id, now);
            } else {
                self.jobs.make_ready(id);
            }
        }
    }

    /// Retries a message later, or makes it a dead letter. A failure doesn't count for a message that was only prefetched,
    /// so such a message is always retried.
    fn fail(&mut self, id: JobId, cause: Cause, stage: Stage, client_id: &str, now: Monotonic) {
        let Some(job) = self.jobs.get_mut(id) else {
            return;
        };
        let is_blamed = stage != Stage::Prefetched;
        if is_blamed {
            job.history.failures = job.history.failures.saturating_add(1);
        } else {
            job.history.interruptions = job.history.interruptions.saturating_add(1);
        }
        let failures = job.history.failures;
        let delivery = job.attempts();
        let consumer = client_id.to_owned();
        let is_last =
            failures >= self.settings.max_deliveries.get() || matches!(cause, Cause::Discarded(_));
        if is_blamed && is_last {
            if let Some(job) = self.jobs.remove(id) {
                self.effects.dead.push(FinalFailure {
                    job,
                    cause,
                    consumer,
                });
            }
            return;
        }
        self.effects.failed.push(Retry {
            message: job.message.clone(),
            delivery,
            failures: is_blamed.then_some(failures),
            cause,
            consumer,
        });
        self.totals.retried += 1;
        // If a client processes messages in parallel, any of them may have made it crash or hang.
        let is_blame_uncertain =
            cause == Cause::ConnectionLost || cause == Cause::Timeout && stage != Stage::Skipped;
        let needs_isolation = is_blame_uncertain && self.may_be_poison(delivery);
        self.jobs.pause(id, now + self.retry_delay(failures));
        if let Some(job) = self.jobs.get_mut(id) {
            job.history.needs_isolation = needs_isolation;
        }
    }
}
