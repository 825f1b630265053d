//! Decides whether a bridge relays QoS 2 exchanges, and whether its next process may continue them.
//!
//! A source broker that is connected anew may have forgotten exchanges, and reuse their packet IDs. So the mark is removed
//! before each CONNECT, and set again when the destinations hold no ID from before.
//!
//! The removal must be durable before CONNECT, except for a remote broker that is only a destination. The local broker then
//! records each later step of an exchange behind the removal, so no crash keeps such a step together with the mark.

use std::hash::{DefaultHasher, Hash, Hasher};

use super::BridgeTask;
use crate::client::connection::Connection;
use crate::mqtt::relay::Relay;
use crate::topics::BrokerSide;

impl BridgeTask {
    /// Enables the relay of each direction with QoS 2, if the configuration allows it. Call this before connecting.
    pub(super) fn start_relaying(&mut self) {
        let found = self.context.broker.relay_mark();
        self.has_foreign_mark = found.is_some();
        let settings = &self.settings;
        let directions = [BrokerSide::Local, BrokerSide::Remote];
        let [outgoing, incoming] = directions.map(|from| self.topics.uses_exactly_once(from));
        // Each address may be a broker with a session of its own, and a plugin may turn a retransmission into other
        // messages than before.
        let is_uncertain = settings.addresses.len() > 1 || !self.context.map.is_identity();
        let is_clean = settings.clean_session || settings.is_local_clean();
        if is_uncertain || is_clean || !(outgoing || incoming) {
            return;
        }
        // The hash function may change between releases, which only makes the mark count as missing.
        let mut hasher = DefaultHasher::new();
        (&settings.addresses, &settings.remote_username).hash(&mut hasher);
        (&self.identity, outgoing, incoming).hash(&mut hasher);
        self.mark = Some(hasher.finish());
        let inherits = found == self.mark;
        self.has_foreign_mark &= !inherits;
        if outgoing {
            self.egress.relay = Relay::new(inherits);
        }
        if incoming {
            self.ingress.relay = Relay::new(inherits);
            self.ingress.relay.awaits_release_of_all = inherits;
        }
    }

    /// Handles a new connection to the broker on this side.
    pub(super) fn relay_on(&mut self, side: BrokerSide, connection: &mut Connection) {
        let (outgoing, incoming) = match side {
            BrokerSide::Local => (&mut self.egress, &mut self.ingress),
            BrokerSide::Remote => (&mut self.ingress, &mut self.egress),
        };
        outgoing.relay.source_connected(connection);
        outgoing.exclude_received_from_relay();
        incoming.relay.destination_connected(connection);
        incoming.exclude_received_from_relay();
        self.is_marked = false;
    }

    /// Whether the local broker is connected, and has retransmitted its messages, which it does before SUBACK. In a
    /// cluster, another node runs the bridge if this node can't serve clients.
    pub(super) fn may_connect_to_remote(&self) -> bool {
        if self.egress.relay.expects_retransmissions() {
            return self.local.link.is_subscribed();
        }
        self.local.is_up()
    }

    /// Sends the PUBREL and PUBCOMP packets that are due, and keeps the mark up to date.
    pub(super) fn relay_exchanges(&mut self) {
        if self.mark.is_none() {
            return;
        }
        let reads_remote = self.remote.is_up() && self.should_read_remote();
        self.egress.send_releases(self.remote.connection(), true);
        self.ingress
            .send_releases(self.local.connection(), reads_remote);
        self.release_local_ids_if_due();
        self.update_mark();
        if let Some(local) = self.local.connection() {
            self.egress.relay.send_completions(local);
        }
        if let Some(remote) = self.remote.connection() {
            self.ingress.relay.send_completions(remote);
        }
    }

    /// Releases the packet IDs in the local session, once the remote broker has shown which of them are inherited.
    fn release_local_ids_if_due(&mut self) {
        if !self.ingress.relay.awaits_release_of_all {
            return;
        }
        let is_due = !self.ingress.relay.expects_retransmissions()
            || self.remote.link.is_subscribed()
            || !self.should_read_remote();
        if is_due && let Some(local) = self.local.connection() {
            local.send_pubrel_for_all_packet_ids(self.ingress.relay.inherited());
            self.local.link.has_released_ids = false;
            self.ingress.relay.awaits_release_of_all = false;
        }
    }

    fn update_mark(&mut self) {
        if !self.context.map.is_identity() {
            if std::mem::take(&mut self.is_marked) {
                self.context.broker.set_relay_mark(None);
            }
        } else if !self.is_marked
            && let Some(local) = self.local.link.connection_ref()
            && let Some(remote) = self.remote.link.connection_ref()
            && self.egress.is_settled(remote)
            && self.ingress.is_settled(local)
        {
            self.context.broker.set_relay_mark(self.mark);
            self.is_marked = true;
        }
    }
}
