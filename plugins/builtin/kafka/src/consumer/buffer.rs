//! Fetched record batches of one partition, which are decoded when they are needed.

use std::{cmp::Reverse, collections::BTreeSet, ops::ControlFlow};

use bytes::Bytes;
use kafka_protocol::messages::fetch_response::AbortedTransaction;

use crate::protocol::{
    offsets::LogPosition,
    records::{Header, Record},
    wire::Reader,
};

pub struct Buffer {
    batches: Bytes,
    /// Number of bytes in `batches` that have been decoded.
    consumed: usize,
    /// Aborted transactions that start after the decoded batches, sorted by descending first offset.
    aborted: Vec<AbortedTransaction>,
    /// Producers whose current transaction is aborted.
    aborting: BTreeSet<i64>,
    current: Option<CurrentBatch>,
}

/// Record batch that is being read.
struct CurrentBatch {
    header: Header,
    records: Vec<u8>,
    consumed: usize,
}

impl Buffer {
    pub fn new(batches: Bytes, mut aborted: Vec<AbortedTransaction>) -> Self {
        aborted.sort_unstable_by_key(|transaction| Reverse(transaction.first_offset));
        Buffer {
            batches,
            consumed: 0,
            aborted,
            aborting: BTreeSet::new(),
            current: None,
        }
    }

    /// Passes each record at or after the position `next` to `accept`, and advances `next`. Skips transaction markers
    /// and aborted records. If `accept` returns `Break`, that record stays in the buffer.
    pub fn read(
        &mut self,
        next: &mut LogPosition,
        mut accept: impl FnMut(&Record) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, String> {
        loop {
            if let Some(current) = &mut self.current {
                let epoch = current.header.leader_epoch;
                while current.consumed < current.records.len() {
                    let mut reader = Reader(&current.records[current.consumed..]);
                    let record = current.header.record(&mut reader)?;
                    // Skips records before the requested offset. Kafka returns the whole record batch that contains
                    // that offset.
                    if record.offset >= next.offset {
                        if accept(&record).is_break() {
                            return Ok(ControlFlow::Break(()));
                        }
                        *next = LogPosition {
                            offset: record.offset + 1,
                            epoch,
                        };
                    }
                    current.consumed = current.records.len() - reader.0.len();
                }
                let offset = current.header.next_offset;
                if offset >= next.offset {
                    *next = LogPosition { offset, epoch };
                }
                self.current = None;
            }
            let data = &self.batches[self.consumed..];
            let Some(header) = Header::decode(data)? else {
                return Ok(ControlFlow::Continue(()));
            };
            self.consumed += header.bytes;
            while let Some(aborted) = self
                .aborted
                .pop_if(|it| it.first_offset < header.next_offset)
            {
                self.aborting.insert(aborted.producer_id.0);
            }
            let producer_id = header.sequence.producer_id;
            let is_aborted = header.is_transactional() && self.aborting.contains(&producer_id);
            if header.is_control() {
                self.aborting.remove(&producer_id);
            }
            let skip = is_aborted || header.is_control() || header.count == 0;
            self.current = Some(CurrentBatch {
                header,
                records: if skip {
                    Vec::new()
                } else {
                    header.records(data)?
                },
                consumed: 0,
            });
        }
    }
}
