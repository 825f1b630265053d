//! Plugins and other files that operators upload for managed settings. Each is named after its SHA-256 digest.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use dunlin_backup::UPLOADS_DIRECTORY;
use dunlin_config::Sha256Digest;
use dunlin_config::schema::scalar::Scalar;

use dunlin_log::{create_private_directory, replace_file};
pub use dunlin_reconciler::MAX_UPLOAD_BYTES;
use dunlin_reconciler::UploadStore;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use dunlin_os::blocking::in_background;

/// Size above which the oldest files are deleted, unless the current settings need them.
const MAX_SPARE_BYTES: u64 = 128 << 20;
/// Time for which a file is kept although no version of the settings names it.
const UNUSED_LIFETIME: Duration = Duration::from_secs(3600);

/// Held while files are written or deleted, because two writers of a file would share its temporary name.
static WRITING: Mutex<()> = Mutex::new(());

/// Directory with uploaded files. Its methods block on the disk.
#[derive(Clone)]
pub struct Uploads(PathBuf);

/// An uploaded file is missing, damaged or cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum UploadError {
    #[error(
        "the uploaded file {0} is missing or damaged; deploy or upload it again, or copy the original to this path"
    )]
    Missing(PathBuf),
    #[error("cannot write {0}: {1}")]
    Write(PathBuf, io::Error),
}

impl Uploads {
    pub fn new(data_dir: &Path) -> Self {
        Uploads(data_dir.join(UPLOADS_DIRECTORY))
    }

    pub fn directory(&self) -> &Path {
        &self.0
    }

    pub fn path(&self, digest: Sha256Digest) -> PathBuf {
        self.0.join(digest.to_string())
    }

    /// Returns the verified content of a file.
    ///
    /// # Errors
    /// The file is missing or damaged.
    pub fn read(&self, digest: Sha256Digest) -> Result<Vec<u8>, UploadError> {
        let content = fs::read(self.path(digest)).ok();
        content
            .filter(|content| digest_of(content) == digest)
            .ok_or_else(|| UploadError::Missing(self.path(digest)))
    }

    /// Returns the name and content of the entry with which a backup saves a file.
    ///
    /// # Errors
    /// The file is missing or damaged.
    pub fn backup_entry(&self, digest: Sha256Digest) -> Result<(String, Vec<u8>), UploadError> {
        Ok((backup_entry_name(digest), self.read(digest)?))
    }

    /// Creates the directory if it is missing.
    ///
    /// # Errors
    /// The disk is full or has failed.
    pub fn create_directory(&self) -> Result<(), UploadError> {
        create_private_directory(&self.0).map_err(|error| UploadError::Write(self.0.clone(), error))
    }

    /// Makes a file durable, and returns its digest.
    ///
    /// # Errors
    /// The disk is full or has failed.
    pub fn write(&self, content: &[u8]) -> Result<Sha256Digest, UploadError> {
        let _writing = WRITING.lock();
        let digest = digest_of(content);
        // A new modification time would restart the bridges that use the file.
        if self.read(digest).is_err() {
            self.create_directory()?;
            let path = self.path(digest);
            replace_file(&path, content).map_err(|error| UploadError::Write(path, error))?;
        }
        Ok(digest)
    }

    /// Deletes files that are no longer needed. Keeps all of `needed`, and as many of `earlier` as the limit allows.
    ///
    /// # Errors
    /// The directory cannot be read or changed.
    pub fn prune(
        &self,
        needed: &BTreeSet<Sha256Digest>,
        earlier: &BTreeSet<Sha256Digest>,
    ) -> io::Result<()> {
        let _writing = WRITING.lock();
        let mut spare = Vec::new();
        for entry in fs::read_dir(&self.0)? {
            let entry = entry?;
            let digest = entry.file_name().to_str().and_then(Sha256Digest::from_text);
            let is_in = |set: &BTreeSet<_>| digest.is_some_and(|digest| set.contains(&digest));
            if !is_in(needed) {
                let metadata = entry.metadata()?;
                let age = metadata.modified()?.elapsed().unwrap_or_default();
                spare.push((age, metadata.len(), is_in(earlier), entry.path()));
            }
        }
        spare.sort();
        let mut kept_bytes = 0;
        for (age, bytes, is_named, path) in spare {
            if kept_bytes + bytes <= MAX_SPARE_BYTES && (is_named || age < UNUSED_LIFETIME) {
                kept_bytes += bytes;
                continue;
            }
            fs::remove_file(&path)?;
            if is_named {
                tracing::warn!(path = %path.display(), limit_bytes = MAX_SPARE_BYTES, "deleted an uploaded file of earlier settings to stay within the limit; a rollback to them needs a new upload");
            }
        }
        Ok(())
    }
}

impl UploadStore for Uploads {
    type Error = UploadError;

    async fn load(&self, digest: Sha256Digest) -> Result<Vec<u8>, UploadError> {
        let own = self.clone();
        in_background(move || own.read(digest)).await
    }

    async fn save(&self, content: Vec<u8>) -> Result<(), UploadError> {
        let own = self.clone();
        in_background(move || own.write(&content).map(drop)).await
    }

    async fn verify(content: Vec<u8>, digest: Sha256Digest) -> Option<Vec<u8>> {
        in_background(move || (digest_of(&content) == digest).then_some(content)).await
    }
}

/// Returns the name of a file with this content.
pub fn digest_of(content: &[u8]) -> Sha256Digest {
    Sha256Digest(Sha256::digest(content).into())
}

/// Returns the name of an uploaded file in a backup.
pub fn backup_entry_name(digest: Sha256Digest) -> String {
    format!("{UPLOADS_DIRECTORY}/{digest}")
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn only_old_files_without_a_use_are_deleted() {
        let directory = tempfile::tempdir().expect("a directory");
        let uploads = Uploads::new(directory.path());
        let all = [b"a", b"b", b"c", b"d"].map(|content| uploads.write(content).expect("written"));
        for old in &all[..3] {
            let file = fs::File::open(uploads.path(*old)).expect("a file");
            file.set_modified(SystemTime::UNIX_EPOCH).expect("a time");
        }
        uploads
            .prune(&[all[0]].into(), &[all[1]].into())
            .expect("pruned");
        assert_eq!(
            all.map(|digest| uploads.read(digest).is_ok()),
            [true, true, false, true]
        );
    }
}
