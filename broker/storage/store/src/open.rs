//! Opens a store, also from an outdated copy, which lacks the latest changes to its sessions.

use std::sync::Arc;

use dunlin_journal::{Change, Progress, ProgressChange};
use dunlin_log::{Disk, OpenError, Options, OutdatedMark, RecoveryProgress};
use dunlin_router::ports::{Store, Urgency};
use dunlin_time::Clock;

use crate::DiskStore;
use crate::preload::Preload;

impl DiskStore {
    /// Opens a store, or creates one in an empty directory. Reports the progress of reading to `progress`.
    ///
    /// # Errors
    /// The log cannot be opened, contains a record that this version doesn't know, or doesn't contain a message that is
    /// in a queue.
    pub fn open(
        storage: Arc<dyn Disk>,
        options: Options,
        progress: &mut dyn FnMut(RecoveryProgress),
    ) -> Result<Self, OpenError> {
        Self::open_preloaded(
            storage,
            options,
            Preload::default(),
            Clock::start(),
            progress,
        )
    }

    /// Like [`DiskStore::open`], but only reads the changes that are not in `preload`. Reads the whole store if the log
    /// doesn't continue where `preload` ends. If the store is outdated, `clock` determines the next offsets of its
    /// streams.
    ///
    /// # Errors
    /// Fails like [`DiskStore::open`].
    pub fn open_preloaded(
        storage: Arc<dyn Disk>,
        options: Options,
        preload: Preload,
        clock: Clock,
        progress: &mut dyn FnMut(RecoveryProgress),
    ) -> Result<Self, OpenError> {
        let mut store = if !preload.cursor.is_at_start()
            && let Ok(store) =
                Self::open_from_preload(storage.clone(), options.clone(), preload, progress)
        {
            store
        } else {
            Self::open_from_preload(storage.clone(), options, Preload::default(), progress)?
        };
        store.reset_ids_if_replica_is_outdated(&*storage, clock.system_ms())?;
        Ok(store)
    }

    /// Makes a store safe to use if its log is a replica that may lack the latest committed records, which
    /// `dunlin_log::trim_replica` notes with an [`OutdatedMark`]. Forgets the packet IDs of QoS 2 messages, and skips
    /// the stream offsets that the missing records may have assigned. `now_ms` is the system time.
    ///
    /// Since the copy was made, clients may have released the IDs of their QoS 2 messages and used them for new ones. A
    /// duplicate is better than a loss, so such IDs are freed.
    fn reset_ids_if_replica_is_outdated(
        &mut self,
        disk: &dyn Disk,
        now_ms: u64,
    ) -> Result<(), OpenError> {
        let failed = OpenError::during("continuing from an outdated replica");
        if !OutdatedMark(disk).exists().map_err(failed)? {
            return Ok(());
        }
        let mut changes = Vec::new();
        for (&session, record) in &self.journal.lock().state.sessions {
            let received = record.received.iter();
            changes
                .extend(received.map(|&packet_id| Change::PubrelReceived { session, packet_id }));
            changes.push(Change::PacketIdsLost { session });
            if let Some(progress) = &record.progress
                && let Some(change) = skip_lost_offsets(progress, now_ms)
            {
                changes.push(Change::Progressed { session, change });
            }
        }
        for changes in changes.chunks(CHANGES_PER_RECORD) {
            self.record(changes, Urgency::Later);
        }
        self.log.commit_all().map_err(failed)?;
        self.has_reset_ids = true;
        OutdatedMark(disk).remove().map_err(failed)
    }
}

/// Returns the change that makes a stream skip the message offsets that lost log records may have assigned, so that new
/// messages never reuse one. Returns `None` if the session isn't a stream with offsets.
fn skip_lost_offsets(progress: &Progress, now_ms: u64) -> Option<ProgressChange> {
    let stored = progress.offsets?;
    let mut gaps = progress.gaps.clone();
    gaps.skip_lost(stored.first..stored.end, now_ms);
    Some(ProgressChange::GapsSet(gaps))
}

/// Maximum number of changes that are written as one record.
const CHANGES_PER_RECORD: usize = 1024;

#[cfg(test)]
mod tests {
    use dunlin_codec::PacketId;
    use dunlin_journal::SessionRecord;
    use dunlin_log::{MemoryDisk, trim_replica};
    use dunlin_session::SessionId;

    use super::*;

    #[test]
    fn an_outdated_stream_continues_after_a_gap() {
        let files = MemoryDisk::default();
        let open = || DiskStore::open(Arc::new(files.clone()), Options::default(), &mut |_| ());
        let session = SessionId::new(0, 1);
        let mut record = SessionRecord::new("$stream.log".into(), u32::MAX, None);
        record.advance(ProgressChange::Numbered { epoch: 1, first: 7 });
        let record = std::borrow::Cow::Owned(record);
        let store = open().unwrap();
        store.record(&[Change::SessionSnapshot { session, record }], Urgency::Now);
        store.commit().unwrap();
        drop(store);

        assert!(trim_replica(&files).unwrap());
        let outdated = open().unwrap();
        assert!(outdated.has_reset_ids());
        let progress = outdated.progress(session);
        drop(outdated);
        let restarted = open().unwrap();
        assert!(!restarted.has_reset_ids());
        assert_eq!(restarted.progress(session), progress);
        assert_eq!(progress.offsets.unwrap().epoch, 1);
        assert_eq!(progress.gaps.reader_offset_of_message(6), 6);
        assert!(progress.gaps.reader_offset_of_message(7) > 1 << 40);
    }

    #[test]
    fn packet_ids_are_given_up_once_after_a_log_was_marked_as_outdated() {
        let (files, session) = (MemoryDisk::default(), SessionId::new(0, 1));
        let open = || DiskStore::open(Arc::new(files.clone()), Options::default(), &mut |_| ());
        let store = |changes: &[Change<'_>]| {
            let disk = open().unwrap();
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
