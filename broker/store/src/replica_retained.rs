//! Reads only the retained messages of a replica.

use std::collections::BTreeMap;
use std::io;

use dunlin_journal::{Change, RecordReader, RetainedChange};
use dunlin_log::{Disk, LogCursor};
use dunlin_session::Message;

/// Returns the retained messages and tombstones in the log of a store. Changes no file, and keeps neither sessions nor
/// queued messages in memory. Blocks the thread.
///
/// # Errors
/// The log is unreadable, damaged or empty, or may have lost its end.
pub fn read_retained(disk: &dyn Disk) -> io::Result<Vec<Message>> {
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

    use dunlin_codec::Qos;
    use dunlin_log::MemoryDisk;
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
    fn a_replica_without_files_is_no_empty_store() {
        assert!(read_retained(&MemoryDisk::default()).is_err());
    }
}
