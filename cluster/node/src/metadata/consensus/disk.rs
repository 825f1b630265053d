//! Storage of the Raft log and its snapshots on disk.
//!
//! A record contains either a hard state with new entries, or a part of a snapshot: its start with
//! the metadata, a chunk, or its end. A snapshot without an end is ignored. New entries can lie between the chunks of a
//! large snapshot, which is written in steps so that Raft keeps running.
//!
//! A snapshot is due when the log since the last one has outgrown that snapshot. It is encoded from a copy-on-write
//! clone of the state. Up to 16 MiB, its steps are 100 ms apart, so that a client waits for few of their syncs. A node
//! that installs a received snapshot or repairs its log writes all steps at once. A restarted node keeps its log, and
//! only needs a snapshot if it has missed entries that the leader no longer has in memory.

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

use super::entries::{Entries, MIN_ENTRY_BYTES};
use super::message::{
    put_entries, put_hard_state, put_metadata, read_entries, read_hard_state, read_metadata,
};
use crate::metadata::planned_stop::PlannedStop;

/// End of the names of segments that were set aside.
const DAMAGED_SUFFIX: &str = ".damaged";

const RECORD_ENTRIES: u8 = 1;
const SNAPSHOT_BEGINS: u8 = 2;
const SNAPSHOT_CHUNK: u8 = 3;
const SNAPSHOT_ENDS: u8 = 4;

/// Size that the log since the last snapshot must have for the next one, even if the last snapshot is smaller.
const MIN_LOG_BYTES: usize = 16 << 20;
/// Lowest limit for the number of applied log entries that stay in memory, for nodes that are behind. The limit grows
/// with the size of the snapshot that such a node would need otherwise.
const MIN_KEPT_ENTRIES: usize = 16_000;
/// Highest limit for the number of applied log entries that stay in memory.
const MAX_KEPT_ENTRIES: usize = 60_000;
/// Maximum size of the applied log entries that stay in memory.
const KEPT_ENTRY_BYTES: usize = 16 << 20;

/// Size of the chunks of a snapshot that are written and synced in one step.
const SNAPSHOT_STEP_BYTES: usize = 2 << 20;
/// Size of the entries after an unfinished snapshot at which all its remaining steps are written at once. These entries
/// stay in memory, and must fit into one record.
const MAX_LOG_BYTES_DURING_SNAPSHOT: u64 = 64 << 20;
/// Number of obsolete segments that are removed in one step.
const REMOVED_SEGMENTS_PER_STEP: u64 = 4;

/// Raft log and cluster state that an earlier process has left on disk.
#[derive(Default)]
pub(crate) struct RestoredRaftLog {
    pub entries: Entries,
    pub state: ClusterState,
    /// Stops in the entries that were applied to `state` in advance, of nodes that have not come up since.
    pub planned_stops: Vec<PlannedStop>,
    /// Size of the chunks of the last complete snapshot.
    pub snapshot_bytes: usize,
    /// Snapshot whose end is not read yet, with the size of its chunks so far.
    snapshot: Option<(SnapshotMetadata, SnapshotDecoder, usize)>,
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
        self.apply_committed()?;
        Ok(self.state)
    }

    /// Applies the committed entries that `state` lacks. They stay unapplied for Raft.
    pub(super) fn apply_committed(&mut self) -> Result<(), DecodeError> {
        let missing = self.state.last_applied() + 1..=self.entries.hard_state.commit;
        for entry in self.entries.unapplied() {
            let is_proposal = entry.get_entry_type() == EntryType::EntryNormal;
            if missing.contains(&entry.index) && is_proposal && !entry.data.is_empty() {
                let proposal = Proposal::decode(&entry.data)?;
                let stop = PlannedStop::from_proposal(&proposal, &self.state);
                self.planned_stops.extend(stop);
                // A refused proposal changes nothing, as on a running node.
                let _ = self.state.apply(entry.index, proposal);
            }
        }
        self.planned_stops
            .retain(|stop| stop.is_current(&self.state));
        Ok(())
    }

    pub(super) fn read(&mut self, record: &[u8]) -> Result<(), DecodeError> {
        let mut input = Reader(record);
        match input.byte()? {
            RECORD_ENTRIES => {
                self.entries.hard_state = read_hard_state(&mut input)?;
                self.entries.append(&read_entries(&mut input)?);
            }
            SNAPSHOT_BEGINS => {
                self.snapshot = Some((read_metadata(&mut input)?, SnapshotDecoder::default(), 0));
            }
            SNAPSHOT_CHUNK => {
                if let Some((_, restore, bytes)) = &mut self.snapshot {
                    let chunk = input.bytes()?;
                    *bytes += chunk.len();
                    restore.add(chunk)?;
                }
            }
            SNAPSHOT_ENDS => {
                if let Some((metadata, restore, bytes)) = self.snapshot.take() {
                    self.snapshot_bytes = bytes;
                    let hard_state = self.entries.hard_state.clone();
                    self.state = match metadata.index {
                        // A snapshot at index 1 belongs to a cluster that is being created, which has no state yet.
                        1 => ClusterState::default(),
                        _ => restore.finish()?,
                    };
                    self.entries.install(metadata);
                    let commit = hard_state.commit.max(self.entries.snapshot_index());
                    self.entries.hard_state = HardState {
                        commit,
                        ..hard_state
                    };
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
    /// Size of the chunks of the last complete snapshot.
    snapshot_bytes: usize,
    /// Value of [`Entries::total_applied_bytes`] when the last snapshot began.
    applied_bytes_at_snapshot: u64,
    /// Segment in which the last snapshot that this process has completed begins. Earlier segments are obsolete.
    first_needed_segment: u64,
    unfinished: Option<UnfinishedSnapshot>,
    scratch: Vec<u8>,
}

/// Snapshot of which only the first chunks are written.
struct UnfinishedSnapshot {
    index: u64,
    first_segment: u64,
    /// Size of the chunks that are written.
    bytes: usize,
    chunks: Box<dyn Iterator<Item = Vec<u8>> + Send>,
}

impl LogFiles {
    pub fn new(log: Log, seed: u64) -> io::Result<Self> {
        let is_outdated = OutdatedMark(&**log.disk()).exists()?;
        Ok(LogFiles {
            log,
            seed,
            is_outdated,
            snapshot_bytes: 0,
            applied_bytes_at_snapshot: 0,
            first_needed_segment: 0,
            unfinished: None,
            scratch: Vec::new(),
        })
    }

    /// Sets the size of the snapshot that an earlier process has left on disk.
    pub fn set_snapshot_bytes(&mut self, bytes: usize) {
        self.snapshot_bytes = bytes;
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
        self.unfinished = None;
        self.first_needed_segment = 0;
        let disk = self.log.disk().clone();
        remove_log(&*disk)?;
        self.seed = dunlin_meta::hash::mix(self.seed);
        (self.log, _) = restore(disk, log_options(self.seed)).map_err(io::Error::other)?;
        if entries.last() == 0 {
            self.write(&entries.hard_state, &[], true)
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

    /// Writes all steps of a snapshot that replaces all applied log entries.
    pub fn snapshot(&mut self, entries: &Entries, state: &ClusterState) -> io::Result<()> {
        self.begin_snapshot(entries, state);
        self.finish_snapshot(entries)?;
        self.log.drop_before(self.first_needed_segment)
    }

    /// Limits the size of the log in memory and on disk. Call it regularly, because each call writes only one step of a
    /// snapshot, and removes only a few segments.
    pub fn compact(&mut self, entries: &mut Entries, state: &ClusterState) -> io::Result<()> {
        let log_bytes = entries.total_applied_bytes() - self.applied_bytes_at_snapshot;
        if self.unfinished.is_none() {
            // A snapshot has the whole state. It has to replace a log of a similar size to be worth writing.
            if log_bytes >= self.snapshot_bytes.max(MIN_LOG_BYTES) as u64 {
                self.begin_snapshot(entries, state);
            }
        } else if log_bytes >= MAX_LOG_BYTES_DURING_SNAPSHOT {
            self.finish_snapshot(entries)?;
        }
        self.continue_snapshot(entries)?;
        // The last step of a snapshot needs all entries that follow it.
        if self.unfinished.is_none() {
            let count = self.snapshot_bytes / MIN_ENTRY_BYTES;
            entries.compact(
                count.clamp(MIN_KEPT_ENTRIES, MAX_KEPT_ENTRIES),
                KEPT_ENTRY_BYTES,
            );
        }
        let (oldest, _) = self.log.segment_range();
        let end = self
            .first_needed_segment
            .min(oldest + REMOVED_SEGMENTS_PER_STEP);
        self.log.drop_before(end)
    }

    /// Returns whether a snapshot is being written, and the log grows so slowly that its next step can wait.
    pub fn can_delay_snapshot_step(&self, entries: &Entries) -> bool {
        let log_bytes = entries.total_applied_bytes() - self.applied_bytes_at_snapshot;
        self.unfinished.is_some() && log_bytes < MAX_LOG_BYTES_DURING_SNAPSHOT / 4
    }

    fn finish_snapshot(&mut self, entries: &Entries) -> io::Result<()> {
        while self.unfinished.is_some() {
            self.continue_snapshot(entries)?;
        }
        Ok(())
    }

    fn begin_snapshot(&mut self, entries: &Entries, state: &ClusterState) {
        self.applied_bytes_at_snapshot = entries.total_applied_bytes();
        let metadata = entries.applied();
        self.scratch.clear();
        self.scratch.push(SNAPSHOT_BEGINS);
        put_metadata(&metadata, &mut self.scratch);
        self.unfinished = Some(UnfinishedSnapshot {
            index: metadata.index,
            first_segment: self.log.append(&self.scratch, Urgency::Later).segment,
            bytes: 0,
            chunks: Box::new(state.snapshot()),
        });
    }

    /// Writes the next step of the unfinished snapshot, if there is one.
    fn continue_snapshot(&mut self, entries: &Entries) -> io::Result<()> {
        let Some(mut snapshot) = self.unfinished.take() else {
            return Ok(());
        };
        let step_end = snapshot.bytes + SNAPSHOT_STEP_BYTES;
        while let Some(chunk) = snapshot.chunks.next() {
            self.scratch.clear();
            self.scratch.push(SNAPSHOT_CHUNK);
            put_bytes(&chunk, &mut self.scratch);
            self.log.append(&self.scratch, Urgency::Later);
            snapshot.bytes += chunk.len();
            if snapshot.bytes >= step_end {
                self.unfinished = Some(snapshot);
                return self.commit();
            }
        }
        let after: Vec<_> = entries.after(snapshot.index).cloned().collect();
        self.encode_entries(&entries.hard_state, &after);
        // The end record of the snapshot invalidates all entries written before it. Those after the
        // snapshot's index may already be acknowledged, so they must be written again atomically with this
        // record.
        let records: [&[u8]; 2] = [&[SNAPSHOT_ENDS], &self.scratch];
        self.log.append_together(&records, Urgency::Later);
        self.commit()?;
        self.snapshot_bytes = snapshot.bytes;
        self.first_needed_segment = snapshot.first_segment;
        Ok(())
    }
}
