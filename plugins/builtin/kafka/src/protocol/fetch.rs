//! Fetch requests, without fetch sessions and with the isolation level `read_committed`.

use std::time::Duration;

use kafka_protocol::messages::{
    FetchRequest,
    fetch_request::{FetchPartition, FetchTopic},
};

use super::api::by_topic;

/// Isolation level that hides open transactions.
pub const READ_COMMITTED: i8 = 1;

/// Amount of data that is requested from one partition. A broker exceeds it to return at least one record batch.
const PARTITION_BYTES: i32 = 1 << 20;

/// Amount of data that is requested from one broker.
const RESPONSE_BYTES: i32 = 4 << 20;

/// Place in a partition from which to read.
pub struct Position {
    pub offset: i64,
    /// Expected leader epoch, by which a broker detects that it or the client has outdated metadata.
    pub leader_epoch: i32,
}

pub fn request(from: &[(&str, i32, Position)], wait: Duration) -> FetchRequest {
    let topics = by_topic(from, |index, position| {
        FetchPartition::default()
            .with_partition(index)
            .with_current_leader_epoch(position.leader_epoch)
            .with_fetch_offset(position.offset)
            .with_partition_max_bytes(PARTITION_BYTES)
    });
    let topics = topics.into_iter().map(|(name, partitions)| {
        FetchTopic::default()
            .with_topic(name)
            .with_partitions(partitions)
    });
    FetchRequest::default()
        .with_max_wait_ms(wait.as_millis() as i32)
        .with_min_bytes(1)
        .with_max_bytes(RESPONSE_BYTES)
        .with_isolation_level(READ_COMMITTED)
        .with_topics(topics.collect())
}
