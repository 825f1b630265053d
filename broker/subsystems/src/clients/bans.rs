//! Stores bans in `bans.json` in the data directory, so that they survive a restart.

#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dunlin_api::bans::Ban as BanRecord;
use dunlin_config::{LoadedConfig, StoreKind};
use dunlin_connection::{Admissions, Ban, BanTarget, MissingBanListReason};
use dunlin_log::replace_file;
use dunlin_router::Router;
use dunlin_time::WallTime;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

use crate::protected_file::ProtectedFile;

/// Minimum interval between two writes in the background.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which the request of an operator waits for the disk.
const SAVE_TIMEOUT: Duration = Duration::from_secs(3);
/// Empty file that a cluster node creates in its data directory once it has stored a ban list. If the list is missing, this
/// file shows that the list was deleted, and that the node is not simply new.
const STORED_MARK: &str = "cluster/bans-stored";

/// Neither the file with the bans nor its copy is usable.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0}: cannot read the bans: {1}; remove bans.json.copy if it exists, then restore bans.json from a backup, or delete it to start without bans"
)]
pub struct BansError(PathBuf, io::Error);

/// Returns the path of the file with the stored bans.
pub fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("bans.json")
}

/// Returns a handle for the ban file at `path` and its redundant copy.
pub fn file_with_redundant_copy(path: &Path) -> ProtectedFile {
    ProtectedFile {
        path: path.to_owned(),
        validate: |bytes| decode(bytes).map(drop),
        is_older: |file, copy| match (decode(file), decode(copy)) {
            (Ok(file), Ok(copy)) => latest_version(&file) < latest_version(&copy),
            _ => false,
        },
    }
}

fn latest_version(bans: &[BanRecord]) -> Option<u64> {
    bans.iter()
        .map(|ban| ban.version.unwrap_or(ban.since_at))
        .max()
}

/// Returns a ban as it is stored in `bans.json` and returned by the API.
pub fn to_record(who: &BanTarget, ban: &Ban) -> BanRecord {
    BanRecord {
        kind: who.kind().into(),
        value: who.to_string(),
        until_at: ban.until.map(|until| until.0),
        reason: ban.reason.clone(),
        by: ban.operator.clone(),
        since_at: ban.updated_at.0,
        version: (ban.version != ban.updated_at.0).then_some(ban.version),
    }
}

/// Converts a record into a ban. Returns `None` if its target is invalid, for example because a later release of the
/// broker wrote a kind of ban that this release doesn't know.
pub fn from_record(record: BanRecord) -> Option<(BanTarget, Ban)> {
    let who = BanTarget::parse(&record.kind, &record.value).ok()?;
    let ban = Ban {
        until: record.until_at.map(WallTime),
        reason: record.reason,
        operator: record.by,
        updated_at: WallTime(record.since_at),
        version: record.version.unwrap_or(record.since_at),
    };
    Some((who, ban))
}

/// Loads the stored bans. A cluster node without a readable ban list refuses clients until it has got the list from the
/// cluster. Returns the path of the file with the bans, or `None` if this process stores no bans.
///
/// # Errors
/// The bans cannot be read, and the broker has no cluster from which it could get them again.
pub fn restore(
    loaded: &LoadedConfig,
    admissions: &Admissions,
    has_cluster: bool,
) -> Result<Option<PathBuf>, BansError> {
    let config = &loaded.config;
    let gate = admissions.bans().gate();
    if has_cluster {
        gate.close(MissingBanListReason::NeverStored);
    }
    if config.store == StoreKind::Memory || loaded.is_failover {
        return Ok(None);
    }
    let path = path(&config.data_dir);
    let entries = if !has_cluster || file_with_redundant_copy(&path).exists() {
        read(&path)
    } else if config
        .data_dir
        .join(STORED_MARK)
        .try_exists()
        .unwrap_or(true)
    {
        Err(io::Error::other("the file and its copy are missing"))
    } else {
        return Ok(Some(path));
    };
    match entries {
        Ok(entries) => {
            for (who, ban) in entries.into_iter().filter_map(from_record) {
                admissions.bans().restore(who, ban);
            }
            gate.open_for_clients();
        }
        Err(error) if has_cluster => {
            tracing::warn!(
                path = %path.display(),
                %error,
                "cannot read the bans, refusing clients until another node has sent them. If no node has them: (1) \
                 remove bans.json.copy, (2) restore bans.json from a backup, or write [] into it to discard all bans, \
                 (3) restart this node"
            );
            gate.close(MissingBanListReason::Lost);
        }
        Err(error) => return Err(BansError(path, error)),
    }
    Ok(Some(path))
}

fn read(path: &Path) -> io::Result<Vec<BanRecord>> {
    decode(
        file_with_redundant_copy(path)
            .load()?
            .as_deref()
            .unwrap_or(b"[]"),
    )
}

fn decode(bytes: &[u8]) -> io::Result<Vec<BanRecord>> {
    serde_json::from_slice(bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// The file to which a broker writes its bans.
pub struct BanFile {
    path: PathBuf,
    admissions: Arc<Admissions>,
    router: Arc<Router>,
    /// Locked from reading the bans until they are written, so that no older list replaces a newer one.
    writing: Arc<Mutex<()>>,
}

impl BanFile {
    pub fn new(path: PathBuf, admissions: Arc<Admissions>, router: Arc<Router>) -> Arc<Self> {
        Arc::new(BanFile {
            path,
            admissions,
            router,
            writing: Arc::default(),
        })
    }

    /// Writes all bans whenever one changes. Never returns.
    pub async fn save_on_change(self: Arc<Self>) {
        let bans = self.admissions.bans();
        // A single broker only writes the file after the first change of a ban. A cluster node writes it at once, even
        // without bans, so that its next start needn't wait for the ban list of another node.
        if self.router.cluster().is_none() {
            bans.changed().await;
        }
        let mut has_failed = false;
        loop {
            let written = self.save().await;
            if let Err(error) = &written
                && !has_failed
            {
                tracing::warn!(
                    path = %self.path.display(),
                    %error,
                    "cannot write ban list, recent changes are lost at a restart unless a later write succeeds"
                );
            }
            has_failed = written.is_err();
            sleep(WRITE_INTERVAL).await;
            if !has_failed {
                bans.changed().await;
            }
        }
    }

    /// Makes the current bans durable, for a change that an operator waits for.
    ///
    /// # Errors
    /// The disk has failed, is full or is too slow. [`BanFile::save_on_change`] keeps trying.
    pub async fn save_now(self: &Arc<Self>) -> io::Result<()> {
        timeout(SAVE_TIMEOUT, self.save()).await?
    }

    async fn save(self: &Arc<Self>) -> io::Result<()> {
        // Wait until the ban list is complete. If an incomplete list were saved, the next start would treat it as complete.
        self.admissions.bans().gate().wait_until_open().await;
        let writing = self.writing.clone().lock_owned().await;
        let file = self.clone();
        let write = move || {
            let _writing = writing;
            file.write()
        };
        spawn_blocking(write).await?
    }

    fn write(&self) -> io::Result<()> {
        let entries = records(&self.admissions, self.router.now().wall);
        write(&self.path, &entries)?;
        let mark = self.path.with_file_name(STORED_MARK);
        if self.router.cluster().is_some() && !mark.exists() {
            replace_file(&mark, &[])?;
        }
        Ok(())
    }
}

/// Returns the content of the file with the stored bans.
pub fn encode(admissions: &Admissions, now: WallTime) -> Vec<u8> {
    serde_json::to_vec_pretty(&records(admissions, now))
        .expect("strings and numbers are valid JSON")
}

fn records(admissions: &Admissions, now: WallTime) -> Vec<BanRecord> {
    let bans = admissions.bans().list_with_lifted(now);
    bans.iter().map(|(who, ban)| to_record(who, ban)).collect()
}

fn write(path: &Path, entries: &[BanRecord]) -> io::Result<()> {
    // The age of a ban list is that of its newest ban, so a list looks older after that ban has expired. `replace`
    // writes the backup copy first in this case, so that a crash cannot make the new file look like a damaged, outdated
    // one.
    file_with_redundant_copy(path).replace(&serde_json::to_vec_pretty(entries)?)
}
