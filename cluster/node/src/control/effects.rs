//! Effects that changes of the cluster state have on this node.

use std::sync::Arc;

use dunlin_meta::{Change, ClusterState, Epoch, Interest, MemberStatus, NodeId};

use crate::clients::claims::Claims;
use crate::clients::members::LiveMembers;
use crate::clients::moves::SessionMoves;
use crate::clients::session_directory::SessionDirectory;
use crate::clients::stored_sessions::StoredSessions;
use crate::clients::wills::Wills;
use crate::frames::clients::NodeEpoch;
use crate::messages::interests::InterestTable;
use crate::messages::peers::Peers;
use crate::messages::routing_table::RoutingTable;
use crate::metadata::proposals::Proposals;

/// Components of this node that must be updated when the cluster state changes.
pub(crate) struct Effects {
    pub me: NodeId,
    pub peers: Peers,
    pub sessions: StoredSessions,
    pub directory: Arc<SessionDirectory>,
    pub claims: Arc<Claims>,
    pub wills: Arc<Wills>,
    pub moves: Arc<SessionMoves>,
    pub interests: Arc<InterestTable>,
    pub routing: Arc<RoutingTable>,
    /// Whether the metadata log has marked this process as ready for clients.
    pub is_ready: bool,
    /// Whether this node must still propose `Ready`. It does so once its sessions and subscriptions
    /// are in the metadata log, retained messages are copied or can be fetched (or a timeout has passed), and
    /// outdated sessions are deleted.
    pub must_propose_ready: bool,
}

impl Effects {
    /// Performs the effects of the changes of a log entry or a snapshot. `state` is the cluster state after all of
    /// them. For a snapshot, `replaced` is the state before it, and `changes` lacks routes and new sessions.
    pub fn perform(
        &mut self,
        changes: Vec<Change>,
        replaced: Option<&ClusterState>,
        state: &ClusterState,
        proposals: &mut Proposals,
    ) {
        let changes_members = |change: &Change| {
            matches!(
                change,
                Change::Up { .. }
                    | Change::Ready { .. }
                    | Change::Down { .. }
                    | Change::Removed { .. }
                    | Change::StoreAssigned { .. }
            )
        };
        let have_members_changed = changes.iter().any(changes_members);
        let has_joined = |change: &Change| matches!(change, Change::Joined { .. });
        let have_stores_changed = have_members_changed || changes.iter().any(has_joined);
        for change in changes {
            if replaced.is_none() {
                self.routing.hashed.apply(&change);
            }
            self.perform_one(change, state, proposals);
        }
        if let Some(older) = replaced {
            state.route_changes_since(older, |store, filter, before, interest| {
                self.routing.hashed.update(store, filter, before, interest);
                self.peers.set_route(store, filter, interest, state);
            });
            self.directory.share_sessions(state.session_table());
            for node in state.removed_since(older) {
                self.peers.refuse(node);
            }
        } else {
            self.directory.share_sessions_if_due(state.session_table());
        }
        // `update_members` tells the coordinators of client IDs which IDs this node owns. It runs after the changes, so
        // that it includes the clients whose wills this node has just taken over from failed nodes.
        if have_members_changed {
            self.update_members(state, proposals.is_up);
        }
        self.peers.set_version(state.version());
        if have_stores_changed {
            self.moves.update_stores(state);
        }
        self.moves.applied_log_index().advance(state.last_applied());
    }

    fn perform_one(&mut self, change: Change, state: &ClusterState, proposals: &mut Proposals) {
        match change {
            Change::Joined { node, store } => {
                if let Some(cluster) = state.cluster() {
                    self.directory.set_cluster(*cluster);
                }
                if node == self.me {
                    self.directory.set_own_store(store);
                }
                let was_alone = self.peers.is_alone();
                self.peers.add(node, store, state);
                if was_alone && !self.peers.is_alone() && proposals.is_up {
                    self.announce_all(state, proposals);
                }
            }
            Change::Up { node, epoch } if node == self.me => {
                self.handle_own_node_up(epoch, state, proposals);
            }
            Change::Up { node, epoch } => {
                self.peers.handle_node_up(node, epoch, state);
                self.report_delivered_queues(node);
                let is_independent = state.failover_parent(node).is_none()
                    && state.failover_parent(self.me) != Some(node);
                self.wills
                    .node_up(NodeEpoch { node, epoch }, is_independent);
            }
            Change::Ready { node } if node == self.me => {
                if proposals.is_up {
                    self.sessions.end_outdated(state);
                }
                self.is_ready = proposals.is_up;
            }
            Change::Down { node, .. } if node == self.me => {
                self.is_ready = false;
                // If the entry marks an earlier process of this node as down, this process keeps
                // the wills that it has received.
                if proposals.is_up {
                    self.wills.handle_own_node_down();
                }
                proposals.handle_own_node_down();
            }
            Change::Down { node, .. } => {
                self.wills.node_down(node);
                self.peers.set_down(node, state);
            }
            Change::Removed { node } if node != self.me => {
                // A node that is removed in a snapshot gets no `Change::Down`, so its wills must be taken over here.
                self.wills.node_down(node);
                self.peers.remove(node, state);
            }
            Change::Route {
                store,
                filter,
                interest,
                ..
            } => self.peers.set_route(store, &filter, interest, state),
            Change::CleanRoutesRemoved { store, routes, .. } => {
                self.peers.update_routes(store, &routes, state);
            }
            Change::StoreRemoved { store, routes } => {
                self.peers.update_routes(store, &routes, state);
                self.peers.update_store_link(store, state);
                self.directory.remove_store(store);
                self.routing.links.earlier_queues.remove(store);
                self.sessions.drop_queue(store);
            }
            Change::StoreAssigned { store } => self.peers.update_owner(store, state),
            // The earlier version may have refused this node's `Up` proposal.
            Change::Version { .. } if !proposals.is_up => proposals.resend(),
            Change::SessionBegan { client, session } => self.directory.insert(client, session),
            Change::SessionEnded { client, session } => self.directory.remove(client, session),
            _ => {}
        }
    }

    /// Applies a log entry that marks this node as up. The entry may refer to this process or to an earlier one.
    fn handle_own_node_up(
        &mut self,
        epoch: Epoch,
        state: &ClusterState,
        proposals: &mut Proposals,
    ) {
        let process = state.member(self.me).map_or(0, |member| member.process);
        proposals.handle_own_node_up(epoch, process);
        // `is_up` is false if the `Up` entry was proposed before this node restarted, or learned of a missed failover.
        // The links then use a higher epoch than the entry's, so that they refuse messages addressed to that epoch.
        let own_epoch = epoch.0 + u64::from(!proposals.is_up);
        self.routing.links.set_own_epoch(Epoch(own_epoch));
        if proposals.is_up {
            // Another thread ends the outdated sessions, possibly before `announce_all` runs.
            if !self.peers.is_alone() {
                self.interests.start_announcing();
            }
            self.sessions.end_outdated(state);
            self.sessions.drop_leftover_queues(state);
            self.wills.handle_own_node_up(epoch);
            // While this node was down, its clients may have connected to other nodes, so it owns none of their IDs.
            self.claims.queued.clear();
            self.sessions.give_up_connected_client_ids();
            // `is_alone` means that the cluster has no other members. Members that are down count, because they read
            // this node's subscriptions and sessions from the metadata log when they return.
            if !self.peers.is_alone() {
                self.announce_all(state, proposals);
            }
        }
        self.must_propose_ready = true;
    }

    /// Proposes all subscriptions and persistent sessions of this node that the metadata log lacks.
    fn announce_all(&mut self, state: &ClusterState, proposals: &mut Proposals) {
        // `reconcile` may end sessions, whose routes must be removed, and loads those whose routes are missing.
        self.interests.start_announcing();
        let commands = self.sessions.reconcile(state);
        let store = self.directory.own_store().and_then(|id| state.store(id));
        self.interests.announce_missing(|filter| {
            store.map_or(Interest::default(), |store| store.interest(filter))
        });
        for command in commands {
            proposals.push(command, None);
        }
    }

    fn update_members(&self, state: &ClusterState, is_up: bool) {
        // This comes first, because a failed node's clients can connect here as soon as `claims` has the new members.
        let earlier_queues = &self.routing.links.earlier_queues;
        earlier_queues.update(state, self.directory.own_store());
        self.directory.update_members(state);
        let mut members = LiveMembers::from_state(state);
        if !is_up {
            // The log may still list an earlier process of this node as up. `NO_ID` matches no other node's list of
            // members, so this process takes no part in deciding who owns client IDs. Otherwise clients could reconnect
            // before the wills of the earlier process are published.
            members.id = LiveMembers::NO_ID;
        }
        self.claims
            .set_members(members, || self.sessions.connected_clients());
    }

    /// Sends messages, client IDs and wills to a node again after the link to it has come up,
    /// because the node may have missed some.
    pub fn connected(&self, node: NodeId) {
        self.peers.connected(node);
        self.claims
            .peer_connected(node, || self.sessions.connected_clients());
        self.wills.peer_connected(node);
        self.report_delivered_queues(node);
    }

    fn report_delivered_queues(&self, node: NodeId) {
        if let Some(own) = self.directory.own_store() {
            self.routing.report_delivered_queues(own, node);
        }
    }

    /// Sends messages, client IDs and wills that could not be sent before because links were full.
    pub fn retry_unsent_frames(&self) {
        self.peers.retry_unsent_messages();
        self.claims.retry_unsent_id_reports();
        self.wills.retry_backup_requests();
        self.peers.start_queueing_for_unresponsive_nodes();
    }
}

/// Returns the members of the cluster that are up, except the node `me`.
pub(crate) fn live_peers(state: &ClusterState, me: NodeId) -> impl Iterator<Item = NodeId> {
    let others = state.members().filter(move |member| member.node.id != me);
    let up = others.filter(|member| member.status != MemberStatus::Down);
    up.map(|member| member.node.id)
}
