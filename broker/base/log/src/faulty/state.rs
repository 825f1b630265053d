//! Content of a simulated disk, and what survives a power loss.

use std::collections::BTreeMap;
use std::io;

use super::damage::{BadRanges, FileDamage};
use super::fault::{SimulatedCrash, SimulatedSyncFailure};
use crate::disk::SyncPoint;
use crate::format::mix;
use crate::memory::{MemoryDisk, write_into};

/// Size of a disk sector. Disks write whole sectors, but a power loss may interrupt the write of a sector.
const SECTOR_BYTES: u64 = 512;

pub(super) struct DiskState {
    pub rng: Rng,
    /// Number of the boot, or 0 if it is unknown.
    pub boot: u64,
    /// Value that `DiskFile::identity` returns for every file on this simulated disk. A copy of the disk gets another
    /// value, so that the log can detect that its files were copied.
    pub identity: u64,
    pub operations: u64,
    pub crash_at: Option<u64>,
    pub syncs: u64,
    pub fail_sync: Option<u64>,
    pub ignored: Option<SyncPoint>,
    pub capacity: u64,
    pub files: Vec<File>,
    /// Map file names to indexes in `files`. `names` is what the process sees, `synced_names` what certainly survives a
    /// power loss.
    pub names: BTreeMap<String, usize>,
    pub synced_names: BTreeMap<String, usize>,
    /// Names created or removed since names were last synced, in order. `None` for removed files.
    pub name_changes: Vec<(String, Option<usize>)>,
}

#[derive(Clone, Default)]
pub(super) struct File {
    /// `content` is what the process sees, `synced` what certainly survives a power loss.
    pub content: Vec<u8>,
    pub synced: Vec<u8>,
    /// Changes to the file since it was last synced, in order.
    pub changes: Vec<FileChange>,
    pub unreadable: BadRanges,
}

#[derive(Clone)]
pub(super) enum FileChange {
    Write { offset: u64, bytes: Vec<u8> },
    Length(u64),
}

impl DiskState {
    /// Creates a disk with a synced copy of `content`.
    pub fn with_content(content: &MemoryDisk, seed: u64) -> Self {
        let mut files = Vec::new();
        let mut names = BTreeMap::new();
        for (name, bytes) in content.files() {
            names.insert(name, files.len());
            files.push(File {
                content: bytes.clone(),
                synced: bytes,
                ..File::default()
            });
        }
        DiskState {
            rng: Rng(seed),
            boot: 0,
            identity: 0,
            operations: 0,
            crash_at: None,
            syncs: 0,
            fail_sync: None,
            ignored: None,
            capacity: u64::MAX,
            files,
            synced_names: names.clone(),
            names,
            name_changes: Vec::new(),
        }
    }

    /// Creates a disk with `content`, whose files keep their other properties from this disk.
    pub fn next_disk_with_content(&self, content: &MemoryDisk, seed: u64) -> Self {
        let mut next = DiskState::with_content(content, seed);
        next.boot = self.boot;
        next.identity = self.identity;
        for (name, &file) in &next.names {
            if let Some(&before) = self.names.get(name).or(self.synced_names.get(name)) {
                next.files[file].unreadable = self.files[before].unreadable.clone();
            }
        }
        next
    }

    /// Returns the files as the process sees them.
    pub fn content(&self) -> MemoryDisk {
        let disk = MemoryDisk::default();
        for (name, &file) in &self.names {
            disk.put(name, self.files[file].content.clone());
        }
        disk
    }

    pub fn damage(&mut self, name: &str, damage: &FileDamage) {
        let file = &mut self.files[self.names[name]];
        // A later sync of earlier writes would undo the damage.
        file.sync();
        damage.apply(&mut file.content);
        damage.apply(&mut file.synced);
        if let FileDamage::Unreadable(range) = damage {
            file.unreadable.add(range.clone());
        }
        if *damage == FileDamage::Missing {
            self.names.remove(name);
            self.synced_names.remove(name);
            self.name_changes.retain(|(changed, _)| changed != name);
        }
    }

    /// Counts a disk operation. Fails once the scheduled crash has happened.
    pub fn step(&mut self) -> io::Result<()> {
        let operation = self.operations;
        self.operations += 1;
        match self.crash_at {
            Some(crash_at) if operation >= crash_at => Err(io::Error::other(SimulatedCrash)),
            _ => Ok(()),
        }
    }

    /// Whether a disk operation takes effect. The operation during which the disk crashes may or may not take effect.
    pub fn takes_effect(&mut self, step: &io::Result<()>) -> bool {
        step.is_ok()
            || (self.crash_at == Some(self.operations - 1) && self.rng.random_below(2) == 0)
    }

    /// Counts a sync. Returns `false` if a test has disabled syncs at this point, and an error if this sync is
    /// scheduled to fail.
    pub fn sync(&mut self, point: SyncPoint) -> io::Result<bool> {
        let sync = self.syncs;
        self.syncs += 1;
        if self.fail_sync == Some(sync) {
            return Err(io::Error::other(SimulatedSyncFailure));
        }
        Ok(self.ignored != Some(point))
    }

    pub fn change_name(&mut self, name: &str, file: Option<usize>) {
        apply_name(&mut self.names, name, file);
        self.name_changes.push((name.to_owned(), file));
    }

    pub fn used_bytes(&self) -> u64 {
        self.names
            .values()
            .map(|&file| self.files[file].len())
            .sum()
    }

    /// Length to which a file can grow before the disk is full.
    pub fn max_file_bytes(&self, file: usize) -> u64 {
        let free = self.capacity.saturating_sub(self.used_bytes());
        self.files[file].len().saturating_add(free)
    }

    pub fn after_power_loss(&mut self) -> MemoryDisk {
        let mut names = self.synced_names.clone();
        for (name, file) in &self.name_changes {
            if self.rng.random_below(2) == 0 {
                apply_name(&mut names, name, *file);
            }
        }
        let disk = MemoryDisk::default();
        for (name, file) in names {
            disk.put(
                &name,
                self.files[file].content_after_power_loss(&mut self.rng),
            );
        }
        disk
    }
}

fn apply_name(names: &mut BTreeMap<String, usize>, name: &str, file: Option<usize>) {
    match file {
        Some(file) => names.insert(name.to_owned(), file),
        None => names.remove(name),
    };
}

impl File {
    pub fn len(&self) -> u64 {
        self.content.len() as u64
    }

    pub fn set_len(&mut self, bytes: u64) {
        if bytes != self.len() {
            self.change(FileChange::Length(bytes));
        }
    }

    pub fn change(&mut self, change: FileChange) {
        self.unreadable.remove(match &change {
            // The write also makes the start of its first sector readable, because a real disk writes that part again
            // too.
            FileChange::Write { offset, bytes } => {
                offset - offset % SECTOR_BYTES..offset + bytes.len() as u64
            }
            FileChange::Length(bytes) => *bytes..u64::MAX,
        });
        change.apply(&mut self.content);
        self.changes.push(change);
    }

    pub fn sync(&mut self) {
        for change in self.changes.drain(..) {
            change.apply(&mut self.synced);
        }
    }

    /// Simulates a failed sync: the kernel considers all pages clean, but some were not written.
    pub fn fail_to_sync(&mut self, rng: &mut Rng) {
        for change in self.changes.drain(..) {
            match change {
                FileChange::Write { offset, bytes } if rng.random_below(2) == 0 => {
                    let end = offset as usize + bytes.len();
                    self.synced.resize(self.synced.len().max(end), 0);
                }
                change => change.apply(&mut self.synced),
            }
        }
    }

    /// Returns the content of the file as it might be after a power loss.
    pub fn content_after_power_loss(&self, rng: &mut Rng) -> Vec<u8> {
        let mut content = self.synced.clone();
        let mut lengths = vec![content.len()];
        // A random share of the unsynced changes survives each simulated power loss, from nothing to everything.
        let eighths = rng.random_below(9);
        for change in &self.changes {
            match change {
                FileChange::Write { offset, bytes } => {
                    for (offset, sector) in sectors(*offset, bytes) {
                        if rng.random_below(8) < eighths {
                            let part = if rng.random_below(4) == 0 {
                                rng.random_below(sector.len() as u64 + 1)
                            } else {
                                sector.len() as u64
                            };
                            write_into(&mut content, offset, &sector[..part as usize]);
                        }
                    }
                }
                // A change of the file's length either survives with its effect on the content, or not at all.
                FileChange::Length(_) if rng.random_below(8) < eighths => {
                    change.apply(&mut content)
                }
                FileChange::Length(_) => {}
            }
            lengths.push(content.len());
        }
        if rng.random_below(2) == 0 {
            content.resize(lengths[rng.random_below(lengths.len() as u64) as usize], 0);
        }
        content
    }
}

impl FileChange {
    pub fn apply(&self, content: &mut Vec<u8>) {
        match self {
            FileChange::Write { offset, bytes } => write_into(content, *offset, bytes),
            FileChange::Length(bytes) => content.resize(*bytes as usize, 0),
        }
    }
}

/// Splits a write at sector boundaries.
fn sectors(mut offset: u64, mut bytes: &[u8]) -> Vec<(u64, &[u8])> {
    let mut sectors = Vec::new();
    while !bytes.is_empty() {
        let left = (SECTOR_BYTES - offset % SECTOR_BYTES) as usize;
        let (sector, rest) = bytes.split_at(left.min(bytes.len()));
        sectors.push((offset, sector));
        offset += sector.len() as u64;
        bytes = rest;
    }
    sectors
}

/// Pseudorandom number generator (SplitMix64).
pub(super) struct Rng(u64);

impl Rng {
    /// Returns a pseudorandom number less than `bound`, which must not be 0.
    pub fn random_below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.0) % bound
    }
}
