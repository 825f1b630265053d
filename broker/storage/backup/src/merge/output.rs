//! Writes the log of a merged store.

use std::borrow::Cow;
use std::io;
use std::sync::Arc;

use dunlin_journal::{Change, Page, PageFileWriter, SessionRecord};
use dunlin_log::{Disk, Log, Options, Urgency};
use dunlin_session::{Message, MessageId, SessionId};
use dunlin_time::ClockReading;

use crate::error::MergeError;

/// Size of the segments, as a broker writes them.
const SEGMENT_BYTES: u64 = 16 << 20;
/// Number of bytes that are collected in memory before they are written.
const BUFFER_BYTES: usize = 4 << 20;

/// The log of a merged store. It consists of snapshots, as after a compaction.
pub(super) struct Output {
    /// `None` if the result is discarded.
    log: Option<Log>,
    message_count: u64,
    record: Vec<u8>,
}

impl Output {
    pub fn open(disk: Option<Arc<dyn Disk>>) -> Result<Self, MergeError> {
        let options = Options {
            segment_bytes: SEGMENT_BYTES,
            buffer_bytes: BUFFER_BYTES,
            low_space_bytes: 0,
            ..Options::default()
        };
        let log = disk.map(|disk| Log::open(disk, options, &mut |_, _| Ok(()), &mut |_| ()));
        Ok(Output {
            log: log.transpose().map_err(write_error)?,
            message_count: 0,
            record: Vec::new(),
        })
    }

    /// Writes a message, and returns its new ID.
    pub fn add_message(
        &mut self,
        message: Message,
        retained: bool,
    ) -> Result<MessageId, MergeError> {
        self.message_count += 1;
        let id = MessageId::from_u64(self.message_count).expect("the count is at least 1");
        message.set_id(id);
        let message = Cow::Owned(message);
        self.append(&Change::MessageSnapshot { message, retained })?;
        Ok(id)
    }

    /// Writes a file of backlogs, and returns its pages.
    pub fn add_file(&self, file: PageFileWriter) -> Result<Vec<Page>, MergeError> {
        let log = self.log.as_ref();
        let pages = file.finish(|content| log.map_or(0, |log| log.append_attachment(content)));
        log.map_or(Ok(()), commit).map(|()| pages)
    }

    pub fn add_session(
        &mut self,
        session: SessionId,
        record: SessionRecord,
    ) -> Result<(), MergeError> {
        debug_assert!(
            record
                .entries()
                .filter_map(|entry| entry.message)
                .all(|id| id.get() <= self.message_count),
            "a session refers to a message that is not in the new store"
        );
        let record = Cow::Owned(record);
        self.append(&Change::SessionSnapshot { session, record })
    }

    /// Writes the time from which the broker's clock continues, and syncs the log.
    pub fn finish(mut self, clock: Option<ClockReading>) -> Result<(), MergeError> {
        if let Some(clock) = clock {
            self.append(&Change::Clock(clock))?;
        }
        self.log.as_ref().map_or(Ok(()), commit)
    }

    pub fn append(&mut self, change: &Change<'_>) -> Result<(), MergeError> {
        let Some(log) = &self.log else {
            return Ok(());
        };
        self.record.clear();
        change.write(&mut self.record);
        log.append(&self.record, Urgency::Later);
        if log.is_behind() { commit(log) } else { Ok(()) }
    }
}

fn commit(log: &Log) -> Result<(), MergeError> {
    log.commit_all().map_err(MergeError::Write)
}

fn write_error(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> MergeError {
    MergeError::Write(io::Error::other(error))
}
