//! Storage of the Raft log and its snapshots on disk.
//!
//! A record contains either a hard state with new entries, or a part of a snapshot: its start with
//! the metadata, a chunk, or its end. A snapshot without an end is ignored.

use std::io;

use dunlin_log::{
    Disk, END_MARK, Log, OpenError, Options, OutdatedMark, SegmentImage, SyncPoint, Urgency,
    segment_name, segment_numbers,
};
use dunlin_meta::wire::{DecodeError, Reader, put_bytes};
use dunlin_meta::{ClusterState, Proposal, SnapshotDecoder};
use raft::eraftpb::{Entry, EntryType, HardState, SnapshotMetadata};

use super::entries::Entries;
use super::message::{
    put_entries, put_hard_state, put_metadata, read_entries, read_hard_state, read_metadata,
};

/// End of the names of segments that were set aside.
const DAMAGED_SUFFIX: &str = ".damaged";

const RECORD_ENTRIES: u8 = 1;
const SNAPSHOT_BEGINS: u8 = 2;
const SNAPSHOT_CHUNK: u8 = 3;
const SNAPSHOT_ENDS: u8 = 4;

/// Number of log entries in memory at which a snapshot is written and old entries are removed.
const MAX_ENTRIES: usize = 16 * 1024;
/// Size of applied log entries in memory, in bytes, at which a snapshot is written and old entries
/// are removed.
const MAX_BYTES: usize = 64 << 20;
/// Maximum number of applied log entries that stay in memory after old entries are removed, for
/// nodes that are slightly behind.
const KEPT_ENTRIES: usize = 4 * 1024;
/// Maximum size of the applied log entries that stay in memory after old entries are removed, in
/// bytes.
const ENTRY_BYTES_KEPT_AFTER_COMPACTION: usize = 16 << 20;

/// Raft log and cluster state that an earlier process has left on disk.
#[derive(Default)]
pub(crate) struct RestoredRaftLog {
    pub entries: Entries,
    pub state: ClusterState,
    snapshot: Option<(SnapshotMetadata, SnapshotDecoder)>,
}

impl RestoredRaftLog {
    /// Creates the initial Raft log for the first node of a new cluster.
    pub fn bootstrap(node: dunlin_meta::NodeId) -> Self {
        RestoredRaftLog {
            entries: Entries::bootstrap(node.0.get()),
            ..RestoredRaftLog::default()
        }
    }

    pub fn is_empty(&self) -> bool {
        self.entries.snapshot_index() == 0 && self.entries.len() == 0
    }

    /// Returns the cluster state after all committed entries. `state` alone ends at the last snapshot.
    pub fn into_committed_state(mut self) -> Result<ClusterState, DecodeError> {
        let commit = self.entries.hard_state().commit;
        for entry in self.entries.unapplied() {
            let is_proposal = entry.get_entry_type() == EntryType::EntryNormal;
            if entry.index <= commit && is_proposal && !entry.data.is_empty() {
                // A refused proposal changes nothing, as on a running node.
                let _ = self
                    .state
                    .apply(entry.index, Proposal::decode(&entry.data)?);
            }
        }
        Ok(self.state)
    }

    fn read(&mut self, record: &[u8]) -> Result<(), DecodeError> {
        let mut input = Reader(record);
        match input.byte()? {
            RECORD_ENTRIES => {
                self.entries.set_hard_state(read_hard_state(&mut input)?);
                self.entries.append(&read_entries(&mut input)?);
            }
            SNAPSHOT_BEGINS => {
                self.snapshot = Some((read_metadata(&mut input)?, SnapshotDecoder::default()));
            }
            SNAPSHOT_CHUNK => {
                if let Some((_, restore)) = &mut self.snapshot {
                    restore.add(input.bytes()?)?;
                }
            }
            SNAPSHOT_ENDS => {
                if let Some((metadata, restore)) = self.snapshot.take() {
                    let hard_state = self.entries.hard_state().clone();
                    self.state = match metadata.index {
                        // A snapshot at index 1 belongs to a cluster that is being created, which has no state yet.
                        1 => ClusterState::default(),
                        _ => restore.finish()?,
                    };
                    self.entries.install(metadata);
                    let commit = hard_state.commit.max(self.entries.snapshot_index());
                    self.entries.set_hard_state(HardState {
                        commit,
                        ..hard_state
                    });
                }
            }
            _ => return Err(DecodeError("unknown kind of record")),
        }
        Ok(())
    }
}

/// Opens the Raft log on disk and restores its entries and the cluster state.
pub(crate) fn restore(
    disk: std::sync::Arc<dyn Disk>,
    options: Options,
) -> Result<(Log, RestoredRaftLog), OpenError> {
    let mut restored = RestoredRaftLog::default();
    let log = Log::open(
        disk,
        options,
        &mut |_, record| Ok(restored.read(record)?),
        &mut |_| (),
    )?;
    Ok((log, restored))
}

/// Creates a Raft log without entries for a node that is in this term, and has not voted in it.
pub(crate) fn create_empty(disk: std::sync::Arc<dyn Disk>, term: u64) -> io::Result<()> {
    let (log, _) = restore(disk, Options::default()).map_err(io::Error::other)?;
    let hard_state = HardState {
        term,
        ..HardState::default()
    };
    LogFiles::new(log, term)?.write(&hard_state, &[], true)
}

/// Returns the options of the Raft log. `seed` is a random number.
pub(crate) fn log_options(seed: u64) -> Options {
    Options {
        segment_bytes: 8 << 20,
        low_space_bytes: 0,
        seed,
        ..Options::default()
    }
}

/// Removes a damaged log. Its readable bytes stay in other files, in case no other node has an intact log.
pub(crate) fn quarantine_damaged_log(disk: &dyn Disk) -> io::Result<()> {
    let names = disk.list()?;
    for name in names.iter().filter(|name| name.ends_with(DAMAGED_SUFFIX)) {
        disk.remove(name)?;
    }
    for segment in segment_numbers(disk)? {
        let image = SegmentImage::read(disk, segment)?;
        let file = disk.create(&(segment_name(segment) + DAMAGED_SUFFIX))?;
        file.write_at(0, image.bytes())?;
        file.sync(SyncPoint::Finished)?;
    }
    remove_log(disk)
}

fn remove_log(disk: &dyn Disk) -> io::Result<()> {
    for segment in segment_numbers(disk)? {
        disk.remove(&segment_name(segment))?;
    }
    dunlin_log::ignore_not_found(disk.remove(END_MARK))?;
    disk.sync_names(SyncPoint::Created)
}

pub(super) struct LogFiles {
    log: Log,
    /// Random number that seeds the tags of new segments ([`Options::seed`]) when the log's files are rewritten.
    seed: u64,
    /// Whether the log has an [`OutdatedMark`].
    is_outdated: bool,
    scratch: Vec<u8>,
}

impl LogFiles {
    pub fn new(log: Log, seed: u64) -> io::Result<Self> {
        let is_outdated = OutdatedMark(&**log.disk()).exists()?;
        Ok(LogFiles {
            log,
            seed,
            is_outdated,
            scratch: Vec::new(),
        })
    }

    /// Records whether the log may lack entries or votes.
    pub fn set_outdated(&mut self, is_outdated: bool) -> io::Result<()> {
        if is_outdated == self.is_outdated {
            return Ok(());
        }
        let mark = OutdatedMark(&**self.log.disk());
        if is_outdated {
            mark.set()?;
        } else {
            mark.remove()?;
        }
        self.is_outdated = is_outdated;
        Ok(())
    }

    /// Deletes all files and writes the log again from memory. First marks the log as possibly incomplete, so that the
    /// next process recovers it from other nodes if this one crashes in between. The caller clears the mark.
    pub fn rewrite(&mut self, entries: &Entries, state: &ClusterState) -> io::Result<()> {
        self.set_outdated(true)?;
        let disk = self.log.disk().clone();
        remove_log(&*disk)?;
        self.seed = dunlin_meta::hash::mix(self.seed);
        (self.log, _) = restore(disk, log_options(self.seed)).map_err(io::Error::other)?;
        if entries.last() == 0 {
            self.write(entries.hard_state(), &[], true)
        } else {
            self.snapshot(entries, state)
        }
    }

    pub fn write(
        &mut self,
        hard_state: &HardState,
        entries: &[Entry],
        sync: bool,
    ) -> io::Result<()> {
        self.encode_entries(hard_state, entries);
        self.log.append(&self.scratch, Urgency::Later);
        // If only the commit index has changed, the record need not be synced, because Raft
        // determines the index again if it is lost.
        if sync { self.commit() } else { Ok(()) }
    }

    fn encode_entries(&mut self, hard_state: &HardState, entries: &[Entry]) {
        self.scratch.clear();
        self.scratch.push(RECORD_ENTRIES);
        put_hard_state(hard_state, &mut self.scratch);
        put_entries(entries, &mut self.scratch);
    }

    fn commit(&self) -> io::Result<()> {
        while self.log.committed() < self.log.appended() {
            if !self.log.commit().map_err(io::Error::other)? {
                let why = self.log.low_space_reason().unwrap_or_default();
                return Err(io::Error::new(io::ErrorKind::StorageFull, why));
            }
        }
        Ok(())
    }

    /// Writes a snapshot that replaces all applied log entries. Entries that are not applied yet
    /// are written again after it.
    pub fn snapshot(&mut self, entries: &Entries, state: &ClusterState) -> io::Result<()> {
        self.scratch.clear();
        self.scratch.push(SNAPSHOT_BEGINS);
        put_metadata(&entries.applied(), &mut self.scratch);
        let begin = self.log.append(&self.scratch, Urgency::Later).segment;
        for chunk in state.snapshot() {
            self.scratch.clear();
            self.scratch.push(SNAPSHOT_CHUNK);
            put_bytes(&chunk, &mut self.scratch);
            self.log.append(&self.scratch, Urgency::Later);
        }
        let after: Vec<_> = entries.unapplied().cloned().collect();
        self.encode_entries(entries.hard_state(), &after);
        // The end record of the snapshot invalidates all entries written before it. Unapplied
        // entries may already be acknowledged, so they must be written again atomically with this
        // record.
        let records: [&[u8]; 2] = [&[SNAPSHOT_ENDS], &self.scratch];
        self.log.append_together(&records, Urgency::Later);
        self.commit()?;
        self.log.drop_before(begin)
    }

    pub fn compact(&mut self, entries: &mut Entries, state: &ClusterState) -> io::Result<()> {
        if entries.len() < MAX_ENTRIES && entries.applied_bytes() < MAX_BYTES {
            return Ok(());
        }
        self.snapshot(entries, state)?;
        entries.compact(KEPT_ENTRIES, ENTRY_BYTES_KEPT_AFTER_COMPACTION);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dunlin_log::{MemoryDisk, inspect};

    use super::*;

    #[test]
    fn a_snapshot_and_later_entries_are_written_atomically() {
        let entry = |index| Entry {
            index,
            term: 1,
            data: vec![7; 40].into(),
            ..Entry::default()
        };
        let mut ends_in_between = false;
        for length in 0..400 {
            let disk = MemoryDisk::default();
            let options = Options {
                segment_bytes: 700,
                low_space_bytes: 0,
                ..Options::default()
            };
            let (log, _) = restore(Arc::new(disk.clone()), options).expect("an empty disk");
            let mut entries = Entries::bootstrap(1);
            entries.append(&[entry(2), entry(3)]);
            entries.set_applied(2);
            let mut saved = LogFiles::new(log, 0).expect("a disk");
            let filler = Entry {
                data: vec![0; 200 + length].into(),
                ..entry(2)
            };
            saved
                .write(entries.hard_state(), &[filler], true)
                .expect("there is room");
            saved
                .snapshot(&entries, &ClusterState::default())
                .expect("there is room");
            let mut segments = Vec::new();
            let mut note = |segment, record: &[u8]| {
                segments.push((record[0], segment));
                Ok(())
            };
            inspect(&disk, &mut note, &mut |_| ()).expect("a whole log");
            let [
                ..,
                (SNAPSHOT_BEGINS, begin),
                (SNAPSHOT_ENDS, end),
                (RECORD_ENTRIES, after),
            ] = segments[..]
            else {
                panic!("{segments:?}");
            };
            assert_eq!(end, after, "with {length} bytes more before them");
            ends_in_between |= begin != end;
        }
        assert!(ends_in_between, "no segment was full within a snapshot");
    }
}
