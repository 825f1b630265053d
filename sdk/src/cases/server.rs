//! Recorded server of a test case for a connector.

use std::collections::VecDeque;

/// Server's side of one TCP connection, on which each write makes the next reply readable.
#[derive(Clone, Debug)]
pub struct RecordedServer {
    pub(super) readable: VecDeque<u8>,
    pub(super) replies: VecDeque<Vec<u8>>,
    /// Whether the server closes the connection after its last reply.
    pub(super) closes: bool,
}

impl RecordedServer {
    /// Handles a write of the connector. Returns `false` if the server has closed the connection.
    pub fn accept_write(&mut self) -> bool {
        let is_open = !self.is_closed();
        self.readable
            .extend(self.replies.pop_front().unwrap_or_default());
        is_open
    }

    /// Returns the next bytes, which are empty at the end of the connection, or `None` for a timeout.
    pub fn read(&mut self, max_bytes: usize) -> Option<Vec<u8>> {
        let count = max_bytes.min(self.readable.len());
        let is_ready = !self.readable.is_empty() || self.is_closed();
        is_ready.then(|| self.readable.drain(..count).collect())
    }

    fn is_closed(&self) -> bool {
        self.closes && self.replies.is_empty()
    }
}
