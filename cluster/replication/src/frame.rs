//! Protocol between the node that owns a log and the follower that keeps a replica of the log.

use std::io;

use dunlin_framing::Framing;
use dunlin_meta::wire::{DecodeError, Reader, Wire, decode, put_bytes};
use dunlin_meta::{Incarnation, StoreId, wire_enum, wire_struct};
use tokio::io::{AsyncRead, AsyncWrite};

/// Request from the owner of a log to its follower.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplicationRequest {
    /// Starts the replication of a store. With `syncs`, the follower syncs its replica before it confirms writes. It refuses
    /// the request if it knows a later incarnation of the store, so that a previous owner cannot change the replica.
    BeginIncarnation {
        store: StoreId,
        incarnation: Incarnation,
        syncs: bool,
    },
    /// Requests the checksum of the first bytes of a log segment in the replica.
    Check { segment: u64, bytes: u64 },
    /// Truncates a log segment of the replica, or deletes it if `bytes` is 0.
    Truncate { segment: u64, bytes: u64 },
    /// Writes to a log segment of the replica at an offset.
    Write {
        segment: u64,
        offset: u64,
        bytes: LogBytes,
    },
    /// Deletes all log segments of the replica before this one.
    DropBefore { segment: u64 },
    /// Deletes one log segment of the replica. Older segments may stay, because an attachment (a file with queued
    /// messages) outlives the segments around it.
    Remove { segment: u64 },
    /// Requests a response once all previous writes are stored, and synced if `BeginIncarnation` has requested
    /// this.
    Sync {},
    /// Requests a response like `Sync`, and states that the writes end with a whole batch at this offset. The follower
    /// records the offset as the end mark of its replica.
    SyncUntil { segment: u64, offset: u64 },
}

/// Part of a log, encoded as a byte string with its length.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogBytes(pub Vec<u8>);

impl Wire for LogBytes {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(&self.0, out);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        input.bytes().map(|bytes| LogBytes(bytes.into()))
    }
}

/// Response from the follower to the owner of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReplicationResponse {
    /// Response to `BeginIncarnation`: the segments of the existing replica.
    Segments { extents: Vec<Extent> },
    /// Response to `Check`: the checksum of the requested bytes.
    Checksum { checksum: u64 },
    /// Response to `Sync`: all previous writes are stored.
    Synced {},
    /// Final response, sent after `Write` or `Sync`: there is no space for the replica, because the
    /// free disk space is reserved for the follower's own sessions.
    NoRoom {},
}

/// Number and size of a log segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    pub segment: u64,
    pub bytes: u64,
}

wire_enum! {
    ReplicationRequest {
        2 Check { segment bytes }
        3 Truncate { segment bytes }
        4 Write { segment offset bytes }
        5 DropBefore { segment }
        6 Sync {}
        41 BeginIncarnation { store incarnation syncs }
        42 Remove { segment }
        51 SyncUntil { segment offset }
    }
    ReplicationResponse {
        1 Segments { extents }
        2 Checksum { checksum }
        3 Synced {}
        4 NoRoom {}
    }
}

wire_struct! {
    Extent { segment bytes }
}

/// Size limit of frames. Larger parts of the log are split into several frames.
const FRAMING: Framing = Framing {
    max_bytes: 2 << 20,
    stall_timeout: None,
};
/// Maximum number of log bytes in one replication frame.
pub(crate) const PIECE_BYTES: usize = 1 << 20;

/// Writes a frame, preceded by its length.
///
/// # Errors
/// The stream has failed.
pub async fn write_frame(
    stream: &mut (impl AsyncWrite + Unpin),
    frame: &impl Wire,
) -> io::Result<()> {
    FRAMING.write(stream, |out| frame.put(out)).await
}

/// Reads a frame that [`write_frame`] has written.
///
/// # Errors
/// The stream has failed or ended, or the frame is invalid.
pub(crate) async fn read_frame<T: Wire>(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<T> {
    let frame = FRAMING.read(stream).await?;
    decode(&frame).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::golden::{expect_bytes, expect_kinds};

    #[test]
    fn replication_frames_have_the_bytes_of_version_1() {
        let store = StoreId::new(2).expect("not 0");
        let (segment, bytes) = (3, 200);
        expect_kinds(&[
            (ReplicationRequest::Check { segment, bytes }, "02 03 c8 01"),
            (
                ReplicationRequest::Truncate { segment, bytes: 0 },
                "03 03 00",
            ),
            (
                ReplicationRequest::Write {
                    segment,
                    offset: 48,
                    bytes: LogBytes(vec![7, 8]),
                },
                "04 03 30 02 07 08",
            ),
            (ReplicationRequest::DropBefore { segment }, "05 03"),
            (ReplicationRequest::Sync {}, "06"),
            (
                ReplicationRequest::BeginIncarnation {
                    store,
                    incarnation: Incarnation(9),
                    syncs: true,
                },
                "29 02 09 01",
            ),
            (ReplicationRequest::Remove { segment }, "2a 03"),
            (
                ReplicationRequest::SyncUntil {
                    segment,
                    offset: 48,
                },
                "33 03 30",
            ),
        ]);
        let extent = Extent { segment, bytes };
        expect_bytes(&extent, "03 c8 01");
        let extents = vec![extent];
        expect_kinds(&[
            (ReplicationResponse::Segments { extents }, "01 01 03 c8 01"),
            (ReplicationResponse::Checksum { checksum: 5 }, "02 05"),
            (ReplicationResponse::Synced {}, "03"),
            (ReplicationResponse::NoRoom {}, "04"),
        ]);
    }
}
