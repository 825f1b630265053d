//! Idempotent producer.
//!
//! A batch of messages is written in rounds. Each round sends one request to each leader, with at most one record batch
//! per partition, and then reads the responses. A partition never has two unconfirmed record batches, so errors can
//! neither reorder its records nor leave gaps in its sequence numbers.

use std::time::Duration;

use dunlin_sdk::{
    clock,
    connector::{Batch, Outcome},
};

mod round;
mod sequences;
mod unknown;
mod work;

use crate::{cluster::Cluster, config::Config};
use round::ProduceRequestRound;
use sequences::Sequences;
use unknown::RefusedDestinations;
use work::BatchState;

/// Pauses before successive retries of failed Produce requests. They are long enough for Kafka to create a topic or
/// move a leader. If a problem lasts longer, the host retries the batch.
const RETRY_PAUSES: [Duration; 4] = [
    Duration::ZERO,
    Duration::from_millis(100),
    Duration::from_millis(300),
    Duration::from_millis(600),
];

pub struct Producer {
    cluster: Cluster,
    sequences: Sequences,
    unknown: RefusedDestinations,
    /// State of the last batch, if the host has to retry some of its messages.
    unfinished: Option<BatchState>,
}

impl Producer {
    pub fn new(config: &Config, name: &str) -> Self {
        Producer {
            cluster: Cluster::new(config, name),
            sequences: Sequences::default(),
            unknown: RefusedDestinations::default(),
            unfinished: None,
        }
    }

    pub fn open(&mut self, config: &Config) -> Result<(), String> {
        self.cluster.pool.start_call();
        let topics = config.constant_topic().into_iter();
        let loaded = self.cluster.load(topics, config.create_topics);
        loaded.inspect_err(|_| self.unknown.reset())
    }

    pub fn deliver(&mut self, config: &Config, batch: &Batch) -> Result<Vec<Outcome>, String> {
        self.cluster.pool.start_call();
        let mut work = self.resume(config, batch)?;
        let retry_until = clock::monotonic() + config.timeout();
        let mut pauses = RETRY_PAUSES.into_iter();
        let mut reason = String::from("the time for one attempt has run out");
        while !work.is_finished() && !self.cluster.pool.budget.is_deadline_reached() {
            let round = ProduceRequestRound {
                config,
                cluster: &mut self.cluster,
                sequences: &mut self.sequences,
                unknown: &mut self.unknown,
                work: &mut work,
                error: None,
            };
            let Err(error) = round.run() else { continue };
            reason = error;
            self.cluster.invalidate();
            match pauses.next() {
                Some(pause) if clock::monotonic() < retry_until => self.cluster.pool.pause(pause),
                _ => break,
            }
        }
        let outcomes = if work.is_finished() {
            work.outcomes
        } else {
            self.unfinished.insert(work).outcomes.clone()
        };
        let or_retry =
            |outcome: Option<_>| outcome.unwrap_or_else(|| Outcome::Retry(reason.clone()));
        Ok(outcomes.into_iter().map(or_retry).collect())
    }

    /// Returns the state of the batch's previous attempt, or renders the batch.
    fn resume(&mut self, config: &Config, batch: &Batch) -> Result<BatchState, String> {
        match self.unfinished.take() {
            Some(work)
                if work.batch_id == batch.id && work.outcomes.len() == batch.messages.len() =>
            {
                return Ok(work);
            }
            // Switches to a new producer ID. If new records reused the sequence numbers of the abandoned batch, Kafka
            // would discard them as duplicates.
            Some(_) => self.sequences = Sequences::default(),
            None => {}
        }
        self.sequences.trim();
        self.unknown.forget_refused_destinations_if_too_many();
        BatchState::new(config, batch)
    }
}
