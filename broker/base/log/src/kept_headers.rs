//! The file that keeps segment headers for attachments, after the segments around them are dropped.
//!
//! If an attachment is lost, these headers show whether the file with its number in an outdated copy of the log is the
//! same attachment.
//!
//! ```text
//! file = header* anchor        each one is the header of a segment, in the order of their numbers
//! ```
//!
//! The anchor is the header of the oldest segment. The file is ignored unless the log has a segment with that header,
//! so it never applies to a log with a different history. The file is written again whenever segments are dropped,
//! which also repairs it.

use std::collections::BTreeMap;
use std::io;

use crate::disk::{
    Disk, SyncPoint, default_if_lost, ignore_disk_full, is_unreadable, open_or_create,
    read_zeroing_unreadable_sectors,
};
use crate::format::{HEADER_BYTES, SegmentHeader};
use crate::image::{SegmentImage, header_of};

const FILE: &str = "headers";

/// Saved copies of segment headers: those of the log's attachments (segment files that are read on demand and outlive
/// the segments around them), and of the segment that follows each attachment.
#[derive(Default)]
pub struct KeptHeaders(BTreeMap<u64, SegmentHeader>);

impl KeptHeaders {
    /// Reads the headers that are intact.
    ///
    /// # Errors
    /// The disk failed.
    pub fn read(disk: &dyn Disk) -> io::Result<Self> {
        let bytes = default_if_lost(read_headers_file(disk))?;
        let (entries, _) = bytes.as_chunks::<{ HEADER_BYTES as usize }>();
        let headers = entries.iter().flat_map(SegmentHeader::decode);
        let kept: BTreeMap<_, _> = headers.map(|header| (header.segment, header)).collect();
        match kept.last_key_value() {
            Some((&oldest, &anchor))
                if default_if_lost(header_of(disk, oldest))? == Some(anchor) =>
            {
                Ok(Self(kept))
            }
            _ => Ok(Self::default()),
        }
    }

    pub fn segments(&self) -> impl Iterator<Item = u64> {
        self.0.keys().copied()
    }

    pub(crate) fn header(&self, segment: u64) -> Option<SegmentHeader> {
        self.0.get(&segment).copied()
    }

    /// Returns an image of a segment that consists of its header.
    pub fn image(&self, segment: u64) -> Option<SegmentImage> {
        let header = self.0.get(&segment)?;
        Some(SegmentImage::new(segment, header.encode().to_vec()))
    }

    /// Records the headers for these attachments, before the segment `oldest` becomes the oldest one. Gives up on a
    /// full disk, or if the file can't be replaced.
    pub(crate) fn write(disk: &dyn Disk, attachments: &[u64], oldest: u64) -> io::Result<()> {
        let older = attachments.iter().filter(|number| **number < oldest);
        // For each attachment (a segment file that is read on demand), the header of the next segment is saved too. If
        // the attachment's own header is already damaged, that header still shows whether another copy of the log has
        // the same attachment.
        let mut numbers: Vec<_> = older.flat_map(|&number| [number, number + 1]).collect();
        if numbers.is_empty() {
            return default_if_lost(disk.remove(FILE));
        }
        numbers.push(oldest);
        numbers.dedup();
        let (kept, mut bytes) = (Self::read(disk)?, Vec::new());
        for number in numbers {
            let header = match kept.0.get(&number) {
                Some(header) => Some(*header),
                None => default_if_lost(header_of(disk, number))?,
            };
            bytes.extend(header.iter().flat_map(SegmentHeader::encode));
        }
        let written = match overwrite(disk, &bytes) {
            // An unreadable block can't be overwritten in part, so the file is created again.
            Err(error) if is_unreadable(&error) => {
                disk.remove(FILE).and_then(|()| overwrite(disk, &bytes))
            }
            written => written,
        };
        default_if_lost(ignore_disk_full(written))
    }
}

fn read_headers_file(disk: &dyn Disk) -> io::Result<Vec<u8>> {
    let file = disk.open(FILE)?;
    let mut bytes = vec![0; file.len()? as usize];
    read_zeroing_unreadable_sectors(&*file, 0, &mut bytes)?;
    Ok(bytes)
}

fn overwrite(disk: &dyn Disk, bytes: &[u8]) -> io::Result<()> {
    let file = open_or_create(disk, FILE)?;
    file.write_at(0, bytes)?;
    file.set_len(bytes.len() as u64)?;
    file.sync(SyncPoint::KeptHeaders)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{FaultyDisk, FileDamage, Log, LogPatcher, Options, Urgency, segment_name};

    /// Returns a log whose oldest segment is 6, with attachments in 2 and 5.
    fn compacted(disk: &Arc<FaultyDisk>) -> Log {
        let options = Options {
            segment_bytes: 4096,
            low_space_bytes: 0,
            ..Options::default()
        };
        let log = Log::open(disk.clone(), options, &mut |_, _| Ok(()), &mut |_| ()).unwrap();
        for attachment in [2, 5] {
            assert_eq!(log.append_attachment(b"page"), attachment);
            fill_two_segments(&log);
        }
        log.drop_before(6).unwrap();
        log
    }

    fn fill_two_segments(log: &Log) {
        for _ in 0..2 {
            log.append(&[7; 3000], Urgency::Now);
            log.commit_all().unwrap();
        }
    }

    fn kept(disk: &FaultyDisk) -> Vec<u64> {
        KeptHeaders::read(disk).unwrap().segments().collect()
    }

    #[test]
    fn headers_are_kept_as_long_as_their_attachments() {
        let disk = Arc::new(FaultyDisk::new(0));
        let log = compacted(&disk);
        assert_eq!(kept(&disk), [2, 3, 5, 6]);
        log.remove_attachment_segment(2).unwrap();
        let header = |number| disk.content(&segment_name(number)).unwrap()[..48].to_vec();
        let headers = [5, 6, 7].map(header).concat();
        log.drop_before(7).unwrap();
        assert_eq!(disk.content(FILE), Some(headers));
        log.remove_attachment_segment(5).unwrap();
        fill_two_segments(&log);
        log.drop_before(8).unwrap();
        assert_eq!(disk.content(FILE), None);
    }

    #[test]
    fn headers_of_another_history_are_ignored() {
        let disk = Arc::new(FaultyDisk::new(0));
        drop(compacted(&disk));
        let fork = crate::LogOffset {
            segment: 6,
            offset: 0,
        };
        LogPatcher(&*disk).truncate(fork).unwrap();
        assert_eq!(kept(&disk), []);
    }

    #[test]
    fn the_next_drop_replaces_a_damaged_file() {
        let disk = Arc::new(FaultyDisk::new(0));
        let log = compacted(&disk);
        disk.damage(FILE, &FileDamage::Unreadable(0..4096));
        assert_eq!(kept(&disk), []);
        log.drop_before(7).unwrap();
        assert_eq!(kept(&disk), [2, 5, 6, 7]);
    }
}
