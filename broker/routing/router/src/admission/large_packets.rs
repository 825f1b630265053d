//! Reserves memory for a large packet and for the copies of its message, before the packet is received.
//!
//! The memory use of the process is only measured ten times per second, and a large message is copied faster than that.
//! From its admission, a packet therefore counts with the size of all its copies, until a measurement includes the copies
//! that still exist.
//!
//! An accepted message, from another node, a bridge or the disk, can't be refused, and waits only for a limited time. Two
//! nodes whose memory is full of messages for each other would otherwise wait forever.
//!
//! Packets get their turns in the order of arrival, but one that has room passes those that don't. The messages of an
//! ended session need no reservation, because they go to other members of its shared subscriptions one page at a time.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::Range;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use dunlin_time::Monotonic;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::memory::MemoryPressure;

/// Size up to which packets need no reservation. It is the default of `limits.packet_size`.
pub const MAX_UNRESERVED_BYTES: usize = 1 << 20;

/// Interval at which accepted messages are admitted although there is no room for them.
const OVERDRAFT_INTERVAL: Duration = Duration::from_secs(1);
/// [`OVERDRAFT_INTERVAL`] while the store is busy, and will therefore free memory.
const OVERDRAFT_INTERVAL_FOR_BUSY_STORE: Duration = Duration::from_secs(4);
/// Longest wait of an accepted message. A sending node gives a message of this size more than 12 s for its confirmation.
const MAX_ACCEPTED_WAIT: Duration = Duration::from_secs(8);
/// Longest wait of a message from the disk. No sender waits for it, but stalled clients must not hold it up forever.
const MAX_STORED_WAIT: Duration = Duration::from_secs(30);
/// Interval at which an accepted message checks whether it has waited too long.
const WAIT_CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Number of memory measurements (10 per second) after which a waiting packet is refused if it still doesn't fit into
/// `limits.memory`. A measurement doesn't count while another large packet is being received or the store is busy,
/// because both will free memory soon.
const MAX_MEMORY_MEASUREMENTS_BEFORE_REFUSAL: u32 = 100;
/// Number of memory measurements (10 per second) that must pass after a large packet was refused before another one is
/// refused. The next packet may fit into the memory that the refused one frees.
const MEMORY_MEASUREMENTS_BETWEEN_REFUSALS: u32 = 2;

/// Memory reservations for the large incoming packets of all connections. Packets get their memory in the order of
/// their arrival. A packet can be overtaken if it would exceed `limits.memory` even without the reservations of other
/// packets.
#[derive(Default)]
pub struct LargePackets(Mutex<State>);

/// A packet's place in the queue for memory or, after its admission, its reserved memory. Dropping the value releases
/// either.
pub struct Reservation {
    packets: Arc<LargePackets>,
    /// Memory to reserve: the packet's size times the number of copies of its payload that the broker makes to store
    /// and forward it.
    bytes: u64,
    /// Key in [`State::waiting`], or `None` once the packet is admitted.
    ticket: Option<u64>,
}

/// Reason why a large packet gets no memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemoryRefusal {
    /// The packet can never be accepted: with the copies of its payload, it would take even an idle broker above 85 %
    /// of `limits.memory`, the level at which new persistent sessions are refused.
    TooLarge { max_packet_bytes: u64 },
    /// The packet has waited too long, because sessions, queues and other data leave too little of `limits.memory`
    /// free.
    InUse,
}

/// Result of a measurement of the process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemoryMeasurement {
    pub limit_bytes: u64,
    pub used_bytes: u64,
    /// Number of copies of a message's payload that can be in memory at the same time, as computed by
    /// [`payload_copies_in_memory`].
    pub copies: u64,
    pub is_store_busy: bool,
}

/// Memory that is reserved for large packets. Each packet counts with its size times the number of copies of its
/// payload that the broker makes to store and forward it.
#[derive(Default)]
struct State {
    /// `None` if memory isn't limited or can't be measured.
    last: Option<MemoryMeasurement>,
    lowest_used_bytes: Option<u64>,
    /// Size of the admitted packets that are being received.
    open_bytes: u64,
    /// Size of the packets that were completed since the last measurement.
    completed_bytes: u64,
    /// Memory that stays reserved for packets that were completed before the last memory measurement, because the store
    /// may still have to copy their payloads into its write buffers.
    settling_bytes: u64,
    /// Packets that wait for memory, by ticket (a number that grows in the order of arrival). At most one entry for
    /// each connection.
    waiting: BTreeMap<u64, Waiter>,
    last_ticket: u64,
    /// Number of memory measurements (10 per second) that must pass before another waiting packet may be refused.
    refusal_pause: u32,
    /// Time at which the last accepted message was admitted.
    accepted_admitted_at: Monotonic,
    /// Memory use above which that message is presumably still in memory, if it was admitted without room.
    overdrawn_above_bytes: Option<u64>,
}

struct Waiter {
    bytes: u64,
    /// Start and latest end of the wait if the message is already accepted, and `None` if it can be refused.
    accepted_wait: Option<Range<Monotonic>>,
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
        let copies = state.copies(has_qos_2);
        if let Some(last) = state.last {
            // The memory use of an idle broker is estimated as the lowest use measured so far, capped at half of
            // `limits.memory`. The cap is needed because the broker may never have been idle, and a reload may have
            // lowered the limit.
            let lowest = state.lowest_used_bytes.unwrap_or(u64::MAX);
            let idle_bytes = lowest.min(last.limit_bytes / 2);
            let free_bytes = MemoryPressure::high_pressure_bytes(last.limit_bytes) - idle_bytes;
            let max_packet_bytes = free_bytes / copies;
            if packet_bytes > max_packet_bytes {
                return Err(MemoryRefusal::TooLarge { max_packet_bytes });
            }
        }
        Ok(self.enqueue(&mut state, packet_bytes * copies, None))
    }

    /// Like [`LargePackets::reserve`], for a message that is already accepted. It is never refused, because its
    /// source would offer it again forever. Continue with [`Reservation::poll_accepted`].
    pub fn reserve_accepted(
        self: &Arc<Self>,
        packet_bytes: u64,
        has_qos_2: bool,
        now: Monotonic,
    ) -> Reservation {
        let mut state = self.0.lock();
        let bytes = packet_bytes * state.copies(has_qos_2);
        self.enqueue(&mut state, bytes, Some(now..now + MAX_ACCEPTED_WAIT))
    }

    /// Like [`LargePackets::reserve_accepted`], for messages that are loaded from the disk.
    pub fn reserve_stored(self: &Arc<Self>, message_bytes: u64, now: Monotonic) -> Reservation {
        let mut state = self.0.lock();
        let bytes = message_bytes * state.copies(false);
        self.enqueue(&mut state, bytes, Some(now..now + MAX_STORED_WAIT))
    }

    /// Returns an admitted reservation for a message from the disk if there is room now, and no waiting packet could use it.
    pub fn try_reserve_stored(self: &Arc<Self>, message_bytes: u64) -> Option<Reservation> {
        let mut state = self.0.lock();
        let bytes = message_bytes * state.copies(false);
        let fits = state.last.is_none_or(|last| last.has_room_for(bytes));
        if !fits || !state.has_room(bytes) || state.ticket_of_next_packet_to_admit().is_some() {
            return None;
        }
        state.open_bytes += bytes;
        Some(Reservation {
            packets: self.clone(),
            bytes,
            ticket: None,
        })
    }

    /// Counts memory that the caller is about to allocate, until a measurement includes it. Returns `false` if it would
    /// take the process to high memory pressure, or if a waiting packet could use it.
    pub fn try_charge(&self, bytes: u64) -> bool {
        let mut state = self.0.lock();
        let Some(last) = state.last else {
            return true;
        };
        let is_free = state.stays_below_high_pressure(last, bytes)
            && state.ticket_of_next_packet_to_admit().is_none();
        if is_free {
            state.completed_bytes += bytes;
        }
        is_free
    }

    /// Returns the memory that is left below high memory pressure, or `u64::MAX` without a [limit](Self::limit_bytes).
    pub fn free_bytes(&self) -> u64 {
        let state = self.0.lock();
        state.last.map_or(u64::MAX, |last| {
            let used = last.used_bytes + state.reserved_bytes();
            MemoryPressure::high_pressure_bytes(last.limit_bytes).saturating_sub(used)
        })
    }

    /// Returns `limits.memory`, or `None` if memory isn't limited or can't be measured.
    pub fn limit_bytes(&self) -> Option<u64> {
        self.0.lock().last.map(|last| last.limit_bytes)
    }

    fn enqueue(
        self: &Arc<Self>,
        state: &mut State,
        bytes: u64,
        accepted_wait: Option<Range<Monotonic>>,
    ) -> Reservation {
        let waiter = Waiter {
            bytes,
            accepted_wait,
            idle_measurements: 0,
            waker: Waker::noop().clone(),
        };
        state.last_ticket += 1;
        let ticket = state.last_ticket;
        state.waiting.insert(ticket, waiter);
        Reservation {
            packets: self.clone(),
            bytes,
            ticket: Some(ticket),
        }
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

    pub(crate) fn record_memory_measurement(&self, measurement: MemoryMeasurement) {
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

    /// Returns whether the packet is the oldest waiting one that fits. Later packets wait until it is polled.
    pub fn is_next(&self) -> bool {
        let next = self.packets.0.lock().ticket_of_next_packet_to_admit();
        next.is_some() && next == self.ticket
    }

    /// Reserves the memory for the packet if it is the packet's turn and enough memory is free. Otherwise, `waker` is
    /// woken when that may have changed.
    ///
    /// # Errors
    /// The packet still doesn't fit into `limits.memory` after about ten seconds in which neither another large packet
    /// nor the store was about to free memory.
    pub fn poll(&mut self, waker: &Waker) -> Result<(), MemoryRefusal> {
        let Some(ticket) = self.ticket else {
            return Ok(());
        };
        let state = &mut *self.packets.0.lock();
        let next = state.ticket_of_next_packet_to_admit();
        if next == Some(ticket) && state.has_room(self.bytes) {
            self.ticket = None;
            state.admit(ticket, self.bytes);
        } else if let Some(waiter) = state.waiting.get_mut(&ticket) {
            let is_overdue = waiter.idle_measurements >= MAX_MEMORY_MEASUREMENTS_BEFORE_REFUSAL;
            let is_limited = state.last.is_some();
            if is_overdue && is_limited && next != Some(ticket) && state.refusal_pause == 0 {
                state.refusal_pause = MEMORY_MEASUREMENTS_BETWEEN_REFUSALS;
                return Err(MemoryRefusal::InUse);
            }
            waiter.waker.clone_from(waker);
        }
        Ok(())
    }

    /// Like [`Reservation::poll`], after [`LargePackets::reserve_accepted`]. Also admits the packet if it has waited too
    /// long. Call it at least once per second, because no measurement wakes `waker` during a reload or shutdown.
    pub fn poll_accepted(&mut self, waker: &Waker, now: Monotonic) {
        let Some(ticket) = self.ticket else {
            return;
        };
        let state = &mut *self.packets.0.lock();
        let is_next = state.ticket_of_next_packet_to_admit() == Some(ticket);
        let has_room = is_next && state.has_room(self.bytes);
        let is_overdue = !has_room && state.is_overdue(ticket, now);
        if is_overdue {
            tracing::warn!(
                reserved_bytes = self.bytes,
                "large messages are delayed, because limits.memory has no room for them; admitting one anyway"
            );
        }
        if has_room || is_overdue || state.may_overdraw(ticket, now) {
            self.ticket = None;
            state.accepted_admitted_at = now;
            let overdrawn = state.last.filter(|_| !has_room);
            // Half of one copy leaves a margin for the noise of measurements.
            state.overdrawn_above_bytes =
                overdrawn.map(|last| last.used_bytes + self.bytes / last.copies / 2);
            state.admit(ticket, self.bytes);
        } else if let Some(waiter) = state.waiting.get_mut(&ticket) {
            waiter.waker.clone_from(waker);
        }
    }

    /// Calls [`Reservation::poll_accepted`] until the message is admitted.
    pub async fn wait_accepted(&mut self, now: impl Fn() -> Monotonic) {
        while !self.is_admitted() {
            let admitted = poll_fn(|context| {
                self.poll_accepted(context.waker(), now());
                if self.is_admitted() {
                    Poll::Ready(())
                } else {
                    Poll::Pending
                }
            });
            let _ = timeout(WAIT_CHECK_INTERVAL, admitted).await;
        }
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
pub(crate) fn payload_copies_in_memory(is_durable: bool, is_clustered: bool) -> u64 {
    1 + 2 * u64::from(is_durable) + u64::from(is_clustered)
}

impl MemoryMeasurement {
    fn has_room_for(&self, bytes: u64) -> bool {
        self.used_bytes + bytes <= self.limit_bytes
    }
}

impl State {
    fn copies(&self, has_qos_2: bool) -> u64 {
        self.last.map_or(1, |last| last.copies) + u64::from(has_qos_2)
    }

    fn admit(&mut self, ticket: u64, bytes: u64) {
        self.waiting.remove(&ticket);
        self.open_bytes += bytes;
        self.wake_all();
    }

    /// Returns whether the wait of an accepted message has reached its latest end.
    fn is_overdue(&self, ticket: u64, now: Monotonic) -> bool {
        let waiter = self.waiting.get(&ticket);
        let wait = waiter.and_then(|waiter| waiter.accepted_wait.as_ref());
        wait.is_some_and(|wait| now >= wait.end)
    }

    /// Returns whether an accepted message has waited for one [`OVERDRAFT_INTERVAL`], plus one for each accepted message
    /// before it. The admission of any accepted message restarts the wait.
    fn may_overdraw(&self, ticket: u64, now: Monotonic) -> bool {
        // Overdrafts would otherwise add up while slow clients keep their messages in memory.
        let overdraft = self.last.zip(self.overdrawn_above_bytes);
        if overdraft.is_some_and(|(last, bytes)| last.used_bytes > bytes) {
            return false;
        }
        let interval = if self.last.is_some_and(|last| last.is_store_busy) {
            OVERDRAFT_INTERVAL_FOR_BUSY_STORE
        } else {
            OVERDRAFT_INTERVAL
        };
        let waiters = self.waiting.range(..=ticket);
        let starts = waiters.filter_map(|(_, waiter)| Some(waiter.accepted_wait.as_ref()?.start));
        let position = starts.clone().count() as u32;
        let start = starts.fold(self.accepted_admitted_at, Monotonic::max);
        now >= start + interval * position
    }

    /// Returns the ticket (key in `waiting`) of the oldest waiting packet that fits into `limits.memory`, ignoring the
    /// reservations of other packets.
    fn ticket_of_next_packet_to_admit(&self) -> Option<u64> {
        let fits = |waiter: &Waiter| self.last.is_none_or(|last| last.has_room_for(waiter.bytes));
        let mut waiting = self.waiting.iter();
        waiting.find_map(|(ticket, waiter)| fits(waiter).then_some(*ticket))
    }

    /// Returns whether `bytes` can be reserved in addition to the memory that other large packets have reserved. The
    /// caller has checked that `bytes` alone fit into `limits.memory`.
    fn has_room(&self, bytes: u64) -> bool {
        // If other packets hold reservations, this packet waits for them instead of taking the process to high memory
        // pressure, at which new persistent sessions are refused.
        let fits = |last| self.stays_below_high_pressure(last, bytes);
        self.reserved_bytes() == 0 || self.last.is_none_or(fits)
    }

    fn stays_below_high_pressure(&self, last: MemoryMeasurement, bytes: u64) -> bool {
        last.used_bytes + self.reserved_bytes() + bytes
            <= MemoryPressure::high_pressure_bytes(last.limit_bytes)
    }

    fn reserved_bytes(&self) -> u64 {
        self.open_bytes + self.completed_bytes + self.settling_bytes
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
        packets.record_memory_measurement(MemoryMeasurement {
            limit_bytes: 1000,
            used_bytes,
            copies: 3,
            is_store_busy,
        });
    }

    #[test]
    fn a_charge_counts_until_a_measurement_includes_it() {
        let packets = with_use(500);
        assert!(packets.try_charge(300));
        assert_eq!(packets.free_bytes(), 50);
        assert!(!packets.try_charge(51));
        measure(&packets, 600, false);
        measure(&packets, 600, false);
        assert!(packets.try_charge(250));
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

    fn is_admitted_at(accepted: &mut Reservation, ms: u64) -> bool {
        accepted.poll_accepted(Waker::noop(), Monotonic(ms));
        accepted.is_admitted()
    }

    #[test]
    fn accepted_messages_share_the_memory_with_the_packets_of_clients() {
        let packets = with_use(100);
        let mut accepted = packets.reserve_accepted(200, false, Monotonic(0));
        let mut of_client = packets.reserve(200, false).unwrap();
        assert!(is_admitted_at(&mut accepted, 0));
        assert!(!is_admitted(&mut of_client));
        drop(accepted);
        measure(&packets, 100, false);
        measure(&packets, 100, false);
        assert!(is_admitted(&mut of_client));
        // A slow client doesn't hold up other nodes for long.
        let mut accepted = packets.reserve_accepted(200, false, Monotonic(500));
        assert!(!is_admitted_at(&mut accepted, 1499));
        assert!(is_admitted_at(&mut accepted, 1500));
    }

    #[test]
    fn accepted_messages_that_never_fit_are_admitted_one_by_one() {
        for (is_store_busy, interval) in [(false, 1000), (true, 4000)] {
            let packets = Arc::<LargePackets>::default();
            measure(&packets, 1200, is_store_busy);
            let [mut first, mut second] =
                [5000, 1].map(|bytes| packets.reserve_accepted(bytes, false, Monotonic(0)));
            assert!(!is_admitted_at(&mut first, interval - 1));
            assert!(!is_admitted_at(&mut second, interval));
            assert!(is_admitted_at(&mut first, interval));
            assert!(!is_admitted_at(&mut second, 2 * interval - 1));
            assert!(is_admitted_at(&mut second, 2 * interval));
        }
    }

    #[test]
    fn smaller_accepted_messages_do_not_hold_up_a_large_one_forever() {
        let packets = with_use(500);
        let mut large = packets.reserve_accepted(200, false, Monotonic(0));
        for ms in (0..8000).step_by(500) {
            let mut small = packets.reserve_accepted(1, false, Monotonic(ms));
            assert!(is_admitted_at(&mut small, ms));
            assert!(!is_admitted_at(&mut large, ms));
        }
        assert!(is_admitted_at(&mut large, 8000));
    }

    #[test]
    fn an_overdraft_waits_until_the_previous_one_has_left_the_memory() {
        let packets = with_use(900);
        let reserve = |ms| packets.reserve_stored(100, Monotonic(ms));
        assert!(is_admitted_at(&mut reserve(0), 1000));
        measure(&packets, 1000, false);
        let mut second = reserve(1000);
        assert!(!is_admitted_at(&mut second, 20_000));
        measure(&packets, 910, false);
        assert!(is_admitted_at(&mut second, 20_000));
        // A client that never takes its message doesn't hold up the others forever.
        measure(&packets, 1010, false);
        let mut third = reserve(20_000);
        assert!(!is_admitted_at(&mut third, 49_999));
        assert!(is_admitted_at(&mut third, 50_000));
    }

    #[test]
    fn a_stored_message_with_room_overtakes_only_those_that_do_not_fit() {
        let packets = with_use(500);
        let _too_large = packets.reserve_stored(200, Monotonic(0));
        assert!(packets.try_reserve_stored(200).is_none());
        let admitted = packets.try_reserve_stored(100);
        assert!(admitted.as_ref().is_some_and(Reservation::is_admitted));
        assert!(packets.try_reserve_stored(100).is_none());
        assert!(packets.try_reserve_stored(1).is_some());
        let _of_client = packets.reserve(100, false).unwrap();
        assert!(packets.try_reserve_stored(1).is_none());
    }

    #[test]
    fn a_lower_limit_applies_at_once() {
        let packets = with_use(400);
        packets.record_memory_measurement(MemoryMeasurement {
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
        for _ in 0..MAX_MEMORY_MEASUREMENTS_BEFORE_REFUSAL {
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
        for _ in 0..2 * MAX_MEMORY_MEASUREMENTS_BEFORE_REFUSAL {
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
        for _ in 0..MAX_MEMORY_MEASUREMENTS_BEFORE_REFUSAL {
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
