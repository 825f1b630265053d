//! ListOffsets, OffsetFetch and OffsetCommit requests.

use super::{
    code::Code,
    wire::{Malformed, Reader, Writer},
};

/// Topic, partition, error code and offset of each partition. A negative offset means that there is none.
pub type Offsets<'a> = Vec<(&'a str, i32, (Code, i64))>;

/// End of a partition, with the timestamp that stands for it in a request.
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

pub fn decode_list<'a>(reader: &mut Reader<'a>, version: i16) -> Result<Offsets<'a>, Malformed> {
    reader.skip(4)?; // Throttle time
    reader.partitions(|reader| {
        let code = Code(reader.i16()?);
        reader.skip(8)?; // Timestamp
        let offset = reader.i64()?;
        if version >= 4 {
            reader.skip(4)?; // Leader epoch
        }
        Ok((code, offset))
    })
}

pub fn encode_fetch(out: &mut Vec<u8>, group: &str, partitions: &[(&str, i32, ())]) {
    out.string(group);
    out.partitions(partitions, |_, ()| {});
}

/// Returns the error code of the whole request, and the committed offsets.
pub fn decode_fetch<'a>(
    reader: &mut Reader<'a>,
    version: i16,
) -> Result<(Code, Offsets<'a>), Malformed> {
    reader.skip(4)?; // Throttle time
    let offsets = reader.partitions(|reader| {
        let offset = reader.i64()?;
        if version >= 5 {
            reader.skip(4)?; // Leader epoch
        }
        reader.string()?; // Metadata
        Ok((Code(reader.i16()?), offset))
    })?;
    Ok((Code(reader.i16()?), offsets))
}

/// Encodes an OffsetCommit request of a client that isn't a member of the group.
pub fn encode_commit(out: &mut Vec<u8>, version: i16, group: &str, offsets: &[(&str, i32, i64)]) {
    out.string(group);
    out.i32(-1); // Generation
    out.string(""); // Member ID
    if version >= 7 {
        out.null_string(); // Instance ID
    }
    if version <= 4 {
        out.i64(-1); // Retention time
    }
    out.partitions(offsets, |out, offset| {
        out.i64(*offset);
        if version >= 6 {
            out.i32(-1); // Leader epoch
        }
        out.string(""); // Metadata
    });
}

pub fn decode_commit<'a>(reader: &mut Reader<'a>) -> Result<Vec<(&'a str, i32, Code)>, Malformed> {
    reader.skip(4)?; // Throttle time
    reader.partitions(|reader| reader.i16().map(Code))
}
