//! Writes messages in front of a backlog, for a session that moves here, or a declared queue that frees memory.

use dunlin_codec::Qos;
use dunlin_journal::{
    Change, DeliveryState, MessageSource, Page, PageEntry, PageFileWriter, QueueEntry,
};
use dunlin_log::Log;
use dunlin_session::{Delivery, Identifiers, Message, SessionId};

/// Number of pages in a file. A stream drops whole pages, so even a short one needs several.
const MAX_PAGES_PER_FILE: usize = 16;

/// Appends a file with at least one message to the log, and returns its pages.
pub(crate) fn write_pages(log: &Log, deliveries: Vec<Delivery>) -> Vec<Page> {
    debug_assert!(!deliveries.is_empty(), "a file needs a message");
    let pages = deliveries.chunks(deliveries.len().div_ceil(MAX_PAGES_PER_FILE));
    write_file(log, pages.map(<[Delivery]>::to_vec).collect())
}

/// Appends a file with one page for each list of messages to the log.
pub(crate) fn write_file(log: &Log, pages: Vec<Vec<Delivery>>) -> Vec<Page> {
    let entry = |(delivery, offset): (Delivery, u32)| PageEntry {
        entry: QueueEntry::from_delivery(&delivery),
        message: delivery.message,
        // The page writer stores messages with the same `source` only once. These messages aren't in any file yet, so
        // give each a distinct dummy source.
        source: MessageSource::File { file: 0, offset },
    };
    let mut offsets = 0..;
    let mut writer = PageFileWriter::default();
    for page in pages {
        writer.add(&Vec::from_iter(
            page.into_iter().zip(&mut offsets).map(entry),
        ));
    }
    writer.finish(|content| log.append_attachment(content))
}

/// Returns the entry that a message has in the pages of a declared queue.
pub(crate) fn feed_entry(message: Message) -> PageEntry {
    PageEntry {
        entry: QueueEntry {
            message: None,
            identifiers: Identifiers::None,
            state: DeliveryState::Pending,
            qos: Qos::AtLeastOnce,
            retain: false,
            group: None,
        },
        message,
        source: MessageSource::File { file: 0, offset: 0 },
    }
}

/// Returns the changes that make these pages the first ones of a backlog.
pub(crate) fn changes_to_prepend_pages(session: SessionId, pages: &[Page]) -> Vec<Change<'static>> {
    let in_front = |page: &Page| Change::page_inserted(session, 0, page);
    pages.iter().rev().map(in_front).collect()
}
