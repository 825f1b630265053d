use std::collections::{BTreeSet, VecDeque};

use dunlin_codec::{AckKind, PacketId, ReasonCode, Version, encode_ack};

use crate::Failure;
use crate::packet_id_set::PacketIdSet;

/// Receiving half of QoS 1 and 2. Tracks packet IDs and sends acknowledgements in the order of the PUBLISH packets
/// [MQTT-4.6.0-2] [MQTT-4.6.0-3].
///
/// ```text
///  QoS 1   PUBLISH ─▶ open ──acknowledge──▶ PUBACK
///  QoS 2   PUBLISH ─▶ open ──acknowledge──▶ PUBREC ─▶ received ──PUBREL──▶ PUBCOMP
///                                  └─ PUBREC with an error frees the packet ID
/// ```
///
/// The number of unacknowledged PUBLISH packets is limited by Receive Maximum. Packet IDs from an earlier connection
/// don't count (section 4.9); there are at most 65,535 of them.
#[derive(Debug, Default)]
pub struct Inbound {
    /// Allocated with the first QoS 2 message.
    received: Option<Box<ReceivedIds>>,
    /// Acknowledgements that the application has postponed; allocated only while there are some.
    deferred: Option<Box<DeferredAcks>>,
}

/// QoS 2 packet IDs between PUBLISH and PUBREL.
#[derive(Debug, Default)]
struct ReceivedIds {
    ids: PacketIdSet,
    /// Subset of `ids` that is from an earlier connection.
    resumed: PacketIdSet,
    /// Whether the packet IDs were restored from a store, so that a crash may have interrupted the handling of their
    /// messages.
    is_recovered: bool,
}

#[derive(Debug, Default)]
struct DeferredAcks {
    pubacks: VecDeque<UnacknowledgedPublish>,
    pubrecs: VecDeque<UnacknowledgedPublish>,
    next_handle: u64,
}

#[derive(Debug)]
struct UnacknowledgedPublish {
    handle: DeferredAck,
    packet_id: PacketId,
    reason: Option<ReasonCode>,
}

/// Handle of a PUBLISH that will be acknowledged later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeferredAck(pub u64);

/// Acknowledgement that a PUBLISH needs. Send it with [`Inbound::acknowledge`], or postpone it with [`Inbound::defer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use = "without a call of `acknowledge` or `defer`, the PUBLISH is never acknowledged"]
pub struct Acknowledgement {
    pub(crate) kind: AckKind,
    pub(crate) packet_id: PacketId,
}

impl Acknowledgement {
    /// Returns the packet ID if the message has QoS 2. The ID stays in use until PUBREL.
    pub fn qos_2_packet_id(&self) -> Option<PacketId> {
        (self.kind == AckKind::Pubrec).then_some(self.packet_id)
    }
}

/// Result of receiving a QoS 1 or 2 PUBLISH.
#[derive(Debug, PartialEq, Eq)]
pub enum ReceivedPublish {
    /// A new message, with the acknowledgement that it needs.
    New(Acknowledgement),
    /// A retransmitted QoS 2 PUBLISH. It must not be delivered again [MQTT-4.3.3-10].
    Duplicate,
}

impl Inbound {
    /// Processes a QoS 1 or 2 PUBLISH. `maximum` is the Receive Maximum announced to the peer.
    ///
    /// # Errors
    /// Reason code 0x93 if the peer exceeds Receive Maximum [MQTT-3.3.4-7].
    pub fn publish(
        &mut self,
        kind: AckKind,
        packet_id: PacketId,
        maximum: u16,
        version: Version,
        out: &mut Vec<u8>,
    ) -> Result<ReceivedPublish, Failure> {
        if kind == AckKind::Pubrec && self.is_in_use(packet_id) {
            if !self.is_pubrec_deferred(packet_id) {
                encode_ack(kind, packet_id, ReasonCode::Success, version, out);
            }
            return Ok(ReceivedPublish::Duplicate);
        }
        if self.inflight_len() >= usize::from(maximum) {
            return Err(Failure::new(
                ReasonCode::ReceiveMaximumExceeded,
                "more unacknowledged PUBLISH packets than Receive Maximum [MQTT-3.3.4-7]",
            ));
        }
        if kind == AckKind::Pubrec {
            self.mark_in_use(packet_id);
        }
        Ok(ReceivedPublish::New(Acknowledgement { kind, packet_id }))
    }

    /// Returns whether a QoS 2 message with this packet ID has arrived, but not its PUBREL.
    #[inline]
    pub(crate) fn is_in_use(&self, packet_id: PacketId) -> bool {
        self.received
            .as_ref()
            .is_some_and(|received| received.ids.contains(packet_id))
    }

    /// Keeps the packet ID of a new QoS 2 message until its PUBREL.
    #[inline]
    pub(crate) fn mark_in_use(&mut self, packet_id: PacketId) {
        let is_new = self.received.get_or_insert_default().ids.insert(packet_id);
        debug_assert!(is_new, "a QoS 2 message must not be handled twice");
    }

    /// Acknowledges a received PUBLISH as soon as all earlier PUBLISH packets with the same QoS are acknowledged.
    #[inline]
    pub fn acknowledge(
        &mut self,
        acknowledgement: Acknowledgement,
        reason: ReasonCode,
        version: Version,
        out: &mut Vec<u8>,
    ) {
        if self.deferred.is_none() {
            return self.write(acknowledgement, reason, version, out);
        }
        let handle = self.defer(acknowledgement);
        self.acknowledge_deferred(handle, reason, version, out);
    }

    /// Postpones the acknowledgement of a PUBLISH until [`Inbound::acknowledge_deferred`].
    #[inline(never)]
    pub fn defer(&mut self, acknowledgement: Acknowledgement) -> DeferredAck {
        let deferred = self.deferred.get_or_insert_default();
        let handle = DeferredAck(deferred.next_handle);
        deferred.next_handle += 1;
        deferred
            .queue(acknowledgement.kind)
            .push_back(UnacknowledgedPublish {
                handle,
                packet_id: acknowledgement.packet_id,
                reason: None,
            });
        handle
    }

    /// Sends the postponed acknowledgement of a PUBLISH, and those of later PUBLISH packets that were waiting for it.
    /// If an earlier PUBLISH with the same QoS is still unacknowledged, they wait for that one. Ignores handles from an
    /// earlier connection.
    pub fn acknowledge_deferred(
        &mut self,
        handle: DeferredAck,
        reason: ReasonCode,
        version: Version,
        out: &mut Vec<u8>,
    ) {
        for kind in [AckKind::Puback, AckKind::Pubrec] {
            let Some(deferred) = &mut self.deferred else {
                return;
            };
            let queue = deferred.queue(kind);
            if let Ok(at) = queue.binary_search_by_key(&handle, |open| open.handle) {
                queue[at].reason = Some(reason);
            }
            while let Some(open) = self.pop_ready(kind) {
                let acknowledgement = Acknowledgement {
                    kind,
                    packet_id: open.0,
                };
                self.write(acknowledgement, open.1, version, out);
            }
        }
        if self
            .deferred
            .as_ref()
            .is_some_and(|deferred| deferred.len() == 0)
        {
            self.deferred = None;
        }
    }

    /// Sends the acknowledgements that are ready, without waiting for earlier ones, although MQTT forbids this order
    /// [MQTT-4.6.0-2].
    pub fn acknowledge_out_of_order(&mut self, version: Version, out: &mut Vec<u8>) {
        let Some(mut deferred) = self.deferred.take() else {
            return;
        };
        for kind in [AckKind::Puback, AckKind::Pubrec] {
            deferred.queue(kind).retain(|open| {
                if let Some(reason) = open.reason {
                    let packet_id = open.packet_id;
                    self.write(Acknowledgement { kind, packet_id }, reason, version, out);
                }
                open.reason.is_none()
            });
        }
        self.deferred = Some(deferred);
    }

    /// Processes PUBREL: frees the packet ID and sends PUBCOMP. PUBCOMP contains reason code 0x92 if the ID is unknown
    /// [MQTT-4.3.3-11] or its PUBREC wasn't sent yet. Returns whether an ID was freed.
    pub fn release(&mut self, packet_id: PacketId, version: Version, out: &mut Vec<u8>) -> bool {
        let was_in_use = !self.is_pubrec_deferred(packet_id) && self.free_packet_id(packet_id);
        let reason = if was_in_use {
            ReasonCode::Success
        } else {
            ReasonCode::PacketIdentifierNotFound
        };
        encode_ack(AckKind::Pubcomp, packet_id, reason, version, out);
        was_in_use
    }

    /// Returns the number of PUBLISH packets received on this connection that aren't fully acknowledged yet.
    pub fn inflight_len(&self) -> usize {
        let (received, deferred) = (self.received.as_ref(), self.deferred.as_ref());
        received.map_or(0, |received| received.ids.len() - received.resumed.len())
            + deferred.map_or(0, |deferred| deferred.pubacks.len())
    }

    /// Returns whether the packet IDs of incoming QoS 2 messages were restored from a store, and some ID from before
    /// this connection still waits for its PUBREL.
    pub(crate) fn has_unreleased_restored_ids(&self) -> bool {
        self.received
            .as_ref()
            .is_some_and(|it| it.is_recovered && !it.resumed.is_empty())
    }

    /// Returns the PUBREC for a retransmitted PUBLISH whose packet ID may have been restored from a store, or `None`
    /// for other packets.
    pub(crate) fn pubrec_for_id_restored_from_store(
        &self,
        packet_id: PacketId,
    ) -> Option<Acknowledgement> {
        let received = self.received.as_ref().filter(|it| it.is_recovered)?;
        let kind = AckKind::Pubrec;
        (received.resumed.contains(packet_id) && !self.is_pubrec_deferred(packet_id))
            .then_some(Acknowledgement { kind, packet_id })
    }

    /// Returns the number of acknowledgements that the application has postponed.
    pub fn deferred_len(&self) -> usize {
        self.deferred.as_ref().map_or(0, |deferred| deferred.len())
    }

    /// Returns the QoS 2 packet IDs between PUBLISH and PUBREL, which outlive the connection.
    ///
    /// Refused and unacknowledged messages are excluded: the sender got no PUBREC and sends them again. Accepted
    /// messages are included, even if their PUBREC was waiting for an earlier one.
    pub fn into_received(mut self) -> BTreeSet<PacketId> {
        if let Some(deferred) = self.deferred.take() {
            for open in deferred.pubrecs {
                if open.reason.is_none_or(ReasonCode::is_error) {
                    self.free_packet_id(open.packet_id);
                }
            }
        }
        let received = self.received.into_iter();
        received.flat_map(|it| it.ids.into_ids()).collect()
    }

    /// Continues a session on a new connection. `received` contains the QoS 2 packet IDs from earlier connections for
    /// which PUBREL is still missing.
    pub fn resume(received: BTreeSet<PacketId>, is_recovered: bool) -> Self {
        let received = ReceivedIds {
            resumed: received.iter().copied().collect(),
            is_recovered,
            ids: received.into_iter().collect(),
        };
        Inbound {
            received: (!received.ids.is_empty()).then(|| Box::new(received)),
            deferred: None,
        }
    }

    #[inline]
    fn write(
        &mut self,
        Acknowledgement { kind, packet_id }: Acknowledgement,
        reason: ReasonCode,
        version: Version,
        out: &mut Vec<u8>,
    ) {
        if kind == AckKind::Pubrec && reason.is_error() && version.has_reason_codes() {
            self.free_packet_id(packet_id);
        }
        encode_ack(kind, packet_id, reason, version, out);
    }

    fn pop_ready(&mut self, kind: AckKind) -> Option<(PacketId, ReasonCode)> {
        let queue = self.deferred.as_mut()?.queue(kind);
        let reason = queue.front()?.reason?;
        let open = queue.pop_front()?;
        Some((open.packet_id, reason))
    }

    fn is_pubrec_deferred(&self, packet_id: PacketId) -> bool {
        self.deferred.as_ref().is_some_and(|deferred| {
            deferred
                .pubrecs
                .iter()
                .any(|open| open.packet_id == packet_id)
        })
    }

    /// Frees a packet ID. Returns whether it was in use.
    fn free_packet_id(&mut self, packet_id: PacketId) -> bool {
        let Some(received) = &mut self.received else {
            return false;
        };
        received.resumed.remove(packet_id);
        received.ids.remove(packet_id)
    }
}

impl DeferredAcks {
    fn queue(&mut self, kind: AckKind) -> &mut VecDeque<UnacknowledgedPublish> {
        match kind {
            AckKind::Puback => &mut self.pubacks,
            _ => &mut self.pubrecs,
        }
    }

    fn len(&self) -> usize {
        self.pubacks.len() + self.pubrecs.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const V5: Version = Version::Mqtt5;

    fn id(n: u16) -> PacketId {
        PacketId::new(n).unwrap()
    }

    fn new(inbound: &mut Inbound, kind: AckKind, n: u16) -> Acknowledgement {
        match inbound.publish(kind, id(n), 10, V5, &mut Vec::new()) {
            Ok(ReceivedPublish::New(acknowledgement)) => acknowledgement,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn mqtt_4_6_0_2_pubacks_keep_the_order_of_their_publishes() {
        let (mut inbound, mut out) = (Inbound::default(), Vec::new());
        let first = new(&mut inbound, AckKind::Puback, 1);
        let first = inbound.defer(first);
        let second = new(&mut inbound, AckKind::Puback, 2);
        inbound.acknowledge(second, ReasonCode::Success, V5, &mut out);
        assert!(out.is_empty());
        inbound.acknowledge_deferred(first, ReasonCode::Success, V5, &mut out);
        assert_eq!(out, [0x40, 2, 0, 1, 0x40, 2, 0, 2]);
        assert_eq!(inbound.inflight_len(), 0);
    }

    #[test]
    fn mqtt_4_3_3_10_a_duplicate_is_acknowledged_but_not_delivered() {
        let (mut inbound, mut out) = (Inbound::default(), Vec::new());
        let first = new(&mut inbound, AckKind::Pubrec, 1);
        inbound.acknowledge(first, ReasonCode::Success, V5, &mut out);
        let again = inbound.publish(AckKind::Pubrec, id(1), 10, V5, &mut out);
        assert_eq!(again, Ok(ReceivedPublish::Duplicate));
        assert_eq!(out, [0x50, 2, 0, 1, 0x50, 2, 0, 1]);
        inbound.release(id(1), V5, &mut out);
        new(&mut inbound, AckKind::Pubrec, 1).packet_id.get();
    }

    #[test]
    fn mqtt_4_3_3_9_a_pubrec_with_an_error_frees_the_id() {
        let (mut inbound, mut out) = (Inbound::default(), Vec::new());
        let first = new(&mut inbound, AckKind::Pubrec, 1);
        inbound.acknowledge(first, ReasonCode::NotAuthorized, V5, &mut out);
        assert_eq!(inbound.inflight_len(), 0);
        assert_eq!(out, [0x50, 3, 0, 1, 0x87]);
    }

    #[test]
    fn mqtt_3_3_4_7_publishes_above_receive_maximum_are_refused() {
        let mut inbound = Inbound::default();
        for n in 1..=10 {
            let acknowledgement = new(&mut inbound, AckKind::Pubrec, n);
            inbound.acknowledge(acknowledgement, ReasonCode::Success, V5, &mut Vec::new());
        }
        let over = inbound.publish(AckKind::Pubrec, id(11), 10, V5, &mut Vec::new());
        assert_eq!(over.unwrap_err().reason, ReasonCode::ReceiveMaximumExceeded);
    }

    #[test]
    fn packet_ids_are_free_after_their_release() {
        let (mut inbound, mut out) = (Inbound::default(), Vec::new());
        for n in 1..=100 {
            let received = inbound.publish(AckKind::Pubrec, id(n), 100, V5, &mut out);
            assert!(matches!(received, Ok(ReceivedPublish::New(_))));
        }
        for n in 1..=100 {
            assert_eq!(inbound.inflight_len(), usize::from(101 - n));
            inbound.release(id(n), V5, &mut out);
        }
        assert_eq!(inbound.inflight_len(), 0);
    }

    #[test]
    fn an_open_qos_2_publish_does_not_outlive_the_connection() {
        let mut inbound = Inbound::default();
        let answered = new(&mut inbound, AckKind::Pubrec, 1);
        inbound.acknowledge(answered, ReasonCode::Success, V5, &mut Vec::new());
        let open = new(&mut inbound, AckKind::Pubrec, 2);
        let _ = inbound.defer(open);
        assert_eq!(inbound.into_received(), [id(1)].into());
    }

    #[test]
    fn an_accepted_publish_behind_a_deferred_one_outlives_the_connection() {
        let mut inbound = Inbound::default();
        let mut open = || {
            let next = 1 + inbound.inflight_len() as u16;
            let acknowledgement = new(&mut inbound, AckKind::Pubrec, next);
            inbound.defer(acknowledgement)
        };
        let (_first, second, third) = (open(), open(), open());
        let mut out = Vec::new();
        inbound.acknowledge_deferred(second, ReasonCode::Success, V5, &mut out);
        inbound.acknowledge_deferred(third, ReasonCode::QuotaExceeded, V5, &mut out);
        assert!(out.is_empty());
        assert_eq!(inbound.into_received(), [id(2)].into());
    }

    #[test]
    fn mqtt_4_9_ids_of_an_earlier_connection_do_not_count_towards_receive_maximum() {
        let (mut inbound, mut out) = (Inbound::resume([id(1), id(2)].into(), false), Vec::new());
        let publish = |inbound: &mut Inbound, n| {
            inbound.publish(AckKind::Pubrec, id(n), 1, V5, &mut Vec::new())
        };
        assert!(publish(&mut inbound, 3).is_ok());
        assert!(publish(&mut inbound, 4).is_err());
        inbound.release(id(2), V5, &mut out);
        assert!(publish(&mut inbound, 4).is_err());
        inbound.release(id(3), V5, &mut out);
        assert!(publish(&mut inbound, 4).is_ok());
        assert_eq!(inbound.into_received(), [id(1), id(4)].into());
    }

    #[test]
    fn a_pubrel_before_its_pubrec_releases_nothing() {
        let (mut inbound, mut out) = (Inbound::default(), Vec::new());
        let open = new(&mut inbound, AckKind::Pubrec, 1);
        let handle = inbound.defer(open);
        inbound.release(id(1), V5, &mut out);
        assert_eq!(out, [0x70, 3, 0, 1, 0x92]);
        assert_eq!(inbound.inflight_len(), 1);
        inbound.acknowledge_deferred(handle, ReasonCode::Success, V5, &mut out);
        assert_eq!(out[5..], [0x50, 2, 0, 1]);
    }
}
