//! Encoding of a session with very many pages, most of which is done while the store isn't locked.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use dunlin_session::SessionId;

use super::write::{put_snapshot_end, put_snapshot_start};
use crate::{Change, Page, PageList, SessionRecord};

/// The pages that a session had at some time, encoded as in a snapshot of the session.
#[derive(Debug)]
pub struct EncodedPages {
    session: SessionId,
    /// Clone of the session's page list. It keeps the list's reference-counted chunks of pages allocated and unchanged,
    /// so that their addresses stay valid as keys of `by_address`.
    _list: PageList,
    by_address: HashMap<*const VecDeque<Page>, Vec<u8>>,
}

impl EncodedPages {
    pub fn new(session: SessionId, list: PageList) -> Self {
        let encoded = |chunk| (Arc::as_ptr(chunk), encode_chunk(session, chunk));
        EncodedPages {
            session,
            by_address: list.chunks().map(encoded).collect(),
            _list: list,
        }
    }

    /// Returns byte buffers whose concatenation is a log record with the effect of [`Change::SessionSnapshot`]. Reuses
    /// the bytes that [`EncodedPages::new`] has encoded for each chunk (group of pages) of the backlog, and only
    /// encodes the chunks that have changed since.
    pub fn snapshot(&mut self, record: &SessionRecord) -> Vec<Vec<u8>> {
        let session = self.session;
        let mut start = Vec::new();
        put_snapshot_start(&mut start, session, record);
        let mut pieces = vec![start];
        if let Some(backlog) = &record.backlog {
            for chunk in backlog.pages.chunks().rev() {
                let encoded = self.by_address.remove(&Arc::as_ptr(chunk));
                pieces.push(encoded.unwrap_or_else(|| encode_chunk(session, chunk)));
            }
        }
        let mut end = Vec::new();
        put_snapshot_end(&mut end, session, record);
        pieces.push(end);
        pieces
    }
}

/// Encodes a chunk (group of consecutive pages) of a backlog as changes that each insert one page at index 0, last page
/// first. The bytes thus contain no real page indexes, and stay valid if earlier pages are added or removed.
fn encode_chunk(session: SessionId, pages: &VecDeque<Page>) -> Vec<u8> {
    let mut out = Vec::new();
    for page in pages.iter().rev() {
        Change::page_inserted(session, 0, page).write(&mut out);
    }
    out.shrink_to_fit();
    out
}
