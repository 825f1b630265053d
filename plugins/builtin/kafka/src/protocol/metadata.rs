//! Metadata and FindCoordinator requests, which locate brokers.

use std::fmt;

use super::{
    api::METADATA,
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
    fn decode(reader: &mut Reader, format: Format) -> Result<Self, Malformed> {
        Ok(Address {
            host: format.string(reader)?.trim_matches(['[', ']']).to_owned(),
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

/// Encoding of strings, arrays and structures, which depends on the version.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Fixed,
    Flexible,
}

impl Format {
    fn of(version: i16) -> Self {
        if METADATA.is_flexible(version) {
            Format::Flexible
        } else {
            Format::Fixed
        }
    }

    fn string<'a>(self, reader: &mut Reader<'a>) -> Result<&'a str, Malformed> {
        match self {
            Format::Fixed => reader.string(),
            Format::Flexible => reader.compact_length().and_then(|it| reader.text(it)),
        }
    }

    fn array<'a, T>(
        self,
        reader: &mut Reader<'a>,
        element: impl FnMut(&mut Reader<'a>) -> Result<T, Malformed>,
    ) -> Result<Vec<T>, Malformed> {
        let count = match self {
            Format::Fixed => reader.i32()?.into(),
            Format::Flexible => reader.compact_length()?,
        };
        reader.elements(count, element)
    }

    fn end_structure(self, reader: &mut Reader) -> Result<(), Malformed> {
        match self {
            Format::Fixed => Ok(()),
            Format::Flexible => reader.tagged_fields(),
        }
    }
}

/// Returns whether Kafka allows a topic name.
pub fn is_topic_name(name: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    (1..=249).contains(&name.len()) && name != "." && name != ".." && name.bytes().all(allowed)
}

pub fn encode(out: &mut Vec<u8>, version: i16, topics: &[&str], create_topics: bool) {
    let format = Format::of(version);
    match format {
        Format::Fixed => {
            out.i32(topics.len() as i32);
            topics.iter().for_each(|topic| out.string(topic));
        }
        Format::Flexible => {
            out.unsigned(topics.len() as u64 + 1);
            for topic in topics {
                if version >= 10 {
                    out.extend([0; 16]); // Topic ID
                }
                out.unsigned(topic.len() as u64 + 1);
                out.extend_from_slice(topic.as_bytes());
                out.push(0); // Tagged fields
            }
        }
    }
    out.push(create_topics.into());
    if version >= 8 {
        out.extend([0; 2]); // Whether to list the permissions for the cluster and the topics
    }
    if format == Format::Flexible {
        out.push(0); // Tagged fields
    }
}

pub fn decode(reader: &mut Reader, version: i16) -> Result<Metadata, Malformed> {
    let format = Format::of(version);
    reader.skip(4)?; // Throttle time
    let brokers = format.array(reader, |reader| {
        let broker = (reader.i32()?, Address::decode(reader, format)?);
        format.string(reader)?; // Rack
        format.end_structure(reader)?;
        Ok(broker)
    })?;
    let cluster_id = format.string(reader)?.to_owned();
    reader.skip(4)?; // Controller
    let topics = format.array(reader, |reader| {
        let code = Code(reader.i16()?);
        let name = format.string(reader)?.to_owned();
        let id = if version >= 10 { reader.uuid()? } else { 0 };
        reader.skip(1)?; // Whether the topic is internal
        let leaders = decode_leaders(reader, version)?;
        if version >= 8 {
            reader.skip(4)?; // Permissions
        }
        format.end_structure(reader)?;
        let topic = match code {
            Code::NONE if leaders.is_empty() => Err(Code::LEADER_NOT_AVAILABLE),
            Code::NONE => Ok(Topic { id, leaders }),
            code => Err(code),
        };
        Ok((name, topic))
    })?;
    Ok(Metadata {
        brokers,
        cluster_id,
        topics,
    })
}

fn decode_leaders(reader: &mut Reader, version: i16) -> Result<Vec<Leader>, Malformed> {
    let format = Format::of(version);
    let mut partitions = format.array(reader, |reader| {
        // The error code is irrelevant: a partition with a leader works even if a replica is unavailable.
        reader.skip(2)?;
        let (index, broker) = (reader.i32()?, reader.i32()?);
        let epoch = if version >= 7 { reader.i32()? } else { -1 };
        // Replicas, in-sync replicas and offline replicas.
        for _ in 0..if version >= 5 { 3 } else { 2 } {
            format.array(reader, |reader| reader.skip(4))?;
        }
        format.end_structure(reader)?;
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
    Address::decode(reader, Format::Fixed).map(Ok)
}
