//! ListOffsets, OffsetForLeaderEpoch, OffsetFetch and OffsetCommit requests.

use kafka_protocol::messages::{
    BrokerId, GroupId, ListOffsetsRequest, OffsetCommitRequest, OffsetFetchRequest,
    OffsetForLeaderEpochRequest, TopicName,
    list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic},
    offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    offset_fetch_request::OffsetFetchRequestTopic,
    offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic},
};

use super::{
    api::{by_topic, text},
    fetch::READ_COMMITTED,
};

/// Replica ID of a client that is no broker.
const CONSUMER: BrokerId = BrokerId(-1);

/// Position in the log of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogPosition {
    /// Offset of the next record. Negative in a response if there is none.
    pub offset: i64,
    /// Leader epoch of the record before `offset`, or -1 if it is unknown.
    pub epoch: i32,
}

/// Committed offset of a consumer group, and the metadata string that was committed with it.
pub type Commit<'a> = (LogPosition, &'a str);

/// Beginning or end of a partition's log. The value is the special timestamp that selects it in a ListOffsets request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Edge {
    Earliest = -2,
    #[default]
    Latest = -1,
}

/// Creates a ListOffsets request. Each partition has its expected leader epoch.
pub fn list_request(partitions: &[(&str, i32, i32)], edge: Edge) -> ListOffsetsRequest {
    let topics = by_topic(partitions, |index, leader_epoch| {
        ListOffsetsPartition::default()
            .with_partition_index(index)
            .with_current_leader_epoch(*leader_epoch)
            .with_timestamp(edge as i64)
    });
    let topics = topics.into_iter().map(|(name, partitions)| {
        ListOffsetsTopic::default()
            .with_name(name)
            .with_partitions(partitions)
    });
    ListOffsetsRequest::default()
        .with_replica_id(CONSUMER)
        .with_isolation_level(READ_COMMITTED)
        .with_topics(topics.collect())
}

/// Creates a request for the end of an epoch, or of the last one before it that the leader has. Each partition has its
/// expected leader epoch, and the epoch to look up.
pub fn epoch_end_request(partitions: &[(&str, i32, (i32, i32))]) -> OffsetForLeaderEpochRequest {
    let topics = by_topic(partitions, |index, (leader_epoch, wanted)| {
        OffsetForLeaderPartition::default()
            .with_partition(index)
            .with_current_leader_epoch(*leader_epoch)
            .with_leader_epoch(*wanted)
    });
    let topics = topics.into_iter().map(|(name, partitions)| {
        OffsetForLeaderTopic::default()
            .with_topic(name)
            .with_partitions(partitions)
    });
    OffsetForLeaderEpochRequest::default()
        .with_replica_id(CONSUMER)
        .with_topics(topics.collect())
}

/// Creates a request for the committed offsets of a topic with `count` partitions.
pub fn fetch_request(group: &str, topic: &str, count: i32) -> OffsetFetchRequest {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(TopicName(text(topic)))
        .with_partition_indexes((0..count).collect());
    OffsetFetchRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_topics(Some(vec![topic]))
}

/// Creates an OffsetCommit request of a client that isn't a member of the group.
pub fn commit_request(group: &str, offsets: &[(&str, i32, Commit)]) -> OffsetCommitRequest {
    let topics = by_topic(offsets, |index, (position, metadata)| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(index)
            .with_committed_offset(position.offset)
            .with_committed_leader_epoch(position.epoch)
            .with_committed_metadata(Some(text(metadata)))
    });
    let topics = topics.into_iter().map(|(name, partitions)| {
        OffsetCommitRequestTopic::default()
            .with_name(name)
            .with_partitions(partitions)
    });
    OffsetCommitRequest::default()
        .with_group_id(GroupId(text(group)))
        .with_topics(topics.collect())
}
