//! Disks of replicas, which count what is sent to them, and the bugs that can be injected into them.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use dunlin_log::{
    Disk, DiskFile, FaultyDisk, SyncPoint, is_segment, is_segment_intact, segment_name,
    segment_numbers,
};
use parking_lot::Mutex;

use crate::bug::Bug;

/// The data that one stream has written to a replica.
#[derive(Default)]
pub struct Transfer {
    pub bytes: u64,
    /// Number of bytes that the replica already had when the stream began.
    pub repeated_bytes: u64,
    writes: u64,
    /// Previous content, by name, of the replica's files that were truncated or deleted during this replication
    /// connection. Used to detect data that is sent although the replica already had it.
    discarded: BTreeMap<String, Vec<u8>>,
}

impl Transfer {
    /// Excludes a damaged file from `repeated_bytes`, because the store's owner may send it in full.
    pub fn treat_file_as_empty(&mut self, name: String) {
        self.discarded.insert(name, Vec::new());
    }
}

/// Disk of a replica while one stream writes it.
#[derive(Clone)]
pub struct ReplicaDisk {
    pub disk: FaultyDisk,
    /// Disk whose free space is reported for the replica. Each simulated log has its own disk, so one disk stands for
    /// the capacity of the whole machine.
    pub space: FaultyDisk,
    pub transfer: Arc<Mutex<Transfer>>,
    pub bug: Option<Bug>,
}

impl ReplicaDisk {
    fn wrap_file_to_count_writes(&self, name: &str, file: Box<dyn DiskFile>) -> Box<dyn DiskFile> {
        // Only count writes to log segments. The replica writes other files, such as the one that marks the end of the
        // log, by itself, and doesn't receive them from the store's owner.
        if !is_segment(name) {
            return file;
        }
        let (replica, name) = (self.clone(), name.to_owned());
        Box::new(ReplicaFile {
            replica,
            name,
            file,
        })
    }

    /// Excludes damaged and missing files from `repeated_bytes`, the count of bytes that were sent although the replica
    /// already had them. The store's owner may send such files in full, even while a scrub repairs them.
    pub fn treat_damaged_files_as_empty(&self) -> io::Result<()> {
        let newest = segment_numbers(&self.disk)?.pop().unwrap_or(0);
        for segment in 1..=newest {
            if !is_segment_intact(&self.disk, segment)? {
                self.transfer
                    .lock()
                    .treat_file_as_empty(segment_name(segment));
            }
        }
        Ok(())
    }

    /// Saves the content of a file that is about to be truncated or deleted, to detect if the same bytes are sent to
    /// the replica again.
    fn remember_content_before_removal(&self, name: &str) {
        let content = self.disk.content(name).unwrap_or_default();
        self.transfer
            .lock()
            .discarded
            .entry(name.into())
            .or_insert(content);
    }
}

impl Disk for ReplicaDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        self.disk.list()
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        Ok(self.wrap_file_to_count_writes(name, self.disk.create(name)?))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        Ok(self.wrap_file_to_count_writes(name, self.disk.open(name)?))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.remember_content_before_removal(name);
        self.disk.remove(name)
    }

    fn sync_names(&self, point: SyncPoint) -> io::Result<()> {
        self.disk.sync_names(point)
    }

    fn boot_id(&self) -> u64 {
        self.disk.boot_id()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.space.free_bytes()
    }
}

struct ReplicaFile {
    replica: ReplicaDisk,
    name: String,
    file: Box<dyn DiskFile>,
}

impl ReplicaFile {
    /// Counts a write, and returns its number.
    fn record_write_and_get_its_number(&self, offset: u64, bytes: &[u8]) -> io::Result<u64> {
        let transfer = &mut *self.replica.transfer.lock();
        let mut overwritten = Vec::new();
        let before = match transfer.discarded.get(&self.name) {
            Some(content) => content.get(offset as usize..).unwrap_or_default(),
            None => {
                overwritten.resize(self.file.len()?.saturating_sub(offset) as usize, 0);
                // If the old bytes are unreadable, the replica needs them again, so don't count them as sent
                // needlessly.
                let read = self.file.read_at(offset, &mut overwritten).unwrap_or(0);
                &overwritten[..read]
            }
        };
        let repeated = before.iter().zip(bytes).take_while(|(old, new)| old == new);
        transfer.repeated_bytes += repeated.count() as u64;
        transfer.bytes += bytes.len() as u64;
        transfer.writes += 1;
        Ok(transfer.writes)
    }
}

impl DiskFile for ReplicaFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn identity(&self) -> u64 {
        self.file.identity()
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(offset, into)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let is_twentieth = self.record_write_and_get_its_number(offset, bytes)? % 20 == 0;
        match self.replica.bug.filter(|_| is_twentieth) {
            Some(Bug::ReplicaWriteLost) => Ok(()),
            Some(Bug::ReplicaWriteShifted) => self.file.write_at(offset + 1, bytes),
            Some(Bug::ReplicaWriteShort) => self.file.write_at(offset, &bytes[..bytes.len() / 2]),
            _ => self.file.write_at(offset, bytes),
        }
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.replica.remember_content_before_removal(&self.name);
        self.file.set_len(bytes)
    }

    fn reserve(&self, bytes: u64) -> io::Result<()> {
        self.file.reserve(bytes)
    }

    fn sync(&self, point: SyncPoint) -> io::Result<()> {
        self.file.sync(point)
    }
}
