//! Memory for a large packet that a client is sending. The client isn't read until the memory is reserved.

use std::task::Waker;
use std::time::Duration;

use dunlin_codec::ReasonCode;
use dunlin_metrics::Counter;
use dunlin_router::admission::large_packets::{MemoryRefusal, Reservation};
use dunlin_session::Failure;
use dunlin_time::Monotonic;

use crate::worker::Worker;

/// Interval at which a client that is sending a large packet is checked for progress. If it has sent less than
/// 1/`PROGRESS_INTERVALS_PER_PACKET` of the packet in this time, and other packets wait for memory, it is disconnected.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// Number of `PROGRESS_INTERVAL`s in which a client must send a large packet, at an even minimum rate, while other
/// clients wait for the memory that is reserved for it. A slow client thus holds that memory for five minutes at most.
const PROGRESS_INTERVALS_PER_PACKET: usize = 30;

/// If a progress check is later than this, the broker is assumed to have been paused, and the client doesn't count as
/// stalled.
const MAX_TIMER_DELAY: Duration = Duration::from_secs(1);

/// Bit in the first byte of an MQTT packet that marks a PUBLISH with QoS 2. It is 0 at other QoS levels and in all
/// other packet types.
const QOS_2_FLAG: u8 = 0b100;

/// Memory reservation for a large incoming packet, and how fast its client is sending it.
pub(crate) struct PacketMemory {
    reservation: Reservation,
    packet_bytes: usize,
    /// Whether the client is a bridge or another node, which has already accepted the message and is never refused.
    is_accepted: bool,
    /// Start of the current [`PROGRESS_INTERVAL`]. `checked_bytes` is the number of bytes that had been received then.
    checked_at: Monotonic,
    checked_bytes: usize,
    /// Whether the broker was not reading at the last check.
    was_paused: bool,
}

impl PacketMemory {
    /// Requests memory for a large incoming packet. The request waits in a queue until the memory is available.
    ///
    /// # Errors
    /// The packet can never fit into `limits.memory`.
    pub fn reserve(
        worker: &Worker,
        first_byte: u8,
        packet_bytes: usize,
        is_accepted: bool,
        now: Monotonic,
    ) -> Result<Self, Failure> {
        let has_qos_2 = first_byte & QOS_2_FLAG != 0;
        let packets = worker.router.large_packets();
        let reservation = if is_accepted {
            packets.reserve_accepted(packet_bytes as u64, has_qos_2, now)
        } else {
            let reservation = packets.reserve(packet_bytes as u64, has_qos_2);
            reservation.map_err(|refusal| failure(worker, refusal, packet_bytes))?
        };
        Ok(PacketMemory {
            reservation,
            packet_bytes,
            is_accepted,
            checked_at: now,
            checked_bytes: 0,
            was_paused: false,
        })
    }

    pub fn is_waiting(&self) -> bool {
        !self.reservation.is_admitted()
    }

    /// Takes the memory if it is available. Otherwise, `waker` is woken when it may be.
    ///
    /// # Errors
    /// The reservation was refused while the packet waited for memory.
    pub fn poll(&mut self, worker: &Worker, waker: &Waker, now: Monotonic) -> Result<(), Failure> {
        if self.is_accepted {
            self.reservation.poll_accepted(waker, now);
            return Ok(());
        }
        let polled = self.reservation.poll(waker);
        polled.map_err(|refusal| failure(worker, refusal, self.packet_bytes))
    }

    /// Returns the time for the next [`PacketMemory::check_packet_arrives_fast_enough`].
    pub fn deadline(&self) -> Monotonic {
        self.checked_at + PROGRESS_INTERVAL
    }

    /// Fails if the client sends its packet too slowly while other packets wait for memory. `is_paused` says whether the
    /// broker has paused reading from the client.
    pub fn check_packet_arrives_fast_enough(
        &mut self,
        worker: &Worker,
        received_bytes: usize,
        is_paused: bool,
        now: Monotonic,
    ) -> Result<(), Failure> {
        let was_paused = std::mem::replace(&mut self.was_paused, is_paused);
        let is_late = now > self.deadline() + MAX_TIMER_DELAY;
        let could_send = !is_paused && !was_paused && !is_late;
        let expected_bytes = self.checked_bytes + self.packet_bytes / PROGRESS_INTERVALS_PER_PACKET;
        let is_stalled = could_send && !self.is_accepted && received_bytes < expected_bytes;
        if is_stalled && now < self.deadline() {
            return Ok(());
        }
        if is_stalled && worker.router.large_packets().has_waiting() {
            worker.counters.add(Counter::ConnectionsShortOfMemory, 1);
            let message = format!(
                "the client sends a packet of {} bytes too slowly, and other packets wait for its memory (limits.memory)",
                self.packet_bytes
            );
            return Err(Failure::new(ReasonCode::ServerBusy, message));
        }
        self.checked_at = now;
        self.checked_bytes = received_bytes;
        Ok(())
    }
}

fn failure(worker: &Worker, refusal: MemoryRefusal, packet_bytes: usize) -> Failure {
    match refusal {
        MemoryRefusal::TooLarge { max_packet_bytes } => Failure::new(
            ReasonCode::PacketTooLarge,
            format!(
                "the packet has {packet_bytes} bytes, but limits.memory allows {max_packet_bytes}"
            ),
        ),
        MemoryRefusal::InUse => {
            worker.counters.add(Counter::ConnectionsShortOfMemory, 1);
            let message = format!(
                "the server has no free memory for a packet of {packet_bytes} bytes (limits.memory)"
            );
            Failure::new(ReasonCode::ServerBusy, message)
        }
    }
}
