//! Completes the state of a store after its log was read.

use dunlin_journal::StoreState;
use dunlin_log::{Disk, OpenError, segment_name};

use crate::page_reader::PageReader;

/// Reads the pages that clients were receiving, and checks that the store has all messages and files that it refers to.
/// `newest` is the last segment of the log. Returns the number of messages that were dropped because they are damaged.
pub(crate) fn finish(
    state: &mut StoreState,
    disk: &dyn Disk,
    newest: u64,
) -> Result<usize, OpenError> {
    let failed = |error| OpenError::Disk {
        operation: "reading a backlog".into(),
        error,
    };
    let mut names = disk.list().map_err(failed)?;
    names.sort_unstable();
    let unread = state.unread_pages();
    let used = state.files.used().map(|(file, _)| file);
    let needed = used.chain(unread.iter().map(|it| it.page.file));
    if let Some(file) = (needed.map(segment_name)).find(|it| names.binary_search(it).is_err()) {
        return Err(OpenError::Missing { file });
    }
    let (mut reader, mut damaged) = (PageReader::default(), 0);
    for loaded in unread {
        let content = reader.read(disk, &loaded.page).map_err(failed)?;
        let messages = content.into_iter().map(|it| Some(it?.message));
        damaged += state.fill_page(loaded, messages);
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
