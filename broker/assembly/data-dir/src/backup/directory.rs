//! Names and retention of the files of scheduled backups.
//!
//! A file is named `dunlin-TIME-OWNER-NUMBER.backup`. The owner is a random ID in the data directory, because brokers
//! can share a directory, and host names can change. The number orders the files of one owner, whatever the clock says.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use dunlin_config::Config;
use dunlin_log::{create_private_directory, replace_file};
use dunlin_os::blocking::in_background;
use dunlin_os::{directory, file};
use dunlin_text::timestamps::{format_utc, unix_millis};
use tokio::sync::mpsc::{Receiver, channel};

use super::collect::Backup;
use super::last_backup::LastBackup;
use super::output::write_verified;

/// Default of `backup.directory`, in the data directory.
pub const DEFAULT_DIRECTORY: &str = "backups";
/// File in the data directory with the ID of the owner.
const OWNER_FILE: &str = "backup-id";
/// File with which an operator confirms a directory that has replaced the one with the earlier backups.
const CONFIRMATION_FILE: &str = "dunlin-backups-here";
/// Maximum number of chunks that wait for the disk.
const MAX_WAITING_CHUNKS: usize = 2;

/// Directory for the scheduled backups of this node.
#[derive(Clone)]
pub struct BackupDirectory {
    path: PathBuf,
    data_dir: PathBuf,
    keep: usize,
    reserve_bytes: u64,
}

/// A complete backup that this node has written.
pub struct SavedBackup {
    pub path: PathBuf,
    pub bytes: u64,
    pub written_at: SystemTime,
    number: u64,
}

impl BackupDirectory {
    /// Takes the settings from `config`. `data_dir` is the data directory in use.
    pub fn new(config: &Config, data_dir: &Path) -> Self {
        let configured = config.backup.directory.clone();
        BackupDirectory {
            path: configured.unwrap_or_else(|| data_dir.join(DEFAULT_DIRECTORY)),
            data_dir: data_dir.into(),
            keep: config.backup.keep as usize,
            reserve_bytes: config.limits.disk_reserve.0,
        }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Checks that the directory is still the one with this node's last backup.
    ///
    /// # Errors
    /// The directory is missing or another one, as if its disk isn't mounted. No backup is saved there.
    pub async fn check(&self) -> io::Result<()> {
        let directory = self.clone();
        in_background(move || directory.check_presence()).await
    }

    /// Returns the newest backup of this node, or `None` if there is none or the directory cannot be read.
    pub async fn newest(&self) -> Option<SavedBackup> {
        let directory = self.clone();
        in_background(move || {
            let owner = directory.read_owner().ok()??;
            let newest = directory.list(owner).ok()?.pop()?;
            if let Err(error) = directory.adopt(owner, &newest) {
                tracing::warn!(%error, "cannot note the last backup in data_dir, retrying with the next one");
            }
            Some(newest)
        })
        .await
    }

    /// Writes, verifies and syncs a backup. Then deletes this node's backups beyond `backup.keep`.
    ///
    /// # Errors
    /// The backup is incomplete, or the disk has failed or lacks space. The newest `backup.keep` backups remain.
    pub async fn save(&self, backup: Backup) -> io::Result<SavedBackup> {
        self.save_with(backup, Self::add).await
    }

    /// Saves a backup that lacks an uploaded file, and returns its path. It replaces only the previous incomplete backup,
    /// because the complete ones may have the last copy of that file.
    ///
    /// # Errors
    /// A store has failed, or the disk has failed or lacks space.
    pub async fn save_incomplete(&self, backup: Backup) -> io::Result<PathBuf> {
        self.save_with(backup, Self::replace_incomplete).await
    }

    /// Deletes this node's incomplete backup, if it has one that is older than `age`.
    pub async fn delete_incomplete_older_than(&self, age: Duration) {
        let directory = self.clone();
        in_background(move || {
            if let Ok(Some(owner)) = directory.read_owner()
                && let Ok(incomplete) = SavedBackup::read(directory.incomplete_path(owner), 0)
                && incomplete.written_at.elapsed().is_ok_and(|own| own >= age)
            {
                incomplete.delete();
            }
        })
        .await;
    }

    async fn save_with<T: Send + 'static>(
        &self,
        backup: Backup,
        write: fn(&Self, Receiver<Bytes>, u64) -> io::Result<T>,
    ) -> io::Result<T> {
        let directory = self.clone();
        let bytes = backup.bytes();
        let (sender, chunks) = channel(MAX_WAITING_CHUNKS);
        let saving = in_background(move || write(&directory, chunks, bytes));
        // The file ends with the error of a store, so `saving` reports that too.
        let (saved, _) = tokio::join!(saving, backup.send(sender));
        saved
    }

    fn add(&self, chunks: Receiver<Bytes>, bytes: u64) -> io::Result<SavedBackup> {
        let owner = self.prepare()?;
        let mut earlier = self.list(owner)?;
        // Lowering `backup.keep` must make room on a disk that is too full for another backup.
        let surplus = earlier.len().saturating_sub(self.keep);
        earlier.drain(..surplus).for_each(|backup| backup.delete());
        let (expired, kept) = earlier.split_at((earlier.len() + 1).saturating_sub(self.keep));
        // Once the expired backups are deleted, the store can grow by as much as the others use.
        let growth = (total_bytes(kept) + bytes).saturating_sub(total_bytes(expired));
        let partial = self.write_partial(owner, chunks, bytes, growth)?;

        let number = earlier
            .last()
            .map_or(1, |last| last.number.saturating_add(1));
        let name = file_name(SystemTime::now(), owner, number);
        // The note comes first, so that a crash leaves no file that looks like that of another broker.
        LastBackup::save(&self.data_dir, &self.path, &name)?;
        let path = self.path.join(name);
        fs::rename(partial, &path)?;
        directory::sync(&self.path)?;
        expired.iter().for_each(SavedBackup::delete);
        SavedBackup::read(path, number)
    }

    fn replace_incomplete(&self, chunks: Receiver<Bytes>, bytes: u64) -> io::Result<PathBuf> {
        let owner = self.prepare()?;
        let growth = total_bytes(&self.list(owner)?) + bytes;
        let partial = self.write_partial(owner, chunks, bytes, growth)?;
        let path = self.incomplete_path(owner);
        fs::rename(partial, &path)?;
        directory::sync(&self.path)?;
        Ok(path)
    }

    /// Creates the directory if it is new. Returns the ID for the next file.
    fn prepare(&self) -> io::Result<u32> {
        self.check_presence()?;
        create_private_directory(&self.path)?;
        let Some(owner) = self.read_owner()? else {
            return self.create_owner();
        };
        if !self.is_owner_shared(owner)? {
            return Ok(owner);
        }
        tracing::warn!(
            directory = %self.path.display(),
            id = format!("{owner:08x}"),
            "found a backup with this node's ID that it has not made, as if data_dir is a copy; continuing with a new ID, \
             and no longer deleting the backups with the old one"
        );
        self.create_owner()
    }

    fn check_presence(&self) -> io::Result<()> {
        let Some(owner) = self.read_owner()? else {
            return Ok(());
        };
        let is_replaced = self
            .last_backup(owner)?
            .is_some_and(|last| !last.is_directory_present());
        // The default directory is on the disk of the store.
        let is_default = self.path == self.data_dir.join(DEFAULT_DIRECTORY);
        if !is_replaced || is_default || self.path.join(CONFIRMATION_FILE).exists() {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "the directory with this node's earlier backups is missing or on another file system; mount its disk, or \
             confirm a new directory by creating the file {CONFIRMATION_FILE} in it"
        )))
    }

    /// Returns whether another broker has continued the backups of `owner`. Each would delete those of the other.
    fn is_owner_shared(&self, owner: u32) -> io::Result<bool> {
        let last = self.last_backup(owner)?;
        let Some(last) = last.filter(LastBackup::is_directory_present) else {
            return Ok(false);
        };
        let newest = self.list(owner)?.pop();
        Ok(newest.map(|backup| backup.number) > number_in(&last.file, owner))
    }

    /// Returns the note about the last backup, if that has this owner and directory.
    fn last_backup(&self, owner: u32) -> io::Result<Option<LastBackup>> {
        let last = LastBackup::load(&self.data_dir, &self.path)?;
        Ok(last.filter(|last| number_in(&last.file, owner).is_some()))
    }

    /// Notes a backup as the last one, unless there is a note about this directory.
    fn adopt(&self, owner: u32, backup: &SavedBackup) -> io::Result<()> {
        if self.last_backup(owner)?.is_some() {
            return Ok(());
        }
        let name = backup.path.file_name().unwrap_or_default();
        LastBackup::save(&self.data_dir, &self.path, &name.to_string_lossy())
    }

    /// Writes a backup under a temporary name, and returns its path. On the disk of the store, `growth_bytes` must stay
    /// free in addition to the reserve.
    fn write_partial(
        &self,
        owner: u32,
        chunks: Receiver<Bytes>,
        bytes: u64,
        growth_bytes: u64,
    ) -> io::Result<PathBuf> {
        // The store refuses messages at the reserve, so stay clear of it. This applies to every directory, because
        // subvolumes with different device numbers can share their space.
        let mut min_free_bytes = self.reserve_bytes.saturating_mul(2);
        if file::id(&self.path)?.file_system == file::id(&self.data_dir)?.file_system {
            min_free_bytes = min_free_bytes.saturating_add(growth_bytes);
        }
        let partial = self.path.join(format!("dunlin-{owner:08x}.partial"));
        write_verified(&partial, chunks, bytes, min_free_bytes)?;
        Ok(partial)
    }

    fn incomplete_path(&self, owner: u32) -> PathBuf {
        self.path.join(format!("dunlin-{owner:08x}.incomplete"))
    }

    /// Returns the backups of `owner`, oldest first.
    fn list(&self, owner: u32) -> io::Result<Vec<SavedBackup>> {
        let mut backups = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            if let Some(number) = number_in(&entry.file_name().to_string_lossy(), owner) {
                backups.push(SavedBackup::read(entry.path(), number)?);
            }
        }
        backups.sort_by_key(|backup| backup.number);
        Ok(backups)
    }

    fn read_owner(&self) -> io::Result<Option<u32>> {
        match fs::read(self.data_dir.join(OWNER_FILE)) {
            Ok(text) => Ok(u32::from_str_radix(String::from_utf8_lossy(&text).trim(), 16).ok()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn create_owner(&self) -> io::Result<u32> {
        let owner = getrandom::u32().map_err(|error| io::Error::other(error.to_string()))?;
        replace_file(
            &self.data_dir.join(OWNER_FILE),
            format!("{owner:08x}\n").as_bytes(),
        )?;
        Ok(owner)
    }
}

impl SavedBackup {
    fn delete(&self) {
        if let Err(error) = fs::remove_file(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "cannot delete an old backup, retrying with the next one");
        }
    }

    fn read(path: PathBuf, number: u64) -> io::Result<Self> {
        let metadata = path.metadata()?;
        Ok(SavedBackup {
            path,
            bytes: metadata.len(),
            written_at: metadata.modified()?,
            number,
        })
    }
}

fn total_bytes(backups: &[SavedBackup]) -> u64 {
    backups.iter().map(|backup| backup.bytes).sum()
}

fn file_name(now: SystemTime, owner: u32, number: u64) -> String {
    let time = format_utc(unix_millis(now))
        .replace(' ', "T")
        .replace(['-', ':'], "");
    format!("dunlin-{time}Z-{owner:08x}-{number}.backup")
}

/// Returns the number in a file name, if it is that of a backup of `owner`.
fn number_in(name: &str, owner: u32) -> Option<u64> {
    let fields = name.strip_prefix("dunlin-")?.strip_suffix(".backup")?;
    let (_time, rest) = fields.split_once('-')?;
    rest.strip_prefix(&format!("{owner:08x}-"))?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unchanged_names_of_the_owner_are_recognized() {
        let name = file_name(SystemTime::UNIX_EPOCH, 0xab, 12);
        assert_eq!(name, "dunlin-19700101T000000Z-000000ab-12.backup");
        assert_eq!(number_in(&name, 0xab), Some(12));
        assert_eq!(number_in(&name, 0xac), None);
        for renamed in [
            format!("keep-{name}"),
            format!("{name}.gz"),
            name.replace("n-", "n-old-"),
        ] {
            assert_eq!(number_in(&renamed, 0xab), None);
        }
    }

    fn directory_in(root: &Path, data_dir: &str, backups: &str) -> BackupDirectory {
        let mut config = Config::default();
        config.backup.directory = Some(root.join(backups));
        fs::create_dir_all(root.join(data_dir)).expect("a directory");
        BackupDirectory::new(&config, &root.join(data_dir))
    }

    /// Leaves the files of a successful backup, and returns its path.
    fn pretend_backup(directory: &BackupDirectory, number: u64) -> PathBuf {
        let owner = directory.prepare().expect("a usable directory");
        let name = file_name(SystemTime::UNIX_EPOCH, owner, number);
        LastBackup::save(&directory.data_dir, &directory.path, &name).expect("a note");
        fs::write(directory.path.join(&name), "").expect("a file");
        directory.path.join(name)
    }

    #[test]
    fn a_missing_or_replaced_directory_is_refused_until_it_is_confirmed() {
        let root = tempfile::tempdir().expect("a directory");
        let directory = directory_in(root.path(), "data", "nas");
        pretend_backup(&directory, 1);
        fs::rename(&directory.path, root.path().join("unmounted")).expect("a directory");
        directory.prepare().expect_err("it is missing");
        assert!(!directory.path.exists());
        fs::create_dir(&directory.path).expect("a mount point");
        directory.prepare().expect_err("it is another one");
        directory_in(root.path(), "data", "usb")
            .prepare()
            .expect("a changed setting");
        fs::write(directory.path.join(CONFIRMATION_FILE), "").expect("a file");
        directory.prepare().expect("it is confirmed");
    }

    #[test]
    fn a_directory_is_recognized_by_its_identity_or_by_the_last_backup() {
        let root = tempfile::tempdir().expect("a directory");
        let directory = directory_in(root.path(), "data", "nas");
        fs::remove_file(pretend_backup(&directory, 1)).expect("a file");
        let last = pretend_backup(&directory, 2);
        fs::rename(&directory.path, root.path().join("before")).expect("a directory");
        fs::create_dir(&directory.path).expect("a directory");
        fs::write(last, "").expect("a file");
        directory.prepare().expect("it has the last backup");
    }

    #[test]
    fn the_default_directory_may_be_deleted() {
        let root = tempfile::tempdir().expect("a directory");
        let directory = directory_in(root.path(), "data", "data/backups");
        pretend_backup(&directory, 1);
        fs::remove_dir_all(&directory.path).expect("a directory");
        directory.prepare().expect("it is created again");
    }

    #[test]
    fn copies_of_a_data_directory_get_different_ids() {
        let root = tempfile::tempdir().expect("a directory");
        let original = directory_in(root.path(), "original", "nas");
        let copy = directory_in(root.path(), "copy", "nas");
        pretend_backup(&original, 1);
        for entry in original.data_dir.read_dir().expect("a directory") {
            let entry = entry.expect("an entry");
            fs::copy(entry.path(), copy.data_dir.join(entry.file_name())).expect("a copy");
        }
        let id = |directory: &BackupDirectory| directory.prepare().expect("an ID");
        let first = id(&original);
        assert_eq!(id(&copy), first, "a moved directory keeps its backups");
        pretend_backup(&original, 2);
        assert_ne!(id(&copy), first);
        assert_eq!(id(&original), first);
    }

    #[test]
    fn an_incomplete_backup_leaves_no_file_and_deletes_none() {
        let data = tempfile::tempdir().expect("a directory");
        let mut config = Config::default();
        config.backup.keep = 1;
        let directory = BackupDirectory::new(&config, data.path());
        let owner = directory.create_owner().expect("an ID");
        let earlier = directory
            .path
            .join(file_name(SystemTime::UNIX_EPOCH, owner, 1));
        fs::create_dir(&directory.path).expect("a directory");
        fs::write(&earlier, "").expect("a file");
        let (_, chunks) = channel(1);
        assert!(directory.add(chunks, 10).is_err());
        assert!(earlier.exists());
        assert_eq!(directory.path.read_dir().expect("a directory").count(), 1);
    }
}
