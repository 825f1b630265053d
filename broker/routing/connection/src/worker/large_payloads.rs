//! Large payloads that go from their messages to the socket without a copy in the output buffer.

use std::io::IoSlice;

use dunlin_session::Message;

/// Payload size from which passing the payload as its own slice of a vectored write is cheaper than copying it.
pub(crate) const MIN_LARGE_PAYLOAD_BYTES: usize = 4096;

/// Size from which a payload for TLS, WebSocket or QUIC isn't copied into the output buffer.
pub(crate) const MIN_UNCOPIED_TLS_WEBSOCKET_QUIC_PAYLOAD_BYTES: usize = 256 * 1024;

/// Large payloads that are written from their messages instead of being copied into the output buffer.
#[derive(Default)]
pub(crate) struct LargePayloads {
    /// Messages, each with the position in the buffer at which its payload belongs.
    messages: Vec<(usize, Message)>,
    bytes: usize,
}

impl LargePayloads {
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Returns the total length of the payloads.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds the payload of a message, which belongs at the current end of `out`.
    pub fn push(&mut self, message: Message, out: &[u8]) {
        self.bytes += message.payload().len();
        self.messages.push((out.len(), message));
    }

    /// Returns the complete output: the parts of `out`, with the payloads between them.
    pub fn slices<'a>(&'a self, out: &'a [u8]) -> Vec<IoSlice<'a>> {
        let mut slices = Vec::with_capacity(2 * self.messages.len() + 1);
        let mut start = 0;
        for (position, message) in &self.messages {
            slices.extend([&out[start..*position], message.payload()].map(IoSlice::new));
            start = *position;
        }
        slices.push(IoSlice::new(&out[start..]));
        slices
    }

    /// Removes and returns the messages, each with the position in the buffer at which its payload belongs.
    pub fn take(&mut self) -> Vec<(usize, Message)> {
        std::mem::take(self).messages
    }

    /// Copies the payloads into `out`, for code that needs complete packets.
    #[inline]
    pub fn insert_into(&mut self, out: &mut Vec<u8>) {
        if self.is_empty() {
            return;
        }
        let mut complete = Vec::with_capacity(out.len() + self.bytes);
        for slice in self.slices(out) {
            complete.extend_from_slice(&slice);
        }
        (*out, *self) = (complete, LargePayloads::default());
    }
}
