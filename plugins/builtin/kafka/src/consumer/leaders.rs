//! Questions to the leaders of a topic about the offsets in their logs.

use std::collections::BTreeMap;

use crate::{
    cluster::Cluster,
    protocol::{
        api::{LIST_OFFSETS, OFFSET_FOR_LEADER_EPOCH},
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
    for (address, request) in requests {
        let body = |out: &mut Vec<u8>, version| offsets::encode_list(out, version, &request, edge);
        let response = cluster.pool.call(&address, LIST_OFFSETS, body)?;
        for (_, partition, (code, mark)) in
            offsets::decode_list(&mut response.reader(), response.version)?
        {
            code.check("cannot list offsets")?;
            listed.extend((mark.offset >= 0).then_some((partition, mark)));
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
    let body = |out: &mut Vec<u8>, _| offsets::encode_epoch_end(out, request);
    let response = cluster.pool.call(address, OFFSET_FOR_LEADER_EPOCH, body)?;
    let results = offsets::decode_epoch_end(&mut response.reader())?.into_iter();
    let results: BTreeMap<_, _> = results.map(|it| (it.1, it.2)).collect();
    let end = |partition: i32| -> EpochEnd {
        let missing = "a partition is missing in Kafka's response";
        let (code, end) = results.get(&partition).ok_or(missing)?;
        code.check("cannot look up a leader epoch")?;
        Ok((end.offset >= 0).then_some(*end))
    };
    Ok(request.iter().map(|it| end(it.1)).collect())
}
