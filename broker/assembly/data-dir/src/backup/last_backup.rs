//! Note in the data directory about the last scheduled backup, by which a node recognizes the directory that has it.
//!
//! Device numbers can't serve for that, because they change when a machine restarts.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use dunlin_log::replace_file;
use dunlin_os::directory::OpenDirectory;
use serde::{Deserialize, Serialize};

/// Name of the note in the data directory.
const FILE: &str = "last-backup.json";

/// Place of a node's last scheduled backup.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastBackup {
    directory: String,
    directory_identity: u64,
    /// Name of the backup's file.
    pub file: String,
}

impl LastBackup {
    /// Returns the note, if there is a valid one about this directory.
    pub fn load(data_dir: &Path, directory: &Path) -> io::Result<Option<Self>> {
        let note: Option<Self> = match fs::read(data_dir.join(FILE)) {
            Ok(bytes) => serde_json::from_slice(&bytes).ok(),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        Ok(note.filter(|note| Path::new(&note.directory) == directory))
    }

    /// Notes that the last backup is `file` in `directory`.
    pub fn save(data_dir: &Path, directory: &Path, file: &str) -> io::Result<()> {
        let note = LastBackup {
            directory: directory.to_string_lossy().into(),
            directory_identity: identity(directory)?,
            file: file.into(),
        };
        replace_file(&data_dir.join(FILE), &serde_json::to_vec(&note)?)
    }

    /// Returns whether the path still leads to the directory that got the backup. One sign is enough: operators move files
    /// away, and some file systems give a directory another identity at each mount.
    pub fn is_directory_present(&self) -> bool {
        let directory = Path::new(&self.directory);
        directory.join(&self.file).exists()
            || identity(directory).is_ok_and(|found| found == self.directory_identity)
    }
}

fn identity(directory: &Path) -> io::Result<u64> {
    OpenDirectory::open(directory)?.identity()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_stable() {
        let data = tempfile::tempdir().expect("a directory");
        let text = r#"{"directory":"/mnt/nas","directory_identity":7,"file":"a.backup"}"#;
        fs::write(data.path().join(FILE), text).expect("a file");
        let note = LastBackup::load(data.path(), Path::new("/mnt/nas/")).expect("it is read");
        let note = note.expect("the same directory");
        assert_eq!(serde_json::to_string(&note).expect("JSON"), text);
    }
}
