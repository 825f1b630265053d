//! Decides how to handle damage in the store at startup.

use std::io;

use dunlin_log::{
    Directory, EndState, LogEnd, OpenError, OutdatedMark, SegmentImage, segment_name,
};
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
        // The damage is newer than the comparison with the other copies. Opening the log would hide the loss, and the
        // replicas would then be shortened too. The next start fetches the end from them.
        if CopyRole::of(directory.path()) != CopyRole::Only {
            return Err(OpenError::Damaged {
                file: segment_name(end.valid.segment),
                offset: end.valid.offset,
                reason: "the log lacks committed changes".into(),
            });
        }
        // This fails if more than the end of the log is damaged. In that case, no file may be changed before the repair.
        let state = inspect(directory, &mut |_| ())?.state;
        let copy = session_file::read(directory.path());
        let has_lost_sessions = copy.is_ok_and(|copy| copy.is_ahead_of(&state));
        drop(state);
        let has_later_changes = has_valid_batches_after_damage(directory, &end)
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

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::sync::Arc;

    use dunlin_log::{Log, LogReplica, Options, Urgency};
    use dunlin_router::ports::Store;
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn a_member_only_gives_up_the_end_of_its_log_after_the_other_copies_were_asked() {
        let data = TempDir::new().unwrap();
        let path = data.path();
        fs::create_dir(path.join("cluster")).unwrap();
        let directory = Arc::new(Directory::open_unlocked(path).unwrap());
        let disk = directory.clone();
        let log = Log::open(disk, Options::default(), &mut |_, _| Ok(()), &mut |_| ()).unwrap();
        log.append(b"change", Urgency::Now);
        log.commit_all().unwrap();
        drop(log);
        let segment = File::options().write(true).open(path.join(segment_name(1)));
        segment.unwrap().set_len(LogReplica::HEADER_BYTES).unwrap();
        let mut read = || DiskStore::open(directory.clone(), Options::default(), &mut |_| ());

        let refused = open(&directory, true, &mut read);
        assert!(
            matches!(refused, Err(StorageError::Open(_, advice)) if advice.contains("Start the node"))
        );
        assert_eq!(LogEnd::examine(&*directory).unwrap().state, EndState::Lost);
        assert!(!OutdatedMark(&*directory).exists().unwrap());

        repair::mark_unrepairable(path, true).unwrap();
        assert!(open(&directory, false, &mut read).unwrap().has_reset_ids());
    }
}
