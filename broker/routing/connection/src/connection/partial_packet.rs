//! Received bytes of a packet that isn't complete yet.

use std::time::Duration;

use dunlin_codec::{ReasonCode, packet_length};
use dunlin_metrics::{Counter, WorkerCounters};
use dunlin_router::admission::large_packets::MAX_UNRESERVED_BYTES;
use dunlin_session::Failure;
use dunlin_time::Monotonic;

use crate::connection::packet_memory::PacketMemory;
use crate::worker::{MAX_BUFFERED_BYTES_IN_SHORTAGE, READ_BUFFER_BYTES};

/// Size from which a packet isn't copied any more, because copying would delay the worker's other clients. After the first
/// MiB, the buffer of such a packet is allocated at its final size, and later becomes the payload of the message.
const LARGE_PACKET_BYTES: usize = 2 * 1024 * 1024;

/// Number of bytes of a packet that are received before memory is reserved for all of it. Packets within the default
/// `limits.packet_size` therefore need no reservation, and a client can't reserve memory just by announcing a large length.
const BYTES_RECEIVED_BEFORE_RESERVING_MEMORY: usize = MAX_UNRESERVED_BYTES;

/// Interval at which a connection with a large buffer checks whether the broker is short of memory.
const MEMORY_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Buffer for an incomplete packet. Boxed to keep idle connections small.
#[derive(Default)]
pub(crate) struct PartialPacket(Option<Box<Buffer>>);

#[derive(Default)]
struct Buffer {
    bytes: Vec<u8>,
    memory: Option<Box<PacketMemory>>,
}

impl PartialPacket {
    pub fn bytes(&self) -> &[u8] {
        self.0.as_deref().map_or(&[], |buffer| &buffer.bytes)
    }

    /// Returns the number of received bytes.
    pub fn len(&self) -> usize {
        self.bytes().len()
    }

    pub fn is_empty(&self) -> bool {
        self.bytes().is_empty()
    }

    /// Returns whether at least `LARGE_PACKET_BYTES` were received. The message then shares this buffer, because
    /// copying its payload would be expensive.
    pub fn is_large(&self) -> bool {
        self.len() >= LARGE_PACKET_BYTES
    }

    /// Returns whether all bytes of the first packet have arrived.
    pub fn is_complete(&self) -> bool {
        packet_length(self.bytes()).is_some_and(|length| length <= self.len())
    }

    /// Returns whether so many bytes of the packet have arrived that memory must be reserved before the rest is read.
    #[inline]
    pub fn needs_memory(&self) -> bool {
        self.len() >= BYTES_RECEIVED_BEFORE_RESERVING_MEMORY
    }

    /// Returns when to check for a shortage of memory, so that a client can't keep a large buffer by falling silent.
    #[inline]
    pub fn next_memory_check(&self, now: Monotonic) -> Option<Monotonic> {
        (self.len() > MAX_BUFFERED_BYTES_IN_SHORTAGE).then(|| now + MEMORY_CHECK_INTERVAL)
    }

    pub fn memory(&self) -> Option<&PacketMemory> {
        self.0.as_ref()?.memory.as_deref()
    }

    pub fn memory_mut(&mut self) -> Option<&mut PacketMemory> {
        self.0.as_mut()?.memory.as_deref_mut()
    }

    pub fn set_memory(&mut self, memory: PacketMemory) {
        self.0.get_or_insert_default().memory = Some(Box::new(memory));
    }

    /// Appends the bytes of one read. If the buffer already has a packet's header, the caller must have checked the packet's
    /// length against the maximum packet size.
    ///
    /// # Errors
    /// The system has no memory for a large packet.
    pub fn push(&mut self, bytes: &[u8], counters: &WorkerCounters) -> Result<(), Failure> {
        let buffer = &mut self.0.get_or_insert_default().bytes;
        if buffer.len() >= BYTES_RECEIVED_BEFORE_RESERVING_MEMORY
            && let Some(length) = packet_length(buffer)
        {
            // Allocate one extra read buffer, because the packet's last read may also return the start of further
            // packets.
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

    /// Removes and returns all bytes. The reservation lasts until this value is dropped.
    pub fn take(&mut self) -> Vec<u8> {
        let bytes = self.0.as_mut().map(|buffer| &mut buffer.bytes);
        bytes.map(std::mem::take).unwrap_or_default()
    }
}

impl From<Vec<u8>> for PartialPacket {
    fn from(bytes: Vec<u8>) -> Self {
        let memory = None;
        PartialPacket((!bytes.is_empty()).then(|| Box::new(Buffer { bytes, memory })))
    }
}
