//! Offsets that a consumer group stores in Kafka.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    cluster::Cluster,
    connection::Response,
    protocol::{
        api::{Api, FIND_COORDINATOR, OFFSET_COMMIT, OFFSET_FETCH},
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
        let partitions: Vec<_> = (0..count).map(|partition| (topic, partition, ())).collect();
        let body =
            |out: &mut Vec<u8>, _, group: &str| offsets::encode_fetch(out, group, &partitions);
        let result = self.request(cluster, OFFSET_FETCH, body, |response| {
            let (code, entries) = offsets::decode_fetch(&mut response.reader(), response.version)?;
            code.check("")?;
            check_complete(entries.len(), partitions.len())?;
            let mut committed = BTreeMap::new();
            for (_, partition, (code, (mark, metadata))) in entries {
                code.check(topic)?;
                committed
                    .extend((mark.offset >= 0).then(|| (partition, (mark, metadata.to_owned()))));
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
        let body = |out: &mut Vec<u8>, version, group: &str| {
            offsets::encode_commit(out, version, group, offsets);
        };
        let result = self.request(cluster, OFFSET_COMMIT, body, |response| {
            let entries = offsets::decode_commit(&mut response.reader())?;
            check_complete(entries.len(), offsets.len())?;
            let mut unknown = Vec::new();
            for (topic, partition, code) in entries {
                // A deleted topic must not stop the other topics.
                if code == Code::UNKNOWN_TOPIC_OR_PARTITION {
                    unknown.push((topic.to_owned(), partition));
                } else {
                    code.check(topic)?;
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
        body: impl Fn(&mut Vec<u8>, i16, &str),
        decode: impl Fn(&Response) -> Result<T, String>,
    ) -> Result<T, String> {
        let mut attempt = |cluster: &mut Cluster| {
            let address = match self.coordinator.take() {
                Some(address) => address,
                None => find_coordinator(cluster, &self.name)?,
            };
            let response = cluster
                .pool
                .call(&address, api, |out, version| body(out, version, &self.name));
            let result = decode(&response.inspect_err(|_| cluster.note_failure(&address))?)?;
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
    let response = cluster.ask_any(FIND_COORDINATOR, |out, _| {
        metadata::encode_find_coordinator(out, group)
    })?;
    metadata::decode_find_coordinator(&mut response.reader())?
}

fn check_complete(received: usize, requested: usize) -> Result<(), String> {
    if received == requested {
        Ok(())
    } else {
        Err("a partition is missing in Kafka's response".into())
    }
}
