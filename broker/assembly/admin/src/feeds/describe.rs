//! Queues and streams in responses.

use std::sync::Arc;
use std::time::Duration;

use dunlin_api::feeds::{
    Partition, Queue, QueueDefinition, Reader, Stream, StreamDefinition, Summary, Worker,
};
use dunlin_config::ByteSize;
use dunlin_config::schema::scalar::Scalar;
use dunlin_queues::{ConsumerStatus, Definition, FeedKind, FeedStatus, Settings};
use serde_json::{Value, json};

use crate::context::Admin;
use crate::feed_state;

/// Value that means "no limit" in the configuration.
const UNLIMITED: &str = "unlimited";

/// A queue, stream or partition as this node knows it.
pub struct KnownFeed {
    pub definition: Option<Arc<Definition>>,
    /// Message counts and consumers of the queue or stream. All counts are 0 if another node stores its messages.
    pub status: FeedStatus,
    /// Whether this node stores the messages of the queue or stream.
    pub is_here: bool,
}

pub fn queue(admin: &Admin, known: &KnownFeed) -> Queue {
    let (status, totals) = (&known.status, known.status.totals);
    let worker = |it: &ConsumerStatus| Worker {
        client_id: it.client_id.clone(),
        filter: it.filter.clone(),
        inflight: it.inflight,
        overdue: it.overdue,
    };
    Queue {
        summary: summary(admin, known),
        definition: known.definition.as_deref().and_then(queue_definition),
        full: status.is_full,
        blocked: status.is_blocked,
        inflight: feed_state::inflight(status),
        retrying: status.retrying,
        dead_letters: status.dead_letters,
        acknowledged: totals.acknowledged,
        retried: totals.retried,
        dead_lettered: totals.dead_lettered,
        expired: totals.expired,
        workers: status.consumers.iter().map(worker).collect(),
    }
}

pub fn stream(admin: &Admin, known: &KnownFeed) -> Stream {
    let status = &known.status;
    let reader = |it: &ConsumerStatus| Reader {
        client_id: it.client_id.clone(),
        filter: it.filter.clone(),
        lag: it.lag,
    };
    Stream {
        summary: summary(admin, known),
        definition: known.definition.as_deref().and_then(stream_definition),
        first_offset: status.first_offset,
        next_offset: status.next_offset,
        skipped: status.totals.skipped,
        readers: status.consumers.iter().map(reader).collect(),
    }
}

/// Returns all settings of a definition as a JSON object.
pub fn settings(definition: &Definition) -> Value {
    match definition.settings {
        Settings::Queue(_) => json!(queue_definition(definition)),
        Settings::Stream(_) => json!(stream_definition(definition)),
    }
}

fn summary(admin: &Admin, known: &KnownFeed) -> Summary {
    let (status, definition) = (&known.status, known.definition.as_deref());
    let state = match (known.is_here, definition) {
        (false, _) => "unavailable",
        (true, Some(_)) => "running",
        (true, None) => "undeclared",
    };
    let source = if admin.feeds.is_configured(&status.id.whole()) {
        "configuration"
    } else {
        "managed"
    };
    Summary {
        name: status.id.name().into(),
        state: state.into(),
        source: definition.map(|_| source.into()),
        node: known.is_here.then(|| admin.name.clone()),
        messages: status.messages,
        bytes: status.bytes,
        limit_bytes: definition.and_then(|definition| limit_bytes(&definition.settings)),
        partition_bytes: definition.and_then(partition_bytes),
        oldest_at: status.oldest_ms,
        delivered: status.totals.delivered,
        dropped: status.totals.dropped,
        partitions: status
            .id
            .partition_index()
            .map(|index| vec![partition(admin, known, index)]),
        missing: None,
    }
}

fn partition(admin: &Admin, known: &KnownFeed, index: u16) -> Partition {
    let status = &known.status;
    let has_offsets = known.is_here && status.id.kind() == FeedKind::Stream;
    Partition {
        index,
        node: known.is_here.then(|| admin.name.clone()),
        messages: status.messages,
        bytes: status.bytes,
        dead_letters: (status.id.kind() == FeedKind::Queue).then_some(status.dead_letters),
        first_offset: has_offsets.then_some(status.first_offset),
        next_offset: has_offsets.then_some(status.next_offset),
    }
}

fn partition_count(definition: &Definition) -> Option<u16> {
    Some(definition.partitioning.count()).filter(|count| *count > 1)
}

fn queue_definition(definition: &Definition) -> Option<QueueDefinition> {
    let Settings::Queue(settings) = &definition.settings else {
        return None;
    };
    Some(QueueDefinition {
        topics: topics(definition),
        max_age: Some(settings.max_age.map_or(UNLIMITED.into(), duration)),
        max_bytes: Some(max_bytes(definition)),
        when_full: Some(settings.when_full.as_str().into()),
        key: settings.key.as_ref().map(ToString::to_string),
        ack_timeout: Some(duration(settings.ack_timeout)),
        max_deliveries: Some(settings.max_deliveries.get()),
        retry_delay: Some(duration(settings.retry_delay)),
        max_retry_delay: Some(duration(settings.max_retry_delay)),
        max_inflight: Some(settings.max_inflight.get()),
        partitions: partition_count(definition),
    })
}

fn stream_definition(definition: &Definition) -> Option<StreamDefinition> {
    let Settings::Stream(retention) = &definition.settings else {
        return None;
    };
    Some(StreamDefinition {
        topics: topics(definition),
        max_age: Some(duration(retention.max_age)),
        partitions: partition_count(definition),
        key: definition.partitioning.key().map(ToString::to_string),
        max_bytes: Some(max_bytes(definition)),
    })
}

fn topics(definition: &Definition) -> Vec<String> {
    let topics = definition.topics.iter();
    topics.map(|it| it.as_str().into()).collect()
}

/// Returns the share of `max_bytes` that each partition has, if there are partitions and a limit.
pub fn partition_bytes(definition: &Definition) -> Option<u64> {
    limit_bytes(&definition.partition_settings())
        .filter(|_| definition.partitioning.is_partitioned())
}

fn limit_bytes(settings: &Settings) -> Option<u64> {
    let limit = match settings {
        Settings::Queue(settings) => settings.max_bytes?,
        Settings::Stream(retention) => retention.max_bytes,
    };
    (limit < usize::MAX).then_some(limit as u64)
}

fn max_bytes(definition: &Definition) -> String {
    limit_bytes(&definition.settings).map_or(UNLIMITED.into(), ByteSize::format_amount)
}

fn duration(duration: Duration) -> String {
    (duration.amount()).map_or(UNLIMITED.into(), Duration::format_amount)
}
