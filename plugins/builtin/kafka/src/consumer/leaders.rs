//! Questions to the leaders of a topic about the offsets in their logs.

use std::collections::BTreeMap;

use kafka_protocol::messages::{ListOffsetsResponse, OffsetForLeaderEpochResponse};

use crate::{
    cluster::Cluster,
    protocol::{
        api::{LIST_OFFSETS, OFFSET_FOR_LEADER_EPOCH},
        code::Code,
        metadata::Address,
        offsets::{self, Edge, LogPosition},
    },
};

/// Returns the earliest or the latest offset of each requested partition.
pub fn list_offsets(
    cluster: &mut Cluster,
    topic: &str,
    partitions: &[i32],
    edge: Edge,
) -> Result<BTreeMap<i32, LogPosition>, String> {
    let mut requests = BTreeMap::<Address, Vec<_>>::new();
    for &partition in partitions {
        let (address, epoch) = cluster
            .leader(topic, partition)
            .map_err(|code| code.to_string())?;
        requests
            .entry(address.clone())
            .or_default()
            .push((topic, partition, epoch));
    }
    let mut listed = BTreeMap::new();
    for (address, entries) in requests {
        let request = offsets::list_request(&entries, edge);
        let response = cluster.pool.call(&address, LIST_OFFSETS, &request)?;
        let response: ListOffsetsResponse = response.decode()?;
        for partition in response.topics.iter().flat_map(|topic| &topic.partitions) {
            Code(partition.error_code).check("cannot list offsets")?;
            let offset = partition.offset;
            let epoch = partition.leader_epoch;
            if offset >= 0 {
                listed.insert(partition.partition_index, LogPosition { offset, epoch });
            }
        }
    }
    match partitions
        .iter()
        .find(|partition| !listed.contains_key(partition))
    {
        Some(partition) => Err(format!("Kafka has no offset for partition {partition}")),
        None => Ok(listed),
    }
}

/// End of an epoch in a leader's log, `None` if the leader cannot tell, or the reason why it hasn't answered.
pub type EpochEnd = Result<Option<LogPosition>, String>;

/// Asks a partition leader for the offsets at which leader epochs end. Each entry of the request contains the expected
/// current leader epoch and the epoch to look up. Returns one result for each entry.
pub fn fetch_leader_epoch_end_offsets(
    cluster: &mut Cluster,
    address: &Address,
    request: &[(&str, i32, (i32, i32))],
) -> Result<Vec<EpochEnd>, String> {
    if !cluster.pool.supports(address, OFFSET_FOR_LEADER_EPOCH)? {
        return Ok(vec![Ok(None); request.len()]);
    }
    let message = offsets::epoch_end_request(request);
    let response = cluster
        .pool
        .call(address, OFFSET_FOR_LEADER_EPOCH, &message)?;
    let response: OffsetForLeaderEpochResponse = response.decode()?;
    let results = response.topics.iter().flat_map(|topic| &topic.partitions);
    let results: BTreeMap<_, _> = results.map(|end| (end.partition, end)).collect();
    let end = |partition: i32| -> EpochEnd {
        let missing = "a partition is missing in Kafka's response";
        let end = results.get(&partition).ok_or(missing)?;
        Code(end.error_code).check("cannot look up a leader epoch")?;
        let offset = end.end_offset;
        let epoch = end.leader_epoch;
        Ok((offset >= 0).then_some(LogPosition { offset, epoch }))
    };
    Ok(request.iter().map(|it| end(it.1)).collect())
}
