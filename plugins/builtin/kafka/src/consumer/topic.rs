//! Positions in the partitions of one topic, and their correction after Kafka's log has changed.

use std::collections::BTreeMap;

use dunlin_sdk::{log, metrics};

use super::{
    group::Group,
    leaders::{fetch_leader_epoch_end_offsets, list_offsets},
    origin::Origin,
};
use crate::{
    cluster::Cluster,
    protocol::{
        code::Code,
        metadata::Address,
        offsets::{Edge, LogPosition},
    },
};

pub struct Topic {
    pub name: String,
    /// Kafka cluster and topic ID for which the positions in `partitions` are valid.
    pub origin: Origin,
    /// Partitions by number.
    pub partitions: Vec<Position>,
    /// Whether the topic was missing or was created again since partitions were last added. Such a topic is read from
    /// its beginning, because all its records are new.
    is_new: bool,
}

pub struct Position {
    /// Position of the next record to return to the host.
    pub next: LogPosition,
    /// Position up to which the MQTT broker has stored all records.
    pub confirmed: LogPosition,
    /// Position that is committed in the consumer group.
    pub committed: Option<LogPosition>,
    /// Whether Kafka has answered `OFFSET_OUT_OF_RANGE` for the position `next`.
    pub out_of_range: bool,
    /// Latest leader epoch for which `next` has been checked for log truncation.
    checked_epoch: i32,
}

impl Position {
    /// Returns whether the leader is newer than the consumed records, and may lack some of them.
    pub fn may_be_truncated(&self, leader_epoch: i32) -> bool {
        (0..leader_epoch).contains(&self.next.epoch) && self.checked_epoch != leader_epoch
    }

    fn reset(&mut self, topic: &str, partition: i32, reason: &str, next: LogPosition) {
        log::warn(format!(
            "offset {} of topic {topic}, partition {partition} {reason}, continuing at offset {}",
            self.next.offset, next.offset
        ));
        metrics::add("offset_resets", 1);
        self.next = next;
    }
}

impl Topic {
    pub fn new(name: String) -> Self {
        Topic {
            name,
            origin: Origin::default(),
            partitions: Vec::new(),
            is_new: false,
        }
    }

    /// Adapts the positions to the metadata. `start` applies if the group has no offsets for the topic.
    pub fn update(
        &mut self,
        cluster: &mut Cluster,
        group: &mut Group,
        start: Edge,
    ) -> Result<(), String> {
        let count = self
            .detect_replaced_topic_and_count_partitions(cluster)
            .map_err(|code| code.to_string())?;
        let added = self.add_partitions(cluster, group, count, start);
        // Handles truncations first. Resetting an out-of-range position to the end of the log would skip the records
        // that were written after the truncation.
        let corrected = self
            .follow_truncations(cluster)
            .and_then(|()| self.reset_out_of_range(cluster, group));
        added.and(corrected)
    }

    /// Discards the positions if the topic has been created again or is in another cluster. Returns the number of
    /// partitions.
    fn detect_replaced_topic_and_count_partitions(
        &mut self,
        cluster: &Cluster,
    ) -> Result<usize, Code> {
        let topic = cluster.topic(&self.name).inspect_err(|code| {
            if *code == Code::UNKNOWN_TOPIC_OR_PARTITION {
                self.is_new = true;
                // Without a topic ID, reloads the positions from the consumer group. If the topic was really deleted,
                // Kafka has also deleted the group's offsets.
                if self.origin.topic == 0 {
                    self.partitions.clear();
                }
            }
        })?;
        let origin = Origin::new(&cluster.id, topic.id);
        if origin.replaces(self.origin) {
            self.reset_offsets_of_recreated_topic();
        }
        if origin.cluster != self.origin.cluster {
            self.partitions.clear();
            self.origin = origin;
        } else if origin.topic != 0 {
            self.origin = origin;
        }
        self.partitions.truncate(topic.leaders.len());
        Ok(topic.leaders.len())
    }

    fn reset_offsets_of_recreated_topic(&mut self) {
        log::warn(format!(
            "topic {} has been created again, continuing at its beginning",
            self.name
        ));
        metrics::add("offset_resets", self.partitions.len() as u64);
        self.is_new = true;
        self.partitions.clear();
    }

    fn add_partitions(
        &mut self,
        cluster: &mut Cluster,
        group: &mut Group,
        count: usize,
        start: Edge,
    ) -> Result<(), String> {
        let new = self.partitions.len() as i32..count as i32;
        if new.is_empty() {
            return Ok(());
        }
        let stored = group.fetch(cluster, &self.name, new.end)?;
        // The configured start only applies the first time. Afterwards, a partition without a committed offset is new,
        // and is read from its beginning.
        let is_first_start = !self.is_new && self.partitions.is_empty() && stored.is_empty();
        let start = if is_first_start {
            start
        } else {
            Edge::Earliest
        };
        let mut committed = BTreeMap::new();
        for (partition, (mut mark, metadata)) in stored {
            let origin = Origin::parse(&metadata);
            // Discards the leader epoch of a committed offset unless the offset was committed in this Kafka cluster.
            // Offsets can be copied between clusters, but leader epochs only have a meaning in their own cluster.
            if origin.is_none_or(|origin| origin.cluster != self.origin.cluster) {
                mark.epoch = -1;
            }
            // Ignores an offset for a deleted topic of the same name. Its commit can arrive after the topic was created
            // again.
            if !origin.is_some_and(|origin| self.origin.replaces(origin)) {
                committed.insert(partition, mark);
            }
        }
        let missing: Vec<_> = new
            .clone()
            .filter(|it| !committed.contains_key(it))
            .collect();
        let listed = list_offsets(cluster, &self.name, &missing, start)?;
        for partition in new {
            let committed = committed.get(&partition).copied();
            let next = committed.unwrap_or_else(|| listed[&partition]);
            self.partitions.push(Position {
                next,
                confirmed: next,
                committed,
                out_of_range: false,
                checked_epoch: -1,
            });
        }
        self.is_new = false;
        Ok(())
    }

    /// Rewinds each position to the offset at which a new leader's log diverges from the consumed records (KIP-320).
    /// After an unclean election or a power failure, Kafka reuses the offsets of lost records.
    fn follow_truncations(&mut self, cluster: &mut Cluster) -> Result<(), String> {
        let mut requests = BTreeMap::<Address, Vec<_>>::new();
        for (partition, position) in (0..).zip(&self.partitions) {
            if let Ok((address, leader_epoch)) = cluster.leader(&self.name, partition)
                && position.may_be_truncated(leader_epoch)
            {
                let entry = (
                    self.name.as_str(),
                    partition,
                    (leader_epoch, position.next.epoch),
                );
                requests.entry(address.clone()).or_default().push(entry);
            }
        }
        // One leader or partition that fails must not stop the others.
        let mut result = Ok(());
        for (address, request) in requests {
            let ends = fetch_leader_epoch_end_offsets(cluster, &address, &request).unwrap_or_else(
                |error| {
                    cluster.note_failure(&address);
                    vec![Err(error); request.len()]
                },
            );
            for ((topic, partition, (leader_epoch, _)), end) in request.into_iter().zip(ends) {
                let position = &mut self.partitions[partition as usize];
                match end {
                    Ok(end) => {
                        if let Some(end) = end.filter(|end| end.offset < position.next.offset) {
                            position.reset(
                                topic,
                                partition,
                                "follows records that Kafka has lost",
                                end,
                            );
                        }
                        position.checked_epoch = leader_epoch;
                    }
                    Err(error) => {
                        result = result.and(Err(format!("partition {partition}: {error}")))
                    }
                }
            }
        }
        result
    }

    /// Moves each out-of-range position to the nearest offset that exists.
    fn reset_out_of_range(
        &mut self,
        cluster: &mut Cluster,
        group: &mut Group,
    ) -> Result<(), String> {
        let numbered = (0..).zip(&self.partitions);
        let affected: Vec<_> = numbered
            .filter(|it| it.1.out_of_range)
            .map(|it| it.0)
            .collect();
        if affected.is_empty() {
            return Ok(());
        }
        let earliest = list_offsets(cluster, &self.name, &affected, Edge::Earliest)?;
        let latest = list_offsets(cluster, &self.name, &affected, Edge::Latest)?;
        // Without a topic ID, a topic that was deleted and created again looks like a truncated one, except that Kafka
        // has deleted the consumer group's offsets. So this fetches the group's offsets for all `count` partitions, and
        // treats the topic as new if none is left.
        let count = self.partitions.len() as i32;
        let is_replaced = self.origin.topic == 0
            && self.partitions.iter().any(|it| it.committed.is_some())
            && group.fetch(cluster, &self.name, count)?.is_empty();
        if is_replaced {
            self.reset_offsets_of_recreated_topic();
            return self.add_partitions(cluster, group, count as usize, Edge::Earliest);
        }
        for partition in affected {
            let (first, end) = (earliest[&partition], latest[&partition]);
            let position = &mut self.partitions[partition as usize];
            position.out_of_range = false;
            // Leaves an offset within the range unchanged: the out-of-range error may have come from a former leader.
            if position.next.offset < first.offset {
                position.reset(&self.name, partition, "has been deleted", first);
            } else if position.next.offset > end.offset {
                position.reset(&self.name, partition, "is beyond the end", end);
            }
        }
        Ok(())
    }
}
