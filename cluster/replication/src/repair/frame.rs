//! Protocol with which a node reads another node's copy of a log.

use std::time::Duration;

use dunlin_framing::Frame;
use dunlin_meta::{StoreId, wire_enum, wire_struct};

use crate::frame::{Extent, LogBytes, PIECE_BYTES};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RepairRequest {
    /// Requests the description of the node's copy of a store: its files, and where it ends. This is the first request
    /// of a stream, and all later requests refer to the same copy.
    Describe { store: StoreId },
    Read {
        segment: u64,
        offset: u64,
        bytes: u64,
    },
    /// Asks whether the copy that `Describe` has selected still has all data up to its end mark, the offset that it has
    /// recorded as written. If not, the copy has lost data.
    CheckMark {},
    /// Asks for the end mark of the copy that `Describe` has selected.
    ReadMark {},
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RepairResponse {
    Described {
        copy: CopyDescription,
    },
    /// Response to `Read`. Has fewer bytes than requested only at the end of the file. Unreadable sectors are sent as
    /// zeros.
    Data {
        bytes: LogBytes,
    },
    Mark {
        is_reached: bool,
    },
    /// Response to `ReadMark`. `segment` is 0 if the end mark is missing, or was copied from elsewhere.
    MarkOffset {
        segment: u64,
        offset: u64,
        is_exact: bool,
    },
}

/// The files of a copy, and its [`LogEnd`](dunlin_log::LogEnd). The default describes a node without a copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CopyDescription {
    pub is_complete: bool,
    pub position: u64,
    pub oldest: u64,
    pub end_segment: u64,
    pub end_offset: u64,
    pub extents: Vec<Extent>,
}

wire_enum! {
    RepairRequest {
        1 Describe { store }
        2 Read { segment offset bytes }
        3 CheckMark {}
        4 ReadMark {}
    }
    RepairResponse {
        1 Described { copy }
        2 Data { bytes }
        3 Mark { is_reached }
        4 MarkOffset { segment offset is_exact }
    }
}

wire_struct! {
    CopyDescription { is_complete position oldest end_segment end_offset extents }
}

impl Frame for RepairRequest {
    const MAX_BYTES: u32 = 64;
    const TIMEOUT: Duration = RepairResponse::TIMEOUT;
}

impl Frame for RepairResponse {
    const MAX_BYTES: u32 = 2 * PIECE_BYTES as u32;
    const TIMEOUT: Duration = Duration::from_secs(10);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::golden::expect_kinds;

    #[test]
    fn repair_frames_have_the_bytes_of_versions_5_and_6() {
        let store = StoreId::new(2).expect("not 0");
        let read = RepairRequest::Read {
            segment: 3,
            offset: 4,
            bytes: 5,
        };
        expect_kinds(&[
            (RepairRequest::Describe { store }, "01 02"),
            (read, "02 03 04 05"),
            (RepairRequest::CheckMark {}, "03"),
            (RepairRequest::ReadMark {}, "04"),
        ]);
        let mark = RepairResponse::MarkOffset {
            segment: 2,
            offset: 3,
            is_exact: true,
        };
        let copy = CopyDescription {
            is_complete: true,
            position: 2,
            oldest: 3,
            end_segment: 4,
            end_offset: 5,
            extents: vec![Extent {
                segment: 6,
                bytes: 7,
            }],
        };
        let bytes = LogBytes(vec![7, 8]);
        expect_kinds(&[
            (
                RepairResponse::Described { copy },
                "01 01 02 03 04 05 01 06 07",
            ),
            (RepairResponse::Data { bytes }, "02 02 07 08"),
            (RepairResponse::Mark { is_reached: true }, "03 01"),
            (mark, "04 02 03 01"),
        ]);
    }
}
