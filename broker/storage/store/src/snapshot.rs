//! Writes the whole state of a session again, without holding the locks for a time that grows with its backlog.

use std::collections::VecDeque;

use dunlin_journal::{CompactionItem, EncodedPages, QueueEntry, StoreState};
use dunlin_log::Urgency;
use dunlin_session::SessionId;

use crate::DiskStore;

type QueueChange<'c> = &'c mut dyn FnMut(&mut VecDeque<QueueEntry>);

impl DiskStore {
    /// Changes the queue of a session if it exists, and writes its snapshot. Returns the size of the snapshot, or
    /// `None` if the call has to be repeated, because the state is behind the log.
    pub(crate) fn rewrite_session(
        &self,
        session: SessionId,
        change: Option<QueueChange<'_>>,
    ) -> Option<usize> {
        let mut pages = self.encode_pages(session);
        let state = &mut self.journal.lock().state;
        if state.is_behind_log() {
            return None;
        }
        if let Some(change) = change {
            state.change_queue(session, change);
        }
        Some(self.append_snapshot(state, session, &mut pages))
    }

    fn encode_pages(&self, session: SessionId) -> EncodedPages {
        let journal = self.journal.lock();
        let backlog = journal.state.backlog(session);
        let pages = backlog.map(|backlog| backlog.pages.clone());
        drop(journal);
        EncodedPages::new(session, pages.unwrap_or_default())
    }

    fn append_snapshot(
        &self,
        state: &mut StoreState,
        session: SessionId,
        pages: &mut EncodedPages,
    ) -> usize {
        let Some(record) = state.sessions.get(&session) else {
            return 0;
        };
        let pieces = pages.snapshot(record);
        let bytes = pieces.iter().map(Vec::len).sum();
        let appended = self.log.append_pieces(pieces, Urgency::Later);
        state.record_move(CompactionItem::Session(session), appended.segment);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;
    use std::sync::Arc;

    use dunlin_journal::{Change, Page};
    use dunlin_log::{MemoryDisk, Options};
    use dunlin_router::ports::{Store, Urgency};

    use super::*;

    const PAGES: u32 = 3000;

    fn session() -> SessionId {
        SessionId::new(0, 1)
    }

    fn open(files: &MemoryDisk) -> DiskStore {
        let options = Options {
            segment_bytes: 2048,
            low_space_bytes: 0,
            ..Options::default()
        };
        DiskStore::open(Arc::new(files.clone()), options, &mut |_| ()).unwrap()
    }

    /// Returns a store with a long backlog, and the file of its pages.
    fn with_backlog(files: &MemoryDisk) -> (DiskStore, u64) {
        let store = open(files);
        let created = Change::SessionCreated {
            session: session(),
            client_id: "a".into(),
            expiry: 9,
            will: None,
        };
        store.record(&[created], Urgency::Later);
        let file = store.log.append_attachment(b"pages");
        for offset in 0..PAGES {
            let index = offset as usize;
            replace(&store, index..index, Some((file, offset)));
        }
        (store, file)
    }

    fn replace(store: &DiskStore, replaced: Range<usize>, place: Option<(u64, u32)>) {
        let page = place.map(|(file, offset)| Page {
            file,
            offset,
            length: 1,
            messages: 1,
            memory_bytes: 100,
            file_bytes: 10,
            accepted_ms: 0,
            expires: Page::NEVER,
            details: None,
        });
        let stored = Change::PageStored {
            session: session(),
            replaced,
            from_tail: Vec::new(),
            page,
        };
        store.record(&[stored], Urgency::Later);
    }

    fn offsets(store: &DiskStore) -> Vec<u32> {
        let state = &store.journal.lock().state;
        let pages = &state.backlog(session()).unwrap().pages;
        pages.iter().map(|page| page.offset).collect()
    }

    fn compact_all(store: &DiskStore) {
        let forced_before = store.log.start_segment();
        store.journal.lock().compaction.forced_before = forced_before;
        while store.commit().unwrap() || store.compact().unwrap() || store.commit().unwrap() {}
        assert!(store.log.segment_range().0 >= forced_before);
    }

    #[test]
    fn a_long_backlog_survives_compaction() {
        let files = MemoryDisk::default();
        let (store, _) = with_backlog(&files);
        compact_all(&store);
        assert_eq!(offsets(&open(&files.copy())), Vec::from_iter(0..PAGES));
    }

    #[test]
    fn a_snapshot_has_the_changes_that_were_made_while_its_pages_were_encoded() {
        let files = MemoryDisk::default();
        let (store, file) = with_backlog(&files);
        let mut pages = store.encode_pages(session());
        replace(&store, 3000..3000, Some((file, 5000)));
        replace(&store, 1500..1502, Some((file, 5001)));
        replace(&store, 0..600, None);
        store.append_snapshot(&mut store.journal.lock().state, session(), &mut pages);
        store.log.commit_all().unwrap();
        let expected = (600..1500).chain([5001]).chain(1502..3000).chain([5000]);
        assert_eq!(offsets(&open(&files.copy())), Vec::from_iter(expected));
    }

    #[test]
    fn the_file_of_a_long_backlog_is_removed_after_its_session() {
        let files = MemoryDisk::default();
        let (store, file) = with_backlog(&files);
        let snapshot = store.snapshot_queue(session()).unwrap();
        assert_eq!(snapshot.parts.len(), PAGES as usize);
        let session = session();
        store.record(&[Change::SessionEnded { session }], Urgency::Later);
        compact_all(&store);
        assert_eq!(store.backlog_space().used, 0);
        assert_eq!(store.log.attachments(), [file]);
        drop(snapshot);
        compact_all(&store);
        assert_eq!(store.log.attachments(), [0; 0]);
    }
}
