//! Produce and InitProducerId requests.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use kafka_protocol::messages::{
    InitProducerIdRequest, InitProducerIdResponse, ProduceRequest, ProduceResponse,
    produce_request::{PartitionProduceData, TopicProduceData},
};

use super::{api::by_topic, code::Code, records::Sequence};

/// Value of `acks` with which a leader waits for all in-sync replicas.
const ALL_REPLICAS: i16 = -1;

/// Result of writing a record batch to a partition.
pub struct ProduceResult {
    pub code: Code,
    /// Error message of the broker, which may be empty.
    pub detail: String,
}

/// Creates a request with one record batch per partition. `timeout` limits the broker's wait for the replicas.
pub fn request(batches: &[(&str, i32, Bytes)], timeout: Duration) -> ProduceRequest {
    let topics = by_topic(batches, |index, batch| {
        PartitionProduceData::default()
            .with_index(index)
            .with_records(Some(batch.clone()))
    });
    let topics = topics.into_iter().map(|(name, partitions)| {
        TopicProduceData::default()
            .with_name(name)
            .with_partition_data(partitions)
    });
    ProduceRequest::default()
        .with_acks(ALL_REPLICAS)
        .with_timeout_ms(timeout.as_millis() as i32)
        .with_topic_data(topics.collect())
}

/// Returns the results by topic and partition.
pub fn results(response: &ProduceResponse) -> BTreeMap<(&str, i32), ProduceResult> {
    let mut results = BTreeMap::new();
    for topic in &response.responses {
        for partition in &topic.partition_responses {
            let message = match partition.record_errors.first() {
                Some(of_record) => &of_record.batch_index_error_message,
                None => &partition.error_message,
            };
            let code = Code(partition.error_code);
            let detail = message.as_deref().unwrap_or_default().to_owned();
            let key = (topic.name.as_str(), partition.index);
            results.insert(key, ProduceResult { code, detail });
        }
    }
    results
}

pub fn producer_id_request() -> InitProducerIdRequest {
    InitProducerIdRequest::default()
        .with_transactional_id(None)
        .with_transaction_timeout_ms(i32::MAX)
}

/// Returns the sequence of the new producer's first batch in each partition.
pub fn first_sequence(response: &InitProducerIdResponse) -> Result<Sequence, String> {
    Code(response.error_code).check("")?;
    Ok(Sequence {
        producer_id: response.producer_id.0,
        epoch: response.producer_epoch,
        number: 0,
    })
}
