//! Offsets of the consumed partitions, from their start to their commit.

use std::{collections::BTreeMap, time::Duration};

use dunlin_sdk::{clock, log, metrics};

use super::group::Group;
use crate::{
    cluster::Cluster,
    protocol::{
        api::LIST_OFFSETS,
        code::Code,
        metadata::Address,
        offsets::{self, Edge},
    },
};

/// Interval at which unchanged offsets are committed again. Kafka deletes them after seven days by default.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3600);

pub struct Positions {
    group: Group,
    pub topics: Vec<Topic>,
    /// Monotonic time at which all offsets are committed again.
    renewal: Duration,
}

pub struct Topic {
    pub name: String,
    /// Start for the partitions if the group has no offsets for the topic.
    start: Edge,
    /// Partitions by number.
    pub partitions: Vec<Position>,
}

pub struct Position {
    /// Offset of the next record to return.
    pub next: i64,
    /// Offset up to which the host has stored all records.
    confirmed: i64,
    /// Offset that the group has stored.
    committed: Option<i64>,
    /// Whether Kafka has answered that `next` doesn't exist.
    pub out_of_range: bool,
}

impl Positions {
    pub fn new(group: Group, topics: &[String], start: Edge) -> Self {
        let topic = |name: &String| Topic {
            name: name.clone(),
            start,
            partitions: Vec::new(),
        };
        let mut topics: Vec<_> = topics.iter().map(topic).collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        topics.dedup_by(|a, b| a.name == b.name);
        Positions {
            group,
            topics,
            renewal: clock::monotonic() + RENEWAL_INTERVAL,
        }
    }

    /// Updates the metadata, and finds offsets for new partitions and for those that are out of range. Returns the
    /// first problem of a single topic, which doesn't affect the other topics.
    pub fn update(&mut self, cluster: &mut Cluster) -> Result<Option<String>, String> {
        cluster.load(self.topics.iter().map(|topic| topic.name.as_str()), false)?;
        let mut problem = None;
        for topic in &mut self.topics {
            let added = topic.add_partitions(cluster, &mut self.group);
            if let Err(error) = added.and(topic.reset_out_of_range(cluster)) {
                problem.get_or_insert(format!("topic {}: {error}", topic.name));
            }
        }
        Ok(problem)
    }

    /// Notes that the host has stored all returned records.
    pub fn confirm(&mut self) {
        for position in self
            .topics
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions)
        {
            position.confirmed = position.next;
        }
    }

    /// Commits the confirmed offsets that the group doesn't have. Returns the first problem of a single partition, whose
    /// offset the next call commits again.
    pub fn commit(&mut self, cluster: &mut Cluster) -> Result<Option<String>, String> {
        let now = clock::monotonic();
        let renew = now >= self.renewal;
        let mut offsets = Vec::new();
        for topic in &self.topics {
            for (partition, position) in (0..).zip(&topic.partitions) {
                if renew || position.committed != Some(position.confirmed) {
                    offsets.push((topic.name.as_str(), partition, position.confirmed));
                }
            }
        }
        if offsets.is_empty() {
            return Ok(None);
        }
        let unknown = self.group.commit(cluster, &offsets)?;
        for topic in &mut self.topics {
            for (partition, position) in (0..).zip(&mut topic.partitions) {
                let refused = unknown
                    .iter()
                    .any(|it| it.1 == partition && it.0 == topic.name);
                position.committed = (!refused).then_some(position.confirmed);
            }
        }
        if renew {
            self.renewal = now + RENEWAL_INTERVAL;
        }
        Ok(unknown.first().map(|(topic, partition)| {
            let code = Code::UNKNOWN_TOPIC_OR_PARTITION;
            format!("cannot commit the offset of topic {topic}, partition {partition}: {code}")
        }))
    }

    /// Returns whether the group has stored an offset for any partition.
    pub fn any_committed(&self) -> bool {
        let mut positions = self.topics.iter().flat_map(|topic| &topic.partitions);
        positions.any(|position| position.committed.is_some())
    }
}

impl Topic {
    fn add_partitions(&mut self, cluster: &mut Cluster, group: &mut Group) -> Result<(), String> {
        let count = match cluster.leaders(&self.name) {
            Ok(leaders) => leaders.len(),
            Err(code) => {
                if code == Code::UNKNOWN_TOPIC_OR_PARTITION {
                    // All records of a topic that is created later are new.
                    self.start = Edge::Earliest;
                }
                return Err(code.to_string());
            }
        };
        self.partitions.truncate(count);
        let new = self.partitions.len() as i32..count as i32;
        if new.is_empty() {
            return Ok(());
        }
        let committed = group.fetch(cluster, &self.name, new.end)?;
        if !committed.is_empty() {
            // Partitions without an offset have been added after the first start.
            self.start = Edge::Earliest;
        }
        let missing: Vec<_> = new
            .clone()
            .filter(|it| !committed.contains_key(it))
            .collect();
        let listed = list_offsets(cluster, &self.name, &missing, self.start)?;
        for partition in new {
            let committed = committed.get(&partition).copied();
            let next = committed.unwrap_or_else(|| listed[&partition]);
            self.partitions.push(Position {
                next,
                confirmed: next,
                committed,
                out_of_range: false,
            });
        }
        self.start = Edge::Earliest;
        Ok(())
    }

    /// Continues at the earliest offset where records have been deleted or the topic has been created again.
    fn reset_out_of_range(&mut self, cluster: &mut Cluster) -> Result<(), String> {
        let numbered = (0..).zip(&self.partitions);
        let affected: Vec<_> = numbered
            .filter(|it| it.1.out_of_range)
            .map(|it| it.0)
            .collect();
        let earliest = list_offsets(cluster, &self.name, &affected, Edge::Earliest)?;
        let latest = list_offsets(cluster, &self.name, &affected, Edge::Latest)?;
        for partition in affected {
            let (first, end) = (earliest[&partition], latest[&partition]);
            let position = &mut self.partitions[partition as usize];
            position.out_of_range = false;
            // The error may have come from a former leader.
            if !(first..=end).contains(&position.next) {
                log::warn(format!(
                    "offset {} of topic {}, partition {partition} doesn't exist, continuing at the earliest offset {first}",
                    position.next, self.name
                ));
                metrics::add("offset_resets", 1);
                position.next = first;
            }
        }
        Ok(())
    }
}

/// Asks the leaders for the first or the next offsets. The result contains all requested partitions.
fn list_offsets(
    cluster: &mut Cluster,
    topic: &str,
    partitions: &[i32],
    edge: Edge,
) -> Result<BTreeMap<i32, i64>, String> {
    let mut requests = BTreeMap::<Address, Vec<_>>::new();
    for &partition in partitions {
        let (address, epoch) = cluster
            .leader(topic, partition)
            .map_err(|code| code.to_string())?;
        requests
            .entry(address.clone())
            .or_default()
            .push((topic, partition, epoch));
    }
    let mut listed = BTreeMap::new();
    for (address, request) in requests {
        let body = |out: &mut Vec<u8>, version| offsets::encode_list(out, version, &request, edge);
        let response = cluster.pool.call(&address, LIST_OFFSETS, body)?;
        for (_, partition, (code, offset)) in
            offsets::decode_list(&mut response.reader(), response.version)?
        {
            code.check("cannot list offsets")?;
            listed.extend((offset >= 0).then_some((partition, offset)));
        }
    }
    match partitions
        .iter()
        .find(|partition| !listed.contains_key(partition))
    {
        Some(partition) => Err(format!("Kafka has no offset for partition {partition}")),
        None => Ok(listed),
    }
}
