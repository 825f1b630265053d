//! The store of a process as a part of a backup, with the steps of the server's `backup/store.rs`.

use std::sync::{Arc, Weak};

use dunlin_backup::Source;
use dunlin_log::{LogOffset, MemoryDisk, segment_name};
use dunlin_meta::StoreId;
use dunlin_store::{DiskStore, SegmentPin, scrub_file};

pub struct PinnedStore {
    store: Weak<DiskStore>,
    _pin: SegmentPin,
    oldest_segment: u64,
    begin: LogOffset,
}

impl PinnedStore {
    pub fn new(store: &Arc<DiskStore>) -> Self {
        PinnedStore {
            store: Arc::downgrade(store),
            _pin: store.pin_segments(),
            oldest_segment: store.log().segment_range().0,
            begin: store.log().end(),
        }
    }

    /// Copies the files of `store`. Returns `None` if its process has restarted, or a file is gone or damaged.
    pub fn copy(&self, id: StoreId, store: &Arc<DiskStore>) -> Option<Source> {
        let log = store.log();
        if self.store.as_ptr() != Arc::as_ptr(store) || log.segment_range().0 != self.oldest_segment
        {
            return None;
        }
        let at_end = MemoryDisk::default();
        let at_begin = MemoryDisk::default();
        for (segment, length) in log.extents() {
            scrub_file(store, segment).ok()??;
            if store.damage().state(segment).is_some() {
                return None;
            }
            let name = segment_name(segment);
            let file = log.open_segment(segment).ok()?;
            let mut bytes = vec![0; length as usize];
            let mut filled = 0;
            while filled < bytes.len() {
                let read = file.read_at(filled as u64, &mut bytes[filled..]).ok();
                filled += read.filter(|read| *read > 0)?;
            }
            at_end.put(&name, bytes.clone());
            if segment == self.begin.segment {
                bytes.truncate(self.begin.offset as usize);
            }
            if segment <= self.begin.segment {
                at_begin.put(&name, bytes);
            }
        }
        Some(Source {
            store: id.get(),
            name: id.to_string(),
            log: Box::new(at_end),
            log_at_begin: Some(Box::new(at_begin)),
            is_outdated: true,
        })
    }
}
