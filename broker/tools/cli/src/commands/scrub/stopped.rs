//! Checks the data directory of a stopped broker without changing it.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use dunlin_api::scrub::{NodeScrub, ScrubPass};
use dunlin_log::{Directory, OpenError, Scrub, segment_name, segment_numbers};
use dunlin_managed::documents;
use dunlin_store::inspect;
use dunlin_text::timestamps::unix_millis;

use crate::error::{Context, Result, format_err};

/// Folders of a data directory that contain the logs of a cluster node, besides the log of its own store.
const CLUSTER_FOLDERS: [&str; 3] = ["cluster", "copies", "stand-ins"];

struct OfflineScrub<'a> {
    data_dir: &'a Path,
    pass: ScrubPass,
    damaged: BTreeSet<String>,
}

/// Scrubs the data directory of a stopped broker. Returns the result in the format that a running node reports.
pub(super) fn check(data_dir: &Path) -> Result<NodeScrub> {
    let locked = Directory::open(data_dir).map_err(|error| {
        format_err!("{error}\nTo scrub a running broker, leave out the directory")
    })?;
    let mut pass = documents::verify_access_and_ban_files(data_dir, false);
    pass.started_at = unix_millis(SystemTime::now());
    // Repairable files count as damaged, because the scrub of a stopped broker changes nothing.
    let damaged = pass.repaired.drain(..).collect();
    let mut check = OfflineScrub {
        data_dir,
        pass,
        damaged,
    };
    check.check_log(Path::new("")).context(data_dir.display())?;
    check.check_backlogs(&locked).context(data_dir.display())?;
    for folder in CLUSTER_FOLDERS {
        check
            .check_logs_below(Path::new(folder))
            .context(data_dir.join(folder).display())?;
    }
    Ok(NodeScrub {
        node: data_dir.display().to_string(),
        last: Some(check.pass),
        damaged: check.damaged.into_iter().collect(),
        ..NodeScrub::default()
    })
}

impl OfflineScrub<'_> {
    fn check_logs_below(&mut self, folder: &Path) -> io::Result<()> {
        let entries = match fs::read_dir(self.data_dir.join(folder)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            entries => entries?,
        };
        for entry in entries {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                self.check_logs_below(&folder.join(entry.file_name()))?;
            }
        }
        self.check_log(folder)
    }

    fn check_log(&mut self, folder: &Path) -> io::Result<()> {
        let path = self.data_dir.join(folder);
        let directory = Directory::open_unlocked(&path).map_err(io::Error::other)?;
        if segment_numbers(&directory)?.is_empty() && !path.join(dunlin_log::END_MARK).exists() {
            return Ok(());
        }
        for checked in Scrub::new(Arc::new(directory))? {
            let checked = checked?;
            self.pass.files += 1;
            self.pass.bytes += checked.bytes;
            if !checked.is_intact {
                let file = folder.join(segment_name(checked.segment));
                self.damaged.insert(file.display().to_string());
            }
        }
        Ok(())
    }

    /// Finds damaged or missing files of queued messages. Only the store's records list which of these files must
    /// exist.
    fn check_backlogs(&mut self, directory: &Directory) -> io::Result<()> {
        match inspect(directory, &mut |_| ()) {
            Ok(contents) => self
                .damaged
                .extend(contents.damaged_backlogs(directory)?.into_keys()),
            Err(OpenError::Damaged { file, .. } | OpenError::Missing { file }) => {
                self.damaged.insert(file);
            }
            Err(error) => self.pass.errors.push(error.to_string()),
        }
        Ok(())
    }
}
