//! Repairs a store for which no intact copy exists, for `dunlin store repair` and for `auto_repair`.

mod report;

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf, absolute};
use std::time::SystemTime;

use dunlin_log::{
    Directory, Disk, EndState, LogEnd, OpenError, RepairedLogRank, ignore_not_found, replace_file,
    segment_name,
};
use dunlin_store::{Salvage, inspect};
use dunlin_text::display::format_bytes;
use dunlin_text::timestamps::unix_millis;

use super::{damaged, session_file, version};

/// Size in bytes of the files (segments) that make up the store's log. Disk space is reclaimed in whole segments.
pub(super) const SEGMENT_BYTES: u64 = 16 * 1024 * 1024;
/// Empty file that marks a damaged copy of a store. It means that all other nodes were asked for the damaged data, and none
/// had it.
const NO_COPY_MARK: &str = "no-intact-copy";

/// Relation of a directory to the other copies of its store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyRole {
    /// No other copy can repair this directory. Either it belongs to a single broker, or all other nodes were asked and
    /// none had the damaged data.
    Only,
    /// The directory is the own store of a cluster node, and replicas on other nodes may be able to repair it.
    Member,
    /// A replica, or the store of a failover instance.
    Replica,
}

impl CopyRole {
    pub fn of(directory: &Path) -> Self {
        let path = directory
            .canonicalize()
            .unwrap_or_else(|_| directory.to_owned());
        let parent = path.parent().unwrap_or(&path);
        let has_copies = parent.ends_with("copies") || parent.ends_with("stand-ins");
        if path.join(NO_COPY_MARK).exists() {
            CopyRole::Only
        } else if has_copies && parent.parent().is_some_and(is_cluster_node_directory) {
            CopyRole::Replica
        } else if is_cluster_node_directory(&path) {
            CopyRole::Member
        } else {
            CopyRole::Only
        }
    }
}

/// A planned repair of a locked directory.
pub struct Repair<'a> {
    directory: &'a Directory,
    salvage: Salvage<'a>,
}

impl<'a> Repair<'a> {
    /// Reads all files, and changes none. Returns `None` if the store is intact. `progress` gets a percentage.
    ///
    /// # Errors
    /// The directory cannot be read, or a newer version has written to it.
    pub fn plan(
        directory: &'a Directory,
        progress: &mut dyn FnMut(usize),
    ) -> io::Result<Option<Self>> {
        let copy = session_file::read(directory.path())?;
        let salvage = Salvage::plan(directory, copy, unix_millis(SystemTime::now()), progress)?;
        // Also repair if the store fails to open although no data is damaged. An unreadable sector in an unused part of
        // a file can cause this.
        let is_refused = || inspect(directory, &mut |_| ()).is_err_and(|error| error.is_damage());
        let is_needed = salvage.report().is_damaged() || is_refused();
        Ok(is_needed.then_some(Repair { directory, salvage }))
    }

    /// Returns lines that say what is damaged, lost and kept.
    pub fn report(&self) -> String {
        report::describe(self.salvage.report())
    }

    pub fn has_losses(&self) -> bool {
        self.salvage.report().has_losses()
    }

    /// Checks that the disk has room for the new files.
    ///
    /// # Errors
    /// The disk is too full, or doesn't report its free space.
    pub fn check_space(&self) -> io::Result<()> {
        let needed = self.salvage.report().new_bytes;
        if self.directory.free_bytes()? < needed {
            let problem = format!("the disk needs {} of free space", format_bytes(needed));
            return Err(io::Error::new(ErrorKind::StorageFull, problem));
        }
        Ok(())
    }

    /// Repairs the store. Returns the directory with the damaged files and the report.
    ///
    /// # Errors
    /// The disk is full or has failed. The repair can be repeated.
    pub fn apply(self) -> io::Result<PathBuf> {
        let report = self.salvage.report();
        let files = report.damaged_files.keys().chain(&report.unassigned_files);
        let kept = damaged::save_damaged_files(self.directory, files.copied(), &self.report())?;
        let precedence = match CopyRole::of(self.directory.path()) {
            CopyRole::Only => RepairedLogRank::OverOtherCopies,
            CopyRole::Member | CopyRole::Replica => RepairedLogRank::BelowOtherCopies,
        };
        self.salvage.apply(precedence, SEGMENT_BYTES)?;
        Ok(kept)
    }
}

/// Explains why a store cannot be opened, and names the fix.
pub fn explain(error: &OpenError, directory: &Directory) -> String {
    if !error.is_damage() {
        return version::explain(error, directory.path());
    }
    let lost_end = LogEnd::examine(directory)
        .ok()
        .and_then(|end| describe_lost_end(&end));
    let cause = match (error, lost_end) {
        // If committed changes are missing at the end of the log, report that as the cause. They may have deleted the file
        // that seems to be missing, or contained the message that a queue lacks.
        (OpenError::Missing { .. } | OpenError::Damaged { offset: 0, .. }, Some(lost_end)) => {
            lost_end
        }
        (OpenError::Missing { file }, _) => format!("{file} is missing"),
        (
            OpenError::Damaged {
                file,
                offset,
                reason,
            },
            _,
        ) => format!("{file} is damaged at byte {offset}: {reason}"),
        (OpenError::Disk { operation, error }, _) => {
            format!("a file is damaged: {operation}: {error}")
        }
        _ => error.to_string(),
    };
    format!("{cause}. {}", advice(directory.path()))
}

/// Tells the operator what to do about a damaged store.
pub fn advice(directory: &Path) -> String {
    if CopyRole::of(directory) != CopyRole::Only {
        return "Start the node, which repairs its files from the other copies. If that fails, see `dunlin store repair --help`".into();
    }
    let path = absolute(directory).unwrap_or_else(|_| directory.to_owned());
    let mut path = path.display().to_string();
    if !path
        .chars()
        .all(|letter| letter.is_alphanumeric() || "/._-".contains(letter))
    {
        path = format!("'{}'", path.replace('\'', r"'\''"));
    }
    format!(
        "Run `dunlin store repair {path}`, which keeps everything readable and lists what is lost. With auto_repair = true, \
         the broker does that by itself"
    )
}

/// Names the file in which committed changes are missing at the end of a log, if there is one.
pub fn describe_lost_end(end: &LogEnd) -> Option<String> {
    let marked = end.marked.filter(|_| end.state == EndState::Lost)?;
    let file = segment_name(marked.segment);
    Some(if end.valid.segment == marked.segment {
        format!(
            "{file} is damaged at byte {}: the log had reached byte {}",
            end.valid.offset, marked.offset
        )
    } else {
        format!("{file} is missing, or its header is damaged")
    })
}

/// Records whether the copy in a directory is still damaged after all other copies were asked.
///
/// # Errors
/// The disk has failed.
pub fn mark_unrepairable(directory: &Path, is_unrepairable: bool) -> io::Result<()> {
    let mark = directory.join(NO_COPY_MARK);
    if is_unrepairable {
        replace_file(&mark, &[])
    } else {
        ignore_not_found(fs::remove_file(mark))
    }
}

fn is_cluster_node_directory(data_dir: &Path) -> bool {
    data_dir.join("cluster").is_dir()
}
