//! Output queued until the state it acknowledges is durable.

use std::collections::VecDeque;
use std::task::Waker;

use dunlin_codec::{Decoded, Packet, PacketType, Version, decode, packet_length};
use dunlin_metrics::WorkerCounters;
use dunlin_router::ports::{Barrier, Commit, Durability};
use dunlin_router::{PreviousConnection, Router};

use crate::worker::commit_waiters::CommitWaiters;
use crate::worker::release_conditions::OutputSendConditions;

/// Consecutive packets of the pending output that have the same conditions.
#[derive(Debug)]
struct Part {
    conditions: OutputSendConditions,
    /// Whether the part consists of PUBACK and PUBREC only.
    only_acks: bool,
    /// End offset of this group of withheld packets, counted over all bytes that were ever queued, including those that
    /// have already left the queue.
    end: u64,
}

impl Part {
    /// Returns whether the packets must still wait. If so, `waker` is woken when the next commit or confirmation
    /// arrives. The listener's `durability` setting applies only to acknowledgements of publishers. All other packets
    /// need full durability.
    fn must_wait(
        &self,
        router: &Router,
        commits: &CommitWaiters,
        durability: Durability,
        waker: &Waker,
        registered: &mut (Commit, Durability),
    ) -> bool {
        let conditions = &self.conditions;
        let durability = if self.only_acks {
            durability
        } else {
            Durability::Full
        };
        let target = (conditions.commit, durability);
        if !router.is_committed(conditions.commit, durability)
            && (*registered == target || commits.wake_at(router, target, waker))
        {
            *registered = target;
            return true;
        }
        let (barrier, pending_acks) = (conditions.barrier, conditions.pending_acks.as_ref());
        barrier != Barrier::default() && router.wake_on_barrier(barrier, waker)
            || pending_acks.is_some_and(|pending_acks| pending_acks.wake_on_complete(waker))
    }

    /// Returns whether another part can be merged with this one because their conditions are met at the same time.
    fn can_merge(&self, other: &Part) -> bool {
        let key = |it: &Part| (it.conditions.commit, it.conditions.barrier, it.only_acks);
        let has_acks = |it: &Part| it.conditions.pending_acks.is_some();
        key(self) == key(other) && !has_acks(self) && !has_acks(other)
    }

    /// Returns whether the state that the packets in `bytes` acknowledge is committed with the required durability, and
    /// other nodes have confirmed it. A debug assertion calls this on packets that are about to be sent, to catch bugs
    /// in [`Part::must_wait`].
    fn is_confirmed(&self, bytes: &[u8], router: &Router, durability: Durability) -> bool {
        let conditions = &self.conditions;
        let mut rest = bytes;
        while let Some(length) = packet_length(rest) {
            let needed = if is_ack(rest[0]) {
                durability
            } else {
                Durability::Full
            };
            if !router.is_committed(conditions.commit, needed) {
                return false;
            }
            rest = &rest[length..];
        }
        let pending_acks = conditions.pending_acks.as_ref();
        rest.is_empty() && pending_acks.is_none_or(|pending_acks| pending_acks.is_complete())
    }
}

/// Output that waits until the store or other nodes have confirmed what it acknowledges, oldest first.
#[derive(Debug, Default)]
pub(crate) struct PendingOutput {
    parts: VecDeque<Part>,
    bytes: VecDeque<u8>,
    /// Total number of bytes that were confirmed and have left this buffer.
    released: u64,
    /// Hashes of the topics of all messages that wait or have waited here, as a bit set. New messages with these topics
    /// must wait, too.
    ordering_mask_of_topic_hashes: u64,
    /// Commit of the store for which the connection's waker is registered.
    registered: (Commit, Durability),
    /// State to restore if the connection ends now. Only set while the CONNACK of a relayed client waits.
    pub previous: Option<Box<PreviousConnection>>,
}

/// Number of output bytes waiting for confirmation above which a connection neither reads packets nor delivers
/// messages.
const MAX_PENDING_BYTES: usize = 256 * 1024;

impl PendingOutput {
    pub fn is_full(&self) -> bool {
        self.bytes.len() > MAX_PENDING_BYTES
    }

    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Queues packets from `out` that must wait until `conditions` are met, and leaves the other packets in `out`.
    /// Messages never overtake a SUBACK or an earlier message with the same topic.
    pub fn hold(&mut self, conditions: OutputSendConditions, version: Version, out: &mut Vec<u8>) {
        let mut part = Part {
            conditions,
            only_acks: true,
            end: 0,
        };
        let (mut kept_bytes, mut at, before) = (0, 0, self.bytes.len());
        while let Some(length) = packet_length(&out[at..]) {
            let next = at + length;
            let topic_bit = ordering_mask_of_topic_hashes(&out[at..next], version);
            let is_withheld = part.conditions.holds_messages && topic_bit != 0;
            let must_wait = self.has_connack()
                || topic_bit & self.ordering_mask_of_topic_hashes != 0
                || is_withheld;
            if !must_wait && may_overtake(out[at]) {
                out.copy_within(at..next, kept_bytes);
                kept_bytes += length;
            } else {
                self.ordering_mask_of_topic_hashes |= topic_bit;
                part.only_acks &= is_ack(out[at]);
                self.bytes.extend(&out[at..next]);
            }
            at = next;
        }
        debug_assert_eq!(at, out.len(), "output must consist of complete packets");
        out.truncate(kept_bytes);
        part.end = self.released + self.bytes.len() as u64;
        match self.parts.back_mut() {
            _ if self.bytes.len() == before => {}
            Some(last) if last.can_merge(&part) => {
                last.end = part.end;
                last.conditions.acked.merge(part.conditions.acked);
            }
            _ => self.parts.push_back(part),
        }
    }

    /// Moves all withheld packets that may now be sent to `out`. PUBACK and PUBREC wait until the store reaches the
    /// level in the parameter `durability`; all other packets wait for [`Durability::Full`]. Wakes `waker` when more
    /// output may be ready.
    pub fn release(
        &mut self,
        router: &Router,
        commits: &CommitWaiters,
        counters: &WorkerCounters,
        durability: Durability,
        waker: &Waker,
        out: &mut Vec<u8>,
    ) {
        debug_assert!(
            self.parts.iter().is_sorted_by_key(|part| part.end)
                && self.parts.back().map_or(self.released, |last| last.end)
                    == self.released + self.bytes.len() as u64,
            "pending output must keep its order"
        );
        while let Some(part) = self.parts.front() {
            if part.must_wait(router, commits, durability, waker, &mut self.registered) {
                return;
            }
            part.conditions.acked.record_latency(counters);
            let start = out.len();
            let length = (part.end - self.released) as usize;
            out.extend(self.bytes.drain(..length));
            self.released = part.end;
            debug_assert!(
                part.is_confirmed(&out[start..], router, durability),
                "a packet must not leave before the state that it acknowledges is durable"
            );
            self.parts.pop_front();
            self.previous = None;
        }
    }

    /// Returns whether CONNACK is waiting. No packet may overtake it [MQTT-3.2.0-1].
    pub fn has_connack(&self) -> bool {
        let first = self.bytes.front().copied();
        first.and_then(PacketType::from_first_byte) == Some(PacketType::Connack)
    }
}

/// Returns whether an outgoing packet with this first byte acknowledges a message.
fn is_ack(first_byte: u8) -> bool {
    let kind = PacketType::from_first_byte(first_byte);
    matches!(kind, Some(PacketType::Puback | PacketType::Pubrec))
}

/// Returns whether an outgoing packet with this first byte may overtake output that waits for confirmation.
fn may_overtake(first_byte: u8) -> bool {
    /// QoS bits in the first byte of PUBLISH.
    const QOS: u8 = 0b0110;
    match PacketType::from_first_byte(first_byte) {
        Some(PacketType::Pingresp) => true,
        Some(PacketType::Publish) => first_byte & QOS == 0,
        _ => false,
    }
}

/// Returns a 64-bit mask of the topics whose later messages must not be sent before the withheld `packet`. Each topic
/// is hashed to one bit, and a PUBLISH sets the bit of its own topic. A PUBLISH with a topic alias sets all bits,
/// because other packets may depend on the alias. SUBACK also sets all bits, because some clients can't handle messages
/// of a subscription before its SUBACK.
fn ordering_mask_of_topic_hashes(packet: &[u8], version: Version) -> u64 {
    match packet
        .first()
        .copied()
        .and_then(PacketType::from_first_byte)
    {
        Some(PacketType::Publish) => {}
        Some(PacketType::Suback) => return u64::MAX,
        _ => return 0,
    }
    let Ok(Decoded::Packet {
        packet: Packet::Publish(publish),
        ..
    }) = decode(packet, version, u32::MAX)
    else {
        return u64::MAX;
    };
    if publish.properties.topic_alias().is_some() {
        return u64::MAX;
    }
    let bytes = publish.topic.bytes();
    let hash = bytes.fold(0_u8, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte));
    1 << (hash % 64)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dunlin_metrics::Registry;
    use dunlin_router::Settings;
    use dunlin_router::ports::{NoStore, PendingAcks};
    use dunlin_time::Clock;

    use super::*;

    const PINGRESP: &[u8] = &[0xD0, 0];
    const PUBACK: &[u8] = &[0x40, 2, 0, 1];

    fn router() -> Arc<Router> {
        let registry = Arc::new(Registry::default());
        Router::new(
            Settings::default(),
            Clock::start(),
            Arc::new(NoStore),
            registry,
        )
    }

    fn hold(
        pending: &mut PendingOutput,
        conditions: OutputSendConditions,
        packets: &[&[u8]],
    ) -> Vec<u8> {
        let mut out = packets.concat();
        pending.hold(conditions, Version::Mqtt5, &mut out);
        out
    }

    fn release(pending: &mut PendingOutput, router: &Router, out: &mut Vec<u8>) {
        let counters = WorkerCounters::default();
        pending.release(
            router,
            &CommitWaiters::default(),
            &counters,
            Durability::Full,
            Waker::noop(),
            out,
        );
    }

    #[test]
    fn output_keeps_its_order_while_it_waits() {
        let (router, mut pending) = (router(), PendingOutput::default());
        let pending_acks = Arc::new(PendingAcks::default());
        pending_acks.expect_one_more_ack();
        let conditions = OutputSendConditions {
            pending_acks: Some(pending_acks.clone()),
            ..OutputSendConditions::default()
        };
        hold(&mut pending, conditions, &[PUBACK]);
        hold(
            &mut pending,
            OutputSendConditions::default(),
            &[&[0x40, 2, 0, 2]],
        );
        let mut out = Vec::new();
        release(&mut pending, &router, &mut out);
        assert!(out.is_empty());
        pending_acks.confirm(1);
        release(&mut pending, &router, &mut out);
        assert_eq!(out, [PUBACK, &[0x40, 2, 0, 2]].concat());
        assert!(pending.is_empty());
    }

    #[test]
    fn merged_output_keeps_the_arrival_time_of_the_oldest_message() {
        let mut pending = PendingOutput::default();
        // The first PUBACK refuses a message, which doesn't count for latency metrics.
        for arrived_us in [None, Some(7), Some(5)] {
            let mut conditions = OutputSendConditions::default();
            if let Some(arrived_us) = arrived_us {
                conditions.acked.add(arrived_us);
            }
            hold(&mut pending, conditions, &[PUBACK]);
        }
        assert_eq!(pending.parts.len(), 1);
        let acked = pending.parts[0].conditions.acked;
        assert_eq!((acked.count, acked.since_us), (2, 5));
    }

    #[test]
    fn pingresp_and_qos_0_overtake_waiting_output_but_not_connack() {
        let qos_0: &[u8] = &[0x30, 4, 0, 1, b't', 0];
        let mut pending = PendingOutput::default();
        let kept_bytes = hold(
            &mut pending,
            OutputSendConditions::default(),
            &[PUBACK, PINGRESP, qos_0],
        );
        assert_eq!(kept_bytes, [PINGRESP, qos_0].concat());
        let mut out = Vec::new();
        release(&mut pending, &router(), &mut out);
        assert_eq!(out, PUBACK);

        let connack: &[u8] = &[0x20, 3, 0, 0, 0];
        assert!(
            hold(
                &mut pending,
                OutputSendConditions::default(),
                &[connack, PINGRESP]
            )
            .is_empty()
        );
    }

    #[test]
    fn messages_do_not_overtake_suback_or_withheld_messages() {
        let qos_0: &[u8] = &[0x30, 4, 0, 1, b't', 0];
        let suback: &[u8] = &[0x90, 4, 0, 1, 0, 0];
        let mut pending = PendingOutput::default();
        let packets = [suback, PINGRESP, qos_0];
        assert_eq!(
            hold(&mut pending, OutputSendConditions::default(), &packets),
            PINGRESP
        );
        let withheld = OutputSendConditions {
            holds_messages: true,
            ..OutputSendConditions::default()
        };
        let packets = [PINGRESP, qos_0];
        assert_eq!(
            hold(&mut PendingOutput::default(), withheld, &packets),
            PINGRESP
        );
    }

    #[test]
    fn messages_do_not_overtake_earlier_ones_with_the_same_topic() {
        let qos_1: &[u8] = &[0x32, 6, 0, 1, b't', 0, 1, 0];
        let qos_0: &[u8] = &[0x30, 4, 0, 1, b't', 0];
        let other: &[u8] = &[0x30, 4, 0, 1, b'u', 0];
        let aliased: &[u8] = &[0x32, 9, 0, 1, b'v', 0, 2, 3, 0x23, 0, 1];
        let mut pending = PendingOutput::default();
        let packets = [qos_1, qos_0, other, aliased, other];
        assert_eq!(
            hold(&mut pending, OutputSendConditions::default(), &packets),
            other
        );
        let mut out = Vec::new();
        release(&mut pending, &router(), &mut out);
        assert_eq!(out, [qos_1, qos_0, aliased, other].concat());
    }
}
