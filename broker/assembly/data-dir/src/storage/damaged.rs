//! The subdirectory `damaged`, which keeps damaged data that was removed from the store, and a description of the losses for
//! the operator.

use std::cell::Cell;
use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use dunlin_log::{
    Directory, LogOffset, SegmentImage, create_private_directory, replace_file, segment_name,
};
use tokio::task::{spawn_blocking, spawn_local};
use tokio::time::sleep;

const DIRECTORY: &str = "damaged";
/// File that describes the losses which no operator has seen yet.
const LOSS_FILE: &str = "lost.txt";
/// Interval at which a broker checks whether the operator has deleted the file that describes the losses.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which a broker checks whether a failover instance has left a file that describes losses.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);

/// Reports that the broker has started without data that it had acknowledged. The notice lasts until an operator deletes the
/// file that describes the loss.
pub struct LossNotice {
    path: PathBuf,
    exists: Rc<Cell<bool>>,
}

impl LossNotice {
    /// Starts to check periodically whether `damaged/lost.txt` exists, which describes acknowledged data that was lost
    /// through damage to the store. Call this on the main thread, after the store was opened.
    pub fn watch_loss_report_file(data_dir: &Path) -> Self {
        let path = data_dir.join(DIRECTORY).join(LOSS_FILE);
        let exists = Rc::new(Cell::new(path.exists()));
        spawn_local(follow(path.clone(), exists.clone()));
        LossNotice { path, exists }
    }

    /// Returns the file that describes the loss, if there is one.
    pub fn file(&self) -> Option<&Path> {
        self.exists.get().then_some(&self.path)
    }
}

async fn follow(path: PathBuf, exists: Rc<Cell<bool>>) {
    while Rc::strong_count(&exists) > 1 {
        sleep(if exists.get() {
            CHECK_INTERVAL
        } else {
            IDLE_INTERVAL
        })
        .await;
        let path = path.clone();
        exists.set(spawn_blocking(move || path.exists()).await.unwrap_or(true));
    }
}

/// Adds a description to the file of the [`LossNotice`].
pub(super) fn record_loss(data_dir: &Path, description: &str) -> io::Result<()> {
    let directory = data_dir.join(DIRECTORY);
    create_private_directory(&directory)?;
    let mut file = OpenOptions::new()
        .append(true)
        .create(true)
        .open(directory.join(LOSS_FILE))?;
    writeln!(file, "{description}")?;
    file.sync_all()?;
    dunlin_os::directory::sync(&directory)
}

/// Moves the subdirectory `damaged` of a failover instance into the one of its node, because the instance's directory is
/// about to be deleted.
///
/// # Errors
/// The disk has failed. The call can be repeated.
pub fn move_damaged_files_from_instance(data_dir: &Path, instance: &Path) -> io::Result<()> {
    let kept = instance.join(DIRECTORY);
    let Some(name) = instance.file_name().filter(|_| kept.exists()) else {
        return Ok(());
    };
    match fs::read(kept.join(LOSS_FILE)) {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        losses => record_loss(data_dir, &String::from_utf8_lossy(&losses?))?,
    }
    let directory = data_dir.join(DIRECTORY);
    create_private_directory(&directory)?;
    fs::rename(kept, directory.join(name))?;
    dunlin_os::directory::sync(&directory)
}

/// Copies the bytes that follow the valid end of a log to a file, without preallocated space. Returns the path of that file,
/// or `None` if there are no such bytes.
pub(super) fn save_bytes_after_valid_log_end(
    store: &Directory,
    end: LogOffset,
) -> io::Result<Option<PathBuf>> {
    let image = SegmentImage::read(store, end.segment)?;
    let rest = image.bytes().get(end.offset as usize..).unwrap_or_default();
    let Some(last) = rest.iter().rposition(|byte| *byte != 0) else {
        return Ok(None);
    };
    let directory = store.path().join(DIRECTORY);
    create_private_directory(&directory)?;
    // A start that fails repeatedly uses the same name each time.
    let path = directory.join(format!("{}.from-{}", segment_name(end.segment), end.offset));
    replace_file(&path, &rest[..=last])?;
    Ok(Some(path))
}

/// Keeps segments and the report of their repair in a new directory, and returns it.
pub(super) fn save_damaged_files(
    store: &Directory,
    segments: impl Iterator<Item = u64>,
    report: &str,
) -> io::Result<PathBuf> {
    let parent = store.path().join(DIRECTORY);
    let mut numbered = (1..u32::MAX).map(|number| parent.join(format!("repair-{number}")));
    let directory = numbered
        .find(|path| !path.exists())
        .ok_or(ErrorKind::AlreadyExists)?;
    create_private_directory(&directory)?;
    for segment in segments {
        let original = store.path().join(segment_name(segment));
        let kept = directory.join(segment_name(segment));
        // Prefer a hard link, which needs no space. Copy the file if the file system has no hard links.
        if original.exists() && fs::hard_link(&original, &kept).is_err() {
            replace_file(&kept, SegmentImage::read(store, segment)?.bytes())?;
        }
    }
    // Writing the report syncs the directory, which also makes the hard links durable.
    replace_file(&directory.join("report.txt"), report.as_bytes())?;
    Ok(directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_losses_of_a_failover_instance_outlast_it() {
        let data = tempfile::tempdir().unwrap();
        let instance = data.path().join("stand-ins/7");
        record_loss(&instance, "ten messages").unwrap();
        for _ in 0..2 {
            move_damaged_files_from_instance(data.path(), &instance).unwrap();
        }
        for file in ["damaged/lost.txt", "damaged/7/lost.txt"] {
            let text = fs::read_to_string(data.path().join(file)).unwrap();
            assert_eq!(text.trim(), "ten messages");
        }
    }
}
