//! Record of the state before a migration, and the backups of replaced files.
//!
//! Files are backed up and restored by renaming them, and each backup is recorded before it is made. So a migration
//! can be undone even if it was interrupted. The record is in the configuration directory, which only root can change.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use dunlin_os::directory::sync_parent;
use serde::{Deserialize, Serialize};

use super::layout::{Layout, is_present, unused_path};
use super::plan::Plan;
use super::units::{MOSQUITTO, SERVICE, SOCKET, Systemd, UnitState};
use crate::error::{Context, Result, bail};

const FILE: &str = "migration.json";
/// Version of the record's format.
const VERSION: u32 = 1;
/// Name of directories with the state before a migration.
const BACKUP: &str = "migration-backup";

/// Progress of a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The migration is running, or was interrupted.
    Started,
    /// The configuration is written, but Mosquitto's database is not imported yet. Without systemd, the migration
    /// cannot stop Mosquitto itself, so the operator has to stop it first.
    AwaitingData,
    Complete,
}

/// Progress of a migration and the system's previous state, saved so that the migration can be undone.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    version: u32,
    pub stage: Stage,
    /// Path of the mosquitto.conf.
    pub source: PathBuf,
    /// States of Mosquitto's and Dunlin's units by name. Empty without systemd.
    pub units: BTreeMap<String, UnitState>,
    /// Files and directories of the configuration that the migration creates.
    pub configuration: Vec<Replacement>,
    /// Data directory, once the migration has begun to replace it.
    pub data: Option<Replacement>,
    /// Whether this process has tried to start Dunlin, which may then have accepted messages.
    #[serde(skip)]
    pub has_started_dunlin: bool,
}

/// Path at which a migration installs a file or directory, with the backup of whatever was at that path before.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    pub path: PathBuf,
    /// New location of the file or directory that was at `path` before, if there was one.
    pub backup: Option<PathBuf>,
}

impl Record {
    /// Reads the record of an earlier migration that has not been undone.
    pub fn load(layout: &Layout) -> Result<Option<Record>> {
        let path = layout.config_directory().join(FILE);
        match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            read => Record::parse(&read.context(path.display())?)
                .map(Some)
                .context(path.display()),
        }
    }

    fn parse(bytes: &[u8]) -> Result<Record> {
        let record: Record =
            serde_json::from_slice(bytes).context("the file is not a valid migration record")?;
        if record.version != VERSION {
            bail!(
                "cannot read this record of an earlier migration from Mosquitto, because a later version of Dunlin \
                 wrote it; run the command with that version"
            );
        }
        Ok(record)
    }

    /// Records the current state, before the migration changes anything.
    pub fn begin(plan: &Plan, layout: &Layout, systemd: Option<&Systemd>) -> Result<Record> {
        let mut units = BTreeMap::new();
        if let Some(systemd) = systemd {
            for unit in [MOSQUITTO, SOCKET, SERVICE] {
                units.insert(unit.to_owned(), systemd.state(unit)?);
            }
            if !units[SERVICE].is_loaded {
                bail!(
                    "{SERVICE} is missing or masked; install Dunlin's Debian package, or unmask the unit"
                );
            }
        }
        let backups = unused_path(&layout.config_directory(), BACKUP);
        let paths = [layout.config()].into_iter().chain(plan.copies.entries());
        let configuration = paths.chain(plan.copies.hook.clone()).map(|path| {
            let backup = backups.join(path.file_name().unwrap_or_default());
            Replacement::new(path, backup)
        });
        let record = Record {
            version: VERSION,
            stage: Stage::Started,
            source: plan.source.clone(),
            units,
            configuration: configuration.collect(),
            data: None,
            has_started_dunlin: false,
        };
        record.save(layout)?;
        Ok(record)
    }

    /// Saves the progress of the migration.
    pub fn advance(&mut self, stage: Stage, layout: &Layout) -> Result<()> {
        self.stage = stage;
        self.save(layout)
    }

    /// Moves the configuration files that the migration replaces to their backups.
    pub fn back_up_configuration(&self) -> Result<()> {
        self.configuration.iter().try_for_each(Replacement::back_up)
    }

    /// Moves an existing data directory to its backup.
    pub fn back_up_data(&mut self, layout: &Layout) -> Result<()> {
        let backup = unused_path(&layout.state_directory(), BACKUP);
        self.data = Some(Replacement::new(layout.data_dir(), backup));
        self.advance(Stage::Started, layout)?;
        self.data.iter().try_for_each(Replacement::back_up)
    }

    /// Returns the directory with the backups of configuration files, if any existed.
    pub fn configuration_backup(&self) -> Option<&Path> {
        let mut entries = self.configuration.iter();
        entries.find_map(|entry| entry.backup.as_deref()?.parent())
    }

    /// Deletes the record, after its state was restored.
    pub fn delete(layout: &Layout) -> Result<()> {
        let path = layout.config_directory().join(FILE);
        let removed = fs::remove_file(&path).and_then(|()| sync_parent(&path));
        removed.context(path.display())
    }

    fn save(&self, layout: &Layout) -> Result<()> {
        let path = layout.config_directory().join(FILE);
        let bytes = serde_json::to_vec_pretty(self).context(path.display())?;
        dunlin_log::replace_file(&path, &bytes).context(path.display())
    }
}

impl Replacement {
    fn new(path: PathBuf, backup: PathBuf) -> Replacement {
        let backup = is_present(&path).then_some(backup);
        Replacement { path, backup }
    }

    fn back_up(&self) -> Result<()> {
        let mut backups = self.backup.iter();
        backups.try_for_each(|backup| rename(&self.path, backup))
    }

    /// Moves the migration's file or directory to `aside`, and restores the backup. Can be repeated.
    pub fn restore(&self, aside: &Path) -> Result<()> {
        // If the backup is missing, the original is at `path`: it was never moved, or is already restored.
        if self.backup.as_deref().is_some_and(|path| !is_present(path)) {
            return Ok(());
        }
        if is_present(&self.path) {
            rename(&self.path, aside)?;
        }
        let mut backups = self.backup.iter();
        backups.try_for_each(|backup| rename(backup, &self.path))
    }
}

/// Renames a file or directory durably. Creates the parent of `to`, accessible to root only, if it is missing.
fn rename(from: &Path, to: &Path) -> Result<()> {
    let rename = || {
        let parent = to.parent().unwrap_or(to);
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(parent)?;
        fs::rename(from, to)?;
        sync_parent(to).and_then(|()| sync_parent(from))
    };
    rename().with_context(|| format!("cannot move {} to {}", from.display(), to.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_is_stable() {
        let text = r#"{"version":1,"stage":"awaiting_data","source":"/m.conf","units":{"a.service":{"is_loaded":true,"is_enabled":false,"is_active":true}},"configuration":[{"path":"/a","backup":"/b/a"}],"data":{"path":"/d","backup":null}}"#;
        let record = Record::parse(text.as_bytes()).expect("valid record");
        assert_eq!(record.stage, Stage::AwaitingData);
        assert_eq!(record.configuration_backup(), Some(Path::new("/b")));
        assert_eq!(serde_json::to_string(&record).expect("JSON"), text);
        let later = text.replace("\"version\":1", "\"version\":2");
        let error = Record::parse(later.as_bytes()).expect_err("unknown version");
        assert!(error.to_string().contains("later version"), "{error}");
    }

    #[test]
    fn the_original_is_restored_from_every_intermediate_state() {
        for steps in 0..=2 {
            let directory = tempfile::tempdir().expect("a directory");
            let [path, backup, aside] = ["a", "b/a", "c/a"].map(|name| directory.path().join(name));
            fs::write(&path, "original").expect("a file");
            let replacement = Replacement::new(path.clone(), backup);
            if steps >= 1 {
                replacement.back_up().expect("a backup");
            }
            if steps >= 2 {
                fs::write(&path, "migrated").expect("a file");
            }
            for _ in 0..2 {
                replacement.restore(&aside).expect("restored");
                assert_eq!(fs::read(&path).expect("a file"), b"original");
                assert_eq!(aside.exists(), steps == 2);
            }
        }
    }
}
