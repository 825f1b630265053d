//! Storage of the Raft log and its snapshots on disk.
//!
//! A record contains either a hard state with new entries, or a part of a snapshot: its start with
//! the metadata, a chunk, or its end. A snapshot without an end is ignored. New entries can lie between the chunks of a
//! large snapshot, which is written in steps so that Raft keeps running.

#[cfg(test)]
mod tests;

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
use super::missed_failover::MissedFailoverMark;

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

/// Size of the chunks of a snapshot that are written and synced in one step.
const SNAPSHOT_STEP_BYTES: usize = 2 << 20;
/// Size that each log entry counts for at least, because of the time that replaying it takes.
const MIN_ENTRY_BYTES: usize = 1 << 10;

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
    missed_failover: MissedFailoverMark,
    /// Size of the entries since the last snapshot that are only on disk.
    evicted_bytes: usize,
    unfinished: Option<UnfinishedSnapshot>,
    scratch: Vec<u8>,
}

/// Snapshot of which only the first chunks are written.
struct UnfinishedSnapshot {
    index: u64,
    first_segment: u64,
    chunks: Box<dyn Iterator<Item = Vec<u8>> + Send>,
}

impl LogFiles {
    pub fn new(log: Log, seed: u64) -> io::Result<Self> {
        let is_outdated = OutdatedMark(&**log.disk()).exists()?;
        let missed_failover = MissedFailoverMark::read(&**log.disk())?;
        Ok(LogFiles {
            log,
            seed,
            is_outdated,
            missed_failover,
            evicted_bytes: 0,
            unfinished: None,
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

    pub fn has_missed_failover(&self) -> bool {
        self.missed_failover.is_set()
    }

    /// Records whether this node has missed a failover. Call it before a snapshot replaces the evidence.
    pub fn set_missed_failover(&mut self, is_missed: bool) -> io::Result<()> {
        self.missed_failover.update(&**self.log.disk(), is_missed)
    }

    /// Deletes all files and writes the log again from memory. First marks the log as possibly incomplete, so that the
    /// next process recovers it from other nodes if this one crashes in between. The caller clears the mark.
    pub fn rewrite(&mut self, entries: &Entries, state: &ClusterState) -> io::Result<()> {
        self.set_outdated(true)?;
        self.unfinished = None;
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
        // Raft confirms these records next. If they were damaged and a power failure had reverted the end mark, they
        // would look like a torn write, and this node could help to elect a leader that lacks them.
        self.log.sync_end_mark().map_err(io::Error::other)
    }

    /// Writes a snapshot that replaces all applied log entries.
    pub fn snapshot(&mut self, entries: &Entries, state: &ClusterState) -> io::Result<()> {
        self.begin_snapshot(entries, state);
        while self.unfinished.is_some() {
            self.continue_snapshot(entries)?;
        }
        Ok(())
    }

    /// Limits the size of the log in memory and on disk. Call it regularly, because each call writes only one step of a
    /// snapshot.
    pub fn compact(&mut self, entries: &mut Entries, state: &ClusterState) -> io::Result<()> {
        let is_full = entries.len() >= MAX_ENTRIES || entries.applied_bytes() >= MAX_BYTES;
        let size = |entries: &Entries| entries.applied_bytes().max(entries.len() * MIN_ENTRY_BYTES);
        // A snapshot has the whole catalog. It has to replace a log of a similar size to be worth writing.
        let catalog_bytes = state.access().map_or(0, |catalog| catalog.entries.bytes());
        let is_worthwhile = self.evicted_bytes + size(entries) >= catalog_bytes / 2;
        if is_full && is_worthwhile && self.unfinished.is_none() {
            self.begin_snapshot(entries, state);
        }
        self.continue_snapshot(entries)?;
        if is_full && self.unfinished.is_none() {
            let before = size(entries);
            entries.compact(KEPT_ENTRIES, ENTRY_BYTES_KEPT_AFTER_COMPACTION);
            if !is_worthwhile {
                self.evicted_bytes += before - size(entries);
            }
        }
        Ok(())
    }

    fn begin_snapshot(&mut self, entries: &Entries, state: &ClusterState) {
        let metadata = entries.applied();
        self.scratch.clear();
        self.scratch.push(SNAPSHOT_BEGINS);
        put_metadata(&metadata, &mut self.scratch);
        self.unfinished = Some(UnfinishedSnapshot {
            index: metadata.index,
            first_segment: self.log.append(&self.scratch, Urgency::Later).segment,
            chunks: Box::new(state.snapshot()),
        });
    }

    /// Writes the next step of the unfinished snapshot, if there is one.
    fn continue_snapshot(&mut self, entries: &Entries) -> io::Result<()> {
        let Some(mut snapshot) = self.unfinished.take() else {
            return Ok(());
        };
        let mut bytes = 0;
        while let Some(chunk) = snapshot.chunks.next() {
            self.scratch.clear();
            self.scratch.push(SNAPSHOT_CHUNK);
            put_bytes(&chunk, &mut self.scratch);
            self.log.append(&self.scratch, Urgency::Later);
            bytes += chunk.len();
            if bytes >= SNAPSHOT_STEP_BYTES {
                self.unfinished = Some(snapshot);
                return self.commit();
            }
        }
        let after: Vec<_> = entries.after(snapshot.index).cloned().collect();
        self.encode_entries(entries.hard_state(), &after);
        // The end record of the snapshot invalidates all entries written before it. Those after the
        // snapshot's index may already be acknowledged, so they must be written again atomically with this
        // record.
        let records: [&[u8]; 2] = [&[SNAPSHOT_ENDS], &self.scratch];
        self.log.append_together(&records, Urgency::Later);
        self.commit()?;
        self.evicted_bytes = 0;
        self.log.drop_before(snapshot.first_segment)
    }
}
