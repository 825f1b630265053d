//! Record batches in message format 2.

use super::{
    checksum::crc32c,
    compression::{Compression, MAX_RECORDS_BYTES},
    wire::{Malformed, Reader, Writer, varint_bytes},
};

/// Maximum number of headers that are read from a record.
const MAX_HEADERS: i64 = 1000;

/// Size of the first two fields of a record batch, base offset and length. The value of the length field excludes them.
const PREFIX_BYTES: usize = 12;
const MAGIC_AT: usize = 16;
const CRC_AT: usize = MAGIC_AT + 1;
const ATTRIBUTES_AT: usize = 21;
const HEADER_BYTES: usize = 61;

const CODEC_BITS: i16 = 0x07;
const LOG_APPEND_TIME: i16 = 0x08;
const TRANSACTIONAL: i16 = 0x10;
const CONTROL: i16 = 0x20;

/// Fields by which a broker recognizes a record batch that it has already written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sequence {
    pub producer_id: i64,
    pub epoch: i16,
    /// Sequence number of the first record.
    pub number: i32,
}

impl Sequence {
    /// Values of a producer that isn't idempotent.
    pub const NONE: Self = Sequence {
        producer_id: -1,
        epoch: -1,
        number: -1,
    };

    /// Returns the sequence of the batch after one with `records` records. Numbers wrap around to 0.
    pub fn for_next_batch(self, records: usize) -> Self {
        let number = self.number.wrapping_add(records as i32) & i32::MAX;
        Sequence { number, ..self }
    }
}

/// Encodes a record batch. Each record is a timestamp and a body: the encoded key, value and headers.
pub fn encode<'a>(
    records: impl Iterator<Item = (i64, &'a [u8])> + Clone,
    sequence: Sequence,
    compression: Compression,
) -> Result<Vec<u8>, String> {
    let base_timestamp = records.clone().next().map_or(0, |record| record.0);
    let mut max_timestamp = base_timestamp;
    let mut count = 0;
    let mut plain = Vec::with_capacity(records.clone().map(|record| record.1.len() + 12).sum());
    for (timestamp, body) in records {
        let delta = timestamp.wrapping_sub(base_timestamp);
        plain.varint((1 + varint_bytes(delta) + varint_bytes(count) + body.len()) as i64);
        plain.push(0); // Attributes
        plain.varint(delta);
        plain.varint(count);
        plain.extend_from_slice(body);
        max_timestamp = max_timestamp.max(timestamp);
        count += 1;
    }

    let mut batch = Vec::with_capacity(HEADER_BYTES + plain.len() + 64);
    batch.resize(PREFIX_BYTES, 0);
    batch.i32(-1); // Leader epoch
    batch.push(2); // Magic
    batch.i32(0); // CRC
    batch.i16(compression as i16);
    batch.i32(count as i32 - 1);
    batch.i64(base_timestamp);
    batch.i64(max_timestamp);
    batch.i64(sequence.producer_id);
    batch.i16(sequence.epoch);
    batch.i32(sequence.number);
    batch.i32(count as i32);
    compression
        .compress(&plain, &mut batch)
        .map_err(|error| format!("cannot compress records: {error}"))?;
    let length = (batch.len() - PREFIX_BYTES) as i32;
    batch[PREFIX_BYTES - 4..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
    let crc = crc32c(&batch[ATTRIBUTES_AT..]);
    batch[CRC_AT..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
    Ok(batch)
}

/// Header of a received record batch.
#[derive(Clone, Copy, Debug)]
pub struct Header {
    /// Size of the batch, including the header.
    pub bytes: usize,
    /// Offset at which to continue after this batch. It can't be derived from the batch's last record, because log
    /// compaction may have removed records from the end of the batch.
    pub next_offset: i64,
    /// Epoch of the leader that has written the batch.
    pub leader_epoch: i32,
    pub sequence: Sequence,
    pub count: i32,
    base_offset: i64,
    attributes: i16,
    base_timestamp: i64,
    max_timestamp: i64,
}

/// Received record.
#[derive(Debug, PartialEq, Eq)]
pub struct Record<'a> {
    pub offset: i64,
    pub timestamp: i64,
    pub key: Option<&'a [u8]>,
    pub value: Option<&'a [u8]>,
    pub headers: Vec<(&'a [u8], &'a [u8])>,
}

impl Header {
    /// Verifies the first batch in `data`. Returns `None` if it is incomplete, as the last one of a response may be.
    pub fn decode(data: &[u8]) -> Result<Option<Self>, String> {
        if data.len() < PREFIX_BYTES {
            return Ok(None);
        }
        let mut reader = Reader(data);
        let base_offset = reader.i64()?;
        let length = usize::try_from(reader.i32()?).map_err(|_| Malformed)?;
        let Some(batch) = data.get(..PREFIX_BYTES + length) else {
            return Ok(None);
        };
        let mut reader = Reader(batch);
        reader.skip(PREFIX_BYTES)?;
        let leader_epoch = reader.i32()?;
        let magic = reader.i8()?;
        if magic != 2 {
            return Err(format!("message format {magic} is not supported"));
        }
        if reader.i32()? as u32 != crc32c(reader.0) {
            return Err("wrong checksum".into());
        }
        let attributes = reader.i16()?;
        let span = u32::try_from(reader.i32()?).map_err(|_| Malformed)?;
        Ok(Some(Header {
            bytes: batch.len(),
            next_offset: base_offset
                .checked_add(i64::from(span) + 1)
                .ok_or(Malformed)?,
            leader_epoch,
            base_offset,
            attributes,
            base_timestamp: reader.i64()?,
            max_timestamp: reader.i64()?,
            sequence: Sequence {
                producer_id: reader.i64()?,
                epoch: reader.i16()?,
                number: reader.i32()?,
            },
            count: reader.i32()?,
        }))
    }

    pub fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL != 0
    }

    /// Returns whether the batch contains a marker, such as the end of a transaction, instead of data.
    pub fn is_control(&self) -> bool {
        self.attributes & CONTROL != 0
    }

    /// Returns the decompressed records. `data` is the argument of [`Header::decode`].
    pub fn records(&self, data: &[u8]) -> Result<Vec<u8>, String> {
        let codec = self.attributes & CODEC_BITS;
        Compression::ALL
            .get(codec as usize)
            .ok_or_else(|| format!("compression codec {codec} is not supported"))?
            .decompress(&data[HEADER_BYTES..self.bytes], MAX_RECORDS_BYTES)
            .map_err(|error| format!("cannot decompress records: {error}"))
    }

    /// Reads the next record from the result of [`Header::records`].
    pub fn record<'a>(&self, records: &mut Reader<'a>) -> Result<Record<'a>, Malformed> {
        let mut reader = Reader(records.varbytes()?.ok_or(Malformed)?);
        reader.skip(1)?; // Attributes
        let created = self.base_timestamp.wrapping_add(reader.varint()?);
        let offset = self.base_offset.saturating_add(reader.varint()?);
        if !(self.base_offset..self.next_offset).contains(&offset) {
            return Err(Malformed);
        }
        Ok(Record {
            offset,
            timestamp: if self.attributes & LOG_APPEND_TIME == 0 {
                created
            } else {
                self.max_timestamp
            },
            key: reader.varbytes()?,
            value: reader.varbytes()?,
            headers: (0..reader.varint()?.min(MAX_HEADERS))
                .map(|_| {
                    let name = reader.varbytes()?.ok_or(Malformed)?;
                    Ok((name, reader.varbytes()?.unwrap_or_default()))
                })
                .collect::<Result<_, _>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BODY: &[u8] = b"\x02k\x01\x02\x02h\x02v";

    fn batch() -> Vec<u8> {
        let records = [(1000, BODY), (900, BODY)].into_iter();
        encode(records, Sequence::NONE, Compression::Lz4).unwrap()
    }

    #[test]
    fn records_are_decoded_as_encoded() {
        let batch = batch();
        let header = Header::decode(&batch).unwrap().unwrap();
        assert_eq!((header.count, header.next_offset), (2, 2));
        let records = header.records(&batch).unwrap();
        let mut reader = Reader(&records);
        for (offset, timestamp) in [(0, 1000), (1, 900)] {
            let expected = Record {
                offset,
                timestamp,
                key: Some(b"k"),
                value: None,
                headers: vec![(b"h", b"v")],
            };
            assert_eq!(header.record(&mut reader), Ok(expected));
        }
    }

    #[test]
    fn truncated_batches_are_incomplete_and_damaged_ones_are_errors() {
        let mut batch = batch();
        for length in 0..batch.len() {
            assert!(Header::decode(&batch[..length]).unwrap().is_none());
        }
        batch[30] ^= 1;
        assert_eq!(Header::decode(&batch).unwrap_err(), "wrong checksum");
        batch[MAGIC_AT] = 1;
        assert!(Header::decode(&batch).unwrap_err().contains("format 1"));
    }

    #[test]
    fn sequence_numbers_wrap_around() {
        let sequence = Sequence {
            number: i32::MAX - 1,
            ..Sequence::NONE
        };
        assert_eq!(
            [1, 2, 3].map(|n| sequence.for_next_batch(n).number),
            [i32::MAX, 0, 1]
        );
    }
}
