//! Removes old segments and attachments.

use std::io;

use super::Log;
use crate::disk::{ignore_not_found, open_or_create};
use crate::error::CommitError;
use crate::format::{SegmentKind, file_name};
use crate::kept_headers::KeptHeaders;
use crate::writer::WriteError;

impl Log {
    /// Removes all segments before `segment`, except attachments. The caller must have appended the records in them
    /// that are still needed again, and waited until these are committed.
    ///
    /// Blocks commits until the removal is recorded in the log, then removes the files while commits continue. If a
    /// crash restores a removed file, the log ignores it and removes it when it is opened.
    ///
    /// # Errors
    /// `segment` doesn't exist yet, the disk failed or is full, or the marker that precedes the removal is not
    /// replicated yet. The caller can repeat the call if [`Log::commit`] doesn't fail.
    pub fn drop_before(&self, segment: u64) -> io::Result<()> {
        let _drop_guard = self.drop_lock.lock();
        let (oldest, newest) = self.segment_range();
        if segment <= oldest {
            return Ok(());
        }
        if segment > newest {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "the newest segment cannot be dropped",
            ));
        }
        KeptHeaders::write(&*self.disk, &self.segments.attachments(), segment)?;
        self.write_drop_marker(segment)?;
        let segments = self
            .segments
            .replayed_segment_numbers_and_lengths()
            .into_iter();
        for (number, _) in segments.take_while(|(number, _)| *number < segment) {
            self.remove_file(number)?;
        }
        self.segments.set_oldest(segment);
        Ok(())
    }

    /// Removes an [attachment](crate::Attachment) (a segment file that is read on demand) whose number is below that of
    /// the oldest segment, if it exists. The records that make it obsolete must have been appended before the last call
    /// of [`Log::drop_before`], because that call has synced them. After a crash, the file may exist again.
    ///
    /// # Errors
    /// The disk failed, or the attachment is not before the oldest segment.
    pub fn remove_attachment_segment(&self, segment: u64) -> io::Result<()> {
        let _drop_guard = self.drop_lock.lock();
        if segment >= self.segments.oldest() {
            let message = "an attachment after the oldest segment cannot be removed";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        match self.segments.length(segment) {
            Some(_) => self.remove_file(segment),
            None => Ok(()),
        }
    }

    /// Creates an empty file in place of a missing attachment that records still refer to, until the attachment is
    /// repaired. Otherwise the attachment would count as removed, and replicas would remove their copies of it.
    ///
    /// # Errors
    /// The disk failed.
    pub fn create_placeholder_for_missing_attachment(&self, segment: u64) -> io::Result<()> {
        if segment < self.segments.oldest() && self.segments.length(segment).is_none() {
            open_or_create(&*self.disk, &file_name(segment))?;
            self.segments.add_bytes(segment, SegmentKind::Attachment, 0);
        }
        Ok(())
    }

    fn remove_file(&self, segment: u64) -> io::Result<()> {
        ignore_not_found(self.disk.remove(&file_name(segment)))?;
        self.segments.remove(segment);
        Ok(())
    }

    fn write_drop_marker(&self, segment: u64) -> io::Result<()> {
        let mut committer = self.committer.lock();
        committer.check().map_err(into_io)?;
        match committer.writer.drop_before(segment) {
            Ok(()) => Ok(()),
            Err(WriteError::Temporary(error)) => Err(into_io(error)),
            Err(WriteError::Failed(error)) => Err(into_io(self.fail(&mut committer, error))),
        }
    }
}

fn into_io(error: CommitError) -> io::Error {
    io::Error::new(error.io().kind(), error)
}
