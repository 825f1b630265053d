//! Frames that follow the requests for relays, revocations, uploads and backups.

use std::time::Duration;

use dunlin_framing::Frame;
use dunlin_wire::{DecodeError, Reader, Wire, put_bytes, wire_enum};

/// Reply to a request that the called node has accepted or carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Confirmation {
    Done {},
}

/// Next part of a file. An empty piece ends the file, and is the only piece if the called node lacks the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilePiece(pub Vec<u8>);

/// Frame from the node that collects a backup to a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupRequest {
    /// Fixes the log position at which the backup ends.
    EndHere {},
    /// Requests the content of the segments, which follows without any framing.
    Send {},
}

/// Frame from a store to the node that collects a backup. Segments are given by their number and their length in bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupReply {
    /// First frame: the log is pinned, and this is its newest segment.
    Pinned { newest: (u64, u64) },
    /// Reply to [`BackupRequest::EndHere`]: the segments that the backup contains.
    Cut { segments: Vec<(u64, u64)> },
    /// The store cannot be sent.
    Refused { reason: String },
}

wire_enum! {
    Confirmation {
        1 Done {}
    }
    BackupRequest {
        1 EndHere {}
        2 Send {}
    }
    BackupReply {
        1 Pinned { newest }
        2 Cut { segments }
        3 Refused { reason }
    }
}

impl FilePiece {
    /// Maximum length of a piece.
    pub const MAX_LENGTH: usize = 16 << 10;
}

impl Wire for FilePiece {
    fn put(&self, out: &mut Vec<u8>) {
        put_bytes(&self.0, out);
    }

    fn read(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        input.bytes().map(|bytes| FilePiece(bytes.into()))
    }
}

impl Frame for Confirmation {
    const MAX_BYTES: u32 = 1;
    const TIMEOUT: Duration = Duration::from_secs(5);
}

impl Frame for FilePiece {
    /// The encoded length of a piece has up to three bytes.
    const MAX_BYTES: u32 = 3 + FilePiece::MAX_LENGTH as u32;
    /// A sender waits this long for a busy receiver, which may have no other source. A receiver sets a shorter limit.
    const TIMEOUT: Duration = Duration::from_secs(300);
}

impl Frame for BackupRequest {
    const MAX_BYTES: u32 = 1;
    const TIMEOUT: Duration = BackupReply::TIMEOUT;
}

impl Frame for BackupReply {
    /// Leaves room for a million segments.
    const MAX_BYTES: u32 = 32 << 20;
    const TIMEOUT: Duration = Duration::from_secs(20);
}
