//! One exchange of Produce requests and responses with all leaders.

use std::{collections::BTreeMap, mem};

use dunlin_sdk::{connector::Outcome, log, metrics};

use super::{
    sequences::Sequences,
    unknown::RefusedDestinations,
    work::{BatchState, EncodedBatch, Partition, Queue, Record, now_ms},
};
use crate::{
    cluster::Cluster,
    config::{Config, Timestamp},
    protocol::{
        api::PRODUCE,
        code::Code,
        metadata::Address,
        produce::{self, ProduceResult},
        records::{self, Sequence},
    },
};

/// Maximum uncompressed size of a request with several records. Kafka accepts record batches of about 1 MB by default,
/// and Event Hubs requests of that size.
const REQUEST_BYTES: usize = 950_000;

/// Upper bound for the bytes that a Produce request needs for each record, in addition to its key, value and headers.
const RECORD_OVERHEAD: usize = 24;
/// Upper bound for the bytes that a Produce request needs for each record batch, in addition to its records and the
/// name of its topic.
const BATCH_OVERHEAD: usize = 128;

/// State of one round of Produce requests, with at most one request to each partition leader.
pub struct ProduceRequestRound<'a> {
    pub config: &'a Config,
    pub cluster: &'a mut Cluster,
    pub sequences: &'a mut Sequences,
    pub unknown: &'a mut RefusedDestinations,
    pub work: &'a mut BatchState,
    /// First error of the round that requires a retry.
    pub error: Option<String>,
}

impl ProduceRequestRound<'_> {
    /// Runs the round. Returns an error if records are left that need a retry.
    pub fn run(mut self) -> Result<(), String> {
        let topics = self.work.topics().into_iter();
        let loaded = self.cluster.load(topics, self.config.create_topics);
        loaded.inspect_err(|_| self.unknown.reset())?;
        self.assign();
        let mut requests = self.prepare()?;
        requests.retain(|address, partitions| {
            let sent = self.send(address, partitions);
            sent.map_err(|error| self.broker_failed(address, error))
                .is_ok()
        });
        for (address, partitions) in requests {
            if let Err(error) = self.receive(&address, &partitions) {
                self.broker_failed(&address, error);
            }
        }
        self.error.map_or(Ok(()), Err)
    }

    /// Assigns records to partitions. A record keeps its partition if the topic gets more partitions, because Kafka may
    /// have written it already.
    fn assign(&mut self) {
        for (topic, records) in mem::take(&mut self.work.unassigned) {
            match self.cluster.leaders(&topic) {
                Ok(leaders) => self.work.assign(&topic, records, leaders.len()),
                Err(code) => {
                    let reason = format!("topic {topic}: {code}");
                    if self
                        .unknown
                        .should_reject_messages(self.config, &topic, None, code)
                    {
                        self.work.reject(records, &reason);
                    } else {
                        self.error.get_or_insert(reason);
                        self.work.unassigned.insert(topic, records);
                    }
                }
            }
        }
    }

    /// Encodes record batches, and returns the partitions for the request to each leader.
    fn prepare(&mut self) -> Result<BTreeMap<Address, Vec<Partition>>, String> {
        let mut requests = BTreeMap::<Address, (usize, Vec<Partition>)>::new();
        for partition in Vec::from_iter(self.work.queues.keys().cloned()) {
            let address = match self.cluster.leader(&partition.0, partition.1) {
                Ok((address, _)) => address.clone(),
                Err(code) => {
                    self.no_leader(&partition, code);
                    continue;
                }
            };
            let bytes = self.seal(&partition)? + partition.0.len() + BATCH_OVERHEAD;
            let (total, partitions) = requests.entry(address).or_default();
            if partitions.is_empty() || *total + bytes <= REQUEST_BYTES {
                *total += bytes;
                partitions.push(partition);
            }
        }
        Ok(requests
            .into_iter()
            .map(|(address, request)| (address, request.1))
            .collect())
    }

    /// Encodes the next record batch of a partition unless there is one. Returns its size.
    fn seal(&mut self, partition: &Partition) -> Result<usize, String> {
        let Some(queue) = self.work.queues.get_mut(partition) else {
            return Ok(0);
        };
        if let Some(sealed) = &queue.sealed {
            return Ok(sealed.bytes.len());
        }
        let sequence = if self.config.idempotent {
            self.sequences.next(partition, self.cluster)?
        } else {
            Sequence::NONE
        };
        let mut total = 0;
        let fitting = queue.records.iter().take_while(|record| {
            total += record.body.len() + RECORD_OVERHEAD;
            total <= REQUEST_BYTES
        });
        let count = fitting.count().clamp(1, queue.max_records);
        let bodies = &self.work.bodies;
        let records = queue.records.range(..count);
        let records = records.map(|record| (record.timestamp, &bodies[record.body.clone()]));
        let sealed = queue.sealed.insert(EncodedBatch {
            bytes: records::encode(records, sequence, self.config.compression)?.into(),
            records: count,
            sequence,
            attempts: 0,
            is_restamped: false,
        });
        Ok(sealed.bytes.len())
    }

    fn send(&mut self, address: &Address, partitions: &[Partition]) -> Result<(), String> {
        let mut batches = Vec::new();
        for (partition, queue) in &mut self.work.queues {
            if let Some(sealed) = &mut queue.sealed
                && partitions.binary_search(partition).is_ok()
            {
                sealed.attempts = sealed.attempts.saturating_add(1);
                batches.push((partition.0.as_str(), partition.1, sealed.bytes.clone()));
            }
        }
        // Kafka's timeout is shorter than that of the connection, so that Kafka's error with the cause arrives in time.
        let timeout = self.config.timeout() / 5 * 4;
        let request = produce::request(&batches, timeout);
        self.cluster.pool.send(address, PRODUCE, &request)
    }

    fn receive(&mut self, address: &Address, partitions: &[Partition]) -> Result<(), String> {
        let response = self.cluster.pool.receive(address)?.decode()?;
        let results = produce::results(&response);
        for partition in partitions {
            let written = results.get(&(partition.0.as_str(), partition.1));
            self.apply(
                partition,
                written.ok_or("a partition is missing in Kafka's response")?,
            );
        }
        Ok(())
    }

    /// Handles Kafka's answer to the record batch of a partition.
    fn apply(&mut self, partition: &Partition, ProduceResult { code, detail }: &ProduceResult) {
        let Some(queue) = self.work.queues.get_mut(partition) else {
            return;
        };
        let Some(sealed) = queue.sealed.take() else {
            return;
        };
        let (topic, number) = partition;
        let reason = || {
            format!(
                "topic {topic}, partition {number}: {}",
                code.describe(detail)
            )
        };
        match *code {
            Code::NONE | Code::DUPLICATE_SEQUENCE_NUMBER => {
                for record in queue.records.drain(..sealed.records) {
                    self.work.outcomes[record.index] = Some(Outcome::Done);
                }
                queue.max_records = queue.max_records.saturating_mul(2);
                self.sequences
                    .advance(partition, sealed.sequence.for_next_batch(sealed.records));
                self.unknown.clear(topic, *number);
                metrics::add("produced_bytes", sealed.bytes.len() as u64);
            }
            // Sends the batch once more, because it may have been damaged in transit. Before version 2.4, Kafka also
            // uses this code for invalid records.
            Code::CORRUPT_MESSAGE if sealed.attempts == 1 => queue.sealed = Some(sealed),
            Code::MESSAGE_TOO_LARGE
            | Code::RECORD_LIST_TOO_LARGE
            | Code::INVALID_RECORD
            | Code::CORRUPT_MESSAGE => {
                // Kafka may have accepted an earlier attempt, which would have used the sequence numbers. The partition
                // then needs a new producer ID.
                if sealed.attempts > 1 + u32::from(*code == Code::CORRUPT_MESSAGE) {
                    self.sequences.restart(partition, sealed.sequence);
                }
                queue.max_records = sealed.records.div_ceil(2);
                if let Some(record) = queue.records.pop_front_if(|_| sealed.records == 1) {
                    self.work.outcomes[record.index] = Some(Outcome::Rejected(reason()));
                }
            }
            // Kafka has refused the timestamps of the records as out of range, and would do so in every retry. So the
            // records are sent again with the current time, unless the timestamps are configured to come from the
            // message.
            Code::INVALID_TIMESTAMP if self.config.timestamp != Timestamp::Message => {
                if sealed.is_restamped {
                    self.error.get_or_insert_with(reason);
                } else {
                    log::warn(format!(
                        "{}; sending the records with the current time",
                        reason()
                    ));
                    metrics::add("replaced_timestamps", sealed.records as u64);
                }
                queue.sealed = Some(sealed);
                if let Err(error) = self.reencode_batch_with_current_time(partition) {
                    self.error.get_or_insert(error);
                }
                return;
            }
            // Kafka has not written the batch, and never will with this producer ID.
            Code::OUT_OF_ORDER_SEQUENCE_NUMBER
            | Code::UNKNOWN_PRODUCER_ID
            | Code::INVALID_PRODUCER_EPOCH
            | Code::INVALID_PRODUCER_ID_MAPPING
            | Code::PRODUCER_FENCED => {
                log::warn(format!("{}; continuing with a new producer ID", reason()));
                metrics::add("producer_restarts", 1);
                self.sequences.restart(partition, sealed.sequence);
                self.error.get_or_insert_with(reason);
            }
            _ => {
                queue.sealed = Some(sealed);
                // `UNKNOWN_TOPIC_OR_PARTITION` rejects no records here, because a broker that is no longer a replica
                // also returns it. Only the metadata shows that a partition doesn't exist.
                if *code != Code::UNKNOWN_TOPIC_OR_PARTITION
                    && self
                        .unknown
                        .should_reject_messages(self.config, topic, None, *code)
                {
                    // If Kafka has refused the only attempt, the sequence numbers are unused, and the partition can
                    // keep its producer ID.
                    queue.sealed.take_if(|sealed| sealed.attempts == 1);
                    let records = self.take_queued_records(partition);
                    self.work.reject(records, &reason());
                } else {
                    self.error.get_or_insert_with(reason);
                }
                return;
            }
        }
        if queue.records.is_empty() {
            self.work.queues.remove(partition);
        }
    }

    /// Encodes the record batch of a partition again, with the current time. It keeps its sequence numbers, so Kafka
    /// still recognizes it if it has written an earlier attempt.
    fn reencode_batch_with_current_time(&mut self, partition: &Partition) -> Result<(), String> {
        let Some(Queue {
            records,
            sealed: Some(sealed),
            ..
        }) = self.work.queues.get_mut(partition)
        else {
            return Ok(());
        };
        sealed.is_restamped = true;
        let (now, bodies) = (now_ms(), &mut self.work.bodies);
        for record in records.range_mut(..sealed.records) {
            record.restamp(now, bodies)?;
        }
        let bodies = &*bodies;
        let stamped = records.range(..sealed.records);
        let stamped = stamped.map(|record| (now, &bodies[record.body.clone()]));
        sealed.bytes = records::encode(stamped, sealed.sequence, self.config.compression)?.into();
        Ok(())
    }

    /// Handles a partition for which the metadata has no leader.
    fn no_leader(&mut self, partition: &Partition, code: Code) {
        let (topic, number) = partition;
        let reason = format!("topic {topic}, partition {number}: {code}");
        let missing = self.cluster.leaders(topic).is_ok().then_some(*number);
        if self
            .unknown
            .should_reject_messages(self.config, topic, missing, code)
        {
            let records = self.take_queued_records(partition);
            return self.work.reject(records, &reason);
        }
        if missing.is_some()
            && code == Code::UNKNOWN_TOPIC_OR_PARTITION
            && self.config.partition.is_none()
        {
            // The topic has been created again with fewer partitions.
            let records = self.take_queued_records(partition);
            self.work
                .unassigned
                .entry(topic.clone())
                .or_default()
                .extend(records);
        }
        self.error.get_or_insert(reason);
    }

    /// Removes the queue of a partition and returns its records.
    fn take_queued_records(&mut self, partition: &Partition) -> Vec<Record> {
        let Some(queue) = self.work.queues.remove(partition) else {
            return Vec::new();
        };
        if let Some(sealed) = queue.sealed.filter(|sealed| sealed.attempts > 0) {
            self.sequences.restart(partition, sealed.sequence);
        }
        queue.records.into()
    }

    fn broker_failed(&mut self, address: &Address, error: String) {
        self.cluster.note_failure(address);
        self.error.get_or_insert(error);
    }
}
