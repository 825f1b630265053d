//! Tracks each sent message, its deliveries and its acknowledgement.

use crate::error::Error;
use crate::topology::Topology;
use dunlin_codec::{PacketId, Qos};
use std::collections::VecDeque;

/// Maximum number of messages that a publisher has sent since its oldest unfinished one. Ensures that the packet IDs of
/// unfinished messages are unique.
const MAX_UNFINISHED: usize = 65_534;

/// Number of packet IDs. Each publisher uses them in a cycle.
const PACKET_ID_COUNT: u32 = 65_535;

/// Record of all messages in a benchmark run.
#[derive(Debug)]
pub struct Ledger {
    topology: Topology,
    qos: Qos,
    publishers: Vec<Window>,
    /// Next expected sequence number of each flow, which is the messages from one publisher to one subscriber.
    expected: Vec<u32>,
    totals: Totals,
    unfinished: u64,
}

/// Message counts since the start of the benchmark run.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Totals {
    /// Number of sent messages.
    pub sent: u64,
    /// Number of deliveries without duplicates.
    pub delivered: u64,
    /// Number of missing deliveries. A delivery counts as missing if a later message from the same publisher has
    /// reached the subscriber, or after a time without any delivery.
    pub lost: u64,
    /// Number of duplicate deliveries, including those that arrived after they were counted as missing.
    pub repeated: u64,
    /// Number of QoS 1 and 2 messages that the broker has acknowledged.
    pub acknowledged: u64,
}

/// Messages of a publisher, starting with the oldest unfinished one.
#[derive(Debug, Default)]
struct Window {
    first: u32,
    unfinished_messages: VecDeque<Message>,
}

/// Result of recording an acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Acknowledged {
    /// Scheduled time of the message, as passed to [`Ledger::send`].
    pub intended_ns: u64,
    /// Whether the message is acknowledged and delivered to all receivers.
    pub is_finished: bool,
}

#[derive(Debug, Clone, Copy)]
struct Message {
    intended_ns: u64,
    /// Number of deliveries of the message that have not arrived.
    outstanding: u32,
    acknowledged: bool,
}

impl Message {
    fn finished(&self) -> bool {
        self.outstanding == 0 && self.acknowledged
    }
}

impl Ledger {
    /// Creates an empty ledger.
    pub fn new(topology: Topology, qos: Qos) -> Ledger {
        Ledger {
            topology,
            qos,
            publishers: (0..topology.publishers())
                .map(|_| Window::default())
                .collect(),
            expected: vec![0; topology.flows()],
            totals: Totals::default(),
            unfinished: 0,
        }
    }

    /// Returns the message counts since the start of the benchmark run.
    pub fn totals(&self) -> Totals {
        self.totals
    }

    /// Returns the number of messages that are not yet delivered to all receivers or not yet acknowledged.
    pub fn unfinished(&self) -> u64 {
        self.unfinished
    }

    /// Records a message of `publisher` that is scheduled for `intended_ns`. Returns its sequence number and packet ID,
    /// or an error if the broker has too many unfinished messages of this publisher.
    pub fn send(
        &mut self,
        publisher: u32,
        intended_ns: u64,
    ) -> Result<(u32, Option<PacketId>), Error> {
        let window = &mut self.publishers[publisher as usize];
        if window.unfinished_messages.len() >= MAX_UNFINISHED {
            let message = format!("is {MAX_UNFINISHED} messages behind publisher {publisher}");
            return Err(Error::Broker(message));
        }
        let acknowledged = self.qos == Qos::AtMostOnce;
        let sequence = window.first + window.unfinished_messages.len() as u32;
        window.unfinished_messages.push_back(Message {
            intended_ns,
            outstanding: self.topology.deliveries_per_message(),
            acknowledged,
        });
        self.totals.sent += 1;
        self.unfinished += 1;
        let packet_id = (sequence % PACKET_ID_COUNT + 1) as u16;
        let packet_id = PacketId::new(packet_id).filter(|_| !acknowledged);
        Ok((sequence, packet_id))
    }

    /// Records the last acknowledgement (PUBACK or PUBCOMP) of a message from `publisher`. Returns an error if no
    /// message with this packet ID is waiting for it.
    pub fn acknowledge(
        &mut self,
        publisher: u32,
        packet_id: PacketId,
    ) -> Result<Acknowledged, Error> {
        let window = &mut self.publishers[publisher as usize];
        let first_id = window.first % PACKET_ID_COUNT;
        let offset =
            (u32::from(packet_id.get()) - 1 + PACKET_ID_COUNT - first_id) % PACKET_ID_COUNT;
        let message = window.unfinished_messages.get_mut(offset as usize);
        let Some(message) = message.filter(|message| !message.acknowledged) else {
            let message = format!("acknowledged packet ID {packet_id}, which is not in use");
            return Err(Error::Broker(message));
        };
        message.acknowledged = true;
        self.totals.acknowledged += 1;
        let acknowledged = Acknowledged {
            intended_ns: message.intended_ns,
            is_finished: message.finished(),
        };
        self.unfinished -= u64::from(acknowledged.is_finished);
        window.remove_finished();
        Ok(acknowledged)
    }

    /// Records a delivery and returns the number of messages that are finished by it. Returns an error if the message
    /// was never sent or went to the wrong subscriber.
    pub fn deliver(
        &mut self,
        publisher: u32,
        subscriber: u32,
        sequence: u32,
    ) -> Result<u32, Error> {
        let flow = self
            .topology
            .publisher_subscriber_pair_index(publisher, subscriber)?;
        let window = &mut self.publishers[publisher as usize];
        if sequence >= window.first + window.unfinished_messages.len() as u32 {
            return Err(Error::Broker(
                "delivered a message before it was sent".into(),
            ));
        }
        let mut finished = 0;
        if let Some(flow) = flow {
            let expected = &mut self.expected[flow];
            for skipped in *expected..sequence {
                self.totals.lost += 1;
                finished += u32::from(window.record_delivery(skipped) == Some(true));
            }
            if sequence < *expected {
                self.totals.repeated += 1;
                return Ok(0);
            }
            *expected = sequence + 1;
        }
        match window.record_delivery(sequence) {
            None => self.totals.repeated += 1,
            Some(last) => {
                self.totals.delivered += 1;
                finished += u32::from(last);
            }
        }
        self.unfinished -= u64::from(finished);
        window.remove_finished();
        Ok(finished)
    }

    /// Counts all outstanding deliveries as missing.
    pub fn count_outstanding_messages_as_lost(&mut self) {
        for (publisher, window) in self.publishers.iter_mut().enumerate() {
            window.first += window.unfinished_messages.len() as u32;
            for message in window.unfinished_messages.drain(..) {
                self.totals.lost += u64::from(message.outstanding);
            }
            for subscriber in 0..self.topology.subscribers() {
                if let Ok(Some(flow)) = self
                    .topology
                    .publisher_subscriber_pair_index(publisher as u32, subscriber)
                {
                    self.expected[flow] = window.first;
                }
            }
        }
        self.unfinished = 0;
    }
}

impl Window {
    /// Records one delivery of the message with this sequence number. Returns `Some(true)` if the message is now
    /// finished, and `None` if no delivery was outstanding.
    fn record_delivery(&mut self, sequence: u32) -> Option<bool> {
        let index = sequence.checked_sub(self.first)?;
        let message = self.unfinished_messages.get_mut(index as usize)?;
        message.outstanding = message.outstanding.checked_sub(1)?;
        Some(message.finished())
    }

    fn remove_finished(&mut self) {
        while self
            .unfinished_messages
            .pop_front_if(|message| message.finished())
            .is_some()
        {
            self.first += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::Pattern;

    fn ledger(pattern: Pattern, publishers: u32, subscribers: u32, qos: Qos) -> Ledger {
        let topology = Topology::new(pattern, publishers, subscribers).expect("within bounds");
        Ledger::new(topology, qos)
    }

    #[test]
    fn message_finishes_when_delivered_and_acknowledged() -> Result<(), Error> {
        let mut ledger = ledger(Pattern::Fan, 1, 2, Qos::AtLeastOnce);
        let (sequence, Some(packet_id)) = ledger.send(0, 7)? else {
            panic!("QoS 1 has a packet id");
        };
        assert_eq!(ledger.deliver(0, 0, sequence)?, 0);
        let acknowledged = ledger.acknowledge(0, packet_id)?;
        assert_eq!(
            (acknowledged.intended_ns, acknowledged.is_finished),
            (7, false)
        );
        assert_eq!(ledger.unfinished(), 1);
        assert_eq!(ledger.deliver(0, 1, sequence)?, 1);
        assert_eq!(ledger.unfinished(), 0);
        assert!(
            ledger.acknowledge(0, packet_id).is_err(),
            "duplicate acknowledgement"
        );
        Ok(())
    }

    #[test]
    fn packet_ids_wrap_around() -> Result<(), Error> {
        let mut ledger = ledger(Pattern::Pairs, 1, 1, Qos::AtLeastOnce);
        for count in 0..140_000_u32 {
            let (sequence, packet_id) = ledger.send(0, 7)?;
            assert_eq!(sequence, count);
            assert_eq!(ledger.deliver(0, 0, sequence)?, 0);
            assert!(
                ledger
                    .acknowledge(0, packet_id.expect("QoS 1"))?
                    .is_finished
            );
        }
        assert_eq!(ledger.totals().acknowledged, 140_000);
        Ok(())
    }

    #[test]
    fn publisher_cannot_reuse_unfinished_packet_ids() -> Result<(), Error> {
        let mut ledger = ledger(Pattern::Pairs, 1, 1, Qos::AtLeastOnce);
        for _ in 0..MAX_UNFINISHED {
            ledger.send(0, 7)?;
        }
        assert!(matches!(ledger.send(0, 7), Err(Error::Broker(_))));
        Ok(())
    }

    #[test]
    fn gap_counts_as_lost_and_late_message_as_duplicate() -> Result<(), Error> {
        let mut ledger = ledger(Pattern::Pairs, 1, 1, Qos::AtMostOnce);
        for _ in 0..3 {
            ledger.send(0, 7)?;
        }
        assert_eq!(ledger.deliver(0, 0, 2)?, 3, "two messages were skipped");
        assert_eq!(ledger.deliver(0, 0, 1)?, 0);
        let Totals {
            delivered,
            lost,
            repeated,
            ..
        } = ledger.totals();
        assert_eq!((delivered, lost, repeated), (1, 2, 1));
        assert!(ledger.deliver(0, 0, 3).is_err(), "not sent yet");
        Ok(())
    }

    #[test]
    fn shared_message_reaches_one_member_in_any_order() -> Result<(), Error> {
        let mut ledger = ledger(Pattern::Shared, 1, 2, Qos::AtMostOnce);
        for _ in 0..3 {
            ledger.send(0, 7)?;
        }
        assert_eq!(ledger.deliver(0, 0, 1)?, 1);
        assert_eq!(ledger.deliver(0, 1, 0)?, 1);
        assert_eq!(
            ledger.deliver(0, 1, 1)?,
            0,
            "both members received the message"
        );
        assert_eq!(ledger.totals().repeated, 1);
        assert_eq!(ledger.unfinished(), 1);
        Ok(())
    }

    #[test]
    fn giving_up_counts_outstanding_messages() -> Result<(), Error> {
        let mut ledger = ledger(Pattern::Fan, 2, 3, Qos::AtMostOnce);
        ledger.send(0, 7)?;
        ledger.send(0, 7)?;
        ledger.deliver(0, 1, 0)?;
        assert_eq!(ledger.unfinished(), 2);
        ledger.count_outstanding_messages_as_lost();
        assert_eq!((ledger.totals().lost, ledger.unfinished()), (5, 0));
        assert_eq!(ledger.deliver(0, 0, 1)?, 0);
        assert_eq!(
            ledger.totals().repeated,
            1,
            "a late message counts as a duplicate"
        );
        let (sequence, _) = ledger.send(0, 7)?;
        assert_eq!(sequence, 2);
        assert_eq!(ledger.deliver(0, 2, 2)?, 0);
        assert_eq!(ledger.totals().lost, 5);
        Ok(())
    }
}
