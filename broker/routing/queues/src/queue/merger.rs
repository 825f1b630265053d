//! Makes the partitions of a queue look like one queue to a consumer. Uses no clock or channel.
//!
//! `max_inflight` applies to all partitions together. While the client has room, they send their messages as they arrive. A
//! partition whose messages don't fit gets them back for its other consumers, and is paused. The paused partitions then
//! fill the free room in turn.
//!
//! Only the merger knows in which order the client has got its messages. So it tells the partitions which timeouts restart,
//! and which message is to blame for a failure.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use dunlin_time::Monotonic;

use super::consumer::{QueueConsumer, Stage};
use crate::definition::QueueSettings;
use crate::link::{Answer, ClientProgress, Consumer, FrameToConsumer, Item, Outcome};

/// Time for which room is reserved for a pull, so that a node that hangs doesn't block the other partitions.
const PULL_TIMEOUT: Duration = Duration::from_secs(1);

/// Interval at which a busy client that waits for a suspect message checks whether another client has taken it.
const ISOLATION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Longest interval between two reports of the client's progress.
const MAX_REPORT_INTERVAL: Duration = Duration::from_millis(250);

/// One in this number of pulls goes to the partition that has waited longest, even if it has a nearer consumer.
const PULLS_PER_FAIR_TURN: u64 = 16;

/// Number of packet IDs.
const PACKET_IDS: u64 = u16::MAX as u64;

pub(crate) struct Merger {
    pub settings: QueueSettings,
    /// Frames that the caller must send to the client's connection, and remove.
    pub frames: Vec<FrameToConsumer>,
    /// Answers that the caller must send to the partitions with these indices, and remove.
    pub answers: Vec<(usize, Answer)>,
    client: QueueConsumer<Origin>,
    partitions: Vec<PartitionLink>,
    /// Partitions with [`Flow::Paused`], in the order of their turns.
    paused: VecDeque<usize>,
    /// Partition with a suspect message, for which the client must become idle.
    isolating: Option<usize>,
    next_isolation_check: Monotonic,
    deliveries: u64,
    pulls: u64,
    /// Lowest delivery whose timeout has restarted since the last report.
    unreported_renewal: Option<u64>,
    next_renewal: Monotonic,
    next_report: Monotonic,
}

/// Delivery as its partition knows it.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Origin {
    partition: usize,
    /// [`PartitionLink::generation`] at the time of the delivery.
    generation: u64,
    number: u64,
}

#[derive(Default)]
struct PartitionLink {
    /// Number of earlier links to the partition. It has forgotten their deliveries.
    generation: u64,
    flow: Flow,
    has_nearer_consumer: bool,
    is_next_suspect: bool,
    reported: ClientProgress,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Flow {
    /// The partition sends messages as they arrive.
    #[default]
    Open,
    Paused,
    /// A pull is unanswered. Room for `reserved` more messages is kept free `until` a time.
    Pulling {
        reserved: usize,
        until: Monotonic,
    },
}

/// Events.
impl Merger {
    pub fn new(client: Consumer, window: u16, partitions: usize, settings: QueueSettings) -> Self {
        Merger {
            settings,
            frames: Vec::new(),
            answers: Vec::new(),
            client: QueueConsumer::new(client, window, 0),
            partitions: (0..partitions).map(|_| PartitionLink::default()).collect(),
            paused: VecDeque::new(),
            isolating: None,
            next_isolation_check: Monotonic::default(),
            deliveries: 0,
            pulls: 0,
            unreported_renewal: None,
            next_renewal: Monotonic::default(),
            next_report: Monotonic::default(),
        }
    }

    /// Handles a frame from a partition.
    pub fn receive(&mut self, partition: usize, frame: FrameToConsumer, now: Monotonic) {
        let link = &mut self.partitions[partition];
        match frame {
            FrameToConsumer::Suspect => link.is_next_suspect = true,
            FrameToConsumer::Messages { items, .. } => self.deliver(partition, items, now),
            FrameToConsumer::Pulled {
                has_more,
                has_nearer_consumer,
            } => {
                link.has_nearer_consumer = has_nearer_consumer;
                if has_more {
                    link.flow = Flow::Paused;
                    self.paused.push_back(partition);
                } else {
                    link.flow = Flow::Open;
                }
            }
            other => self.frames.push(other),
        }
    }

    /// Handles an answer from the client's connection.
    pub fn answer(&mut self, answer: Answer, now: Monotonic) {
        match answer {
            Answer::Settled(outcomes) => return self.settle(outcomes, now),
            Answer::Renew(from) => return self.renew(from, now),
            Answer::Stop => self.client.is_stopped = true,
            Answer::Leave => self.report_progress(),
            _ => {}
        }
        let partitions = 0..self.partitions.len();
        self.answers
            .extend(partitions.map(|partition| (partition, answer.clone())));
    }

    /// Notes that the link to a partition was replaced. Its messages keep their room until they are settled.
    pub fn reconnect(&mut self, partition: usize) {
        let void = self
            .client
            .leases()
            .filter(|lease| lease.job.partition == partition);
        let void = Vec::from_iter(void.map(|lease| lease.number));
        if !void.is_empty() {
            self.frames.push(FrameToConsumer::Withdrawn(void));
        }
        let generation = self.partitions[partition].generation + 1;
        self.partitions[partition] = PartitionLink {
            generation,
            ..PartitionLink::default()
        };
        self.isolating.take_if(|other| *other == partition);
        self.paused.retain(|other| *other != partition);
        self.answers.retain(|(other, _)| *other != partition);
        if self.client.is_stopped {
            self.answers.push((partition, Answer::Stop));
        }
    }

    /// Does what is due. Call it after each group of events, and at the returned time.
    pub fn step(&mut self, now: Monotonic) -> Option<Monotonic> {
        let interval = MAX_REPORT_INTERVAL.min(self.settings.ack_timeout / 16);
        if now >= self.next_renewal
            && let Some(from) = self.unreported_renewal.take()
        {
            self.next_renewal = now + interval;
            self.report_renewal(from);
        }
        if now >= self.next_report {
            self.next_report = now + interval;
            self.report_progress();
            self.client.time_out(now, self.settings.ack_timeout);
            if self.client.is_stuck(now, &self.settings) {
                self.frames.push(FrameToConsumer::Evicted);
            }
        }
        self.pull(now);
        let is_busy = self.client.leases().next().is_some() || self.reserved(now) > 0;
        let renewal = self
            .unreported_renewal
            .map_or(self.next_report, |_| self.next_renewal);
        is_busy.then_some(self.next_report.min(renewal))
    }
}

/// Flow control.
impl Merger {
    fn deliver(&mut self, partition: usize, mut items: Vec<Item>, now: Monotonic) {
        let link = &mut self.partitions[partition];
        let generation = link.generation;
        if let Flow::Pulling { reserved, .. } = &mut link.flow {
            *reserved = reserved.saturating_sub(items.len());
        }
        let is_suspect = std::mem::take(&mut link.is_next_suspect);
        if is_suspect && !self.client.is_idle() {
            self.isolating.get_or_insert(partition);
            self.next_isolation_check = now + ISOLATION_CHECK_INTERVAL;
        }
        let surplus = items.split_off(items.len().min(self.room(now)));
        if !surplus.is_empty() {
            self.give_back(partition, &surplus);
        }
        for item in &mut items {
            let origin = Origin {
                partition,
                generation,
                number: item.number,
            };
            // The numbers must ascend, and keep the packet ID that the partition has chosen.
            self.deliveries += 1;
            item.number = self.deliveries * PACKET_IDS + item.number % PACKET_IDS;
            self.client
                .add_lease(item.number, origin, item.deliveries > 1, now);
        }
        if !items.is_empty() {
            self.frames
                .push(FrameToConsumer::Messages { items, next: 0 });
        }
    }

    fn give_back(&mut self, partition: usize, items: &[Item]) {
        // The pause comes first, or the partition would send the messages again.
        if self.partitions[partition].flow == Flow::Open {
            self.partitions[partition].flow = Flow::Paused;
            self.paused.push_back(partition);
            self.answers.push((partition, Answer::Pause));
        }
        let outcomes = items.iter().map(|item| (item.number, Outcome::Returned));
        self.answers
            .push((partition, Answer::Settled(outcomes.collect())));
    }

    /// Offers all free room to the paused partition whose turn it is.
    fn pull(&mut self, now: Monotonic) {
        // If the suspect message is still there, the partition answers the pull with it, and the isolation continues.
        let may_check = now >= self.next_isolation_check && self.unreserved_room(now) > 0;
        let isolated = self
            .isolating
            .take_if(|_| self.client.is_idle() || may_check);
        let room = self.room(now);
        if room == 0 {
            return;
        }
        let is_due = |&partition: &usize| match isolated {
            Some(isolated) => partition == isolated,
            None => {
                self.pulls.is_multiple_of(PULLS_PER_FAIR_TURN)
                    || !self.partitions[partition].has_nearer_consumer
            }
        };
        let turn = self.paused.iter().position(is_due).unwrap_or(0);
        let Some(partition) = self.paused.remove(turn) else {
            return;
        };
        self.pulls += 1;
        self.partitions[partition].flow = Flow::Pulling {
            reserved: room,
            until: now + PULL_TIMEOUT,
        };
        self.answers.push((partition, Answer::Pull(room as u16)));
    }

    fn room(&self, now: Monotonic) -> usize {
        if self.isolating.is_some() {
            return 0;
        }
        self.unreserved_room(now)
    }

    fn unreserved_room(&self, now: Monotonic) -> usize {
        let free = self.client.room(self.settings.max_inflight.get().into());
        free.saturating_sub(self.reserved(now))
    }

    fn reserved(&self, now: Monotonic) -> usize {
        let each = self.partitions.iter().map(|link| match link.flow {
            Flow::Pulling { reserved, until } if now < until => reserved,
            _ => 0,
        });
        each.sum()
    }
}

/// Reports to the partitions.
impl Merger {
    fn settle(&mut self, outcomes: Vec<(u64, Outcome)>, now: Monotonic) {
        let mut by_partition = BTreeMap::<_, Vec<_>>::new();
        for (number, outcome) in outcomes {
            let lease = if outcome == Outcome::Lost {
                // The lease stays, because the last report must still tell whether it is to blame.
                self.client.mark_lost(number)
            } else {
                self.client.remove(number)
            };
            let Some(lease) = lease else {
                continue;
            };
            if outcome.is_from_client() {
                self.client.note_answer(&lease, now);
                self.renew(number, now);
            }
            if self.is_known_to_partition(lease.job) {
                by_partition
                    .entry(lease.job.partition)
                    .or_default()
                    .push((lease.job.number, outcome));
            }
        }
        for (partition, outcomes) in by_partition {
            self.answers.push((partition, Answer::Settled(outcomes)));
        }
    }

    fn renew(&mut self, from: u64, now: Monotonic) {
        self.client.restart_ack_timeouts(from, now, |_| true);
        self.unreported_renewal = Some(from.min(self.unreported_renewal.unwrap_or(from)));
    }

    fn report_renewal(&mut self, from: u64) {
        let mut firsts = BTreeMap::new();
        for lease in self.client.leases() {
            if lease.number >= from && self.is_known_to_partition(lease.job) {
                firsts
                    .entry(lease.job.partition)
                    .or_insert(Answer::Renew(lease.job.number));
            }
        }
        self.answers.extend(firsts);
    }

    fn report_progress(&mut self) {
        let initial = ClientProgress {
            skipped_below: self.client.has_sent_any_puback().into(),
            current: 0,
        };
        let mut all = BTreeMap::new();
        for lease in self
            .client
            .leases()
            .filter(|lease| self.is_known_to_partition(lease.job))
        {
            let progress = all.entry(lease.job.partition).or_insert(initial);
            match self.client.stage(lease) {
                Stage::Skipped => progress.skipped_below = lease.job.number + 1,
                Stage::Current => progress.current = lease.job.number,
                Stage::Prefetched => {}
            }
        }
        for (partition, progress) in all {
            if self.partitions[partition].reported != progress {
                self.partitions[partition].reported = progress;
                self.answers.push((partition, Answer::Reached(progress)));
            }
        }
    }

    fn is_known_to_partition(&self, origin: Origin) -> bool {
        self.partitions[origin.partition].generation == origin.generation
    }
}
