//! Splits a large change, so that no proposal or record has to hold all of it.

use crate::entries::Changes;

/// Part of a change.
pub struct Part {
    /// Number of entries in the earlier parts.
    pub offset: u64,
    /// Whether no part follows.
    pub is_last: bool,
    /// New values by key.
    pub entries: Changes,
}

/// Splits entries into parts of about `bytes`. Without entries, there is one empty part.
pub fn split<'a>(
    entries: impl Iterator<Item = (&'a str, &'a str)>,
    bytes: usize,
) -> impl Iterator<Item = Part> {
    let mut remaining = entries.peekable();
    let mut next_offset = Some(0);
    std::iter::from_fn(move || {
        let offset = next_offset?;
        let mut entries = Changes::new();
        let mut size = 0;
        while let Some((key, value)) = remaining.next_if(|_| size < bytes) {
            size += key.len() + value.len();
            entries.insert(key.into(), value.into());
        }
        next_offset = remaining.peek().map(|_| offset + entries.len() as u64);
        let is_last = next_offset.is_none();
        Some(Part {
            offset,
            is_last,
            entries,
        })
    })
}
