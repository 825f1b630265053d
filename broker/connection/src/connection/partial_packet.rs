//! Received bytes of a packet that isn't complete yet.

use dunlin_codec::{ReasonCode, packet_length};
use dunlin_metrics::{Counter, WorkerCounters};
use dunlin_session::Failure;

use crate::worker::READ_BUFFER_BYTES;

/// Size from which a packet isn't copied any more, because that would keep the worker from other clients. Its buffer gets
/// its final size after its first MiB, and becomes the payload of its message.
const LARGE_PACKET_BYTES: usize = 2 * 1024 * 1024;

/// Buffer for an incomplete packet.
#[derive(Default)]
#[expect(clippy::box_collection, reason = "keeps idle connections small")]
pub(crate) struct PartialPacket(Option<Box<Vec<u8>>>);

impl PartialPacket {
    fn bytes(&self) -> &[u8] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }

    /// Returns the number of received bytes.
    pub fn len(&self) -> usize {
        self.bytes().len()
    }

    pub fn is_empty(&self) -> bool {
        self.bytes().is_empty()
    }

    /// Returns whether the received bytes are too large to be copied.
    pub fn is_large(&self) -> bool {
        self.len() >= LARGE_PACKET_BYTES
    }

    /// Returns whether all bytes of the first packet have arrived.
    pub fn is_complete(&self) -> bool {
        packet_length(self.bytes()).is_some_and(|length| length <= self.len())
    }

    /// Adds the bytes of one read. The length of an earlier part must have been checked against the maximum packet size.
    ///
    /// # Errors
    /// The system has no memory for a large packet.
    pub fn push(&mut self, bytes: &[u8], counters: &WorkerCounters) -> Result<(), Failure> {
        let buffer = self.0.get_or_insert_default();
        if buffer.len() >= LARGE_PACKET_BYTES / 2
            && let Some(length) = packet_length(buffer)
        {
            // The last read may also return the start of further packets.
            let missing = (length + READ_BUFFER_BYTES).saturating_sub(buffer.len());
            buffer.try_reserve_exact(missing).map_err(|_| {
                counters.add(Counter::ConnectionsShortOfMemory, 1);
                let message = format!(
                    "the server has no memory for a packet of {length} bytes (limits.packet_size)"
                );
                Failure::new(ReasonCode::ServerBusy, message)
            })?;
        }
        buffer.extend_from_slice(bytes);
        Ok(())
    }

    /// Removes and returns all bytes.
    pub fn take(&mut self) -> Vec<u8> {
        self.0.take().map(|buffer| *buffer).unwrap_or_default()
    }
}

impl From<Vec<u8>> for PartialPacket {
    fn from(bytes: Vec<u8>) -> Self {
        PartialPacket((!bytes.is_empty()).then(|| Box::new(bytes)))
    }
}
