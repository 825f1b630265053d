//! Information that nodes send each other directly, because the metadata log may be outdated or
//! unavailable: addresses, clocks, and the cluster's certificate authority.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use dunlin_meta::{ClusterState, NodeId, Refusal};
use dunlin_peer::{Authority, Transport, TrustBundle};
use dunlin_time::{Clock, Monotonic};

use crate::control::channel::ControlChannel;
use crate::frames::control::ControlFrame;
use crate::joining::authority::NodeCredentials;

/// Interval for sending the system time to other nodes.
const CLOCK_REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Interval at which a node that is not up repeats its addresses.
const ADDRESS_REPORT_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct PeerInfo {
    me: NodeId,
    channel: ControlChannel,
    transport: Arc<dyn Transport>,
    credentials: Arc<NodeCredentials>,
    clock: Clock,
    /// Time when the system time was last sent to other nodes.
    clock_sent: Option<Instant>,
    /// Time when this node last repeated its addresses.
    addresses_sent: Option<Instant>,
    /// Difference between the clock of each other node and this node's clock, in milliseconds.
    pub clock_offsets_ms: HashMap<NodeId, i64>,
    /// System time that each other member has reported last, and when the report arrived. Kept while
    /// there is no link.
    reported_times: HashMap<NodeId, (u64, Monotonic)>,
    /// Cluster members reported by other nodes that are not in this node's metadata log yet.
    reported_members: BTreeSet<NodeId>,
    /// Voters at the last call of [`PeerInfo::update_voters`].
    voters: Vec<NodeId>,
}

impl PeerInfo {
    pub fn new(
        me: NodeId,
        transport: Arc<dyn Transport>,
        credentials: Arc<NodeCredentials>,
        clock: Clock,
    ) -> Self {
        PeerInfo {
            me,
            channel: ControlChannel::new(me, transport.clone()),
            transport,
            credentials,
            clock,
            clock_sent: None,
            addresses_sent: None,
            clock_offsets_ms: HashMap::new(),
            reported_times: HashMap::new(),
            reported_members: BTreeSet::new(),
            voters: Vec::new(),
        }
    }

    /// Sends a node everything that it may have missed while there was no link. `addresses` are
    /// those of this node.
    pub fn connected(&self, node: NodeId, addresses: Vec<String>, state: &ClusterState) {
        let own = ControlFrame::Address {
            node: self.me,
            addresses,
        };
        self.channel.send(node, &own);
        // The node may have been down for long and not know the addresses of other members.
        let members = state.members().map(|member| &member.node);
        for member in members.filter(|it| it.id != node && it.id != self.me) {
            let (of, addresses) = (member.id, member.addresses.clone());
            let frame = ControlFrame::Member {
                node: of,
                addresses,
            };
            self.channel.send(node, &frame);
        }
        self.channel.send(node, &self.trusted_certificates_frame());
        self.channel.send(node, &self.clock_frame());
    }

    pub fn disconnected(&mut self, node: NodeId) {
        self.clock_offsets_ms.remove(&node);
        self.credentials.clock.forget(node);
    }

    /// Sends the private key of the certificate authority to new voters without waiting for their request, because this
    /// node may stop before a request arrives. A voter needs the key to issue a certificate for the failover instance
    /// that takes over this node's sessions.
    pub fn update_voters(&mut self, voters: Vec<NodeId>) {
        // The first call only reports the voters with which this process has started.
        if !self.voters.is_empty() {
            let is_new = |voter: &&NodeId| **voter != self.me && !self.voters.contains(voter);
            for voter in voters.iter().filter(is_new) {
                self.send_authority(*voter);
            }
        }
        self.voters = voters;
    }

    /// Performs periodic tasks: forgets reported members that the metadata log contains, requests
    /// the key of the certificate authority if this node is a voter without it, and sends the
    /// system time to other nodes.
    pub fn tick(&mut self, state: &ClusterState, now: Instant) {
        self.resolve_reported_members(state);
        self.reported_times
            .retain(|node, _| state.member(*node).is_ok());
        if self.voters.contains(&self.me) && self.credentials.authority().is_none() {
            let others = self
                .voters
                .iter()
                .copied()
                .filter(|voter| *voter != self.me);
            self.channel
                .send_to_each(others, &ControlFrame::RequestAuthority {});
        }
        if self
            .clock_sent
            .is_none_or(|sent| now - sent > CLOCK_REPORT_INTERVAL)
        {
            self.clock_sent = Some(now);
            self.channel.send_to_all(state, &self.clock_frame());
        }
    }

    /// Repeats the addresses of this node from time to time. Call it while the node is not up: the leader may only know
    /// its earlier addresses, and other nodes can only pass on the new ones once they know this node.
    pub fn resend_own_addresses_to_peers(&mut self, addresses: Vec<String>, now: Instant) {
        if now - *self.addresses_sent.get_or_insert(now) >= ADDRESS_REPORT_INTERVAL {
            self.addresses_sent = Some(now);
            // The metadata log of a new node has no members yet.
            let peers = self.transport.status().into_iter().map(|peer| peer.node);
            let node = self.me;
            self.channel
                .send_to_each(peers, &ControlFrame::Address { node, addresses });
        }
    }

    /// Sends the list of trusted certificate authorities to all other members.
    pub fn announce_trust(&self, state: &ClusterState) {
        self.channel
            .send_to_all(state, &self.trusted_certificates_frame());
    }

    /// Records the system time of another node. Returns how much further that node's clock has advanced than this
    /// node's monotonic clock since the previous report.
    pub fn receive_time(&mut self, from: NodeId, unix_ms: u64) -> Duration {
        self.credentials.clock.record(from, unix_ms);
        let now = self.clock.sample();
        let ahead = unix_ms.wrapping_sub(now.system_ms);
        self.clock_offsets_ms.insert(from, ahead.cast_signed());
        let last = self.reported_times.insert(from, (unix_ms, now.monotonic));
        last.map_or(Duration::ZERO, |(last_ms, arrived_at)| {
            let advanced = Duration::from_millis(unix_ms.saturating_sub(last_ms));
            advanced.saturating_sub(now.monotonic - arrived_at)
        })
    }

    /// Handles a frame about addresses or the certificate authority. Ignores other frames.
    pub fn receive(&mut self, from: NodeId, frame: ControlFrame, state: &ClusterState) {
        match frame {
            ControlFrame::Address { node, addresses } => {
                self.update_address(from, node, addresses, state);
            }
            ControlFrame::Member { node, addresses } => {
                self.add_reported_member(node, addresses, state);
            }
            ControlFrame::Trust { certificates } => {
                let certificates = certificates.into_iter().map(Into::into).collect();
                if TrustBundle::new(certificates)
                    .is_ok_and(|trust| self.credentials.update_trust(&trust))
                {
                    self.announce_trust(state);
                }
            }
            ControlFrame::RequestAuthority {} if self.voters.contains(&from) => {
                self.send_authority(from)
            }
            ControlFrame::Authority { pem } if self.credentials.authority().is_none() => {
                let authority = Authority::from_pem(&String::from_utf8_lossy(&pem));
                let result =
                    authority.and_then(|authority| self.credentials.store_authority(authority));
                if let Err(error) = result {
                    tracing::warn!(sender = %from, %error, "cannot store the private key of the cluster's certificate authority, so this node cannot admit new nodes");
                }
            }
            _ => {}
        }
    }

    /// Updates the addresses of another node. If the node itself has sent them, passes them on to
    /// the other members, so that two nodes whose addresses have changed at the same time can find
    /// each other.
    fn update_address(
        &self,
        from: NodeId,
        node: NodeId,
        addresses: Vec<String>,
        state: &ClusterState,
    ) {
        if node == self.me || state.member(node).is_err() {
            return;
        }
        self.transport.set_peer(node, addresses.clone());
        if from == node {
            let frame = ControlFrame::Address { node, addresses };
            self.channel.send_to_all(state, &frame);
        }
    }

    /// Adds the addresses of a member that this node's log does not contain yet. The member may be
    /// the leader that sends the missing entries.
    pub fn add_reported_member(
        &mut self,
        node: NodeId,
        addresses: Vec<String>,
        state: &ClusterState,
    ) {
        if state.member(node).err() == Some(Refusal::NotAMember)
            && self.reported_members.insert(node)
        {
            self.transport.set_peer(node, addresses);
        }
    }

    /// Forgets members reported by other nodes once the metadata log contains them or their
    /// removal.
    fn resolve_reported_members(&mut self, state: &ClusterState) {
        let transport = &self.transport;
        self.reported_members
            .retain(|node| match state.member(*node) {
                Ok(_) => false,
                Err(Refusal::Removed) => {
                    transport.remove_peer(*node);
                    false
                }
                Err(_) => true,
            });
    }

    fn send_authority(&self, voter: NodeId) {
        if let Some(authority) = self.credentials.authority() {
            let pem = authority.to_pem().into_bytes();
            self.channel.send(voter, &ControlFrame::Authority { pem });
        }
    }

    fn clock_frame(&self) -> ControlFrame {
        let unix_ms = self.clock.read().system_ms;
        ControlFrame::Clock { unix_ms }
    }

    fn trusted_certificates_frame(&self) -> ControlFrame {
        let trust = self.credentials.trusted_authorities();
        let certificates = trust.certificates().iter();
        ControlFrame::Trust {
            certificates: certificates.map(|it| it.to_vec()).collect(),
        }
    }
}
