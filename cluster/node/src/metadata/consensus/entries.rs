//! In-memory part of the Raft log.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot, SnapshotMetadata};
use raft::{Error, GetEntriesContext, RaftState, Storage, StorageError};

/// Size that each log entry counts for at least, because of the time that replaying it takes.
pub(super) const MIN_ENTRY_BYTES: usize = 1 << 10;

/// Size of the blocks in which the data of small entries is kept. The allocator returns each such block separately.
const BLOCK_BYTES: usize = 128 << 10;

/// The most recent log entries, with Raft's persistent state.
#[derive(Default)]
pub(crate) struct Entries {
    pub hard_state: HardState,
    /// Index and term of the last log entry that is no longer in memory.
    previous: (u64, u64),
    entries: VecDeque<Entry>,
    /// Unused rest of the newest block.
    block: BytesMut,
    /// Raft configuration (voters and learners) after the last applied entry.
    pub conf: ConfState,
    applied: u64,
    /// Size of the applied entries that are still in memory.
    applied_bytes: usize,
    /// Size of all entries that this process has applied. Each counts for at least [`MIN_ENTRY_BYTES`].
    total_applied_bytes: u64,
}

impl Entries {
    /// Creates the log of the first node of a cluster. The log starts at index 1, so that other
    /// nodes need a snapshot, which contains the voters.
    pub fn bootstrap(node: u64) -> Self {
        let mut entries = Entries {
            previous: (1, 1),
            applied: 1,
            ..Entries::default()
        };
        entries.hard_state.term = 1;
        entries.hard_state.commit = 1;
        entries.conf.mut_voters().push(node);
        entries
    }

    pub fn snapshot_index(&self) -> u64 {
        self.previous.0
    }

    /// Records that the log entry at this index is applied.
    pub fn set_applied(&mut self, index: u64) {
        debug_assert_eq!(
            index,
            self.applied + 1,
            "log entries are applied in order, without gaps"
        );
        self.applied = index;
        let bytes = self.entry(index).map_or(0, size);
        self.applied_bytes += bytes;
        self.total_applied_bytes += bytes.max(MIN_ENTRY_BYTES) as u64;
    }

    /// Returns the size of all entries that this process has applied. Each counts for at least [`MIN_ENTRY_BYTES`].
    pub fn total_applied_bytes(&self) -> u64 {
        self.total_applied_bytes
    }

    /// Returns the metadata for a snapshot: index, term and Raft configuration after the last
    /// applied entry.
    pub fn applied(&self) -> SnapshotMetadata {
        let mut metadata = SnapshotMetadata {
            index: self.applied,
            term: self.term_of(self.applied).unwrap_or_default(),
            ..SnapshotMetadata::default()
        };
        metadata.set_conf_state(self.conf.clone());
        metadata
    }

    /// Replaces all log entries in memory with a snapshot that has this metadata.
    pub fn install(&mut self, mut metadata: SnapshotMetadata) {
        self.previous = (metadata.index, metadata.term);
        self.applied = metadata.index;
        self.applied_bytes = 0;
        self.conf = metadata.take_conf_state();
        self.entries.clear();
        self.hard_state.commit = self.hard_state.commit.max(metadata.index);
        self.hard_state.term = self.hard_state.term.max(metadata.term);
    }

    /// Appends log entries. Existing entries from the first new index on are removed.
    pub fn append(&mut self, entries: &[Entry]) {
        if let Some(first) = entries.first() {
            let keep = first.index.saturating_sub(self.previous.0 + 1);
            self.entries.truncate(keep as usize);
        }
        for entry in entries {
            let mut entry = entry.clone();
            entry.data = self.pack(entry.data);
            self.entries.push_back(entry);
        }
    }

    /// Moves small data into a block. With allocations of their own, entries would lie between the pages of the cluster
    /// state's tables, which have similar sizes, and keep the memory of freed pages from returning to the system.
    fn pack(&mut self, data: Bytes) -> Bytes {
        if data.len() > BLOCK_BYTES / 8 {
            return data;
        }
        if data.len() > self.block.capacity() {
            self.block = BytesMut::with_capacity(BLOCK_BYTES);
        }
        self.block.extend_from_slice(&data);
        self.block.split().freeze()
    }

    /// Returns the log entries that are not applied yet.
    pub fn unapplied(&self) -> impl Iterator<Item = &Entry> {
        self.after(self.applied)
    }

    /// Returns the log entries after `index`, which must all be in memory.
    pub fn after(&self, index: u64) -> impl Iterator<Item = &Entry> {
        debug_assert!(index >= self.previous.0, "entries after {index} are gone");
        let skip = index.saturating_sub(self.previous.0);
        self.entries.iter().skip(skip as usize)
    }

    /// Removes the oldest applied log entries, so that at most `count` of them with at most `bytes`
    /// bytes remain.
    pub fn compact(&mut self, count: usize, bytes: usize) {
        while (self.applied - self.previous.0) as usize > count || self.applied_bytes > bytes {
            let Some(entry) = self.entries.pop_front() else {
                return;
            };
            self.previous = (entry.index, entry.term);
            self.applied_bytes -= size(&entry);
        }
    }

    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the index of the last entry.
    pub fn last(&self) -> u64 {
        self.previous.0 + self.entries.len() as u64
    }

    fn term_of(&self, index: u64) -> Option<u64> {
        if index == self.previous.0 {
            return Some(self.previous.1);
        }
        self.entry(index).map(|entry| entry.term)
    }

    /// Returns the log entry at this index, if it is in memory.
    pub fn entry(&self, index: u64) -> Option<&Entry> {
        let at = index.checked_sub(self.previous.0 + 1)?;
        self.entries.get(at as usize)
    }
}

/// Returns the approximate size of a log entry in memory, in bytes.
fn size(entry: &Entry) -> usize {
    entry.data.len() + 24
}

impl Storage for Entries {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), self.conf.clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        let Some(first) = low.checked_sub(self.previous.0 + 1) else {
            return Err(Error::Store(StorageError::Compacted));
        };
        if high > self.last() + 1 {
            return Err(Error::Store(StorageError::Unavailable));
        }
        let most = max_size.into().unwrap_or(u64::MAX);
        let wanted = self
            .entries
            .iter()
            .skip(first as usize)
            .take((high - low) as usize);
        let mut bytes = 0;
        let fitting = wanted.take_while(|entry| {
            let is_first = bytes == 0;
            bytes += size(entry) as u64;
            is_first || bytes <= most
        });
        Ok(fitting.cloned().collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        let missing = if index < self.previous.0 {
            StorageError::Compacted
        } else {
            StorageError::Unavailable
        };
        self.term_of(index).ok_or(Error::Store(missing))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.previous.0 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    /// Returns only the metadata of a snapshot, because the cluster state is sent separately.
    fn snapshot(&self, request_index: u64, _: u64) -> raft::Result<Snapshot> {
        if self.applied < request_index {
            let later = StorageError::SnapshotTemporarilyUnavailable;
            return Err(Error::Store(later));
        }
        let mut snapshot = Snapshot::default();
        snapshot.set_metadata(self.applied());
        Ok(snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_of_all_sizes_keep_their_data() {
        let sizes = [0, 1, 5_000, BLOCK_BYTES / 8, BLOCK_BYTES + 1].repeat(20);
        let appended = Vec::from_iter(sizes.into_iter().zip(2..).map(|(size, index)| Entry {
            index,
            data: vec![index as u8; size].into(),
            ..Entry::default()
        }));
        let mut entries = Entries::bootstrap(1);
        entries.append(&appended);
        assert!(entries.after(1).eq(&appended));
    }

    #[test]
    fn compaction_limits_the_number_and_size_of_applied_entries() {
        let mut entries = Entries::bootstrap(1);
        let entry = |index| Entry {
            index,
            term: 1,
            data: vec![0; 1_000].into(),
            ..Entry::default()
        };
        entries.append(&(2..=101).map(entry).collect::<Vec<_>>());
        (2..=91).for_each(|index| entries.set_applied(index));
        let size = entries.applied_bytes / 90;
        entries.compact(50, 100 * size);
        assert_eq!((entries.snapshot_index(), entries.len()), (41, 60));
        entries.compact(50, 10 * size);
        assert_eq!((entries.snapshot_index(), entries.len()), (81, 20));
        entries.compact(0, 0);
        assert_eq!((entries.snapshot_index(), entries.len()), (91, 10));
        assert_eq!(entries.applied_bytes, 0);
    }
}
