//! Jobs and offsets that one reader has received from the stream.

use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct ReaderLog {
    /// Offset that must follow on the current connection. `None` before its first message.
    pub next_offset: Option<u64>,
    /// The greatest offset received so far, plus one.
    pub end: u64,
    /// First stream offset whose acknowledgement may not have reached the broker. The next connection may deliver the
    /// messages from this offset on again.
    pub unconfirmed: Option<u64>,
    pub jobs: BTreeSet<u64>,
}
