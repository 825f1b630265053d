//! Offsets of the consumed partitions, from their start to their commit.

use std::time::Duration;

use dunlin_sdk::clock;

use super::{group::Group, topic::Topic};
use crate::{
    cluster::Cluster,
    protocol::{code::Code, offsets::Edge},
};

/// Interval at which unchanged offsets are committed again. Kafka deletes them after seven days by default.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(3600);

pub struct Positions {
    group: Group,
    /// Where to start reading a topic for which the consumer group has no committed offsets.
    start: Edge,
    pub topics: Vec<Topic>,
    /// Monotonic time at which all offsets are committed again.
    renewal: Duration,
}

impl Positions {
    pub fn new(group: Group, topics: &[String], start: Edge) -> Self {
        let mut topics: Vec<_> = topics.iter().cloned().map(Topic::new).collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        topics.dedup_by(|a, b| a.name == b.name);
        Positions {
            group,
            start,
            topics,
            renewal: clock::monotonic() + RENEWAL_INTERVAL,
        }
    }

    /// Updates the metadata, and finds offsets for new partitions and for those whose log has changed. Returns the
    /// first problem of a single topic, which doesn't affect the other topics.
    pub fn refresh_and_report_topic_problem(
        &mut self,
        cluster: &mut Cluster,
    ) -> Result<Option<String>, String> {
        cluster.load(self.topics.iter().map(|topic| topic.name.as_str()), false)?;
        let mut problem = None;
        for topic in &mut self.topics {
            if let Err(error) = topic.update(cluster, &mut self.group, self.start) {
                problem.get_or_insert(format!("topic {}: {error}", topic.name));
            }
        }
        Ok(problem)
    }

    /// Notes that Dunlin has stored all records that `poll` has returned so far, so that their offsets may be
    /// committed.
    pub fn confirm(&mut self) {
        for position in self
            .topics
            .iter_mut()
            .flat_map(|topic| &mut topic.partitions)
        {
            position.confirmed = position.next;
        }
    }

    /// Commits the confirmed offsets that differ from those of the consumer group. Returns the first error that affects
    /// only one partition. The next call commits that partition's offset again.
    pub fn commit(&mut self, cluster: &mut Cluster) -> Result<Option<String>, String> {
        let now = clock::monotonic();
        let renew = now >= self.renewal;
        let origins = Vec::from_iter(self.topics.iter().map(|topic| topic.origin.to_string()));
        let mut offsets = Vec::new();
        for (topic, origin) in self.topics.iter().zip(&origins) {
            for (partition, position) in (0..).zip(&topic.partitions) {
                if renew || position.committed != Some(position.confirmed) {
                    let commit = (position.confirmed, origin.as_str());
                    offsets.push((topic.name.as_str(), partition, commit));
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
