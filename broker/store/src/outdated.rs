//! Continues a store from an outdated copy, which lacks the latest changes to its sessions.

use dunlin_journal::Change;
use dunlin_log::{Disk, OpenError, OutdatedMark};
use dunlin_router::ports::{Store, Urgency};

use crate::DiskStore;

impl DiskStore {
    /// If the log is marked as outdated, gives up what the store knows about the packet IDs of QoS 2 messages.
    ///
    /// Clients may have released the IDs of their messages since, and use them for new ones. A duplicate is better than
    /// a loss, so such IDs are freed.
    pub(crate) fn continue_if_outdated(&self, disk: &dyn Disk) -> Result<(), OpenError> {
        let failed = |error| OpenError::Disk {
            operation: "continuing from an outdated replica".into(),
            error,
        };
        if !OutdatedMark(disk).exists().map_err(failed)? {
            return Ok(());
        }
        let mut changes = Vec::new();
        for (&session, record) in &self.journal.lock().state.sessions {
            let received = record.received.iter();
            changes
                .extend(received.map(|&packet_id| Change::PubrelReceived { session, packet_id }));
            changes.push(Change::PacketIdsLost { session });
        }
        for changes in changes.chunks(CHANGES_PER_RECORD) {
            self.record(changes, Urgency::Later);
        }
        self.log.commit_all().map_err(failed)?;
        OutdatedMark(disk).remove().map_err(failed)
    }
}

/// Maximum number of changes that are written as one record.
const CHANGES_PER_RECORD: usize = 1024;

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dunlin_codec::PacketId;
    use dunlin_journal::{FormatVersion, SessionRecord};
    use dunlin_log::{MemoryDisk, Options, trim_replica};
    use dunlin_session::SessionId;

    use super::*;

    #[test]
    fn packet_ids_are_given_up_once_after_a_log_was_marked_as_outdated() {
        let (files, session) = (MemoryDisk::default(), SessionId::new(0, 1));
        let open = || DiskStore::open(Arc::new(files.clone()), Options::default(), &mut |_| ());
        let store = |changes: &[Change<'_>]| {
            let disk = open().unwrap();
            disk.allow_format(FormatVersion::NEWEST);
            disk.record(changes, Urgency::Now);
            disk.commit().unwrap();
        };
        let stored = || {
            let record = open().unwrap().session(session).unwrap();
            (record.received.len(), record.has_lost_packet_ids)
        };
        let mut record = SessionRecord::new("client".into(), 60, None);
        record.identity = Some("u1:a".into());
        let (record, packet_id) = (std::borrow::Cow::Owned(record), PacketId::MIN);
        let received = Change::PublishReceived { session, packet_id };
        store(&[
            Change::SessionSnapshot { session, record },
            received.clone(),
        ]);
        assert_eq!(stored(), (1, false));

        assert!(trim_replica(&files).unwrap());
        assert_eq!(stored(), (0, true));
        store(&[received]);
        assert_eq!(stored(), (1, true));
    }
}
