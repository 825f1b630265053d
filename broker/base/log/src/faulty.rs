//! A simulated disk that loses unsynced data, damages synced data, fails and fills up like a real one.
//!
//! Disk operations are numbered, and random choices depend only on a seed. The same calls therefore always fail in the
//! same way.

mod damage;
mod fault;
mod state;

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::disk::{Disk, DiskFile, SyncPoint};
use crate::memory::{MemoryDisk, read_from};
use state::{DiskState, File, FileChange};

pub use damage::FileDamage;
pub use fault::{SimulatedCrash, SimulatedSyncFailure, is_simulated_fault};

/// Error number of a read from a bad sector.
const EIO: i32 = 5;

/// Disk with faults, for tests. Clones share the same files.
#[derive(Clone)]
pub struct FaultyDisk {
    // A single lock for the whole disk makes each disk operation atomic.
    state: Arc<Mutex<DiskState>>,
}

impl FaultyDisk {
    /// Creates an empty disk without faults.
    pub fn new(seed: u64) -> Self {
        FaultyDisk::with_state(DiskState {
            boot: 1,
            ..DiskState::with_content(&MemoryDisk::default(), seed)
        })
    }

    /// Creates a disk with a synced copy of `content`.
    pub fn with_content(content: &MemoryDisk, seed: u64) -> Self {
        FaultyDisk::with_state(DiskState::with_content(content, seed))
    }

    fn with_state(state: DiskState) -> Self {
        FaultyDisk {
            state: Arc::new(Mutex::new(state)),
        }
    }

    /// Number of disk operations so far.
    pub fn operations(&self) -> u64 {
        self.state.lock().operations
    }

    /// Makes all disk operations fail with [`SimulatedCrash`], starting with number `operation` (counted from 0). That
    /// operation itself may still take effect, or a part of it if it is a write.
    pub fn crash_at(&self, operation: u64) {
        self.state.lock().crash_at = Some(operation);
    }

    /// Simulates a restart of the process without a power loss: keeps all data, and cancels a scheduled crash or sync
    /// failure.
    pub fn restart(&self) {
        let mut state = self.state.lock();
        (state.crash_at, state.fail_sync) = (None, None);
    }

    /// Returns the disk as it might be after a power loss now: synced data survives, and a random part of all other
    /// changes. Each call makes a new random choice.
    pub fn after_power_loss(&self) -> MemoryDisk {
        self.state.lock().after_power_loss()
    }

    /// Like [`FaultyDisk::after_power_loss`], but returns the same disk in the next boot, with its unreadable parts.
    pub fn rebooted(&self, seed: u64) -> Self {
        let mut state = self.state.lock();
        let content = state.after_power_loss();
        FaultyDisk::with_state(DiskState {
            boot: state.boot + 1,
            ..state.next_disk_with_content(&content, seed)
        })
    }

    /// Returns an independent disk that reads like this one, and has no scheduled faults.
    pub fn snapshot(&self) -> Self {
        let state = self.state.lock();
        FaultyDisk::with_state(state.next_disk_with_content(&state.content(), 0))
    }

    /// Copies all files to a new disk, on which they have another [identity](DiskFile::identity).
    pub fn copy(&self, seed: u64) -> Self {
        let state = self.state.lock();
        FaultyDisk::with_state(DiskState {
            boot: state.boot,
            identity: state.identity + 1,
            ..DiskState::with_content(&state.content(), seed)
        })
    }

    /// Returns the content of a file, including unreadable parts. This doesn't count as a disk operation.
    pub fn content(&self, name: &str) -> Option<Vec<u8>> {
        let state = self.state.lock();
        let file = *state.names.get(name)?;
        Some(state.files[file].content.clone())
    }

    /// Damages a file.
    ///
    /// # Panics
    /// The file doesn't exist.
    pub fn damage(&self, name: &str, damage: &FileDamage) {
        self.state.lock().damage(name, damage);
    }

    /// Makes sync number `sync` (counted from 0) fail. The data may be lost after a power loss, although it can still
    /// be read.
    pub fn fail_sync(&self, sync: u64) {
        self.state.lock().fail_sync = Some(sync);
    }

    /// Number of syncs of files and names so far.
    pub fn syncs(&self) -> u64 {
        self.state.lock().syncs
    }

    /// Limits the total size of all files. Writes beyond the limit fail with [`io::ErrorKind::StorageFull`].
    pub fn set_capacity(&self, bytes: u64) {
        self.state.lock().capacity = bytes;
    }

    /// Total size of all files.
    pub fn used_bytes(&self) -> u64 {
        self.state.lock().used_bytes()
    }

    /// Makes all syncs at `point` succeed without effect.
    pub fn ignore_sync(&self, point: SyncPoint) {
        self.state.lock().ignored = Some(point);
    }
}

impl Disk for FaultyDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        let mut state = self.state.lock();
        state.step()?;
        Ok(state.names.keys().cloned().collect())
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let mut state = self.state.lock();
        let step = state.step();
        if !state.takes_effect(&step) {
            return Err(io::Error::other(SimulatedCrash));
        }
        if state.names.contains_key(name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let file = state.files.len();
        state.files.push(File::default());
        state.change_name(name, Some(file));
        step?;
        Ok(self.handle(file))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let mut state = self.state.lock();
        state.step()?;
        match state.names.get(name) {
            Some(&file) => Ok(self.handle(file)),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.state.lock();
        let step = state.step();
        if !state.takes_effect(&step) {
            return Err(io::Error::other(SimulatedCrash));
        }
        let file = *state.names.get(from).ok_or(io::ErrorKind::NotFound)?;
        state.change_name(to, Some(file));
        state.change_name(from, None);
        step
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        let mut state = self.state.lock();
        let step = state.step();
        if !state.takes_effect(&step) {
            return Err(io::Error::other(SimulatedCrash));
        }
        if !state.names.contains_key(name) {
            return Err(io::ErrorKind::NotFound.into());
        }
        state.change_name(name, None);
        step
    }

    fn sync_names(&self, point: SyncPoint) -> io::Result<()> {
        let mut state = self.state.lock();
        state.step()?;
        if state.sync(point)? {
            state.synced_names = state.names.clone();
            state.name_changes.clear();
        }
        Ok(())
    }

    fn boot_id(&self) -> u64 {
        self.state.lock().boot
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let mut state = self.state.lock();
        state.step()?;
        Ok(state.capacity.saturating_sub(state.used_bytes()))
    }
}

impl FaultyDisk {
    fn handle(&self, file: usize) -> Box<dyn DiskFile> {
        let disk = self.clone();
        Box::new(Handle { disk, file })
    }
}

struct Handle {
    disk: FaultyDisk,
    file: usize,
}

impl DiskFile for Handle {
    fn len(&self) -> io::Result<u64> {
        let mut state = self.disk.state.lock();
        state.step()?;
        Ok(state.files[self.file].len())
    }

    fn identity(&self) -> u64 {
        self.disk.state.lock().identity
    }

    fn is_deleted(&self) -> io::Result<bool> {
        let state = self.disk.state.lock();
        Ok(!state.names.values().any(|file| *file == self.file))
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        let mut state = self.disk.state.lock();
        state.step()?;
        let file = &state.files[self.file];
        let end = file.len().min(offset + into.len() as u64);
        if file.unreadable.overlap(offset..end) {
            return Err(io::Error::from_raw_os_error(EIO));
        }
        Ok(read_from(&file.content, offset, into))
    }

    /// If the simulated disk crashes or is full, a part of the bytes may be written.
    fn write_at(&self, offset: u64, mut bytes: &[u8]) -> io::Result<()> {
        let mut state = self.disk.state.lock();
        let mut result = state.step();
        if !state.takes_effect(&result) {
            return result;
        }
        if result.is_err() {
            let part = state.rng.random_below(bytes.len() as u64 + 1);
            bytes = &bytes[..part as usize];
        }
        let room = state.max_file_bytes(self.file);
        if offset + bytes.len() as u64 > room {
            bytes = &bytes[..room.saturating_sub(offset) as usize];
            result = result.and(Err(io::ErrorKind::StorageFull.into()));
        }
        let bytes = bytes.to_vec();
        state.files[self.file].change(FileChange::Write { offset, bytes });
        result
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        let mut state = self.disk.state.lock();
        let step = state.step();
        if state.takes_effect(&step) {
            state.files[self.file].set_len(bytes);
        }
        step
    }

    fn reserve(&self, bytes: u64) -> io::Result<()> {
        let mut state = self.disk.state.lock();
        state.step()?;
        if bytes > state.max_file_bytes(self.file) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let file = &mut state.files[self.file];
        file.set_len(bytes.max(file.len()));
        Ok(())
    }

    fn sync(&self, point: SyncPoint) -> io::Result<()> {
        let mut state = self.disk.state.lock();
        state.step()?;
        match state.sync(point) {
            Ok(true) => state.files[self.file].sync(),
            Ok(false) => {}
            Err(error) => {
                let DiskState { files, rng, .. } = &mut *state;
                files[self.file].fail_to_sync(rng);
                return Err(error);
            }
        }
        Ok(())
    }
}
