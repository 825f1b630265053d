//! Bytes that the client's socket hasn't accepted yet.

use std::collections::VecDeque;
use std::time::Duration;

use dunlin_session::Message;
use dunlin_time::Monotonic;

use crate::close_reason::CloseReason;
use crate::worker::large_payloads::LargePayloads;

/// Number of unsent bytes above which the client's packets are no longer read, because responses would only add more.
const MAX_UNSENT_BYTES: usize = 64 * 1024;
/// Interval between checks whether a full socket accepts bytes. The kernel reports this only after a third of its buffer
/// is free, which takes a slow client many seconds.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// Bytes that the socket hasn't accepted yet. Boxed to save memory while there are none.
#[derive(Default)]
pub(crate) struct Unsent(Option<Box<Backlog>>);

#[derive(Default)]
struct Backlog {
    chunks: VecDeque<Chunk>,
    /// Number of bytes of the first chunk that the socket has accepted.
    written: usize,
    /// Number of unsent bytes in all chunks.
    len: usize,
    /// Time at which the connection is closed because the client doesn't read.
    deadline: Option<Monotonic>,
    /// Time of the next check whether the socket accepts bytes.
    next_probe: Option<Monotonic>,
    /// Error of a write outside the connection's turn, which the next turn reports.
    failure: Option<CloseReason>,
}

enum Chunk {
    Copied(Vec<u8>),
    /// Large payload, which all subscribers of the message share.
    Payload(Message),
}

impl Chunk {
    fn as_slice(&self) -> &[u8] {
        match self {
            Chunk::Copied(bytes) => bytes,
            Chunk::Payload(message) => message.payload(),
        }
    }
}

impl Unsent {
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the number of unsent bytes.
    pub fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |backlog| backlog.len)
    }

    /// Returns whether the client's packets shouldn't be read until the client has received more output.
    pub fn pauses_reading(&self) -> bool {
        self.len() > MAX_UNSENT_BYTES
    }

    /// Returns the time at which the connection is closed because the client doesn't read.
    pub fn deadline(&self) -> Option<Monotonic> {
        self.0.as_ref()?.deadline
    }

    pub fn next_probe(&self) -> Option<Monotonic> {
        self.0.as_ref()?.next_probe
    }

    pub fn take_due_write_retry(&mut self, now: Monotonic) -> bool {
        let next_probe = self.0.as_mut().and_then(|it| it.next_probe.as_mut());
        let due = next_probe.filter(|at| **at <= now);
        due.map(|at| *at = now + PROBE_INTERVAL).is_some()
    }

    /// Returns the unsent bytes in consecutive parts, none of which is empty.
    pub fn slices(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().flat_map(|backlog| {
            let mut written = backlog.written;
            let chunks = backlog.chunks.iter();
            chunks.map(move |chunk| &chunk.as_slice()[std::mem::take(&mut written)..])
        })
    }

    pub fn push(&mut self, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        let backlog = self.0.get_or_insert_default();
        backlog.len += bytes.len();
        match backlog.chunks.back_mut() {
            Some(Chunk::Copied(last)) => last.extend_from_slice(bytes),
            _ => backlog.chunks.push_back(Chunk::Copied(bytes.into())),
        }
    }

    /// Adds the output of a turn: the bytes of `out` with the `payloads` between them. The payloads aren't copied.
    pub fn push_with_payloads(&mut self, out: &[u8], payloads: &mut LargePayloads) {
        let mut start = 0;
        for (position, message) in payloads.take() {
            self.push(&out[start..position]);
            start = position;
            let backlog = self.0.get_or_insert_default();
            backlog.len += message.payload().len();
            backlog.chunks.push_back(Chunk::Payload(message));
        }
        self.push(&out[start..]);
    }

    /// Removes bytes of the first of [`Unsent::slices`] that the socket has accepted.
    pub fn advance(&mut self, written: usize) {
        let Some(backlog) = &mut self.0 else { return };
        let first_len = backlog.chunks.front().map_or(0, |it| it.as_slice().len());
        backlog.written += written;
        debug_assert!(
            backlog.written <= first_len,
            "more bytes were written than were unsent"
        );
        backlog.len -= written;
        if backlog.len == 0 {
            self.0 = None;
        } else if backlog.written == first_len {
            backlog.chunks.pop_front();
            backlog.written = 0;
        }
    }

    /// Keeps the error of a write until [`Unsent::check_failure`] returns it.
    pub fn set_failure(&mut self, reason: CloseReason) {
        self.0.get_or_insert_default().failure = Some(reason);
    }

    /// If [`Unsent::set_failure`] has stored a write error, returns it and drops all unsent bytes. That clears the
    /// error, so the next call succeeds.
    pub fn check_failure(&mut self) -> Result<(), CloseReason> {
        let failed = self.0.take_if(|backlog| backlog.failure.is_some());
        failed
            .and_then(|backlog| backlog.failure)
            .map_or(Ok(()), Err)
    }

    /// Starts the `timeout` within which the client must read unsent bytes. Restarts it if the client `has_progress`.
    pub fn update_deadline(&mut self, now: Monotonic, timeout: Duration, has_progress: bool) {
        if let Some(backlog) = &mut self.0
            && (has_progress || backlog.deadline.is_none())
        {
            backlog.deadline = Some(now + timeout);
            backlog.next_probe = Some(now + PROBE_INTERVAL);
        }
    }
}
