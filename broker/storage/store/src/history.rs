//! Reads the messages of streams, which stay in their backlogs.

use std::io;

use dunlin_journal::{Excerpt, History, HistoryPart, Page, PageEntry};
use dunlin_session::{Message, SessionId};

use crate::damage::Damage;
use crate::journal::SharedJournal;
use crate::page_cache::PageCache;
use crate::page_reader::PageReader;

/// Maximum number of bytes of stream messages that one read returns from memory. A reader can ask for less.
pub(crate) const MAX_STREAM_READ_BYTES: usize = 256 << 10;

/// Returns the part of a session's history that contains `offset`. A session that has ended has no messages.
pub(crate) fn part_at(
    journal: &SharedJournal,
    session: SessionId,
    offset: u64,
    max_bytes: usize,
) -> HistoryPart {
    let state = &journal.lock().state;
    let part = History::of(state, session).map(|history| history.part(offset, max_bytes));
    part.unwrap_or_else(|| HistoryPart::Memory(Excerpt::default()))
}

/// Returns the messages of a page, or `None` while its file is not written yet or waits for its repair. See
/// [`PageReader::read_or_repair`].
pub(crate) fn read_page(
    damage: &Damage,
    page: &Page,
    is_current: impl Fn() -> bool,
) -> io::Result<Option<Vec<Option<Message>>>> {
    let entries = PageReader::default().read_or_repair(damage, page, is_current)?;
    let message = |entry: Option<PageEntry>| Some(entry?.message);
    Ok(entries.map(|entries| entries.into_iter().map(message).collect()))
}

/// Returns the messages of the part that `find` returns, or `None` if they aren't available yet.
pub(crate) fn read(
    damage: &Damage,
    cache: &PageCache,
    session: SessionId,
    find: impl Fn() -> HistoryPart,
) -> io::Result<Option<Excerpt>> {
    let (page, first) = match find() {
        HistoryPart::Memory(excerpt) => return Ok(Some(excerpt)),
        HistoryPart::Page(page, first) => (page, first),
    };
    if let Some(messages) = cache.get(&page) {
        return Ok(Some(Excerpt { first, messages }));
    }
    let is_current = || matches!(find(), HistoryPart::Page(now, _) if now == page);
    let Some(messages) = read_page(damage, &page, is_current)? else {
        return Ok(None);
    };
    let lost = messages.iter().filter(|message| message.is_none());
    damage.report_lost(session, &page, lost.count());
    let messages = messages.into();
    cache.insert(&page, &messages);
    Ok(Some(Excerpt { first, messages }))
}
