//! Records of the batch in progress, which are kept between its attempts.

use std::{
    collections::{BTreeMap, VecDeque},
    ops::Range,
};

use bytes::Bytes;
use dunlin_sdk::{
    clock,
    connector::{Batch, Message, Outcome},
    template::{Input, Template},
};

use crate::{
    config::{Config, Timestamp, check_topic, parse_partition},
    protocol::{
        checksum::key_hash,
        records::Sequence,
        wire::{Malformed, Reader, Writer},
    },
};

/// Name of the record header that holds the time of the MQTT message if the record has a later timestamp.
const TIME_HEADER: &[u8] = b"dunlin-timestamp";

/// Name of a topic and number of a partition.
pub type Partition = (String, i32);

pub struct BatchState {
    pub batch_id: u64,
    /// Timestamp for all records, if they don't get the times of their messages.
    timestamp: Option<i64>,
    /// Final outcome of each message, once it has one.
    pub outcomes: Vec<Option<Outcome>>,
    /// Encoded keys, values and headers of all records.
    pub bodies: Vec<u8>,
    /// Records by topic that have no partition yet.
    pub unassigned: BTreeMap<String, Vec<Record>>,
    /// Records that haven't been written. No queue is empty.
    pub queues: BTreeMap<Partition, Queue>,
}

pub struct Record {
    /// Index of the message in the batch.
    pub index: usize,
    pub timestamp: i64,
    /// Whether `timestamp` is the time of the message.
    has_message_time: bool,
    /// Byte range of the encoded key, value and headers in [`BatchState::bodies`].
    pub body: Range<usize>,
    placement: Placement,
}

enum Placement {
    Partition(i32),
    Hash(u32),
}

/// Records for one partition.
pub struct Queue {
    pub records: VecDeque<Record>,
    /// Encoded record batch with the first records of the queue. It is sent unchanged until Kafka accepts or refuses
    /// it.
    pub sealed: Option<EncodedBatch>,
    /// Maximum number of records in the next record batch. It shrinks to isolate a record that Kafka refuses.
    pub max_records: usize,
}

/// Encoded record batch.
pub struct EncodedBatch {
    pub bytes: Bytes,
    pub records: usize,
    pub sequence: Sequence,
    /// Number of times that the record batch has been sent.
    pub attempts: u32,
    /// Whether the timestamps of the records were replaced with the current time, because Kafka refused them.
    pub is_restamped: bool,
}

impl Record {
    /// Returns the record's partition in a topic with `count` partitions. A configured partition may not exist.
    pub fn partition(&self, count: usize) -> i32 {
        match self.placement {
            Placement::Partition(partition) => partition,
            Placement::Hash(hash) => (hash as usize % count) as i32,
        }
    }

    /// Replaces the timestamp. The time of the message moves to a header, in a new body at the end of `bodies`.
    pub fn restamp(&mut self, timestamp: i64, bodies: &mut Vec<u8>) -> Result<(), Malformed> {
        if self.has_message_time {
            let mut reader = Reader(&bodies[self.body.clone()]);
            let mut body = Vec::new();
            body.varbytes(reader.varbytes()?); // Key
            body.varbytes(reader.varbytes()?); // Value
            body.varint(reader.varint()? + 1); // Number of headers
            body.extend_from_slice(reader.0);
            body.varbytes(Some(TIME_HEADER));
            body.varbytes(Some(self.timestamp.to_string().as_bytes()));
            self.body = bodies.len()..bodies.len() + body.len();
            bodies.append(&mut body);
        }
        (self.timestamp, self.has_message_time) = (timestamp, false);
        Ok(())
    }
}

impl BatchState {
    /// Renders the pending messages of a batch. Those that can't be rendered are rejected.
    pub fn new(config: &Config, batch: &Batch) -> Result<Self, String> {
        let topic = config.topic()?;
        let size = |message: &Message| message.topic.len() + message.payload.len() + 8;
        let mut work = BatchState {
            batch_id: batch.id,
            timestamp: (config.timestamp == Timestamp::Now).then(now_ms),
            outcomes: vec![Some(Outcome::Done); batch.messages.len()],
            bodies: Vec::with_capacity(batch.messages.iter().map(size).sum()),
            unassigned: BTreeMap::new(),
            queues: BTreeMap::new(),
        };
        let mut scratch = Vec::new();
        for (index, _) in batch.pending() {
            let start = work.bodies.len();
            let added = work.add(config, topic, batch, index, &mut scratch);
            work.outcomes[index] = added.err().map(|reason| {
                work.bodies.truncate(start);
                Outcome::Rejected(reason)
            });
        }
        Ok(work)
    }

    pub fn is_finished(&self) -> bool {
        self.unassigned.is_empty() && self.queues.is_empty()
    }

    /// Returns the topics that have records to write.
    pub fn topics(&self) -> Vec<&str> {
        let assigned = self.queues.keys().map(|partition| &partition.0);
        let mut topics: Vec<_> = assigned
            .chain(self.unassigned.keys())
            .map(String::as_str)
            .collect();
        topics.dedup();
        topics
    }

    /// Appends records to the queues of their partitions, in a topic with `count` partitions.
    pub fn assign(&mut self, topic: &str, records: Vec<Record>, count: usize) {
        let mut by_partition = BTreeMap::<i32, Vec<Record>>::new();
        for record in records {
            by_partition
                .entry(record.partition(count))
                .or_default()
                .push(record);
        }
        for (partition, records) in by_partition {
            let queue = self.queues.entry((topic.to_owned(), partition));
            let queue = queue.or_insert_with(|| Queue {
                records: VecDeque::new(),
                sealed: None,
                max_records: usize::MAX,
            });
            queue.records.extend(records);
        }
    }

    pub fn reject(&mut self, records: impl IntoIterator<Item = Record>, reason: &str) {
        for record in records {
            self.outcomes[record.index] = Some(Outcome::Rejected(reason.to_owned()));
        }
    }

    fn add(
        &mut self,
        config: &Config,
        topic: &Template,
        batch: &Batch,
        index: usize,
        scratch: &mut Vec<u8>,
    ) -> Result<(), String> {
        let (message, input) = (&batch.messages[index], Input::from_batch(batch, index));
        let topic = topic
            .text(&input)
            .map_err(|error| format!("topic: {error}"))?;
        let start = self.bodies.len();
        let hash = encode_body(config, message, &input, &mut self.bodies, scratch)?;
        let body = start..self.bodies.len();
        if body.len() > config.max_record_bytes {
            return Err(format!(
                "the record has {} bytes, and max_record_bytes is {}",
                body.len(),
                config.max_record_bytes
            ));
        }
        let placement = match &config.partition {
            None => Placement::Hash(hash),
            Some(template) => {
                let text = template
                    .text(&input)
                    .map_err(|error| format!("partition: {error}"))?;
                Placement::Partition(parse_partition(&text)?)
            }
        };
        let message_time = message.timestamp_ms.try_into().unwrap_or(i64::MAX);
        let record = Record {
            index,
            timestamp: self.timestamp.unwrap_or(message_time),
            has_message_time: self.timestamp.is_none(),
            body,
            placement,
        };
        if let Some(records) = self.unassigned.get_mut(&*topic) {
            records.push(record);
        } else {
            check_topic(&topic)?;
            self.unassigned.insert(topic.into_owned(), vec![record]);
        }
        Ok(())
    }
}

/// Returns the current time as the timestamp of a record.
pub fn now_ms() -> i64 {
    clock::wall().as_millis().try_into().unwrap_or(i64::MAX)
}

/// Appends the key, the value and the headers of a record. Returns the hash that selects its partition.
fn encode_body(
    config: &Config,
    message: &Message,
    input: &Input,
    out: &mut Vec<u8>,
    scratch: &mut Vec<u8>,
) -> Result<u32, String> {
    let mqtt_topic = message.topic.as_bytes();
    let key = match &config.key {
        None => mqtt_topic,
        Some(template) => render("key", template, input, scratch)?,
    };
    let key = Some(key).filter(|key| !key.is_empty());
    // Without a key, the MQTT topic selects the partition, so that the messages of one topic stay in order.
    let hash = key_hash(key.unwrap_or(mqtt_topic));
    out.varbytes(key);

    out.varbytes(match &config.value {
        _ if config.tombstones && message.payload.is_empty() => None,
        None => Some(&message.payload),
        Some(template) => Some(render("value", template, input, scratch)?),
    });

    // A client must not be able to override a configured header.
    let properties = message.user_properties.iter();
    let properties =
        properties.filter(|(name, _)| config.user_properties && !config.headers.contains_key(name));
    out.varint((config.headers.len() + properties.clone().count()) as i64);
    for (name, template) in &config.headers {
        out.varbytes(Some(name.as_bytes()));
        out.varbytes(Some(render("headers", template, input, scratch)?));
    }
    for (name, value) in properties {
        out.varbytes(Some(name.as_bytes()));
        out.varbytes(Some(value.as_bytes()));
    }
    Ok(hash)
}

/// Renders a template into `scratch`. Values are escaped if the template looks like JSON.
fn render<'a>(
    option: &str,
    template: &Template,
    input: &Input,
    scratch: &'a mut Vec<u8>,
) -> Result<&'a [u8], String> {
    scratch.clear();
    let rendered = template.render(input, template.implied_escape(), scratch);
    rendered.map_err(|error| format!("{option}: {error}"))?;
    Ok(scratch)
}
