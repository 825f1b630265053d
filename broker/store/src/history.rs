//! Reads the messages of streams, which stay in their backlogs.

use std::io;

use dunlin_journal::{Excerpt, History, HistoryPart, Page, StoreState};
use dunlin_log::{Log, RepairState};
use dunlin_session::SessionId;

use crate::page_reader::PageReader;

/// Returns the part of a session's history with an offset. A session that has ended has no messages.
pub(crate) fn part(state: &StoreState, session: SessionId, offset: u64) -> HistoryPart {
    let part = History::of(state, session).map(|it| it.part(offset));
    part.unwrap_or_else(|| HistoryPart::Memory(Excerpt::default()))
}

/// Returns the messages of a page, or `None` if they aren't available yet. The pager can replace the page and remove its file
/// at any time, which `is_current` tells. A damaged file is repaired first if `may_repair` is set.
pub(crate) fn read_page(
    log: &Log,
    (page, first): (Page, u64),
    may_repair: bool,
    is_current: impl FnOnce() -> bool,
) -> io::Result<Option<Excerpt>> {
    let read = || PageReader::default().read_written(log, &page);
    let Some(mut entries) = read()? else {
        return Ok(None);
    };
    if entries.iter().any(Option::is_none) {
        if !is_current() || may_repair && log.repairs().request(page.file) == RepairState::Pending {
            return Ok(None);
        }
        entries = read()?.unwrap_or(entries);
    }
    let messages = entries.into_iter().map(|it| Some(it?.message)).collect();
    Ok(Some(Excerpt { first, messages }))
}
