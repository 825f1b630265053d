//! Stores bans in `bans.json` in the data directory, so that they survive a restart.

#[cfg(test)]
mod tests;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dunlin_api::bans::Ban as BanRecord;
use dunlin_config::{Config, StoreKind};
use dunlin_connection::{Admissions, Ban, BanTarget};
use dunlin_router::Router;
use dunlin_time::WallTime;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// Maximum size in bytes of `bans.json`, the file with the stored bans.
const MAX_FILE_BYTES: u64 = 16 * 1024 * 1024;
/// Minimum interval between two writes of the file with the stored bans.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// Returns a ban as it is stored in `bans.json` and returned by the API.
pub fn to_record(who: &BanTarget, ban: &Ban) -> BanRecord {
    BanRecord {
        kind: who.kind().into(),
        value: who.to_string(),
        until_at: ban.until.map(|until| until.0),
        reason: ban.reason.clone(),
        by: ban.operator.clone(),
        since_at: ban.updated_at.0,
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
    };
    Some((who, ban))
}

/// Loads the stored bans. Returns the path of their file, or `None` if the broker keeps all data in memory.
pub fn restore(config: &Config, admissions: &Admissions) -> Option<PathBuf> {
    if config.store == StoreKind::Memory {
        return None;
    }
    let path = config.data_dir.join("bans.json");
    match read(&path) {
        Ok(entries) => {
            for (who, ban) in entries.into_iter().filter_map(from_record) {
                admissions.bans().restore(who, ban);
            }
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => {
            tracing::warn!(path = %path.display(), %error, "cannot read ban list, starting with no bans")
        }
    }
    Some(path)
}

fn read(path: &Path) -> io::Result<Vec<BanRecord>> {
    if fs::metadata(path)?.len() > MAX_FILE_BYTES {
        return Err(io::Error::other("the file is too large"));
    }
    Ok(serde_json::from_slice(&fs::read(path)?)?)
}

/// Writes all bans to the file at `path` whenever a ban changes. Never returns.
pub async fn save_on_change(path: PathBuf, admissions: Arc<Admissions>, router: Arc<Router>) {
    let path = Arc::new(path);
    loop {
        admissions.bans().changed().await;
        let entries = records(&admissions, router.now().wall);
        let target = path.clone();
        let written = spawn_blocking(move || write(&target, &entries)).await;
        if let Ok(Err(error)) = written {
            tracing::warn!(
                path = %path.display(),
                %error,
                "cannot write ban list, recent changes are lost at a restart unless a later write succeeds"
            );
        }
        sleep(WRITE_INTERVAL).await;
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
    dunlin_log::replace_file(path, &serde_json::to_vec_pretty(entries)?)
}
