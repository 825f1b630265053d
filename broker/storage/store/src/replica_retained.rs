//! Reads only the retained messages of a replica.

use std::collections::BTreeMap;
use std::io;

use dunlin_journal::{Change, RecordReader, RetainedChange};
use dunlin_log::{Disk, EndState, LogCursor, LogEnd};
use dunlin_session::Message;

/// Returns the retained messages and tombstones in the log of a store. Changes no file, and keeps neither sessions nor
/// queued messages in memory. Blocks the thread.
///
/// # Errors
/// The log is unreadable, damaged or empty, or may have lost its end, for example because its files are copies.
pub fn read_retained(disk: &dyn Disk) -> io::Result<Vec<Message>> {
    // This precedes the reading, because a takeover may repair the log meanwhile.
    if LogEnd::examine(disk)?.state != EndState::Complete {
        return Err(io::Error::other("the log may lack its latest changes"));
    }
    let mut retained = BTreeMap::new();
    let mut scratch = Vec::new();
    let mut cursor = LogCursor::default();
    let read = cursor.advance(disk, &mut |_, record| {
        let mut reader = RecordReader(record);
        while !reader.0.is_empty() {
            apply(Change::read(&mut reader, &mut scratch)?, &mut retained);
        }
        Ok(())
    });
    read.map_err(io::Error::other)?;
    if cursor.is_at_start() || !cursor.can_open(disk) {
        return Err(io::Error::other("the log is incomplete"));
    }
    Ok(retained.into_values().collect())
}

fn apply(change: Change<'_>, retained: &mut BTreeMap<Box<str>, Message>) {
    match change {
        Change::Published {
            message,
            retained: RetainedChange::Set,
            ..
        }
        | Change::MessageSnapshot {
            message,
            retained: true,
        } => {
            let message = message.into_owned();
            retained.insert(message.topic().into(), message);
        }
        Change::Published {
            message,
            retained: RetainedChange::Cleared,
            ..
        } => {
            retained.remove(message.topic());
        }
        Change::RetainedCleared { topic } => {
            retained.remove(&*topic);
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;
    use std::sync::Arc;

    use dunlin_codec::Qos;
    use dunlin_log::{END_MARK, FaultyDisk, Log, MemoryDisk, Options, Urgency};
    use dunlin_session::{MessageParts, SessionId};

    use super::*;

    fn published(topic: &str, payload: &[u8], retained: RetainedChange) -> Change<'static> {
        let parts = MessageParts {
            publisher: SessionId::SERVER,
            qos: Qos::AtLeastOnce,
            retain: true,
            expires: None,
            topic,
            forwarded: &[],
            provenance: &[],
            payload,
        };
        Change::Published {
            message: Cow::Owned(Message::new(parts, &mut Vec::new())),
            retained,
            queued: Cow::Borrowed(&[]),
        }
    }

    #[test]
    fn only_the_last_retained_message_of_each_topic_is_kept() {
        let mut retained = BTreeMap::new();
        for topic in ["a", "b", "c"] {
            apply(published(topic, b"old", RetainedChange::Set), &mut retained);
        }
        let changes = [
            published("a", b"new", RetainedChange::Set),
            published("a", b"queued", RetainedChange::Untouched),
            published("b", b"", RetainedChange::Cleared),
            Change::RetainedCleared { topic: "c".into() },
        ];
        for change in changes {
            apply(change, &mut retained);
        }
        assert_eq!(retained.len(), 1);
        assert_eq!(retained["a"].payload(), b"new");
    }

    #[test]
    fn a_replica_is_read_after_a_crash_but_not_if_it_may_be_rolled_back() {
        let disk = FaultyDisk::new(0);
        let options = Options {
            segment_bytes: 4096,
            low_space_bytes: 0,
            ..Options::default()
        };
        let shared = Arc::new(disk.clone());
        let log = Log::open(shared, options, &mut |_, _| Ok(()), &mut |_| ()).unwrap();
        let mut record = Vec::new();
        let change = Change::RetainedCleared { topic: "a".into() };
        change.write(&mut record);
        log.append(&record, Urgency::Now);
        log.commit_all().unwrap();
        assert!(read_retained(&disk.snapshot()).is_ok());
        assert!(read_retained(&disk.rebooted(0)).is_ok());

        assert!(read_retained(&disk.copy(0)).is_err());
        let unmarked = disk.snapshot();
        unmarked.remove(END_MARK).unwrap();
        assert!(read_retained(&unmarked).is_err());
    }

    #[test]
    fn a_replica_without_files_is_no_empty_store() {
        assert!(read_retained(&MemoryDisk::default()).is_err());
    }
}
