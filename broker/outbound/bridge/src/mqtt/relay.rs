//! Passes the QoS 2 exchanges of one direction through the bridge, with the packet IDs of the source broker.
//!
//! ```text
//!  source ──PUBLISH──▶ bridge ──PUBLISH──▶ destination
//!         ◀──PUBREC───        ◀──PUBREC───               the message is held
//!         ───PUBREL──▶        ───PUBREL──▶
//!         ◀──PUBCOMP──        ◀──PUBCOMP──
//! ```
//!
//! After a crash, the source retransmits the messages without PUBREC, and the destination recognizes their packet IDs. The
//! new process inherits these IDs, and releases all others.
//!
//! Inheriting an ID that the destination holds for another message would lose a message. So a process inherits only if
//! the last one has left a mark, which `task/relaying.rs` sets while both directions are [settled](Relay::is_settled).
//! Releasing an ID early is always safe: it only lets a crash repeat the message.

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::sync::Arc;

use dunlin_codec::{AckKind, PacketId, Publish, Qos};
use dunlin_session::Client;
use dunlin_time::Monotonic;
use foldhash::fast::RandomState;

use crate::client::connection::Connection;
use crate::client::error::ConnectionError;
use crate::client::handshake::Handshake;
use crate::system::local_broker::LocalBroker;
use crate::system::mapper::MessageOrigin;

/// Packet ID of the first request to the destination, far from those with which sources start. A message waits for the answer
/// to a request with its ID.
const FIRST_REQUEST_ID: PacketId = PacketId::new(60_000).expect("not 0");

/// Wait of the next message for its packet ID, which a packet without a forwarded message uses, such as SUBSCRIBE.
#[derive(Clone, Copy)]
pub(super) struct IdWait {
    pub id: PacketId,
    pub since: Monotonic,
}

/// Progress in finding the exchanges that the last process has left open.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Inheritance {
    /// The source broker has not been connected yet.
    Expected,
    /// The first connection to the source broker has only brought retransmissions so far.
    Collecting,
    #[default]
    Complete,
}

/// The QoS 2 exchanges of one direction. Each collection has a packet ID at most once. The default value relays nothing,
/// so that each MQTT client completes its exchanges alone.
#[derive(Default)]
pub(super) struct Relay {
    is_enabled: bool,
    inheritance: Inheritance,
    /// Whether QoS 2 messages wait until the packet IDs that aren't inherited are released.
    pub awaits_release_of_all: bool,
    pub id_wait: Option<IdWait>,
    /// Whether the destination has shown that it supports QoS 2. Other brokers may disconnect at a PUBREL.
    supports_qos_2: bool,
    /// Highest number of a message for which the source may never send PUBREL, and which therefore isn't held.
    last_unrelayed: u64,
    /// Highest number of a message that was held.
    last_held: u64,
    /// IDs that the destination may hold for the queued message with the same ID.
    inherited: BTreeSet<PacketId>,
    /// IDs that the destination may hold for an abandoned message. They are released before their next use.
    stale: BTreeSet<PacketId>,
    /// IDs between PUBLISH and PUBCOMP on the current connection to the destination.
    open: HashSet<PacketId, RandomState>,
    /// IDs between the destination's PUBREC and the source's PUBREL, oldest first.
    held: VecDeque<PacketId>,
    /// IDs for which the destination gets PUBREL next. Some brokers deliver messages in this order.
    releases: Vec<PacketId>,
    /// IDs for which the source gets PUBCOMP as soon as they aren't `open`.
    completions: Vec<PacketId>,
}

impl Relay {
    /// Creates an enabled relay. `inherits` is set if the last process has left its mark.
    pub fn new(inherits: bool) -> Self {
        let mut relay = Relay {
            is_enabled: true,
            ..Relay::default()
        };
        if inherits {
            relay.inheritance = Inheritance::Expected;
        }
        relay
    }

    /// Prepares the handshake with the destination, which is the source of the other direction. `relays` is set if either
    /// direction is relayed. `awaits_commit` is set if the mark must be removed durably before CONNECT.
    pub fn prepare_handshake(
        &self,
        handshake: &mut Handshake,
        broker: &Arc<dyn LocalBroker>,
        relays: bool,
        awaits_commit: bool,
    ) {
        handshake.release_packet_ids &= !self.awaits_release_of_all;
        handshake.inherited_packet_ids.clone_from(&self.inherited);
        if relays || broker.relay_mark().is_some() {
            let broker = Arc::clone(broker);
            handshake.before_connect = Some(Box::pin(async move {
                broker.set_relay_mark(None);
                if awaits_commit {
                    broker.commit().await;
                }
            }));
        }
    }

    /// Handles a failed attempt to connect to the source. If the broker may have accepted the connection, its next
    /// retransmissions can be messages that the last process has never seen.
    pub fn source_failed(&mut self, error: &ConnectionError) {
        use ConnectionError::{ConnackTimeout, NoConnack, Violation};
        if matches!(error, NoConnack(_) | ConnackTimeout | Violation(_)) {
            self.stop_inheriting();
        }
    }

    /// Handles a new connection to the source broker, which may have forgotten any exchange.
    pub fn source_connected(&mut self, from: &mut Connection) {
        from.relayed_pubrels = self.is_enabled.then(Vec::new);
        self.completions.clear();
        self.release_held();
        if self.inheritance == Inheritance::Expected {
            self.inheritance = Inheritance::Collecting;
        } else {
            self.stop_inheriting();
        }
    }

    /// Handles a new connection to the destination broker. Its MQTT client has released the held messages.
    pub fn destination_connected(&mut self, to: &mut Connection) {
        to.relayed_pubrecs = self.is_enabled.then(Vec::new);
        if self.is_enabled {
            // The MQTT client doesn't know the inherited IDs, so its requests start behind them.
            let first = self.inherited.last().copied().unwrap_or(FIRST_REQUEST_ID);
            // A request that stays unanswered again must not take the ID of the waiting message, or of the next ones.
            let far_from =
                |wait: IdWait| PacketId::new(wait.id.get() ^ 0x8000).unwrap_or(FIRST_REQUEST_ID);
            let first = self.id_wait.take().map_or(first, far_from);
            to.client.prefer_packet_id(first);
            self.skip_uncertain_ids(&mut to.client);
        }
        self.held.clear();
        self.releases.clear();
        // These messages may be skipped or get a lower QoS, instead of being retransmitted as they were.
        let unanswered = self.open.drain().filter(|id| to.client.is_unanswered(*id));
        self.stale.extend(unanswered);
        let stale = self.stale.iter().copied();
        to.retransmitted_ids = stale.filter(|id| to.client.is_unanswered(*id)).collect();
    }

    /// Lets the messages up to this number complete their exchanges with the destination without the source.
    pub fn exclude_messages_up_to(&mut self, number: u64) {
        self.last_unrelayed = number;
    }

    /// Gives up the exchanges of the last process, so that their messages may arrive twice.
    pub fn stop_inheriting(&mut self) {
        self.inheritance = Inheritance::Complete;
        self.stale.append(&mut self.inherited);
    }

    /// Whether the source may still retransmit messages whose packet IDs this process inherits.
    pub fn expects_retransmissions(&self) -> bool {
        self.inheritance != Inheritance::Complete
    }

    pub fn inherited(&self) -> &BTreeSet<PacketId> {
        &self.inherited
    }

    /// Gives up the inherited packet IDs whose messages were dropped. `queued` has the IDs of the remaining messages.
    pub fn keep_inherited(&mut self, queued: impl Iterator<Item = PacketId>) {
        if !self.inherited.is_empty() {
            let queued: BTreeSet<_> = queued.collect();
            self.stale.extend(self.inherited.difference(&queued));
            self.inherited.retain(|id| queued.contains(id));
        }
    }

    /// Notes a message from the source broker.
    pub fn on_publish(&mut self, publish: &Publish<'_>) {
        if self.inheritance != Inheritance::Collecting || publish.qos != Qos::ExactlyOnce {
            return;
        }
        if publish.dup {
            self.inherited.extend(publish.packet_id);
        } else {
            self.inheritance = Inheritance::Complete;
        }
    }

    /// Returns the packet ID that a message with this QoS at the destination must use, or `None` if it can use any.
    pub fn packet_id(&self, origin: MessageOrigin, qos: Qos) -> Option<PacketId> {
        origin
            .packet_id
            .filter(|_| self.is_enabled && qos == Qos::ExactlyOnce)
    }

    /// Whether a QoS 2 message can be published with this packet ID now.
    pub fn is_free(&self, id: PacketId, client: &Client) -> bool {
        let is_stale = self.supports_qos_2 && self.stale.contains(&id);
        !self.awaits_release_of_all && !is_stale && !client.uses_packet_id(id)
    }

    /// Keeps the next message or request from using a packet ID that the destination may hold. Some brokers look for duplicates
    /// among QoS 1 messages, too.
    pub fn skip_uncertain_ids(&self, client: &mut Client) {
        for _ in 0..self.inherited.len() + self.stale.len() {
            let id = client.next_unused_packet_id();
            if !self.inherited.contains(&id) && !self.stale.contains(&id) {
                return;
            }
            client.reserve_packet_id();
        }
    }

    /// Notes that a QoS 2 message was published. Returns whether the last process may have sent it.
    pub fn on_sent(&mut self, id: PacketId) -> bool {
        self.open.insert(id);
        self.inherited.remove(&id)
    }

    /// Returns the packet IDs for which the destination has just sent PUBREC. Pass each to [`Relay::on_pubrec`].
    pub fn take_pubrecs(&mut self, to: &mut Connection) -> Vec<PacketId> {
        self.supports_qos_2 |= to.has_answered_qos_2();
        to.relayed_pubrecs
            .as_mut()
            .map(std::mem::take)
            .unwrap_or_default()
    }

    /// Handles the PUBREC for the message with this number, which is 0 if the message was discarded. Returns whether the
    /// message is held, so that the source must get its PUBREC now.
    pub fn on_pubrec(&mut self, id: PacketId, number: u64) -> bool {
        self.stale.remove(&id);
        if number <= self.last_unrelayed {
            self.releases.push(id);
            return false;
        }
        debug_assert!(
            self.open.contains(&id),
            "a relayed message was sent on this connection"
        );
        self.last_held = self.last_held.max(number);
        self.held.push_back(id);
        true
    }

    /// Handles the PUBREL packets that the source has just sent.
    pub fn receive_pubrels(&mut self, from: &mut Connection) {
        for id in from.relayed_pubrels.iter_mut().flat_map(std::mem::take) {
            if self.remove_held(id) {
                self.releases.push(id);
            }
            if !self.completions.contains(&id) {
                self.completions.push(id);
            }
        }
    }

    /// Notes that the destination has completed or refused the message with this packet ID.
    pub fn on_finished(&mut self, id: PacketId) {
        if self.open.remove(&id) {
            self.remove_held(id);
        }
    }

    pub fn held(&self) -> &VecDeque<PacketId> {
        &self.held
    }

    /// Whether a message was held that has arrived after the one with this number.
    pub fn has_overtaken(&self, number: u64) -> bool {
        (1..self.last_held).contains(&number)
    }

    /// Releases the held messages without waiting for the source's PUBREL.
    pub fn release_held(&mut self) {
        self.releases.extend(self.held.drain(..));
    }

    /// Sends the PUBREL packets for accepted messages that are due.
    pub fn send_releases(&mut self, to: &mut Connection) {
        for id in self.releases.drain(..) {
            to.send_ack(AckKind::Pubrel, id);
        }
    }

    /// Sends PUBREL for as many stale packet IDs as the send quota allows.
    pub fn release_stale_ids(&mut self, to: &mut Connection) {
        if !self.supports_qos_2 {
            return;
        }
        self.stale.retain(|id| {
            let waits = to.send_quota() == 0 || to.client.uses_packet_id(*id);
            if !waits {
                to.client.release_packet_id(*id, &mut to.wire.output);
            }
            waits
        });
    }

    /// Sends the PUBCOMP packets that are due. The source may then reuse their packet IDs.
    pub fn send_completions(&mut self, from: &mut Connection) {
        self.completions.retain(|id| {
            let waits = self.open.contains(id);
            if !waits {
                from.send_ack(AckKind::Pubcomp, *id);
            }
            waits
        });
    }

    /// Whether each packet ID that the destination holds belongs to the source's open exchange with the same ID. This
    /// stays true until the next connection. `numbers` identifies the unfinished QoS 2 messages.
    pub fn is_settled(&self, mut numbers: impl Iterator<Item = u64>) -> bool {
        let has_uncertain_ids =
            self.awaits_release_of_all || !self.inherited.is_empty() || !self.stale.is_empty();
        !self.is_enabled || !has_uncertain_ids && numbers.all(|number| number > self.last_unrelayed)
    }

    fn remove_held(&mut self, id: PacketId) -> bool {
        let at = self.held.iter().position(|held| *held == id);
        at.and_then(|at| self.held.remove(at)).is_some()
    }
}
