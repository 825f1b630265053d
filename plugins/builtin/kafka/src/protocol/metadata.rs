//! Metadata and FindCoordinator requests, which locate brokers.

use std::fmt;

use kafka_protocol::messages::{
    FindCoordinatorResponse, MetadataRequest, MetadataResponse, TopicName,
    metadata_request::MetadataRequestTopic, metadata_response::MetadataResponsePartition,
};

use super::{api::text, code::Code, wire::Malformed};

/// Address of a broker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    pub host: String,
    pub port: u16,
}

impl Address {
    fn new(host: &str, port: i32) -> Result<Self, Malformed> {
        Ok(Address {
            host: host.trim_matches(['[', ']']).to_owned(),
            port: port.try_into().map_err(|_| Malformed)?,
        })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Address { host, port } = self;
        if host.contains(':') {
            write!(f, "[{host}]:{port}")
        } else {
            write!(f, "{host}:{port}")
        }
    }
}

/// Leader of a partition. The fields are -1 if they are unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    pub broker: i32,
    pub epoch: i32,
}

/// Metadata of a topic for which Kafka has reported no error.
pub struct Topic {
    /// Topic ID, which changes if the topic is created again. 0 for Kafka before version 2.8, which has no topic IDs.
    pub id: u128,
    /// Leaders by partition, of which there is at least one.
    pub leaders: Vec<Leader>,
}

/// Metadata response.
pub struct Metadata {
    pub brokers: Vec<(i32, Address)>,
    pub cluster_id: String,
    pub topics: Vec<(String, Result<Topic, Code>)>,
}

/// Returns whether Kafka allows a topic name.
pub fn is_topic_name(name: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    (1..=249).contains(&name.len()) && name != "." && name != ".." && name.bytes().all(allowed)
}

pub fn request(topics: &[&str], create_topics: bool) -> MetadataRequest {
    let names = topics.iter().map(|name| TopicName(text(name)));
    let topics = names.map(|name| MetadataRequestTopic::default().with_name(Some(name)));
    MetadataRequest::default()
        .with_topics(Some(topics.collect()))
        .with_allow_auto_topic_creation(create_topics)
}

pub fn from_response(response: MetadataResponse) -> Result<Metadata, Malformed> {
    let mut brokers = Vec::new();
    for broker in response.brokers {
        brokers.push((broker.node_id.0, Address::new(&broker.host, broker.port)?));
    }
    let mut topics = Vec::new();
    for topic in response.topics {
        let id = topic.topic_id.as_u128();
        let leaders = leaders(topic.partitions)?;
        let result = match Code(topic.error_code) {
            Code::NONE if leaders.is_empty() => Err(Code::LEADER_NOT_AVAILABLE),
            Code::NONE => Ok(Topic { id, leaders }),
            code => Err(code),
        };
        topics.push((topic.name.unwrap_or_default().0.to_string(), result));
    }
    Ok(Metadata {
        brokers,
        cluster_id: response.cluster_id.unwrap_or_default().to_string(),
        topics,
    })
}

fn leaders(mut partitions: Vec<MetadataResponsePartition>) -> Result<Vec<Leader>, Malformed> {
    partitions.sort_unstable_by_key(|partition| partition.partition_index);
    let mut leaders = Vec::new();
    for (expected, partition) in (0..).zip(partitions) {
        if partition.partition_index != expected {
            return Err(Malformed);
        }
        // The error code is irrelevant: a partition with a leader works even if a replica is unavailable.
        leaders.push(Leader {
            broker: partition.leader_id.0,
            epoch: partition.leader_epoch,
        });
    }
    Ok(leaders)
}

pub fn coordinator(response: FindCoordinatorResponse) -> Result<Address, String> {
    Code(response.error_code).check(&response.error_message.unwrap_or_default())?;
    Ok(Address::new(&response.host, response.port)?)
}
