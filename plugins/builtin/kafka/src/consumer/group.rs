//! Offsets that a consumer group stores in Kafka.

use std::{collections::BTreeMap, time::Duration};

use kafka_protocol::{
    messages::{FindCoordinatorRequest, OffsetCommitResponse, OffsetFetchResponse},
    protocol::Encodable,
};

use crate::{
    cluster::Cluster,
    protocol::{
        api::{Api, FIND_COORDINATOR, OFFSET_COMMIT, OFFSET_FETCH, Response, text},
        code::Code,
        metadata::{self, Address},
        offsets::{self, Commit, LogPosition},
    },
};

/// Pause before a failed request is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub struct Group {
    name: String,
    /// Broker that stores the offsets. It is forgotten after any error.
    coordinator: Option<Address>,
}

impl Group {
    pub fn new(name: String) -> Self {
        Group {
            name,
            coordinator: None,
        }
    }

    /// Returns the committed offsets of a topic's partitions with their metadata. Partitions without one are left out.
    pub fn fetch(
        &mut self,
        cluster: &mut Cluster,
        topic: &str,
        count: i32,
    ) -> Result<BTreeMap<i32, (LogPosition, String)>, String> {
        let request = offsets::fetch_request(&self.name, topic, count);
        let result = self.request(cluster, OFFSET_FETCH, &request, |response| {
            let response: OffsetFetchResponse = response.decode()?;
            Code(response.error_code).check("")?;
            let topics = response.topics.into_iter();
            let partitions = Vec::from_iter(topics.flat_map(|topic| topic.partitions));
            check_complete(partitions.len(), count as usize)?;
            let mut committed = BTreeMap::new();
            for partition in partitions {
                Code(partition.error_code).check(topic)?;
                let position = LogPosition {
                    offset: partition.committed_offset,
                    epoch: partition.committed_leader_epoch,
                };
                let metadata = partition.metadata.unwrap_or_default().to_string();
                if position.offset >= 0 {
                    committed.insert(partition.partition_index, (position, metadata));
                }
            }
            Ok(committed)
        });
        result.map_err(|error| format!("cannot read the offsets of group {}: {error}", self.name))
    }

    /// Stores offsets. Returns the partitions that the coordinator doesn't know, whose offsets are not stored.
    pub fn commit(
        &mut self,
        cluster: &mut Cluster,
        offsets: &[(&str, i32, Commit)],
    ) -> Result<Vec<(String, i32)>, String> {
        let request = offsets::commit_request(&self.name, offsets);
        let result = self.request(cluster, OFFSET_COMMIT, &request, |response| {
            let response: OffsetCommitResponse = response.decode()?;
            let counts = response.topics.iter().map(|topic| topic.partitions.len());
            check_complete(counts.sum(), offsets.len())?;
            let mut unknown = Vec::new();
            for topic in &response.topics {
                let name = topic.name.as_str();
                for partition in &topic.partitions {
                    match Code(partition.error_code) {
                        // A deleted topic must not stop the other topics.
                        Code::UNKNOWN_TOPIC_OR_PARTITION => {
                            unknown.push((name.to_owned(), partition.partition_index));
                        }
                        code => code.check(name)?,
                    }
                }
            }
            Ok(unknown)
        });
        result.map_err(|error| format!("cannot commit the offsets of group {}: {error}", self.name))
    }

    /// Sends a request to the coordinator. Repeats it once, because the coordinator may have changed.
    fn request<T>(
        &mut self,
        cluster: &mut Cluster,
        api: Api,
        request: &impl Encodable,
        decode: impl Fn(Response) -> Result<T, String>,
    ) -> Result<T, String> {
        let mut attempt = |cluster: &mut Cluster| {
            let address = match self.coordinator.take() {
                Some(address) => address,
                None => find_coordinator(cluster, &self.name)?,
            };
            let response = cluster.pool.call(&address, api, request);
            let result = decode(response.inspect_err(|_| cluster.note_failure(&address))?)?;
            self.coordinator = Some(address);
            Ok(result)
        };
        attempt(cluster).or_else(|error| {
            cluster.pool.pause(RETRY_PAUSE);
            if cluster.pool.budget.is_deadline_reached() {
                Err(error)
            } else {
                attempt(cluster)
            }
        })
    }
}

fn find_coordinator(cluster: &mut Cluster, group: &str) -> Result<Address, String> {
    let request = FindCoordinatorRequest::default().with_key(text(group));
    metadata::coordinator(cluster.ask_any(FIND_COORDINATOR, &request)?.decode()?)
}

fn check_complete(received: usize, requested: usize) -> Result<(), String> {
    if received == requested {
        Ok(())
    } else {
        Err("a partition is missing in Kafka's response".into())
    }
}
