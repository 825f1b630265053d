//! `bans.json`, with the entries of the ban table that the catalog cannot restore: automatic bans, pending
//! changes, and the ends of temporary bans by the clock of this node. The file only exists while there are any.
//!
//! The file and its copy are rewritten in the background, at most once per second, with about 180 bytes for each entry.
//! A permanent ban that the catalog takes within a second causes no write.

#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dunlin_api::bans::Ban as BanRecord;
use dunlin_catalog::json::is_json;
use dunlin_connection::{Ban, BanList, BanTarget};
use dunlin_log::{Edits, FileReader, ProtectedFile, ignore_not_found};
use dunlin_time::WallTime;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;

use super::record::{from_record, to_record};

/// Content of a file without entries.
const EMPTY: &[u8] = b"[]";

/// Neither the file with the bans nor its copy is usable.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0}: cannot read the bans: {1}; remove bans.json.copy if it exists, then restore bans.json from a backup, or delete it to start with only the bans in access.json"
)]
pub struct BansError(PathBuf, io::Error);

/// Returns the path of the file with the stored bans.
pub fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("bans.json")
}

/// Returns a handle for the ban file at `path` and its redundant copy.
pub fn file_with_redundant_copy(path: &Path) -> ProtectedFile {
    ProtectedFile::at(path).editable(Edits {
        is_well_formed: is_json,
        validate: |file| decode(file).map(drop),
        is_older: |file, copy| match (decode(file), decode(copy)) {
            (Ok(file), Ok(copy)) => latest_version(&file) < latest_version(&copy),
            _ => false,
        },
    })
}

/// Returns the content of the file for a table whose changes of `pending` targets are not in the catalog.
pub(super) fn encode(table: &BanList, pending: &HashSet<BanTarget>, now: WallTime) -> Vec<u8> {
    let mut entries = table.list_with_lifted(now);
    entries.retain(|(target, ban)| ban.until.is_some() || pending.contains(target));
    let records: Vec<_> = entries
        .iter()
        .map(|(target, ban)| to_record(target, ban))
        .collect();
    to_json(&records)
}

/// The file of a running broker.
pub(super) struct BanFile {
    path: PathBuf,
    /// Locked from reading the bans until they are written, so that no older list replaces a newer one.
    writing: Arc<Mutex<()>>,
}

impl BanFile {
    pub fn new(data_dir: &Path) -> Self {
        BanFile {
            path: path(data_dir),
            writing: Arc::default(),
        }
    }

    /// Reads the entries. Only a cluster node may go on without them, because the others have its pending changes too.
    pub fn load(&self, has_cluster: bool) -> Result<Vec<(BanTarget, Ban)>, BansError> {
        match read(&self.path) {
            Ok(records) => Ok(records.into_iter().filter_map(from_record).collect()),
            Err(error) if has_cluster && error.kind() == io::ErrorKind::InvalidData => {
                for ending in ["json", "json.copy"] {
                    let kept = self.path.with_extension(format!("{ending}.damaged"));
                    let renamed =
                        ignore_not_found(std::fs::rename(self.path.with_extension(ending), kept));
                    renamed.map_err(|error| BansError(self.path.clone(), error))?;
                }
                tracing::warn!(path = %self.path.display(), %error, "cannot read the bans of this node, using those of the other nodes and keeping the file as bans.json.damaged");
                Ok(Vec::new())
            }
            Err(error) => Err(BansError(self.path.clone(), error)),
        }
    }

    /// Replaces the file with the result of `encode`, or removes it if that has no entries. Cancel safe.
    pub async fn save(&self, encode: impl FnOnce() -> Vec<u8>) -> io::Result<()> {
        let writing = self.writing.clone().lock_owned().await;
        let content = encode();
        let file = file_with_redundant_copy(&self.path);
        let write = move || {
            let _writing = writing;
            if content == EMPTY {
                file.remove()
            } else {
                file.write_bytes(&content)
            }
        };
        spawn_blocking(write).await?
    }
}

fn to_json(records: &[BanRecord]) -> Vec<u8> {
    serde_json::to_vec_pretty(records).expect("strings and numbers are valid JSON")
}

fn latest_version(bans: &[BanRecord]) -> Option<u64> {
    bans.iter()
        .map(|ban| ban.version.unwrap_or(ban.since_at))
        .max()
}

fn read(path: &Path) -> io::Result<Vec<BanRecord>> {
    let content = file_with_redundant_copy(path).load()?;
    content.map_or(Ok(Vec::new()), |content| decode(content.reader()))
}

fn decode(file: FileReader) -> io::Result<Vec<BanRecord>> {
    serde_json::from_reader(file).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}
