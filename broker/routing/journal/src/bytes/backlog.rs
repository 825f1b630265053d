//! Encodes and decodes the changes that move messages of a backlog.

use dunlin_session::{MessageId, SessionId};
use dunlin_time::WallTime;

use super::kind;
use super::number::{RecordError, RecordReader, put_bytes, put_number};
use super::parts::{read_entry, read_message_id};
use crate::{Change, LoadedPage, Page, PageDetails, QueueEntry};

impl Change<'_> {
    /// Reads a `PAGE_DETAILS` prefix and the change that follows it, which stores or loads a page. Returns that change,
    /// with the details (selected messages and bytes per tenant) attached to its page.
    pub(super) fn read_with_details(reader: &mut RecordReader<'_>) -> Result<Self, RecordError> {
        let selection = reader.bytes()?.to_vec();
        let mut tenants = Vec::new();
        for _ in 0..reader.number()? {
            let name = reader.text()?.into();
            let bytes = reader.number_as()?;
            tenants.push((name, bytes));
        }
        let kind = reader.byte()?;
        let session = SessionId::from_u64(reader.number()?);
        let mut change = Change::read_backlog_change(kind, session, reader)?;
        let page = match &mut change {
            Change::PageStored { page, .. } => page.as_mut(),
            Change::PageLoaded { loaded, .. } => Some(&mut loaded.page),
            _ => None,
        };
        let page = page.ok_or(RecordError("page details without a page"))?;
        let selected = selection.iter().map(|byte| u64::from(byte.count_ones()));
        if !selection.is_empty() && selected.sum::<u64>() != u64::from(page.messages) {
            return Err(RecordError("invalid page"));
        }
        page.details = PageDetails { selection, tenants }.into_arc_unless_empty();
        Ok(change)
    }

    /// Reads the fields that follow the session ID in a change of a backlog.
    pub(super) fn read_backlog_change(
        kind: u8,
        session: SessionId,
        reader: &mut RecordReader<'_>,
    ) -> Result<Self, RecordError> {
        Ok(match kind {
            kind::PAGE_STORED => {
                let start: usize = reader.number_as()?;
                let count = reader.number_as()?;
                let from_tail = read_ids(reader)?;
                let has_page = reader.byte()? != 0;
                let page = if has_page {
                    Some(read_page(reader)?)
                } else {
                    None
                };
                Change::PageStored {
                    session,
                    replaced: start..start.saturating_add(count),
                    from_tail,
                    page,
                }
            }
            kind::PAGE_LOADED => {
                let page = read_page(reader)?;
                let first = read_message_id(reader)?;
                let ids = read_ids(reader)?.into_iter().map(Some);
                let entry = |message| {
                    Ok(QueueEntry {
                        message,
                        ..read_entry(reader)?
                    })
                };
                Change::PageLoaded {
                    session,
                    loaded: LoadedPage { page, first },
                    entries: ids.map(entry).collect::<Result<_, _>>()?,
                    messages: Vec::new(),
                }
            }
            _ => Change::TailLoaded {
                session,
                messages: read_ids(reader)?,
            },
        })
    }
}

/// Writes the optional details of `page` (selected messages and bytes per tenant) as a prefix of the change that
/// contains the page. Writes nothing if the page has no details.
pub(super) fn put_details(out: &mut Vec<u8>, page: &Page) {
    let Some(details) = &page.details else {
        return;
    };
    out.push(kind::PAGE_DETAILS);
    put_bytes(out, &details.selection);
    put_number(out, details.tenants.len() as u64);
    for (name, bytes) in &details.tenants {
        put_bytes(out, name.as_bytes());
        put_number(out, (*bytes).into());
    }
}

pub(super) fn put_page(out: &mut Vec<u8>, page: &Page) {
    put_number(out, page.file);
    let sizes = [page.messages, page.memory_bytes, page.file_bytes];
    for number in [page.offset, page.length].into_iter().chain(sizes) {
        put_number(out, number.into());
    }
    put_number(out, page.accepted_ms);
    // `Page::NEVER` becomes 0.
    put_number(out, page.expires.0.wrapping_add(1));
}

fn read_page(reader: &mut RecordReader<'_>) -> Result<Page, RecordError> {
    let page = Page {
        file: reader.number()?,
        offset: reader.number_as()?,
        length: reader.number_as()?,
        messages: reader.number_as()?,
        memory_bytes: reader.number_as()?,
        file_bytes: reader.number_as()?,
        accepted_ms: reader.number()?,
        expires: WallTime(reader.number()?.wrapping_sub(1)),
        details: None,
    };
    let is_plausible =
        (1..=page.length).contains(&page.messages) && page.length <= Page::MAX_LIST_BYTES;
    if !is_plausible {
        return Err(RecordError("invalid page"));
    }
    Ok(page)
}

/// Writes each ID as the difference to the previous one, which is usually small and positive.
pub(super) fn put_ids(out: &mut Vec<u8>, ids: &[MessageId]) {
    put_number(out, ids.len() as u64);
    let mut previous = 0;
    for id in ids {
        put_number(out, id.get().wrapping_sub(previous));
        previous = id.get();
    }
}

pub(super) fn read_ids(reader: &mut RecordReader<'_>) -> Result<Vec<MessageId>, RecordError> {
    let mut ids = Vec::new();
    let mut id = 0u64;
    for _ in 0..reader.number()? {
        id = id.wrapping_add(reader.number()?);
        ids.push(MessageId::from_u64(id).ok_or(RecordError("message has no ID"))?);
    }
    Ok(ids)
}
