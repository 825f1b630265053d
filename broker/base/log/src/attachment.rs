//! Segments with data that is read on demand instead of being replayed.

use std::io;

use crate::disk::{Disk, DiskFile, is_unreadable, read_exact_at, read_zeroing_unreadable_sectors};
use crate::format::{Frame, HEADER_BYTES, LENGTH_BYTES, SegmentHeader, SegmentKind, file_name};

/// Content of a segment that [`Log::append_attachment`](crate::Log::append_attachment) has written.
///
/// An attachment is written, synced and replicated in order with the records of the log. It is never replayed, and
/// stays when the segments around it are dropped. Reads are not verified, so the content needs its own checksums.
pub struct Attachment {
    file: Box<dyn DiskFile>,
    /// Offset of the content in the file.
    start: u64,
}

impl Attachment {
    /// Opens the attachment with this segment number.
    ///
    /// # Errors
    /// The disk failed, or the file is missing ([`io::ErrorKind::NotFound`]).
    pub fn open(disk: &dyn Disk, segment: u64) -> io::Result<Self> {
        let file = disk.open(&file_name(segment))?;
        let (mut frame, mut end) = ([0; HEADER_BYTES as usize], HEADER_BYTES);
        // Skips frames without records to find the frame with the content. Such frames record that older segments were
        // dropped, and come first if they were written while the content didn't fit on the disk.
        loop {
            read_around_damage(&*file, end, &mut frame)?;
            end += HEADER_BYTES;
            if !Frame::is_marker(&frame) {
                let start = end + LENGTH_BYTES as u64;
                return Ok(Attachment { file, start });
            }
        }
    }

    /// Fills `into` with the content from `offset`, and with zeros where the file is unreadable or too short.
    ///
    /// # Errors
    /// The disk failed in another way.
    pub fn read(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        read_around_damage(&*self.file, self.start + offset, into)
    }
}

/// Returns the kind of a segment, or `None` if its header is invalid.
pub(crate) fn kind_of(number: u64, file: &dyn DiskFile) -> io::Result<Option<SegmentKind>> {
    let mut header = [0; HEADER_BYTES as usize];
    match read_exact_at(file, 0, &mut header) {
        Ok(()) => {
            let header = SegmentHeader::decode(&header).ok();
            // A header with another segment's number is ignored: the disk has written that block to the wrong file. Its
            // kind could make an attachment (a file that is read on demand) look like an obsolete segment with records,
            // which would be removed.
            Ok(header
                .filter(|header| header.segment == number)
                .map(|header| header.kind))
        }
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
        Err(error) if is_unreadable(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

fn read_around_damage(file: &dyn DiskFile, offset: u64, into: &mut [u8]) -> io::Result<()> {
    if read_exact_at(file, offset, into).is_ok() {
        return Ok(());
    }
    into.fill(0);
    read_zeroing_unreadable_sectors(file, offset, into)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{FaultyDisk, FileDamage, Log, LogCursor, MemoryDisk, Options, Urgency};

    fn open(disk: Arc<dyn Disk>) -> (Log, Vec<Vec<u8>>) {
        let options = Options {
            segment_bytes: 4096,
            low_space_bytes: 0,
            ..Options::default()
        };
        let mut records = Vec::new();
        let mut replay = |_, record: &[u8]| {
            records.push(record.to_vec());
            Ok(())
        };
        let log = Log::open(disk, options, &mut replay, &mut |_| ());
        (log.unwrap(), records)
    }

    fn content(disk: &dyn Disk, segment: u64) -> io::Result<[u8; 4]> {
        let mut bytes = [0; 4];
        Attachment::open(disk, segment)?.read(0, &mut bytes)?;
        Ok(bytes)
    }

    #[test]
    fn attachments_are_not_replayed_and_outlive_their_neighbours() {
        let disk = Arc::new(MemoryDisk::default());
        let (log, _) = open(disk.clone());
        log.append(b"before", Urgency::Now);
        let (first, second) = (
            log.append_attachment(b"1111"),
            log.append_attachment(b"2222"),
        );
        let after = log.append(b"after", Urgency::Now).segment;
        log.commit_all().unwrap();
        assert_eq!((first, second, after), (2, 3, 4));
        assert_eq!(open(Arc::new(disk.copy())).1, [&b"before"[..], b"after"]);
        let mut followed = 0;
        let mut count = |_, _: &[u8]| {
            followed += 1;
            Ok(())
        };
        LogCursor::default().advance(&*disk, &mut count).unwrap();
        assert_eq!(followed, 2);

        log.drop_before(after).unwrap();
        log.remove_attachment_segment(second).unwrap();
        drop(log);
        let (log, records) = open(disk.clone());
        assert_eq!(records, [b"after"]);
        assert_eq!((log.attachments(), log.segment_range()), (vec![2], (4, 4)));
        assert_eq!(&content(&*disk, first).unwrap(), b"1111");
        assert!(content(&*disk, second).is_err());
    }

    #[test]
    fn a_log_opens_despite_a_bad_sector_in_an_attachment() {
        let disk = Arc::new(FaultyDisk::new(0));
        let (log, _) = open(disk.clone());
        log.append(b"before", Urgency::Now);
        let attachment = log.append_attachment(&[1; 10_000]);
        log.append(b"after", Urgency::Now);
        log.commit_all().unwrap();
        drop(log);
        disk.damage(&file_name(attachment), &FileDamage::Unreadable(4096..8192));
        assert_eq!(open(disk).1, [&b"before"[..], b"after"]);
    }

    #[test]
    fn records_never_follow_an_attachment_in_its_segment() {
        let disk = Arc::new(MemoryDisk::default());
        let (log, _) = open(disk.clone());
        let attachment = log.append_attachment(b"1111");
        log.commit_all().unwrap();
        drop(log);
        // The second file is what a crash leaves while the attachment is written.
        let (name, whole) = disk.files().into_iter().next_back().unwrap();
        for length in [whole.len(), HEADER_BYTES as usize + 10] {
            let disk = Arc::new(disk.copy());
            disk.put(&name, whole[..length].to_vec());
            let (log, _) = open(disk.clone());
            assert_eq!(log.append(b"after", Urgency::Now).segment, attachment + 1);
            log.commit_all().unwrap();
            assert_eq!(open(disk).1, [b"after"]);
        }
    }

    #[test]
    fn an_attachment_with_a_damaged_header_is_kept() {
        let disk = Arc::new(MemoryDisk::default());
        let (log, _) = open(disk.clone());
        let attachment = log.append_attachment(b"1111");
        let after = log.append(b"after", Urgency::Now).segment;
        log.commit_all().unwrap();
        log.drop_before(after).unwrap();
        let file = disk.open(&file_name(attachment)).unwrap();
        file.write_at(0, &[0xff; 60]).unwrap();
        assert_eq!(open(disk.clone()).0.attachments(), [attachment]);
        assert_eq!(&content(&*disk, attachment).unwrap(), b"1111");
    }

    #[test]
    fn segments_can_be_dropped_to_make_room_for_an_attachment() {
        let disk = Arc::new(FaultyDisk::new(1));
        let (log, _) = open(disk.clone());
        for _ in 0..8 {
            log.append(&[7; 3000], Urgency::Now);
        }
        log.commit_all().unwrap();
        disk.set_capacity(disk.used_bytes() + 10_000);
        let attachment = log.append_attachment(&[b'1'; 15_000]);
        assert!(log.commit_all().is_err());
        log.drop_before(attachment - 1).unwrap();
        log.commit_all().unwrap();
        assert_eq!(&content(&*disk, attachment).unwrap(), b"1111");
    }
}
