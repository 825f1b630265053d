//! A file of [records](crate::Records) that only grows, with an identical copy.
//!
//! An append syncs the file before it touches `NAME.copy`. So a crash can tear at most one of them, and damage to both is
//! a real loss. The longer one of those without damage has everything that was acknowledged.

use std::io::{self, BufWriter, ErrorKind, Write};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::disk::{Disk, DiskFile, SyncPoint, exists, ignore_not_found, is_unreadable};
use crate::records::Records;
use crate::stream::{BUFFER_BYTES, FileRange, FileReader, FileWriter};

/// Maximum size of the content of a record.
const MAX_RECORD_BYTES: usize = 16 << 20;

/// Held while files are written, so that healing never undoes an append.
static WRITING: Mutex<()> = Mutex::new(());

/// A file of records and its copy. All methods block on the disk.
pub struct MirroredRecords {
    disk: Arc<dyn Disk>,
    names: [String; 2],
}

/// The intact one of a file of records and its copy.
pub struct IntactRecords {
    /// Size of the file.
    pub bytes: u64,
    /// Name of the other file, if it is damaged, shorter or missing.
    pub outdated: Option<String>,
    /// Write that leaves the files as they were found if a crash interrupts it. Only the caller knows whether it can have
    /// happened.
    pub interruption: Option<Interruption>,
    content: FileRange,
}

/// Write that has reached only one of the two files.
pub enum Interruption {
    /// The file is ahead of its copy by these records, which may be torn.
    Append(FileRange),
    /// The file is empty, and its copy is intact.
    Clear,
    /// One file is missing, and the other is intact.
    CreateOrRemove,
}

/// One of the two files, which may be damaged.
struct Scanned<'a> {
    name: &'a str,
    bytes: u64,
    /// Offset of the first damaged record, or else the size.
    intact_bytes: u64,
    file: Arc<dyn DiskFile>,
}

impl IntactRecords {
    pub fn records(&self) -> Records<FileReader> {
        MirroredRecords::read(&self.content)
    }
}

impl MirroredRecords {
    pub fn new(disk: Arc<dyn Disk>, name: &str) -> Self {
        let names = [name.into(), format!("{name}.copy")];
        MirroredRecords { disk, names }
    }

    /// Returns the records in a part of one of the files.
    pub fn read(part: &FileRange) -> Records<FileReader> {
        Records::new(part.reader(), MAX_RECORD_BYTES)
    }

    /// Finds the intact file, and writes nothing. Returns `None` if neither exists.
    ///
    /// # Errors
    /// A file cannot be opened, or neither is intact ([`ErrorKind::InvalidData`]).
    pub fn verify(&self) -> io::Result<Option<IntactRecords>> {
        let mut readable = Vec::new();
        let mut missing = 0;
        for name in &self.names {
            match self.scan(name) {
                Ok(found) => readable.push(found),
                Err(error) if error.kind() == ErrorKind::NotFound => missing += 1,
                Err(error) if is_unreadable(&error) => {}
                Err(error) => return Err(error),
            }
        }
        let interruption = match &readable[..] {
            [file, copy] if file.bytes > copy.bytes && file.intact_bytes >= copy.bytes => {
                let ahead = FileRange::new(file.file.clone(), copy.intact_bytes..file.bytes);
                Some(Interruption::Append(ahead))
            }
            [file, copy]
                if file.bytes == 0 && copy.bytes > 0 && copy.intact_bytes == copy.bytes =>
            {
                Some(Interruption::Clear)
            }
            [_] if missing == 1 => Some(Interruption::CreateOrRemove),
            _ => None,
        };
        readable.retain(|found| found.intact_bytes == found.bytes);
        let is_complete = matches!(&readable[..], [file, copy] if file.bytes == copy.bytes);
        let Some(found) = readable.into_iter().max_by_key(|found| found.bytes) else {
            if missing == self.names.len() {
                return Ok(None);
            }
            let [file, copy] = &self.names;
            return Err(io::Error::new(
                ErrorKind::InvalidData,
                format!("neither {file} nor {copy} is intact"),
            ));
        };
        let other = self.names.iter().find(|name| name.as_str() != found.name);
        Ok(Some(IntactRecords {
            bytes: found.bytes,
            outdated: other.filter(|_| !is_complete).cloned(),
            interruption,
            content: FileRange::new(found.file, 0..found.bytes),
        }))
    }

    /// Verifies both files on the device, and rewrites the outdated one. Returns what it has found before that.
    ///
    /// # Errors
    /// Fails like [`MirroredRecords::verify`], or a file cannot be written.
    pub fn heal(&self) -> io::Result<Option<IntactRecords>> {
        for file in self
            .names
            .iter()
            .flat_map(|name| self.disk.open_to_read(name))
        {
            file.evict();
        }
        // Appends must not wait while large files are read. One that runs meanwhile can look like damage.
        if let Ok(found) = self.verify()
            && found.as_ref().is_none_or(|found| found.outdated.is_none())
        {
            return Ok(found);
        }
        let _writing = WRITING.lock();
        self.rewrite_outdated_file()
    }

    /// Returns whether the file or its copy exists.
    pub fn exists(&self) -> bool {
        self.names.iter().any(|name| exists(&*self.disk, name))
    }

    /// Makes both files empty, or creates them.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn clear(&self) -> io::Result<()> {
        let _writing = WRITING.lock();
        for name in &self.names {
            let file = if exists(&*self.disk, name) {
                self.disk.open(name)?
            } else {
                self.disk.create(name)?
            };
            file.set_len(0)?;
            file.sync(SyncPoint::Batch)?;
        }
        self.disk.sync_names(SyncPoint::Created)
    }

    /// Durably appends the records that `content` writes to the first `start` bytes. Returns the new size of the file.
    ///
    /// # Errors
    /// A file cannot be written, or both are too short. The records are removed again, at the latest by the next append.
    pub fn append(
        &self,
        start: u64,
        content: impl Fn(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<u64> {
        let _writing = WRITING.lock();
        let has_length = |name: &String| {
            self.disk
                .open(name)
                .and_then(|file| file.len())
                .is_ok_and(|bytes| bytes == start)
        };
        if !self.names.iter().all(has_length) {
            if self
                .rewrite_outdated_file()?
                .is_none_or(|found| found.bytes < start)
            {
                return Err(io::Error::other(format!(
                    "{} has lost records",
                    self.names[0]
                )));
            }
            self.truncate(start)?;
        }
        let mut end = start;
        let appended = self.names.iter().try_for_each(|name| {
            let file = FileWriter::at(self.disk.open(name)?, start);
            let mut out = BufWriter::with_capacity(BUFFER_BYTES, file);
            content(&mut out)?;
            out.flush()?;
            end = out.get_ref().position();
            Ok(())
        });
        if appended.is_err() {
            // The first error is the one to report.
            let _ = self.truncate(start);
        }
        appended.map(|()| end)
    }

    /// Removes both files, if they exist.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn remove(&self) -> io::Result<()> {
        let _writing = WRITING.lock();
        if !self.exists() {
            return Ok(());
        }
        for name in &self.names {
            ignore_not_found(self.disk.remove(name))?;
        }
        self.disk.sync_names(SyncPoint::Created)
    }

    fn truncate(&self, bytes: u64) -> io::Result<()> {
        for name in self.names.iter().rev() {
            let file = self.disk.open(name)?;
            file.set_len(bytes)?;
            file.sync(SyncPoint::Batch)?;
        }
        Ok(())
    }

    fn scan<'a>(&self, name: &'a str) -> io::Result<Scanned<'a>> {
        let file: Arc<dyn DiskFile> = self.disk.open_to_read(name)?.into();
        let bytes = file.len()?;
        let mut intact_bytes = bytes;
        for record in Self::read(&FileRange::new(file.clone(), 0..bytes)) {
            let record = record?;
            if record.content.is_none() {
                intact_bytes = record.range.start;
                break;
            }
        }
        Ok(Scanned {
            name,
            bytes,
            intact_bytes,
            file,
        })
    }

    fn rewrite_outdated_file(&self) -> io::Result<Option<IntactRecords>> {
        let found = self.verify()?;
        if let Some(IntactRecords {
            outdated: Some(name),
            content,
            ..
        }) = &found
        {
            // A new file avoids unreadable sectors. It gets its name when it is complete, because the beginning of a file
            // would look intact.
            let staged = format!("{name}.new");
            ignore_not_found(self.disk.remove(&staged))?;
            let mut out = FileWriter::new(self.disk.create(&staged)?);
            io::copy(&mut content.reader(), &mut out)?;
            out.flush()?;
            self.disk.rename(&staged, name)?;
            self.disk.sync_names(SyncPoint::Created)?;
        }
        Ok(found)
    }
}
