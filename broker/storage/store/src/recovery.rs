//! Completes the state of a store after its log was read.

use std::collections::BTreeMap;

use dunlin_journal::StoreState;
use dunlin_log::{Disk, Log, OpenError, segment_name};

use crate::page_reader::PageReader;

/// Number of damaged messages in each file, among those that clients were receiving when the store was closed.
pub(crate) type DamageAtStart = BTreeMap<u64, usize>;

/// Completes the recovery after the log was replayed. Reads the messages of the backlog pages that had been loaded into
/// queues for delivery when the broker stopped, and checks that every message that a queue refers to exists. `newest`
/// is the number of the last log segment.
pub(crate) fn finish(
    state: &mut StoreState,
    disk: &dyn Disk,
    newest: u64,
) -> Result<DamageAtStart, OpenError> {
    let failed = OpenError::during("reading a backlog");
    let mut reader = PageReader::default();
    let mut damaged = DamageAtStart::default();
    for loaded in state.pages_to_read_for_recovery() {
        let content = reader.read(disk, &loaded.page).map_err(failed)?;
        let messages = content.into_iter().map(|entry| Some(entry?.message));
        let lost = state.restore_messages_from_page(&loaded, messages);
        if lost > 0 {
            *damaged.entry(loaded.page.file).or_default() += lost;
        }
    }
    state
        .finish_recovery()
        .map_err(|missing| OpenError::Damaged {
            file: segment_name(newest),
            offset: 0,
            reason: missing.to_string(),
        })?;
    Ok(damaged)
}

/// Registers the files that the store needs with the log, so that missing ones can be repaired. Also registers the
/// log's attachments with the store, so that unused ones are removed.
pub(crate) fn reconcile_backlog_files_with_log(
    state: &mut StoreState,
    log: &Log,
    damaged: &DamageAtStart,
) -> Result<(), OpenError> {
    let used = state.files.bytes_per_used_file().map(|(file, _)| file);
    for file in used.chain(damaged.keys().copied()) {
        let operation = format!("replacing the missing file {}", segment_name(file));
        log.create_placeholder_for_missing_attachment(file)
            .map_err(OpenError::during(&operation))?;
    }
    for file in log.attachments() {
        state.files.add_file(file);
    }
    Ok(())
}
