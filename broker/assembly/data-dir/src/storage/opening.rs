//! Decides how to handle damage in the store at startup.

use std::io;

use dunlin_log::{Directory, EndState, LogEnd, OpenError, OutdatedMark, SegmentImage};
use dunlin_store::{DiskStore, inspect};

use super::error::StorageError;
use super::repair::{self, CopyRole, Repair};
use super::{damaged, session_file, version};

/// Opens the store with `read`. Repairs it and reads it again, if that is necessary and `auto_repair` allows it.
pub(super) fn open(
    directory: &Directory,
    auto_repair: bool,
    read: &mut dyn FnMut() -> Result<DiskStore, OpenError>,
) -> Result<DiskStore, StorageError> {
    let path = directory.path();
    let refused =
        |error: OpenError| StorageError::Open(path.into(), repair::explain(&error, directory));
    let mut opened = open_and_recover_log_end(directory, read);
    let is_damaged = opened.as_ref().is_err_and(OpenError::is_damage);
    // Only repair if no other copy can help. Otherwise, another node may still have intact files.
    if is_damaged && auto_repair && CopyRole::of(path) == CopyRole::Only {
        repair_unattended(directory).map_err(|error| StorageError::Repair(path.into(), error))?;
        opened = open_and_recover_log_end(directory, read);
    }
    let store = opened.map_err(refused)?;
    let removed = repair::mark_unrepairable(path, false).and_then(|()| session_file::remove(path));
    removed
        .map_err(OpenError::during("removing files of the last run"))
        .map_err(refused)?;
    version::record(path);
    Ok(store)
}

/// Opens the store with `read`, which truncates the log after its last valid batch. Before that, saves the bytes that
/// will be removed, or repairs the store if that loses less. Logs whether acknowledged changes may have been lost.
fn open_and_recover_log_end(
    directory: &Directory,
    read: &mut dyn FnMut() -> Result<DiskStore, OpenError>,
) -> Result<DiskStore, OpenError> {
    let end =
        LogEnd::examine(directory).map_err(OpenError::during("reading the end of the log"))?;
    if end.state == EndState::Lost {
        // This fails if more than the end of the log is damaged. In that case, no file may be changed before the repair.
        let state = inspect(directory, &mut |_| ())?.state;
        let copy = session_file::read(directory.path());
        let has_lost_sessions = copy.is_ok_and(|copy| copy.is_ahead_of(&state));
        drop(state);
        let has_later_changes = CopyRole::of(directory.path()) == CopyRole::Only
            && has_valid_batches_after_damage(directory, &end)
                .map_err(OpenError::during("reading the end of the log"))?;
        // A repair loses no more data than cutting off the damaged end would. It also restores the lost sessions, so that no
        // stream starts at offset 0 again.
        if has_lost_sessions || has_later_changes {
            match repair_unattended(directory) {
                Ok(()) => return read(),
                Err(error) => {
                    tracing::warn!(
                        %error,
                        "cannot repair the damaged end of the log in data_dir, removing that end instead; the changes \
                         in it are lost, even if they were acknowledged"
                    )
                }
            }
        }
        OutdatedMark(directory)
            .set()
            .map_err(OpenError::during("marking the store as outdated"))?;
    }
    let mut kept = None;
    if end.is_torn && end.state != EndState::Complete {
        match damaged::save_bytes_after_valid_log_end(directory, end.valid) {
            Ok(copy) => kept = copy.map(|path| path.display().to_string()),
            Err(error) => {
                tracing::warn!(
                    %error,
                    "cannot save the unreadable last bytes of the store's log in data_dir for inspection, removing \
                     them without a copy; see the next log entry for whether acknowledged messages may be lost"
                )
            }
        }
    }
    let store = read()?;
    if let Some(damage) = repair::describe_lost_end(&end) {
        tracing::error!(
            damage,
            kept,
            "the end of the log is damaged, starting without it; acknowledged messages may be lost: check the disk"
        );
        note_loss(
            directory,
            &format!("{damage}. The changes from there on are lost."),
        );
    } else if let Some(torn) = &store.log().recovery_report().torn_write {
        if end.state == EndState::Complete {
            tracing::warn!(
                file = torn.file,
                offset = torn.offset,
                bytes = torn.bytes,
                "removed an incomplete write after a crash; with durability = \"fsync\", its changes were not \
                 acknowledged to clients, so nothing is lost; with durability = \"os\", clients may have got \
                 acknowledgements for them"
            );
        } else {
            tracing::warn!(
                file = torn.file,
                offset = torn.offset,
                kept,
                "removed an incomplete or damaged write at the end of the log in data_dir. If the machine has lost \
                 power, this is a normal interrupted write. If it has not, acknowledged messages may be lost: check \
                 the disk"
            );
        }
    }
    Ok(store)
}

/// Returns whether valid batches follow the damage at the end of the log.
fn has_valid_batches_after_damage(directory: &Directory, end: &LogEnd) -> io::Result<bool> {
    let image = SegmentImage::read(directory, end.valid.segment)?;
    Ok(image.find_position(end.position + 1).is_some())
}

fn repair_unattended(directory: &Directory) -> io::Result<()> {
    tracing::warn!("data_dir is damaged, repairing it");
    let Some(repair) = Repair::plan(directory, &mut |_| ())? else {
        return Ok(());
    };
    repair.check_space()?;
    let report = repair.report();
    for line in report.lines() {
        tracing::warn!(finding = line, "repairing data_dir");
    }
    if repair.has_losses() {
        tracing::error!("the damaged files have no intact copy, acknowledged messages may be lost");
        note_loss(directory, &report);
    }
    let kept = repair.apply()?;
    tracing::warn!(kept = %kept.display(), "repaired data_dir, and set the damaged files aside: check the disk");
    Ok(())
}

fn note_loss(directory: &Directory, description: &str) {
    if let Err(error) = damaged::record_loss(directory.path(), description) {
        tracing::warn!(
            %error,
            "cannot write damaged/lost.txt, which records that a damaged store has lost data, so the alarm \"Stored \
             data was lost\" may be missing from the dashboard; see the previous log entries for the loss"
        );
    }
}
