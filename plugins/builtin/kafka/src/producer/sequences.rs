//! Producer IDs and sequence numbers, with which Kafka recognizes repeated record batches.
//!
//! Kafka tracks producers per partition. If a partition's sequence breaks, only this partition changes to a new
//! producer ID. The others keep theirs, so their unconfirmed record batches are still recognized.

use std::collections::BTreeMap;

use super::work::Partition;
use crate::{
    cluster::Cluster,
    protocol::{api::INIT_PRODUCER_ID, produce, records::Sequence},
};

/// Number of tracked partitions above which all sequence numbers are discarded, and a new producer ID is requested.
const MAX_PARTITIONS: usize = 50_000;

#[derive(Default)]
pub struct Sequences {
    /// Initial sequence of the newest producer ID, for partitions that have no entry in `next`.
    first: Option<Sequence>,
    next: BTreeMap<Partition, Sequence>,
}

impl Sequences {
    /// Returns the sequence for the next record batch of a partition. Requests a producer ID if one is needed.
    pub fn next(
        &mut self,
        partition: &Partition,
        cluster: &mut Cluster,
    ) -> Result<Sequence, String> {
        if let Some(sequence) = self.next.get(partition).copied().or(self.first) {
            return Ok(sequence);
        }
        let response = cluster.ask_any(INIT_PRODUCER_ID, &produce::producer_id_request())?;
        let first = produce::first_sequence(&response.decode()?)
            .map_err(|error| format!("cannot get a producer ID: {error}"))?;
        self.first = Some(first);
        Ok(first)
    }

    /// Sets the next sequence after Kafka has written a record batch.
    pub fn advance(&mut self, partition: &Partition, next: Sequence) {
        if let Some(sequence) = self.next.get_mut(partition) {
            *sequence = next;
        } else {
            self.next.insert(partition.clone(), next);
        }
    }

    /// Makes a partition start a new sequence with a new producer ID. `used` is the partition's broken sequence, whose
    /// producer ID is not handed out again.
    pub fn restart(&mut self, partition: &Partition, used: Sequence) {
        self.next.remove(partition);
        self.first
            .take_if(|first| first.producer_id == used.producer_id);
    }

    /// Forgets the producer IDs and sequence numbers of all partitions if more than `MAX_PARTITIONS` are tracked, to
    /// bound memory. Must only be called while Kafka has confirmed all record batches.
    pub fn trim(&mut self) {
        if self.next.len() > MAX_PARTITIONS {
            *self = Sequences::default();
        }
    }
}
