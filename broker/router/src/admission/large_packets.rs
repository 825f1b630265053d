//! Reserves memory for a large packet and for the copies of its message, before the packet is received.
//!
//! The memory use of the process is only measured ten times per second, and a large message is copied faster than that.
//! From its admission, a packet therefore counts with the size of all its copies, until a measurement includes the copies
//! that still exist.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;

use parking_lot::Mutex;

use crate::memory::MemoryPressure;

/// Number of measurements (10 per second) after which a packet that doesn't fit is refused. A measurement doesn't count
/// if another packet or the store is about to free memory.
const MAX_IDLE_MEASUREMENTS: u32 = 100;
/// Number of measurements between two refusals. The next packet may fit into the memory that a refused one frees.
const REFUSAL_PAUSE: u32 = 2;

/// Large packets of all connections. Packets are admitted in the order of their arrival, but later packets may overtake
/// one that wouldn't even fit alone.
#[derive(Default)]
pub struct LargePackets(Mutex<State>);

/// A packet's place in the queue for memory or, after its admission, its reserved memory. Dropping the value releases
/// either.
pub struct Reservation {
    packets: Arc<LargePackets>,
    /// Size of the packet with its copies.
    bytes: u64,
    /// Key in [`State::waiting`], or `None` once the packet is admitted.
    ticket: Option<u64>,
}

/// Reason why a large packet gets no memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryRefusal {
    /// The packet is so large that even an idle broker would have to refuse new sessions for lack of memory.
    TooLarge { max_packet_bytes: u64 },
    /// Other data keeps using the memory.
    InUse,
}

/// Result of a measurement of the process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Measurement {
    pub limit_bytes: u64,
    pub used_bytes: u64,
    /// Result of [`copies`].
    pub copies: u64,
    pub is_store_busy: bool,
}

/// Accounting of large packets. All sizes of packets include their copies.
#[derive(Default)]
struct State {
    /// `None` if memory isn't limited or can't be measured.
    last: Option<Measurement>,
    lowest_used_bytes: Option<u64>,
    /// Size of the admitted packets that are being received.
    open_bytes: u64,
    /// Size of the packets that were completed since the last measurement.
    completed_bytes: u64,
    /// Size of earlier packets that the store may still copy.
    settling_bytes: u64,
    /// At most one entry for each connection.
    waiting: BTreeMap<u64, Waiter>,
    last_ticket: u64,
    /// Number of measurements until the next packet may be refused.
    refusal_pause: u32,
}

struct Waiter {
    bytes: u64,
    idle_measurements: u32,
    waker: Waker,
}

impl LargePackets {
    /// Queues a packet for memory. Continue with [`Reservation::poll`]. `has_qos_2` adds one copy, because a delivery
    /// with QoS 2 is kept in its encoded form while it waits for a commit.
    ///
    /// # Errors
    /// The packet can never fit.
    pub fn reserve(
        self: &Arc<Self>,
        packet_bytes: u64,
        has_qos_2: bool,
    ) -> Result<Reservation, MemoryRefusal> {
        let mut state = self.0.lock();
        let copies = state.last.map_or(1, |last| last.copies) + u64::from(has_qos_2);
        if let Some(last) = state.last {
            // Estimates the memory use of an idle broker as at most half of the limit. The lowest measurement may be too
            // high: the broker may never have been idle, and a reload may have lowered the limit.
            let lowest = state.lowest_used_bytes.unwrap_or(u64::MAX);
            let idle_bytes = lowest.min(last.limit_bytes / 2);
            let free_bytes = MemoryPressure::high_pressure_bytes(last.limit_bytes) - idle_bytes;
            let max_packet_bytes = free_bytes / copies;
            if packet_bytes > max_packet_bytes {
                return Err(MemoryRefusal::TooLarge { max_packet_bytes });
            }
        }
        let bytes = packet_bytes * copies;
        let waiter = Waiter {
            bytes,
            idle_measurements: 0,
            waker: Waker::noop().clone(),
        };
        state.last_ticket += 1;
        let ticket = state.last_ticket;
        state.waiting.insert(ticket, waiter);
        Ok(Reservation {
            packets: self.clone(),
            bytes,
            ticket: Some(ticket),
        })
    }

    /// Returns whether a packet waits for memory.
    pub fn has_waiting(&self) -> bool {
        !self.0.lock().waiting.is_empty()
    }

    /// Admits all packets from now on, until the next measurement.
    pub(crate) fn remove_limit(&self) {
        let mut state = self.0.lock();
        state.last = None;
        state.completed_bytes = 0;
        state.settling_bytes = 0;
        state.wake_all();
    }

    pub(crate) fn note(&self, measurement: Measurement) {
        let state = &mut *self.0.lock();
        let completed_bytes = std::mem::take(&mut state.completed_bytes);
        state.settling_bytes = if measurement.is_store_busy {
            state.settling_bytes.max(completed_bytes)
        } else {
            completed_bytes
        };
        let lowest = state.lowest_used_bytes.unwrap_or(u64::MAX);
        state.lowest_used_bytes = Some(lowest.min(measurement.used_bytes));
        state.refusal_pause = state.refusal_pause.saturating_sub(1);
        state.last = Some(measurement);
        let is_idle = state.open_bytes == 0 && !measurement.is_store_busy;
        for waiter in state.waiting.values_mut() {
            if is_idle && !measurement.has_room_for(waiter.bytes) {
                waiter.idle_measurements = waiter.idle_measurements.saturating_add(1);
            }
        }
        state.wake_all();
    }
}

impl Reservation {
    /// Returns whether the packet may be received.
    pub fn is_admitted(&self) -> bool {
        self.ticket.is_none()
    }

    /// Admits the packet if it is its turn and it fits. Otherwise, `waker` is woken when that may have changed.
    ///
    /// # Errors
    /// The packet still doesn't fit after `MAX_IDLE_MEASUREMENTS` measurements.
    pub fn poll(&mut self, waker: &Waker) -> Result<(), MemoryRefusal> {
        let Some(ticket) = self.ticket else {
            return Ok(());
        };
        let state = &mut *self.packets.0.lock();
        let next = state.next_ticket();
        if next == Some(ticket) && state.has_room(self.bytes) {
            self.ticket = None;
            state.waiting.remove(&ticket);
            state.open_bytes += self.bytes;
            state.wake_all();
        } else if let Some(waiter) = state.waiting.get_mut(&ticket) {
            let is_overdue = waiter.idle_measurements >= MAX_IDLE_MEASUREMENTS;
            let is_limited = state.last.is_some();
            if is_overdue && is_limited && next != Some(ticket) && state.refusal_pause == 0 {
                state.refusal_pause = REFUSAL_PAUSE;
                return Err(MemoryRefusal::InUse);
            }
            waiter.waker.clone_from(waker);
        }
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut state = self.packets.0.lock();
        if let Some(ticket) = self.ticket {
            state.waiting.remove(&ticket);
        } else {
            state.open_bytes -= self.bytes;
            state.completed_bytes += self.bytes;
        }
    }
}

/// Returns how many copies of a message's payload can be in memory at the same time. The store has one in a record or a
/// page file, and one in a batch of the log. A cluster node has one more, in a frame for or from another node.
pub(crate) fn copies(is_durable: bool, is_clustered: bool) -> u64 {
    1 + 2 * u64::from(is_durable) + u64::from(is_clustered)
}

impl Measurement {
    fn has_room_for(&self, bytes: u64) -> bool {
        self.used_bytes + bytes <= self.limit_bytes
    }
}

impl State {
    /// Returns the first packet that would fit alone.
    fn next_ticket(&self) -> Option<u64> {
        let fits = |waiter: &Waiter| self.last.is_none_or(|last| last.has_room_for(waiter.bytes));
        let mut waiting = self.waiting.iter();
        waiting.find_map(|(ticket, waiter)| fits(waiter).then_some(*ticket))
    }

    /// Returns whether a packet that would fit alone also fits next to the others.
    fn has_room(&self, bytes: u64) -> bool {
        let other_bytes = self.open_bytes + self.completed_bytes + self.settling_bytes;
        // A packet that can wait for others must not cause the refusal of new sessions.
        let fits = |last: Measurement| {
            last.used_bytes + other_bytes + bytes
                <= MemoryPressure::high_pressure_bytes(last.limit_bytes)
        };
        other_bytes == 0 || self.last.is_none_or(fits)
    }

    fn wake_all(&self) {
        for waiter in self.waiting.values() {
            waiter.waker.wake_by_ref();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn measure(packets: &LargePackets, used_bytes: u64, is_store_busy: bool) {
        packets.note(Measurement {
            limit_bytes: 1000,
            used_bytes,
            copies: 3,
            is_store_busy,
        });
    }

    fn with_use(used_bytes: u64) -> Arc<LargePackets> {
        let packets = Arc::<LargePackets>::default();
        measure(&packets, used_bytes, false);
        packets
    }

    fn is_admitted(reservation: &mut Reservation) -> bool {
        reservation.poll(Waker::noop()).unwrap();
        reservation.is_admitted()
    }

    #[test]
    fn only_a_limit_refuses_a_packet_at_once() {
        let unlimited = Arc::<LargePackets>::default();
        assert!(is_admitted(&mut unlimited.reserve(1 << 28, true).unwrap()));
        let packets = with_use(250);
        for (has_qos_2, max_packet_bytes) in [(false, 200), (true, 150)] {
            let refusal = MemoryRefusal::TooLarge { max_packet_bytes };
            assert_eq!(packets.reserve(201, has_qos_2).err(), Some(refusal));
        }
        assert!(is_admitted(&mut packets.reserve(200, false).unwrap()));
    }

    #[test]
    fn a_lower_limit_applies_at_once() {
        let packets = with_use(400);
        packets.note(Measurement {
            limit_bytes: 200,
            used_bytes: 400,
            copies: 1,
            is_store_busy: false,
        });
        let max_packet_bytes = 70;
        let refusal = MemoryRefusal::TooLarge { max_packet_bytes };
        assert_eq!(packets.reserve(71, false).err(), Some(refusal));
    }

    #[test]
    fn no_packet_waits_after_the_limit_is_removed() {
        let packets = with_use(800);
        let mut waiting = packets.reserve(100, false).unwrap();
        assert!(!is_admitted(&mut waiting));
        packets.remove_limit();
        assert!(is_admitted(&mut waiting));
        for _ in 0..3 {
            assert!(is_admitted(&mut packets.reserve(5000, false).unwrap()));
        }
    }

    #[test]
    fn no_overdue_packet_is_refused_after_the_limit_is_removed() {
        let packets = with_use(800);
        let [mut first, mut second] =
            [100, 100].map(|bytes| packets.reserve(bytes, false).unwrap());
        for _ in 0..MAX_IDLE_MEASUREMENTS {
            measure(&packets, 800, false);
        }
        packets.remove_limit();
        assert!(!is_admitted(&mut second));
        assert!(is_admitted(&mut first));
        assert!(is_admitted(&mut second));
    }

    #[test]
    fn packets_wait_in_order_until_the_store_has_written_earlier_ones() {
        let packets = with_use(100);
        let [mut first, mut second, mut small] =
            [200, 200, 1].map(|bytes| packets.reserve(bytes, false).unwrap());
        assert!(is_admitted(&mut first));
        assert!(!is_admitted(&mut second) && !is_admitted(&mut small));
        drop(first);
        for _ in 0..2 * MAX_IDLE_MEASUREMENTS {
            measure(&packets, 100, true);
            assert!(!is_admitted(&mut second));
        }
        measure(&packets, 100, false);
        assert!(is_admitted(&mut second) && is_admitted(&mut small));
        assert!(!packets.has_waiting());
    }

    #[test]
    fn packets_that_do_not_fit_delay_no_other_and_are_refused_one_by_one() {
        let packets = with_use(800);
        let [mut first, mut second, mut small] =
            [100, 100, 50].map(|bytes| packets.reserve(bytes, false).unwrap());
        assert!(is_admitted(&mut small));
        drop(small);
        for _ in 0..MAX_IDLE_MEASUREMENTS {
            assert!(!is_admitted(&mut first));
            measure(&packets, 800, false);
        }
        assert_eq!(first.poll(Waker::noop()), Err(MemoryRefusal::InUse));
        drop(first);
        assert!(!is_admitted(&mut second));
        measure(&packets, 700, false);
        assert!(is_admitted(&mut second));
    }
}
