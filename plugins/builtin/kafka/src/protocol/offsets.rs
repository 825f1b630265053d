//! ListOffsets, OffsetForLeaderEpoch, OffsetFetch and OffsetCommit requests.

use super::{
    code::Code,
    wire::{Malformed, Reader, Writer},
};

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

/// Topic, partition, error code and result of each partition.
pub type Results<'a, T> = Vec<(&'a str, i32, (Code, T))>;

/// Beginning or end of a partition's log. The value is the special timestamp that selects it in a ListOffsets request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Edge {
    Earliest = -2,
    #[default]
    Latest = -1,
}

/// Encodes a ListOffsets request. Each partition has its expected leader epoch.
pub fn encode_list(out: &mut Vec<u8>, version: i16, partitions: &[(&str, i32, i32)], edge: Edge) {
    out.i32(-1); // Replica ID
    out.push(1); // read_committed
    out.partitions(partitions, |out, leader_epoch| {
        if version >= 4 {
            out.i32(*leader_epoch);
        }
        out.i64(edge as i64);
    });
}

pub fn decode_list<'a>(
    reader: &mut Reader<'a>,
    version: i16,
) -> Result<Results<'a, LogPosition>, Malformed> {
    reader.skip(4)?; // Throttle time
    reader.partitions(|reader| {
        let code = Code(reader.i16()?);
        reader.skip(8)?; // Timestamp
        Ok((code, decode_offset_and_epoch(reader, version >= 4)?))
    })
}

/// Encodes an OffsetForLeaderEpoch request. Each partition has its expected leader epoch, and the epoch to look up.
pub fn encode_epoch_end(out: &mut Vec<u8>, partitions: &[(&str, i32, (i32, i32))]) {
    out.i32(-1); // Replica ID
    out.partitions(partitions, |out, (leader_epoch, wanted)| {
        out.i32(*leader_epoch);
        out.i32(*wanted);
    });
}

/// Returns the end of each requested epoch, or of the last one before it that the leader has.
pub fn decode_epoch_end<'a>(
    reader: &mut Reader<'a>,
) -> Result<Results<'a, LogPosition>, Malformed> {
    reader.skip(4)?; // Throttle time
    let topics = reader.array(|reader| {
        let topic = reader.string()?;
        reader.array(|reader| {
            let (code, partition) = (Code(reader.i16()?), reader.i32()?);
            let (epoch, offset) = (reader.i32()?, reader.i64()?);
            Ok((topic, partition, (code, LogPosition { offset, epoch })))
        })
    })?;
    Ok(topics.concat())
}

pub fn encode_fetch(out: &mut Vec<u8>, group: &str, partitions: &[(&str, i32, ())]) {
    out.string(group);
    out.partitions(partitions, |_, ()| {});
}

/// Returns the error code of the whole request, and the committed offsets.
pub fn decode_fetch<'a>(
    reader: &mut Reader<'a>,
    version: i16,
) -> Result<(Code, Results<'a, Commit<'a>>), Malformed> {
    reader.skip(4)?; // Throttle time
    let offsets = reader.partitions(|reader| {
        let commit = (
            decode_offset_and_epoch(reader, version >= 5)?,
            reader.string()?,
        );
        Ok((Code(reader.i16()?), commit))
    })?;
    Ok((Code(reader.i16()?), offsets))
}

/// Encodes an OffsetCommit request of a client that isn't a member of the group.
pub fn encode_commit(
    out: &mut Vec<u8>,
    version: i16,
    group: &str,
    offsets: &[(&str, i32, Commit)],
) {
    out.string(group);
    out.i32(-1); // Generation
    out.string(""); // Member ID
    if version >= 7 {
        out.null_string(); // Instance ID
    }
    if version <= 4 {
        out.i64(-1); // Retention time
    }
    out.partitions(offsets, |out, (mark, metadata)| {
        out.i64(mark.offset);
        if version >= 6 {
            out.i32(mark.epoch);
        }
        out.string(metadata);
    });
}

pub fn decode_commit<'a>(reader: &mut Reader<'a>) -> Result<Vec<(&'a str, i32, Code)>, Malformed> {
    reader.skip(4)?; // Throttle time
    reader.partitions(|reader| reader.i16().map(Code))
}

fn decode_offset_and_epoch(reader: &mut Reader, has_epoch: bool) -> Result<LogPosition, Malformed> {
    Ok(LogPosition {
        offset: reader.i64()?,
        epoch: if has_epoch { reader.i32()? } else { -1 },
    })
}
