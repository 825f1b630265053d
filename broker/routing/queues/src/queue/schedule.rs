//! Decides which consumer gets which message of a queue, and what follows a failure. Uses no clock, store or channel.

pub(super) mod draining;
mod frames;
mod outcomes;
mod partition;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use dunlin_session::{Message, Provenance};
use dunlin_time::Monotonic;

use super::consumer::QueueConsumer;
use super::jobs::{History, JOB_BYTES, Job, JobId, Jobs};
use super::lease_numbers::LeaseNumbers;
use crate::definition::QueueSettings;
use crate::link::{ClientProgress, Consumer, Item};
use crate::management::{ConsumerStatus, Totals};

/// Number of messages on disk whose earlier deliveries are remembered. The counts of older ones start again.
const MAX_UNLOADED: usize = 4096;

pub(super) type ConsumerId = u64;

/// Progress of the preparation for a move.
#[derive(Clone, Copy)]
struct Draining {
    began_at: Monotonic,
    /// Time since which no consumer gets a message.
    stopped_at: Option<Monotonic>,
}

pub(super) struct Schedule {
    pub settings: QueueSettings,
    pub jobs: Jobs,
    pub totals: Totals,
    /// Deliveries in `totals` that never reached their consumer. The next ones take their place, because Prometheus
    /// takes a counter that decreases for one that has restarted.
    pub unsent_deliveries: u64,
    /// Results that the caller must carry out and remove.
    pub effects: PendingQueueActions,
    /// Consumers for which the last [`Schedule::assign`] had no more messages.
    pub requesting: Vec<ConsumerId>,
    consumers: BTreeMap<ConsumerId, QueueConsumer>,
    /// Consumer that has got the last message.
    last_served: ConsumerId,
    /// Last number that was assigned as a consumer ID or as a value of `QueueConsumer::access`.
    last_number: u64,
    lease_numbers: LeaseNumbers,
    is_partition: bool,
    draining: Option<Draining>,
    /// Consumers of a partition that wait for the end of their pull, with the number of messages that they have asked for.
    pulling: Vec<(ConsumerId, usize)>,
    /// Messages that exceeded a Maximum Packet Size, each with the last consumer that reported this. Bounded by `jobs`.
    oversized: BTreeMap<JobId, ConsumerId>,
    /// Earlier deliveries of the messages that have returned to the disk, by [`lasting_id`]. The caller empties it with the
    /// backlog, from which messages can also be dropped.
    pub unloaded: BTreeMap<(u64, u64), History>,
}

#[derive(Default)]
pub(super) struct PendingQueueActions {
    /// Messages to remove from the store. Once the removal is durable, the caller unlocks their ordering keys, so that
    /// the next message with each key can be delivered.
    pub finished: Vec<Job>,
    /// Messages that will be tried again.
    pub failed: Vec<Retry>,
    /// Messages to move to the dead-letter list. Once the move is durable, the caller unlocks their ordering keys, so
    /// that the next message with each key can be delivered.
    pub dead: Vec<FinalFailure>,
    pub leased: BTreeMap<ConsumerId, Vec<Item>>,
    /// Consumers of a partition whose first message in `leased` may make them crash or hang.
    pub with_suspect: BTreeSet<ConsumerId>,
    /// Consumers that were removed because they are stuck.
    pub evicted: Vec<ConsumerId>,
}

/// Failure after which a message is tried again.
pub(super) struct Retry {
    pub message: Message,
    /// Number of the failed delivery, starting at 1.
    pub delivery: u32,
    /// New number of failures, or `None` if this failure doesn't count because the message was only prefetched.
    pub failures: Option<u32>,
    pub cause: Cause,
    pub consumer: String,
}

/// Failure that makes a message a dead letter.
pub(super) struct FinalFailure {
    pub job: Job,
    pub cause: Cause,
    pub consumer: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Cause {
    #[error("connection lost")]
    ConnectionLost,
    #[error("workers keep disconnecting without a PUBACK")]
    Disconnected,
    #[error("larger than the Maximum Packet Size of the workers")]
    TooLarge,
    #[error("ack_timeout")]
    Timeout,
    #[error("rejected with 0x{0:02X}")]
    Rejected(u8),
    #[error("rejected with 0x{0:02X} in a shared subscription")]
    Discarded(u8),
}

/// Way in which a consumer leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Departure {
    /// The consumer has ended its link, after it has reported any lost messages.
    Left,
    /// The link has broken, so all messages count as lost.
    LinkLost,
    /// The broker has removed the consumer, because this node is stopping or may no longer serve clients, or because
    /// the consumer was stuck.
    EndedByNode,
}

/// Result of an attempt to lease a message to a consumer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LeaseAttempt {
    Leased,
    NothingSuits,
    /// The consumer must settle messages first.
    Busy,
}

/// Methods that add and manage consumers.
impl Schedule {
    /// Creates an empty schedule. `seed` chooses the first packet ID.
    pub fn new(settings: QueueSettings, seed: u16) -> Self {
        Schedule {
            settings,
            jobs: Jobs::default(),
            totals: Totals::default(),
            unsent_deliveries: 0,
            effects: PendingQueueActions::default(),
            requesting: Vec::new(),
            consumers: BTreeMap::new(),
            last_served: 0,
            last_number: 0,
            lease_numbers: LeaseNumbers::starting_after(seed),
            oversized: BTreeMap::new(),
            unloaded: BTreeMap::new(),
            is_partition: false,
            draining: None,
            pulling: Vec::new(),
        }
    }

    pub fn join(&mut self, client: Consumer, window: u16) -> ConsumerId {
        let id = self.next_unique_id();
        self.lease_numbers.skip_packet_ids_possibly_in_use();
        let mut consumer = QueueConsumer::new(client, window, id);
        if self.is_partition {
            consumer.note_progress(ClientProgress::default());
        }
        self.consumers.insert(id, consumer);
        id
    }

    /// Gives a consumer no more messages.
    pub fn stop(&mut self, id: ConsumerId) {
        if let Some(consumer) = self.consumers.get_mut(&id) {
            consumer.is_stopped = true;
        }
        self.reset_consumer_cursors();
    }

    /// Forgets which messages a consumer could not read.
    pub fn offer_denied_messages_again(&mut self, id: ConsumerId) {
        let access = self.next_unique_id();
        if let Some(consumer) = self.consumers.get_mut(&id) {
            consumer.access = access;
            consumer.cursor = 0;
        }
    }

    pub fn describe_consumers(&self) -> Vec<ConsumerStatus> {
        self.consumers
            .values()
            .map(QueueConsumer::describe)
            .collect()
    }

    /// Restarts each consumer's search for ready messages, so that it reconsiders those that it has left to other
    /// consumers.
    fn reset_consumer_cursors(&mut self) {
        for consumer in self.consumers.values_mut() {
            consumer.cursor = 0;
        }
    }

    fn next_unique_id(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

/// Methods that add, assign and drop messages.
impl Schedule {
    /// Adds the next message of the queue, which has failed this number of times before.
    pub fn add(&mut self, message: Message, failures: u32) {
        let key = self
            .settings
            .key
            .as_ref()
            .and_then(|key| key.hash_of(&message));
        let mut unloaded = None;
        if !self.unloaded.is_empty() {
            unloaded = lasting_id(&message).and_then(|id| self.unloaded.remove(&id));
        }
        let history = unloaded.unwrap_or_else(|| History {
            failures,
            needs_isolation: failures > 0 && self.may_be_poison(failures),
            ..History::default()
        });
        self.jobs.add(message, key, history);
    }

    /// Leases ready messages to the consumers in turn. Returns how many more messages the consumers could take.
    pub fn assign(&mut self, now: Monotonic) -> usize {
        let max_inflight = self.settings.max_inflight.get().into();
        let later = self.consumers.range(self.last_served + 1..);
        let earlier = self.consumers.range(..=self.last_served);
        let mut turns = Vec::from_iter(later.chain(earlier).map(|(id, _)| *id));
        if self.is_partition {
            self.serve_preferred_consumers(&turns, now);
        }
        let mut requested = 0;
        self.requesting.clear();
        while !turns.is_empty() {
            turns.retain(|&id| {
                let room = self
                    .consumers
                    .get(&id)
                    .map_or(0, |consumer| consumer.room(max_inflight));
                if room == 0 {
                    return false;
                }
                let attempt = self.try_lease_next_message(id, now);
                if attempt == LeaseAttempt::NothingSuits && self.needs_new_messages(id, now) {
                    requested += room;
                    self.requesting.push(id);
                }
                attempt == LeaseAttempt::Leased
            });
        }
        requested
    }

    /// Drops the selected messages unless a consumer has them, and returns their number.
    pub fn drop_waiting(&mut self, is_dropped: impl Fn(&Message) -> bool) -> u64 {
        let ids = self.jobs.unleased_ids(is_dropped);
        self.drop_jobs(&ids)
    }

    /// Drops the selected messages, also those that consumers have, and returns their number.
    pub fn drop_matching_even_if_in_flight(
        &mut self,
        is_dropped: impl Fn(&Message) -> bool,
    ) -> u64 {
        let selected = self
            .jobs
            .sorted_by_age()
            .into_iter()
            .filter(|(_, job)| is_dropped(&job.message));
        let ids = Vec::from_iter(selected.map(|(id, _)| id));
        self.drop_jobs(&ids)
    }

    fn drop_jobs(&mut self, ids: &[JobId]) -> u64 {
        for &id in ids {
            if let Some(job) = self.jobs.remove(id) {
                self.effects.finished.push(job);
            }
        }
        ids.len() as u64
    }

    /// Drops the oldest messages that no consumer has, until they free `bytes_to_free`. Returns their number.
    pub fn drop_oldest_messages(&mut self, bytes_to_free: usize, keeps_newest: bool) -> usize {
        let mut bytes = bytes_to_free;
        if bytes == 0 {
            return 0;
        }
        let mut ids = self.jobs.unleased_ids(|_| true);
        if keeps_newest {
            ids.pop();
        }
        let mut dropped = 0;
        for id in ids {
            if bytes == 0 {
                break;
            }
            let Some(job) = self.jobs.remove(id) else {
                break;
            };
            bytes = bytes.saturating_sub(job.message.memory_bytes());
            self.effects.finished.push(job);
            dropped += 1;
        }
        dropped
    }

    /// Removes the newest messages, and returns them oldest first. A message stays if a consumer may still answer it or its
    /// retry delay hasn't ended, and so do all older messages with its ordering key. Frees up to about `wanted.end()`
    /// bytes, and removes nothing if less than `wanted.start()` bytes would be freed.
    pub fn remove_newest_waiting(&mut self, wanted: RangeInclusive<usize>) -> Vec<Message> {
        let mut bytes = *wanted.end();
        let mut kept_keys = BTreeSet::new();
        let mut ids = Vec::new();
        let leases = self.consumers.values().flat_map(QueueConsumer::leases);
        let unanswered = BTreeSet::from_iter(leases.map(|lease| lease.job));
        for (id, job) in self.jobs.sorted_by_age().into_iter().rev() {
            let precedes_kept = job.key.is_some_and(|key| kept_keys.contains(&key));
            if bytes == 0 || precedes_kept || job.is_paused() || unanswered.contains(&id) {
                kept_keys.extend(job.key);
            } else {
                bytes = bytes.saturating_sub(job.message.memory_bytes() + JOB_BYTES);
                ids.push(id);
            }
        }
        if wanted.end() - bytes < *wanted.start() {
            return Vec::new();
        }
        let mut messages = Vec::new();
        for id in ids {
            let Some(job) = self.jobs.remove(id) else {
                continue;
            };
            if let Some(key) = job.key {
                self.jobs.release(key);
            }
            if let Some(id) = lasting_id(&job.message).filter(|_| job.attempts() > 0) {
                self.unloaded.insert(id, job.history);
                if self.unloaded.len() > MAX_UNLOADED {
                    self.unloaded.pop_first();
                }
            }
            messages.push(job.message);
        }
        messages.reverse();
        messages
    }

    /// Tries to lease one message to a consumer that has room.
    fn try_lease_next_message(&mut self, id: ConsumerId, now: Monotonic) -> LeaseAttempt {
        let Some(consumer) = self.consumers.get(&id) else {
            return LeaseAttempt::NothingSuits;
        };
        if self.is_draining(consumer, now) {
            return LeaseAttempt::Busy;
        }
        let competes = consumer.may_compete_for_messages(now, self.settings.ack_timeout);
        let takes_retries = consumer.accepts_retries();
        let suits = |(_, _, job): &(u64, JobId, &Job)| {
            let is_for_other = || {
                self.consumers
                    .values()
                    .any(|other| other.is_responsive() && other.can_take(job))
            };
            consumer.can_take(job)
                && (takes_retries || job.attempts() == 0)
                && (competes || !is_for_other())
        };
        let (job, cursor) = match self.jobs.ready_jobs(true, 0).find(suits) {
            Some((_, job, _)) if consumer.is_idle() => (Some(job), consumer.cursor),
            // A message that is suspected of crashing consumers is waiting, and may only go to an idle consumer. Give
            // this consumer nothing until it has acknowledged its current messages, or it would never become idle.
            Some(_) if consumer.is_responsive() => return LeaseAttempt::Busy,
            _ => match self.jobs.ready_jobs(false, consumer.cursor).find(suits) {
                Some((turn, job, _)) => (Some(job), turn),
                None => (None, self.jobs.next_ready_sequence_number()),
            },
        };
        let Some(consumer) = self.consumers.get_mut(&id) else {
            return LeaseAttempt::NothingSuits;
        };
        consumer.cursor = cursor;
        let Some(job) = job else {
            return LeaseAttempt::NothingSuits;
        };
        let Some(leased) = self.jobs.lease(job) else {
            return LeaseAttempt::NothingSuits;
        };
        let number = self.lease_numbers.assign();
        consumer.add_lease(number, job, leased.attempts() > 0, now);
        if self.is_partition && leased.history.needs_isolation {
            self.effects.with_suspect.insert(id);
        }
        self.effects.leased.entry(id).or_default().push(Item {
            message: leased.message.clone(),
            number,
            deliveries: leased.attempts().saturating_add(1),
            is_expired: false,
        });
        if self.unsent_deliveries > 0 {
            self.unsent_deliveries -= 1;
        } else {
            self.totals.delivered += 1;
        }
        self.last_served = id;
        LeaseAttempt::Leased
    }

    /// Returns whether further messages should be loaded from disk for a consumer. Returns `false` if the consumer has
    /// exceeded `ack_timeout`, and the messages would go to a responsive consumer that has the same topic filter or no
    /// topic filter.
    fn needs_new_messages(&self, id: ConsumerId, now: Monotonic) -> bool {
        let Some(consumer) = self.consumers.get(&id) else {
            return false;
        };
        let covers = |other: &QueueConsumer| {
            let Consumer { filter, tenant, .. } = &other.client;
            let is_alike = *filter == consumer.client.filter && *tenant == consumer.client.tenant;
            other.is_responsive() && (filter.is_none() || is_alike)
        };
        consumer.may_compete_for_messages(now, self.settings.ack_timeout)
            || !self.consumers.values().any(covers)
    }

    /// Returns whether a message has failed repeatedly, or could become a dead letter with its next failure.
    fn may_be_poison(&self, attempts: u32) -> bool {
        attempts >= 2 || attempts + 1 >= self.settings.max_deliveries.get()
    }
}

/// Returns an ID that a message keeps in the backlog, unlike its ID in the store. Messages of release 0.2.0 have none.
fn lasting_id(message: &Message) -> Option<(u64, u64)> {
    let provenance = Provenance::decode(message.provenance())?;
    Some((provenance.accepted_ms, provenance.serial))
}
