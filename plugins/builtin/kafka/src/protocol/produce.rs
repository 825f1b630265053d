//! Produce and InitProducerId requests.

use std::time::Duration;

use super::{
    code::Code,
    records::Sequence,
    wire::{Malformed, Reader, Writer},
};

/// Result of writing a record batch to a partition.
pub struct ProduceResult {
    pub code: Code,
    /// Error message of the broker, which may be empty.
    pub detail: String,
}

/// Encodes a request with one record batch per partition. `timeout` limits the broker's wait for the replicas.
pub fn encode(out: &mut Vec<u8>, batches: &[(&str, i32, &[u8])], timeout: Duration) {
    out.reserve(
        batches
            .iter()
            .map(|batch| batch.0.len() + batch.2.len() + 32)
            .sum(),
    );
    out.null_string(); // Transactional ID
    out.i16(-1); // acks=all
    out.i32(timeout.as_millis() as i32);
    out.partitions(batches, |out, batch| out.bytes(batch));
}

pub fn decode<'a>(
    reader: &mut Reader<'a>,
    version: i16,
) -> Result<Vec<(&'a str, i32, ProduceResult)>, Malformed> {
    reader.partitions(|reader| {
        let code = Code(reader.i16()?);
        // Base offset, append time and log start offset.
        reader.skip(if version >= 5 { 24 } else { 16 })?;
        let mut detail = "";
        if version >= 8 {
            let of_records =
                reader.array(|reader| reader.skip(4).and_then(|()| reader.string()))?;
            let of_batch = reader.string()?;
            detail = of_records.first().copied().unwrap_or(of_batch);
        }
        let detail = detail.to_owned();
        Ok(ProduceResult { code, detail })
    })
}

pub fn encode_init_producer_id(out: &mut Vec<u8>) {
    out.null_string(); // Transactional ID
    out.i32(i32::MAX); // Transaction timeout
}

/// Returns the error code, and the sequence of the new producer's first batch in each partition.
pub fn decode_init_producer_id(reader: &mut Reader) -> Result<(Code, Sequence), Malformed> {
    reader.skip(4)?; // Throttle time
    let code = Code(reader.i16()?);
    let sequence = Sequence {
        producer_id: reader.i64()?,
        epoch: reader.i16()?,
        number: 0,
    };
    Ok((code, sequence))
}
