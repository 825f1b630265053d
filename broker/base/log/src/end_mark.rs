//! The end mark: a file that records how far a log was synced, so that the loss of the last committed batches isn't
//! mistaken for a torn write.
//!
//! ```text
//! slot = magic[8] version:u8 is_durable:u8 segment:u64 offset:u64 boot:u64 file:u64 crc:u32
//! ```
//!
//! The slot at byte 512 is overwritten after each commit. The one at byte 0 only changes together with a sync, so it
//! survives a power failure that tears the other one.
//!
//! The mark is written after each sync and before the acknowledgement, and is synced for each new segment and at a
//! clean stop. It names the machine's boot and its own inode. So it is exact after the crash of a process, a lower
//! limit after a power failure, and recognizable when it is copied. File system snapshots keep the inode.

use std::io;
use std::sync::Arc;

use crate::disk::{
    Disk, DiskFile, SyncPoint, ignore_disk_full, open_or_create, read_zeroing_unreadable_sectors,
};
use crate::format::{u32_at, u64_at};
use crate::replicator::LogOffset;

/// Name of the file that records the end of the log in its directory.
pub const END_MARK: &str = "end";

const MAGIC_AND_VERSION: &[u8; 9] = b"dunlnend\x01";
const SLOT_BYTES_BEFORE_CHECKSUM: usize = 42;
const SLOT_BYTES: usize = SLOT_BYTES_BEFORE_CHECKSUM + 4;
const LATEST_SLOT_FILE_OFFSET: usize = 512;

/// Decoded content of a log's end mark.
#[derive(Clone, Copy)]
pub(crate) struct EndMark {
    /// The log has reached at least this offset.
    pub end: LogOffset,
    /// Whether nothing after `end` was committed. A power failure can lose the latest updates of the mark.
    pub is_exact: bool,
    /// Whether the end mark file has been copied since it was written, for example from a backup: its inode or creation
    /// time differs from the recorded one. The log may then be an outdated copy too.
    pub is_copied: bool,
}

impl EndMark {
    /// Reads the mark. Returns `None` if it is missing or damaged.
    pub fn read(disk: &dyn Disk) -> io::Result<Option<Self>> {
        let file = match disk.open(END_MARK) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let mut bytes = [0; LATEST_SLOT_FILE_OFFSET + SLOT_BYTES];
        if !read_zeroing_unreadable_sectors(&*file, 0, &mut bytes)?.is_empty() {
            return Ok(None);
        }
        let latest = Slot::decode(&bytes[LATEST_SLOT_FILE_OFFSET..]);
        let Some(slot) = latest.or_else(|| Slot::decode(&bytes)) else {
            return Ok(None);
        };
        let is_same_boot = slot.boot != 0 && slot.boot == disk.boot_id();
        let is_valid = slot.is_durable || is_same_boot;
        Ok(Some(EndMark {
            end: if is_valid {
                slot.end
            } else {
                LogOffset::default()
            },
            is_exact: is_same_boot && latest.is_some(),
            is_copied: slot.file != file.identity(),
        }))
    }
}

/// Keeps the end mark of a log up to date. An update that fails on a full disk is skipped, so that commits continue and
/// consumers can still free space.
pub(crate) struct EndMarkWriter {
    disk: Arc<dyn Disk>,
    /// The file, and the slot that was written last.
    open: Option<(Box<dyn DiskFile>, Slot)>,
}

impl EndMarkWriter {
    pub fn new(disk: Arc<dyn Disk>) -> Self {
        EndMarkWriter { disk, open: None }
    }

    /// Records that the log is written up to `end`, and whether that part is synced. Syncs once per segment.
    pub fn update(&mut self, end: LogOffset, is_durable: bool) -> io::Result<()> {
        let written = match &mut self.open {
            Some((file, slot)) if slot.end.segment == end.segment => {
                slot.end = end;
                slot.is_durable = is_durable;
                file.write_at(LATEST_SLOT_FILE_OFFSET as u64, &slot.encode())
            }
            _ => write_synced(&*self.disk, end, is_durable).map(|open| self.open = Some(open)),
        };
        ignore_disk_full(written)
    }

    /// Makes the last update durable.
    pub fn sync(&self) -> io::Result<()> {
        match &self.open {
            Some((file, _)) => ignore_disk_full(file.sync(SyncPoint::EndMark)),
            None => Ok(()),
        }
    }
}

/// Sets the end mark of a log to `end` and syncs it. `end` may be before the current mark.
pub(crate) fn set(disk: &dyn Disk, end: LogOffset) -> io::Result<()> {
    ignore_disk_full(write_synced(disk, end, true).map(drop))
}

fn write_synced(
    disk: &dyn Disk,
    end: LogOffset,
    is_durable: bool,
) -> io::Result<(Box<dyn DiskFile>, Slot)> {
    let file = open_or_create(disk, END_MARK)?;
    let is_new = file.is_empty()?;
    let slot = Slot {
        end,
        is_durable,
        boot: disk.boot_id(),
        file: file.identity(),
    };
    let mut bytes = slot.encode().to_vec();
    bytes.resize(LATEST_SLOT_FILE_OFFSET, 0);
    bytes.extend(slot.encode());
    file.write_at(0, &bytes)?;
    file.sync(SyncPoint::EndMark)?;
    if is_new {
        disk.sync_names(SyncPoint::EndMark)?;
    }
    Ok((file, slot))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Slot {
    end: LogOffset,
    is_durable: bool,
    boot: u64,
    file: u64,
}

impl Slot {
    fn encode(&self) -> [u8; SLOT_BYTES] {
        let mut bytes = [0; SLOT_BYTES];
        bytes[..9].copy_from_slice(MAGIC_AND_VERSION);
        bytes[9] = self.is_durable.into();
        let numbers = [self.end.segment, self.end.offset, self.boot, self.file];
        bytes[10..SLOT_BYTES_BEFORE_CHECKSUM]
            .copy_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
        let checksum = crc32fast::hash(&bytes[..SLOT_BYTES_BEFORE_CHECKSUM]);
        bytes[SLOT_BYTES_BEFORE_CHECKSUM..].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let is_valid = u32_at(bytes, SLOT_BYTES_BEFORE_CHECKSUM)
            == crc32fast::hash(&bytes[..SLOT_BYTES_BEFORE_CHECKSUM]);
        (is_valid && bytes.starts_with(MAGIC_AND_VERSION)).then(|| Slot {
            is_durable: bytes[9] == 1,
            end: LogOffset {
                segment: u64_at(bytes, 10),
                offset: u64_at(bytes, 18),
            },
            boot: u64_at(bytes, 26),
            file: u64_at(bytes, 34),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_has_the_bytes_of_version_1() {
        let end = LogOffset {
            segment: 2,
            offset: 3,
        };
        let slot = Slot {
            end,
            is_durable: true,
            boot: 4,
            file: 5,
        };
        let bytes = b"dunlnend\x01\x01\x02\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x38\xf2\x0e\x3f";
        assert_eq!(&slot.encode(), bytes);
        assert_eq!(Slot::decode(bytes), Some(slot));
    }
}
