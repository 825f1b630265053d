//! Files that have a copy with a checksum, so that each of the two can be repaired from the other.
//!
//! ```text
//! NAME          the plain content, which operators and all releases can read
//! NAME.copy     the line `dunlin-copy 1 CRC32`, and the same content
//! NAME.new      the next content, during a write
//! NAME.damaged  an editable file that was replaced from its copy
//! ```
//!
//! A write syncs `NAME.new`, replaces the copy, and then renames `NAME.new`. So both files are complete at any moment, and
//! an interrupted write can be told from an edit and from damage. `verify.rs` decides which content is valid.

#[cfg(test)]
mod tests;
mod verify;

use std::collections::BTreeMap;
use std::io::{self, BufWriter, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dunlin_os::directory;
use parking_lot::Mutex;

pub use self::verify::{Edits, FileState, Fingerprint, Verified};
use self::verify::{Summing, copy, staged};
use crate::directory::Directory;
use crate::disk::{Disk, SyncPoint, exists, ignore_not_found};
use crate::stream::{BUFFER_BYTES, FileRange, FileWriter};

/// One lock for each file name, held while that file is written, so that healing never undoes a change.
static LOCKS: Mutex<BTreeMap<String, Arc<Mutex<()>>>> = Mutex::new(BTreeMap::new());

/// A file and its copy, which only their owner can read.
///
/// All methods block on the disk, and can be repeated after an error. Only those that take or return the content as
/// bytes need memory for it.
#[derive(Clone)]
pub struct ProtectedFile {
    path: PathBuf,
    name: String,
    /// `None` for the directory of `path`.
    disk: Option<Arc<dyn Disk>>,
    edits: Option<Edits>,
}

impl ProtectedFile {
    /// Creates the handle of a file in the file system, without accessing it.
    pub fn at(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        ProtectedFile {
            name: path.file_name().unwrap_or_default().display().to_string(),
            path,
            disk: None,
            edits: None,
        }
    }

    /// Creates the handle of a file on a disk, which may be simulated.
    pub fn on(disk: Arc<dyn Disk>, name: &str) -> Self {
        ProtectedFile {
            disk: Some(disk),
            ..Self::at(name)
        }
    }

    /// Lets operators edit the file. Otherwise, any difference from an intact copy is damage.
    pub fn editable(mut self, edits: Edits) -> Self {
        self.edits = Some(edits);
        self
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns whether the file or its copy exists.
    pub fn exists(&self) -> bool {
        let Some(disk) = &self.disk else {
            return self.path.is_file() || self.path.with_file_name(copy(&self.name)).is_file();
        };
        exists(&**disk, &self.name) || exists(&**disk, &copy(&self.name))
    }

    /// Returns the name of the file or of its copy, if one of them was found damaged or lost.
    pub fn damaged_name(&self, verified: &Verified) -> Option<String> {
        match verified.state {
            FileState::Damaged => Some(self.name.clone()),
            FileState::CopyDamaged => Some(copy(&self.name)),
            _ => None,
        }
    }

    /// Returns the name of the file or of its copy, if one of them lacked the verified content for any reason.
    pub fn outdated_name(&self, verified: &Verified) -> Option<String> {
        if verified.may_be_edited() {
            return Some(copy(&self.name));
        }
        (verified.state != FileState::Intact).then(|| self.name.clone())
    }

    /// Finds the intact content, and writes nothing. Returns `None` if the file or its directory doesn't exist.
    ///
    /// # Errors
    /// A file cannot be opened, or neither is intact ([`ErrorKind::InvalidData`]).
    pub fn verify(&self) -> io::Result<Option<Verified>> {
        match self.disk() {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            disk => verify::verify(&*disk?, &self.name, self.edits),
        }
    }

    /// Returns the intact content of a small file, and writes nothing.
    ///
    /// # Errors
    /// Fails like [`ProtectedFile::verify`] and [`Verified::to_vec`].
    pub fn read_bytes(&self) -> io::Result<Option<Vec<u8>>> {
        self.verify()?.as_ref().map(Verified::to_vec).transpose()
    }

    /// Finds the intact content at startup. Also tries to repair the other file, and only logs it if that fails.
    ///
    /// # Errors
    /// Fails like [`ProtectedFile::verify`].
    pub fn load(&self) -> io::Result<Option<Verified>> {
        self.locked(|| {
            let Some(verified) = self.verify()? else {
                return Ok(None);
            };
            if let Some(name) = self.damaged_name(&verified) {
                tracing::warn!(
                    path = %self.path.with_file_name(name).display(),
                    "a file is damaged, outdated or missing, using its intact copy: check the disk. If you have edited or \
                     deleted NAME.json on purpose, delete NAME.json.copy first and repeat the change, because the broker \
                     restores the file from that copy"
                );
            }
            if let Err(error) = self.repair(&verified) {
                tracing::warn!(
                    path = %self.path.display(),
                    %error,
                    "cannot rewrite this file or its redundant .copy file; the intact content is in use, and the next \
                     background check of data_dir (scrub) tries again"
                );
            }
            Ok(Some(verified))
        })
    }

    /// Verifies both files on the device instead of in the page cache, and rewrites the one that is damaged or outdated.
    /// Returns what it has found before that.
    ///
    /// # Errors
    /// Fails like [`ProtectedFile::verify`], or a file cannot be written.
    pub fn heal(&self) -> io::Result<Option<Verified>> {
        self.locked(|| {
            let verified = self.verify_uncached()?;
            if let Some(verified) = &verified {
                self.repair(verified)?;
            }
            Ok(verified)
        })
    }

    /// Replaces the file and its copy with what `content` writes. The writer is buffered.
    ///
    /// # Errors
    /// `content` failed, or the file cannot be written. Readers then find either the previous or the new content.
    pub fn write(
        &self,
        content: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<Fingerprint> {
        self.locked(|| self.replace(content))
    }

    /// Replaces a small file and its copy, unless they have this content.
    ///
    /// # Errors
    /// Fails like [`ProtectedFile::write`].
    pub fn write_bytes(&self, content: &[u8]) -> io::Result<()> {
        self.restore(content).map(drop)
    }

    /// Like [`ProtectedFile::write_bytes`], but returns the names of the files that lacked this content.
    ///
    /// # Errors
    /// Fails like [`ProtectedFile::write`].
    pub fn restore(&self, content: &[u8]) -> io::Result<Vec<String>> {
        self.locked(|| {
            if let Ok(Some(found)) = self.verify_uncached()
                && found.to_vec().is_ok_and(|found| found == content)
            {
                self.repair(&found)?;
                return Ok(Vec::from_iter(self.outdated_name(&found)));
            }
            self.replace(|out| out.write_all(content))?;
            Ok(vec![copy(&self.name), self.name.clone()])
        })
    }

    /// Removes the file and its copy, if they exist.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn remove(&self) -> io::Result<()> {
        self.locked(|| {
            let disk = match self.disk() {
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
                disk => disk?,
            };
            // The copy goes first, because a copy without its file counts as damage.
            for name in [copy(&self.name), staged(&self.name), self.name.clone()] {
                ignore_not_found(disk.remove(&name))?;
            }
            disk.sync_names(SyncPoint::Created)
        })
    }

    fn disk(&self) -> io::Result<Arc<dyn Disk>> {
        if let Some(disk) = &self.disk {
            return Ok(disk.clone());
        }
        let directory = Directory::open_unlocked(directory::parent(&self.path))?;
        Ok(Arc::new(directory))
    }

    fn locked<T>(&self, work: impl FnOnce() -> T) -> T {
        let lock = LOCKS.lock().entry(self.name.clone()).or_default().clone();
        let _guard = lock.lock();
        work()
    }

    fn verify_uncached(&self) -> io::Result<Option<Verified>> {
        for name in [&self.name, &copy(&self.name)] {
            if let Ok(file) = self.disk().and_then(|disk| disk.open_to_read(name)) {
                file.evict();
            }
        }
        self.verify()
    }

    fn replace(
        &self,
        content: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<Fingerprint> {
        let disk = &*self.disk()?;
        let fingerprint = stage(disk, &self.name, b"", content)?;
        let file = disk.open_to_read(&staged(&self.name))?;
        let written = FileRange::new(file.into(), 0..fingerprint.bytes);
        if let Err(error) = self.write_copy(disk, &written, fingerprint) {
            tracing::warn!(
                path = %self.path.display(),
                %error,
                "cannot write the redundant .copy of this file, so the change is only saved in the file itself; the next \
                 background check of data_dir (scrub) writes the copy again"
            );
            // An outdated copy would undo the change.
            ignore_not_found(disk.remove(&copy(&self.name)))?;
        }
        commit(disk, &self.name)?;
        Ok(fingerprint)
    }

    /// Rewrites the file that lacks the verified content.
    fn repair(&self, verified: &Verified) -> io::Result<()> {
        let disk = &*self.disk()?;
        let name = &self.name;
        match verified.state {
            FileState::Intact => Ok(()),
            FileState::Edited | FileState::CopyMissing | FileState::CopyDamaged => {
                self.write_copy(disk, &verified.content, verified.fingerprint)
            }
            FileState::Interrupted => commit(disk, name),
            FileState::Damaged => {
                stage(disk, name, b"", |out| {
                    transfer(&verified.content, verified.fingerprint, out)
                })?;
                if self.edits.is_some() {
                    // What looks like damage may be an operator's work.
                    ignore_not_found(disk.rename(name, &format!("{name}.damaged")))?;
                }
                commit(disk, name)
            }
        }
    }

    fn write_copy(
        &self,
        disk: &dyn Disk,
        content: &FileRange,
        fingerprint: Fingerprint,
    ) -> io::Result<()> {
        let name = copy(&self.name);
        let header = fingerprint.header();
        stage(disk, &name, header.as_bytes(), |out| {
            transfer(content, fingerprint, out)
        })?;
        commit(disk, &name)
    }
}

/// Writes and syncs the next version of a file. Returns the fingerprint of the content after `header`.
fn stage(
    disk: &dyn Disk,
    name: &str,
    header: &[u8],
    content: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<Fingerprint> {
    let name = staged(name);
    // A file left by a crash might have other permissions, or unreadable sectors.
    ignore_not_found(disk.remove(&name))?;
    let written = disk.create(&name).and_then(|file| {
        let mut file = FileWriter::new(file);
        file.write_all(header)?;
        let mut out = BufWriter::with_capacity(BUFFER_BYTES, Summing::new(file));
        content(&mut out)?;
        out.flush()?;
        Ok(out.get_ref().fingerprint())
    });
    if written.is_err() {
        // The disk may be full. If the removal fails too, the next write repeats it.
        let _ = disk.remove(&name);
    }
    written
}

/// Replaces a file with its next version.
fn commit(disk: &dyn Disk, name: &str) -> io::Result<()> {
    disk.rename(&staged(name), name)?;
    disk.sync_names(SyncPoint::Created)
}

/// Copies content. Fails if it has changed since its fingerprint was taken, so that damage never spreads.
fn transfer(content: &FileRange, expected: Fingerprint, out: &mut dyn Write) -> io::Result<()> {
    let mut out = Summing::new(out);
    io::copy(&mut content.reader(), &mut out)?;
    if out.fingerprint() != expected {
        return Err(io::Error::other("the file changed while it was copied"));
    }
    Ok(())
}
