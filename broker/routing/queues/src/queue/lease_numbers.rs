//! Numbers of leases, from which connections derive packet IDs.
//!
//! Some libraries send the PUBACK for a message of a lost connection on their next connection. That connection can have
//! another session, client ID and node, so only the queue can prevent the packet ID from being reused for another message.
//!
//! A PUBACK from before a restart of the host matches a given message with a chance of 1 in 65,535.

use std::collections::{BTreeSet, VecDeque};

use dunlin_codec::PacketId;
use dunlin_router::Partition;

use crate::link::packet_id_of_delivery;

/// Maximum number of packet IDs that are withheld from new deliveries, because a late PUBACK from a lost connection may
/// still use them. This is a quarter of all IDs. Beyond this limit, the ID that was withheld longest becomes available
/// again.
const MAX_RESERVED_PACKET_IDS: usize = 1 << 14;

/// Number of packet IDs that are skipped when a consumer joins. It equals the default of `limits.inflight_messages`,
/// which bounds how many packet IDs a connection can have in use.
const PACKET_IDS_SKIPPED_PER_NEW_CONSUMER: u64 = 1024;

/// Source of increasing numbers above 0.
pub(super) struct LeaseNumbers {
    last: u64,
    /// Index and number of the queue's partitions. Each uses its own packet IDs, because it can only reserve these.
    partition: u16,
    partitions: u16,
    reserved: BTreeSet<PacketId>,
    /// Elements of `reserved`, oldest first.
    reservations: VecDeque<PacketId>,
}

impl LeaseNumbers {
    pub fn starting_after(last: u16) -> Self {
        LeaseNumbers {
            last: last.into(),
            partition: 0,
            partitions: 1,
            reserved: BTreeSet::new(),
            reservations: VecDeque::new(),
        }
    }

    pub fn restrict_to(&mut self, partition: &Partition) {
        self.partition = partition.index();
        self.partitions = partition.partitioning().count();
    }

    /// Returns a new number whose packet ID isn't reserved.
    pub fn assign(&mut self) -> u64 {
        loop {
            self.last += 1;
            let packet_id = packet_id_of_delivery(self.last);
            let owner = packet_id.get() % self.partitions;
            if owner != self.partition {
                // Skip the IDs of other partitions, but not beyond the highest ID, after which the pattern restarts.
                let distance = (self.partition + self.partitions - owner) % self.partitions;
                let skipped = (distance - 1).min(u16::MAX - packet_id.get());
                self.last += u64::from(skipped);
            } else if !self.reserved.contains(&packet_id) {
                return self.last;
            }
        }
    }

    /// Skips a block of delivery numbers, and thereby the packet IDs that are derived from them. A connection that
    /// finds the packet ID of a delivery already in use sends the message with the next free ID. Without the skip, the
    /// queue could assign that ID to another message.
    pub fn skip_packet_ids_possibly_in_use(&mut self) {
        self.last += PACKET_IDS_SKIPPED_PER_NEW_CONSUMER;
    }

    /// Reserves the packet ID of a lease that was unanswered at the end of its connection.
    pub fn prevent_packet_id_reuse(&mut self, number: u64) {
        let packet_id = packet_id_of_delivery(number);
        if self.reserved.insert(packet_id) {
            self.reservations.push_back(packet_id);
        }
        if self.reservations.len() > MAX_RESERVED_PACKET_IDS / usize::from(self.partitions)
            && let Some(oldest) = self.reservations.pop_front()
        {
            self.reserved.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use dunlin_router::Partitioning;

    use super::*;

    #[test]
    fn a_partition_uses_all_of_its_packet_ids_and_no_others() {
        for count in [2, 3, 18, 64] {
            let partitioning = Partitioning::new(count, None).unwrap();
            for partition in partitioning.partitions().flatten() {
                let mut numbers = LeaseNumbers::starting_after(65_000);
                numbers.restrict_to(&partition);
                let is_own = |number: &u64| {
                    packet_id_of_delivery(*number).get() % count == partition.index()
                };
                for expected in (65_001..66_000).filter(is_own) {
                    assert_eq!(numbers.assign(), expected);
                }
            }
        }
    }

    #[test]
    fn a_reserved_packet_id_is_skipped_when_the_ids_wrap_around() {
        let mut numbers = LeaseNumbers::starting_after(7);
        let lost = numbers.assign();
        numbers.prevent_packet_id_reuse(lost);
        for _ in 0..140_000 {
            assert_ne!(
                packet_id_of_delivery(numbers.assign()),
                packet_id_of_delivery(lost)
            );
        }
    }

    #[test]
    fn reservations_never_use_up_the_packet_ids() {
        let mut numbers = LeaseNumbers::starting_after(0);
        for _ in 0..70_000 {
            let number = numbers.assign();
            numbers.prevent_packet_id_reuse(number);
        }
        assert_eq!(numbers.reserved.len(), MAX_RESERVED_PACKET_IDS);
    }
}
