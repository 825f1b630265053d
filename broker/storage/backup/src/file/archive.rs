//! Random access to the entries of a verified backup file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::sync::Arc;

use dunlin_log::{Disk, DiskFile, FileRange, FileReader, SyncPoint};
use dunlin_os::file::FileExt;

use super::frames::{CHUNK_BYTES, HEADER_BYTES};
use super::manifest::{LOCATIONS_ENTRY, Manifest, SavedStore};
use super::verify::verify;
use crate::error::FileError;
use crate::locations::Locations;
use crate::source::Source;

/// A backup file whose structure and checksums are verified.
pub struct Archive {
    pub manifest: Manifest,
    entries: BTreeMap<String, EntryFile>,
}

impl Archive {
    /// Verifies a backup in a regular file. `progress` gets the number of verified bytes and the total length.
    ///
    /// # Errors
    /// The file is not a complete and intact backup, or cannot be read.
    pub fn open(file: File, progress: &mut dyn FnMut(u64, u64)) -> Result<Self, FileError> {
        let verified = verify(&file, io::sink(), progress)?;
        Ok(Archive::new(file, verified))
    }

    /// Verifies a backup that can be read only once, such as from a pipe, and keeps it in the empty file `copy`.
    ///
    /// # Errors
    /// Fails like [`Archive::open`], and if `copy` cannot be written.
    pub fn receive(
        input: impl Read,
        copy: File,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<Self, FileError> {
        let verified = verify(input, &copy, progress)?;
        Ok(Archive::new(copy, verified))
    }

    fn new(file: File, (manifest, positions): (Manifest, Vec<u64>)) -> Self {
        debug_assert_eq!(
            manifest.entries.len(),
            positions.len(),
            "each entry is verified"
        );
        let file = Arc::new(file);
        let entries = manifest.entries.iter().zip(positions);
        let entries = entries.map(|(entry, position)| {
            let content = EntryFile {
                file: file.clone(),
                position,
                bytes: entry.bytes,
            };
            (entry.name.clone(), content)
        });
        let entries = entries.collect();
        Archive { manifest, entries }
    }

    /// Returns a reader of an entry, or `None` if the backup has no such entry.
    pub fn reader(&self, name: &str) -> Option<FileReader> {
        let entry = self.entries.get(name)?;
        Some(FileRange::new(Arc::new(entry.clone()), 0..entry.bytes).reader())
    }

    /// Reads an entry into memory. Returns `None` if the backup has no such entry.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn read(&self, name: &str) -> Result<Option<Vec<u8>>, FileError> {
        let Some(mut reader) = self.reader(name) else {
            return Ok(None);
        };
        let mut bytes = Vec::new();
        reader.read_to_end(&mut bytes).map_err(FileError::Read)?;
        Ok(Some(bytes))
    }

    /// Returns the store that had each persistent session during the backup. Empty for a single broker.
    ///
    /// # Errors
    /// The file cannot be read, or the entry is invalid.
    pub fn locations(&self) -> Result<Locations, FileError> {
        let Some(bytes) = self.read(LOCATIONS_ENTRY)? else {
            return Ok(Locations::default());
        };
        Locations::decode(&bytes).ok_or_else(|| FileError::Damaged {
            offset: self.entries[LOCATIONS_ENTRY].position,
            reason: "the locations of the sessions are invalid",
        })
    }

    /// Returns all stores of the backup.
    pub fn sources(&self) -> Vec<Source> {
        let sources = self.manifest.stores.iter().map(|store| Source {
            store: store.id,
            name: store.node.clone(),
            log: Box::new(self.files(store, None)),
            is_outdated: true,
            log_at_begin: store
                .begin
                .map(|begin| Box::new(self.files(store, Some(begin))) as _),
        });
        sources.collect()
    }

    /// Returns the files of a store, as far as they existed when its log ended at this segment and length.
    fn files(&self, store: &SavedStore, end: Option<(u64, u64)>) -> StoreFiles {
        let last = end.map(|(number, bytes)| store.segment(number, bytes));
        let files = self.entries.iter().filter_map(|(name, entry)| {
            let bytes = match &last {
                // Leave out the log segments that were created after the `last` one. Comparing names is enough, because
                // they sort in the order of the segment numbers.
                Some(last) if *name > last.name => return None,
                Some(last) if *name == last.name => last.bytes.min(entry.bytes),
                _ => entry.bytes,
            };
            let entry = EntryFile {
                bytes,
                ..entry.clone()
            };
            Some((store.file_name(name)?.to_owned(), entry))
        });
        StoreFiles(files.collect())
    }
}

/// The files of one store in a backup, as a read-only directory.
struct StoreFiles(BTreeMap<String, EntryFile>);

/// An entry of a backup, as a read-only file.
#[derive(Clone)]
struct EntryFile {
    file: Arc<File>,
    /// Position of the entry's first frame in `file`.
    position: u64,
    bytes: u64,
}

impl Disk for StoreFiles {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.0.keys().cloned().collect())
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let entry = self.0.get(name).ok_or(ErrorKind::NotFound)?;
        Ok(Box::new(entry.clone()))
    }

    fn create(&self, _: &str) -> io::Result<Box<dyn DiskFile>> {
        read_only_error()
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        read_only_error()
    }

    fn sync_names(&self, _: SyncPoint) -> io::Result<()> {
        read_only_error()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(0)
    }
}

impl DiskFile for EntryFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.bytes)
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        let (chunk_bytes, header_bytes) = (CHUNK_BYTES as u64, HEADER_BYTES as u64);
        let in_chunk = chunk_bytes - offset % chunk_bytes;
        let available = self.bytes.saturating_sub(offset).min(in_chunk);
        let length = into.len().min(available as usize);
        let headers = (offset / chunk_bytes + 1) * header_bytes;
        let position = self.position + headers + offset;
        self.file.read_exact_at(&mut into[..length], position)?;
        Ok(length)
    }

    fn write_at(&self, _: u64, _: &[u8]) -> io::Result<()> {
        read_only_error()
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        read_only_error()
    }

    fn reserve(&self, _: u64) -> io::Result<()> {
        read_only_error()
    }

    fn sync(&self, _: SyncPoint) -> io::Result<()> {
        read_only_error()
    }
}

fn read_only_error<T>() -> io::Result<T> {
    Err(ErrorKind::ReadOnlyFilesystem.into())
}
