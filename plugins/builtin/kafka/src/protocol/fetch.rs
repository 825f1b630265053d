//! Fetch requests, without fetch sessions and with the isolation level `read_committed`.

use std::time::Duration;

use super::{
    code::Code,
    wire::{Malformed, Reader, Writer},
};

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

/// Aborted transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Aborted {
    pub producer_id: i64,
    pub first_offset: i64,
}

/// Response for one partition.
pub struct Fetched<'a> {
    pub code: Code,
    pub aborted: Vec<Aborted>,
    pub batches: &'a [u8],
}

pub fn encode(out: &mut Vec<u8>, version: i16, from: &[(&str, i32, Position)], wait: Duration) {
    out.i32(-1); // Replica ID
    out.i32(wait.as_millis() as i32);
    out.i32(1); // Minimum number of bytes
    out.i32(RESPONSE_BYTES);
    out.push(1); // read_committed
    if version >= 7 {
        out.i32(0); // Session ID
        out.i32(-1); // Session epoch
    }
    out.partitions(from, |out, position| {
        if version >= 9 {
            out.i32(position.leader_epoch);
        }
        out.i64(position.offset);
        if version >= 5 {
            out.i64(-1); // Log start offset
        }
        out.i32(PARTITION_BYTES);
    });
    if version >= 7 {
        out.i32(0); // Topics to remove from the session
    }
    if version >= 11 {
        out.string(""); // Rack
    }
}

/// Topic name, partition number and fetched data for each partition in a Fetch response.
pub type Partitions<'a> = Vec<(&'a str, i32, Fetched<'a>)>;

/// Returns the error code of the whole request, and the partitions.
pub fn decode<'a>(
    reader: &mut Reader<'a>,
    version: i16,
) -> Result<(Code, Partitions<'a>), Malformed> {
    reader.skip(4)?; // Throttle time
    let mut code = Code::NONE;
    if version >= 7 {
        code = Code(reader.i16()?);
        reader.skip(4)?; // Session ID
    }
    let partitions = reader.partitions(|reader| {
        let code = Code(reader.i16()?);
        // High watermark, last stable offset and log start offset.
        reader.skip(if version >= 5 { 24 } else { 16 })?;
        let aborted = reader.array(|reader| {
            Ok(Aborted {
                producer_id: reader.i64()?,
                first_offset: reader.i64()?,
            })
        })?;
        if version >= 11 {
            reader.skip(4)?; // Preferred replica
        }
        Ok(Fetched {
            code,
            aborted,
            batches: reader.bytes()?,
        })
    })?;
    Ok((code, partitions))
}
