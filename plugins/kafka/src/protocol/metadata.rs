//! Metadata and FindCoordinator requests, which locate brokers.

use std::fmt;

use super::{
    code::Code,
    wire::{Malformed, Reader, Writer},
};

/// Address of a broker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    pub host: String,
    pub port: u16,
}

impl Address {
    fn decode(reader: &mut Reader) -> Result<Self, Malformed> {
        Ok(Address {
            host: reader.string()?.trim_matches(['[', ']']).to_owned(),
            port: reader.i32()?.try_into().map_err(|_| Malformed)?,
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

/// Leaders of a topic by partition, of which there is at least one, or the reason why the topic is unavailable.
pub type Topic = Result<Vec<Leader>, Code>;

/// Metadata response.
pub struct Metadata {
    pub brokers: Vec<(i32, Address)>,
    pub topics: Vec<(String, Topic)>,
}

/// Returns whether Kafka allows a topic name.
pub fn is_topic_name(name: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    (1..=249).contains(&name.len()) && name != "." && name != ".." && name.bytes().all(allowed)
}

pub fn encode(out: &mut Vec<u8>, topics: &[&str], create_topics: bool) {
    out.i32(topics.len() as i32);
    for topic in topics {
        out.string(topic);
    }
    out.push(create_topics.into());
}

pub fn decode(reader: &mut Reader, version: i16) -> Result<Metadata, Malformed> {
    reader.skip(4)?; // Throttle time
    let brokers = reader.array(|reader| {
        let broker = (reader.i32()?, Address::decode(reader)?);
        reader.string()?; // Rack
        Ok(broker)
    })?;
    reader.string()?; // Cluster ID
    reader.skip(4)?; // Controller
    let topics = reader.array(|reader| {
        let code = Code(reader.i16()?);
        let name = reader.string()?.to_owned();
        reader.skip(1)?; // Whether the topic is internal
        let leaders = decode_leaders(reader, version)?;
        let topic = match code {
            Code::NONE if leaders.is_empty() => Err(Code::LEADER_NOT_AVAILABLE),
            Code::NONE => Ok(leaders),
            code => Err(code),
        };
        Ok((name, topic))
    })?;
    Ok(Metadata { brokers, topics })
}

fn decode_leaders(reader: &mut Reader, version: i16) -> Result<Vec<Leader>, Malformed> {
    let mut partitions = reader.array(|reader| {
        // The error code is irrelevant: a partition with a leader works even if a replica is unavailable.
        reader.skip(2)?;
        let (index, broker) = (reader.i32()?, reader.i32()?);
        let epoch = if version >= 7 { reader.i32()? } else { -1 };
        // Replicas, in-sync replicas and offline replicas.
        for _ in 0..if version >= 5 { 3 } else { 2 } {
            reader.array(|reader| reader.skip(4))?;
        }
        Ok((index, Leader { broker, epoch }))
    })?;
    partitions.sort_unstable_by_key(|partition| partition.0);
    (0..)
        .zip(partitions)
        .map(|(expected, (index, leader))| (index == expected).then_some(leader).ok_or(Malformed))
        .collect()
}

pub fn encode_find_coordinator(out: &mut Vec<u8>, group: &str) {
    out.string(group);
    out.push(0); // The key is a consumer group.
}

pub fn decode_find_coordinator(reader: &mut Reader) -> Result<Result<Address, String>, Malformed> {
    reader.skip(4)?; // Throttle time
    if let Err(error) = Code(reader.i16()?).check(reader.string()?) {
        return Ok(Err(error));
    }
    reader.skip(4)?; // Broker ID
    Address::decode(reader).map(Ok)
}
