//! An in-memory disk.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::disk::{Disk, DiskFile, SyncPoint};

/// In-memory disk for tests. Clones share the same files.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    // Maps file names to files. If both are needed, the map is locked before a file.
    files: Arc<Mutex<BTreeMap<String, MemoryFile>>>,
}

#[derive(Clone, Default)]
struct MemoryFile(Arc<Mutex<Vec<u8>>>);

impl MemoryDisk {
    /// Returns the content of a file, or `None` if it doesn't exist.
    pub fn read(&self, name: &str) -> Option<Vec<u8>> {
        let file = self.files.lock().get(name).cloned()?;
        let bytes = file.0.lock().clone();
        Some(bytes)
    }

    /// Creates or replaces a file with this content.
    pub fn put(&self, name: &str, bytes: Vec<u8>) {
        let file = MemoryFile(Arc::new(Mutex::new(bytes)));
        self.files.lock().insert(name.to_owned(), file);
    }

    /// Returns the names and contents of all files.
    pub fn files(&self) -> Vec<(String, Vec<u8>)> {
        let files = self.files.lock();
        files
            .iter()
            .map(|(name, file)| (name.clone(), file.0.lock().clone()))
            .collect()
    }

    /// Creates an independent disk with copies of all files.
    pub fn copy(&self) -> MemoryDisk {
        let disk = MemoryDisk::default();
        for (name, bytes) in self.files() {
            disk.put(&name, bytes);
        }
        disk
    }
}

impl Disk for MemoryDisk {
    fn list(&self) -> io::Result<Vec<String>> {
        Ok(self.files.lock().keys().cloned().collect())
    }

    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        let mut files = self.files.lock();
        if files.contains_key(name) {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let file = files.entry(name.to_owned()).or_default().clone();
        Ok(Box::new(file))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        match self.files.lock().get(name) {
            Some(file) => Ok(Box::new(file.clone())),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut files = self.files.lock();
        let file = files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        files.insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        match self.files.lock().remove(name) {
            Some(_) => Ok(()),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }

    fn sync_names(&self, _: SyncPoint) -> io::Result<()> {
        Ok(())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        Ok(u64::MAX)
    }
}

impl DiskFile for MemoryFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.lock().len() as u64)
    }

    fn read_at(&self, offset: u64, into: &mut [u8]) -> io::Result<usize> {
        Ok(read_from(&self.0.lock(), offset, into))
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        write_into(&mut self.0.lock(), offset, bytes);
        Ok(())
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.0.lock().resize(bytes as usize, 0);
        Ok(())
    }

    fn reserve(&self, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn sync(&self, _: SyncPoint) -> io::Result<()> {
        Ok(())
    }
}

/// Reads from a simulated file. `content` is the whole file. Returns the number of bytes read.
pub(crate) fn read_from(content: &[u8], offset: u64, into: &mut [u8]) -> usize {
    let rest = content.get(offset as usize..).unwrap_or_default();
    let read = rest.len().min(into.len());
    into[..read].copy_from_slice(&rest[..read]);
    read
}

/// Writes to a simulated file. `content` is the whole file. A gap before `offset` is filled with zeros.
pub(crate) fn write_into(content: &mut Vec<u8>, offset: u64, bytes: &[u8]) {
    if bytes.is_empty() {
        return;
    }
    let start = offset as usize;
    let end = start + bytes.len();
    if content.len() < end {
        content.resize(end, 0);
    }
    content[start..end].copy_from_slice(bytes);
}
