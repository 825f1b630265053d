//! Reads the metadata log while an earlier process of the node still writes it.

use std::io;
use std::path::Path;
use std::sync::Arc;

use dunlin_entries::Versioned;
use dunlin_log::{Directory, Disk, Log, LogCursor, OpenError, Options};

use super::disk::RestoredRaftLog;

/// The part of a metadata log that was read before [`Node::start`](crate::Node::start), with the cluster state after its
/// committed entries.
///
/// The node continues from that state as from a snapshot. So it must have a complete copy of its session store: the
/// skipped entries may be the only sign of a failover that it has missed.
#[derive(Default)]
pub struct MetadataPreload {
    cursor: LogCursor,
    restored: RestoredRaftLog,
}

impl MetadataPreload {
    /// Reads the metadata log in a node's directory as it grows. Calls `should_continue` whenever the end is reached,
    /// which may block until more should be read. If the log is replaced before the node starts, the node reads all of
    /// it.
    ///
    /// # Errors
    /// The log cannot be read any further.
    pub fn follow(directory: &Path, mut should_continue: impl FnMut() -> bool) -> io::Result<Self> {
        let disk = Directory::open_unlocked(directory.join("log")).map_err(io::Error::other)?;
        let mut preload = MetadataPreload::default();
        loop {
            preload.advance(&disk)?;
            if !should_continue() {
                return Ok(preload);
            }
        }
    }

    /// Returns the catalog after the committed entries, if the cluster has one.
    pub fn catalog(&self) -> Option<&Versioned> {
        self.restored.state.access()
    }

    /// Opens the log like [`restore`](super::restore), but reads only the rest.
    pub(crate) fn open(
        self,
        disk: Arc<dyn Disk>,
        options: Options,
    ) -> Result<(Log, RestoredRaftLog), OpenError> {
        let mut restored = self.restored;
        let recovered = self.cursor.read_rest(
            &*disk,
            &mut |_, record| Ok(restored.read(record)?),
            &mut |_| (),
        )?;
        let log = Log::resume(disk, options, recovered)?;
        Ok((log, restored))
    }

    fn advance(&mut self, disk: &dyn Disk) -> io::Result<()> {
        let restored = &mut self.restored;
        self.cursor
            .advance(disk, &mut |_, record| Ok(restored.read(record)?))
            .map_err(io::Error::other)?;
        // Entries before the first snapshot don't follow from the empty state.
        if restored.entries.snapshot_index() > 0 {
            restored.apply_committed().map_err(io::Error::other)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use dunlin_log::MemoryDisk;
    use dunlin_meta::{ClusterState, Command, MemberStatus, Proposal};
    use raft::eraftpb::{Entry, HardState};

    use super::*;
    use crate::metadata::consensus::disk::{LogFiles, log_options, restore};
    use crate::metadata::consensus::entries::Entries;
    use crate::testing::{cluster_of_version, id};

    /// Returns the entry in which a node reports that it is ready.
    fn ready(state: &ClusterState, number: u64, index: u64) -> Entry {
        let member = state.member(id(number)).expect("a member");
        let batch = Proposal::Batch {
            node: id(number),
            epoch: member.epoch,
            sequence: member.sequence + 1,
            commands: vec![Command::Ready],
        };
        Entry {
            index,
            term: 1,
            data: batch.encode().into(),
            ..Entry::default()
        }
    }

    #[test]
    fn a_planned_stop_is_remembered_until_its_node_is_up_again() {
        let state = cluster_of_version(6);
        let first = state.last_applied() + 1;
        let member = state.member(id(2)).expect("a member").clone();
        let stop = Proposal::Batch {
            node: id(2),
            epoch: member.epoch,
            sequence: member.sequence + 1,
            commands: vec![Command::Down {
                node: id(2),
                epoch: member.epoch,
            }],
        };
        let up = Proposal::Up {
            node: member.node.clone(),
            previous_epoch: member.epoch,
            process: 9,
        };
        let mut restored = RestoredRaftLog::bootstrap(id(1));
        restored.state = state;
        let mut commit = |index: u64, data: Vec<u8>| {
            restored.entries.append(&[Entry {
                index,
                term: 1,
                data: data.into(),
                ..Entry::default()
            }]);
            restored.entries.hard_state = HardState {
                term: 1,
                commit: index,
                ..HardState::default()
            };
            restored.apply_committed().expect("valid entries");
            Vec::from_iter(restored.planned_stops.iter().map(|stop| stop.store))
        };
        for index in 2..first {
            commit(index, Vec::new());
        }
        assert_eq!(commit(first, stop.encode()), [member.store]);
        assert!(commit(first + 1, up.encode()).is_empty());
    }

    #[test]
    fn only_committed_entries_are_applied_and_opening_reads_the_rest() {
        let state = cluster_of_version(6);
        let index = state.last_applied();
        let mut entries = Entries::bootstrap(1);
        for index in 2..=index {
            entries.append(&[Entry {
                index,
                term: 1,
                ..Entry::default()
            }]);
            entries.set_applied(index);
        }
        let disk = MemoryDisk::default();
        let (log, _) = restore(Arc::new(disk.clone()), log_options(0)).expect("an empty disk");
        let mut files = LogFiles::new(log, 0).expect("a disk");
        files.snapshot(&entries, &state).expect("there is room");
        // Each write commits the previous entry.
        let mut write = |number: u64| {
            let hard_state = HardState {
                term: 1,
                commit: index + number - 1,
                ..HardState::default()
            };
            let entry = ready(&state, number, index + number);
            let written = files.write(&hard_state, &[entry], true);
            written.expect("there is room");
        };

        let mut preload = MetadataPreload::default();
        for number in [1, 2] {
            write(number);
            preload.advance(&disk).expect("an intact log");
        }
        let is_ready = |number| {
            let member = preload.restored.state.member(id(number));
            member.expect("a member").status == MemberStatus::Ready
        };
        assert!(is_ready(1) && !is_ready(2));
        write(3);

        let opened = preload.open(Arc::new(disk.copy()), log_options(1));
        let (_, preloaded) = opened.expect("an intact log");
        let (_, whole) = restore(Arc::new(disk.copy()), log_options(1)).expect("an intact log");
        assert_eq!(preloaded.entries.last(), index + 3);
        assert_eq!(preloaded.entries.snapshot_index(), index);
        assert_eq!(
            preloaded.into_committed_state().expect("valid entries"),
            whole.into_committed_state().expect("valid entries")
        );
    }
}
