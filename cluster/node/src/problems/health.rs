//! State of the members as operators see it. The status, metrics, logs and health checks all use
//! this module, so that they agree.

use std::time::Duration;

use dunlin_meta::{Epoch, Member, MemberStatus, NodeId, OutdatedReplica, StoreId, UnixTime};
use dunlin_peer::PeerStatus;
use strum::{IntoStaticStr, VariantArray};

use crate::frames::control::NodeCondition;
use crate::metadata::view::ClusterView;

/// Time by which the end of a link can precede the log entry with which its node stops. Shorter than any lease.
const MAX_STOP_ENTRY_DELAY: Duration = Duration::from_secs(2);

/// The metadata log together with the state of this node's links. The log alone is outdated while
/// the cluster has no majority.
#[derive(Clone, Copy)]
pub struct ClusterHealth<'a> {
    pub view: &'a ClusterView,
    pub peers: &'a [PeerStatus],
}

/// State of a member for display.
#[derive(Clone, Copy, Debug, PartialEq, Eq, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "lowercase")]
pub enum MemberState {
    /// The node accepts clients.
    Ready,
    /// The node is up, but its readiness check fails, for example because its disk is full.
    Unready,
    /// The node is joining the cluster or catching up with it.
    Starting,
    /// The metadata log considers the node up, but this node has no link to it.
    Unreachable,
    /// The metadata log has marked the node as down.
    Down,
}

impl MemberState {
    /// All states.
    pub const ALL: &'static [Self] = Self::VARIANTS;

    /// Returns the name of the state in metrics and in the API.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// Session store of which neither the owner nor a replica is reachable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnavailableStore {
    pub store: StoreId,
    /// Name of the node that serves the store.
    pub owner: String,
    /// Name of the node with the replica, if there is one.
    pub replica: Option<String>,
    /// Name of the reachable node with the newest outdated replica, and [`OutdatedReplica::since`].
    pub outdated: Option<(String, UnixTime)>,
    /// Number of persistent sessions in the store.
    pub sessions: usize,
}

impl MemberState {
    fn new(status: MemberStatus, epoch: Epoch, is_reachable: bool, unready: Option<&str>) -> Self {
        // The metadata log lists a new node as down until it comes up for the first time.
        let is_joining = epoch == Epoch::default() && is_reachable;
        match status {
            MemberStatus::Down if is_joining && unready.is_none() => MemberState::Starting,
            MemberStatus::Down => MemberState::Down,
            _ if !is_reachable => MemberState::Unreachable,
            MemberStatus::Starting => MemberState::Starting,
            MemberStatus::Ready if unready.is_some() => MemberState::Unready,
            MemberStatus::Ready => MemberState::Ready,
        }
    }
}

impl<'a> ClusterHealth<'a> {
    /// Returns whether `node` is this node or has a link to it.
    pub fn is_reachable(self, node: NodeId) -> bool {
        let is_linked = |peer: &PeerStatus| peer.node == node && peer.address.is_some();
        node == self.view.me || self.peers.iter().any(is_linked)
    }

    /// Returns the leader, unless this node has lost contact to it.
    pub fn leader(self) -> Option<NodeId> {
        let leader = self.view.leader.filter(|_| self.view.hears_leader)?;
        self.is_reachable(leader).then_some(leader)
    }

    /// Returns the state of a member.
    pub fn state(self, member: &Member) -> MemberState {
        let node = member.node.id;
        MemberState::new(
            member.status,
            member.epoch,
            self.is_reachable(node),
            self.unready_reason(node),
        )
    }

    /// Returns whether a member was stopped on purpose, and has not come up since.
    pub fn is_stopped_on_purpose(self, member: &Member) -> bool {
        let Some(&stopped_for) = self.view.stopped_for.get(&member.epoch) else {
            return false;
        };
        let peer = self.peers.iter().find(|peer| peer.node == member.node.id);
        was_linked_at_stop(peer.and_then(|peer| peer.disconnected_for), stopped_for)
    }

    /// Returns why the readiness check of a node fails, if the node has reported this.
    pub fn unready_reason(self, node: NodeId) -> Option<&'a str> {
        let reason = &self.view.conditions.get(&node)?.unready_reason;
        (!reason.is_empty()).then_some(reason)
    }

    /// Returns whether another node accepts clients and has a disk that is neither full nor stalled.
    pub fn has_other_node_with_room(self) -> bool {
        self.other_ready_nodes()
            .any(|node| !self.view.is_disk_full(node) && !self.view.stalled.contains(&node))
    }

    /// Returns whether another node accepts clients and has reported enough memory for new sessions.
    pub fn has_other_node_with_memory(self) -> bool {
        let has_memory = |node| {
            self.view
                .memory
                .get(&node)
                .is_some_and(|it| it.has_room_for(0))
        };
        self.other_ready_nodes().any(has_memory)
    }

    /// Returns the other nodes that accept clients, without failover instances.
    fn other_ready_nodes(self) -> impl Iterator<Item = NodeId> {
        let ClusterView { state, me, .. } = self.view;
        let members = state.members();
        let ready = members.filter(move |member| self.state(member) == MemberState::Ready);
        let ready = ready.map(|member| member.node.id);
        ready.filter(move |node| node != me && state.failover_parent(*node).is_none())
    }

    /// Returns why this node has no link to another one. A failover instance that is still starting
    /// has no address, which is no error.
    pub fn link_error(self, member: &Member) -> Option<&'a str> {
        let (state, node) = (&self.view.state, member.node.id);
        let parent = state.failover_parent(node);
        if parent.is_some_and(|parent| state.is_failover_pending(node, parent)) {
            return None;
        }
        let peer = self.peers.iter().find(|peer| peer.node == node)?;
        peer.last_error.as_deref()
    }

    /// Returns the stores with persistent sessions that no reachable node can serve.
    pub fn unavailable_stores(self) -> Vec<UnavailableStore> {
        let state = &self.view.state;
        // The data of a failover instance is on the disk of the node that runs it.
        let has_data = |node| self.is_reachable(state.machine_of(node));
        let name = |node| Some(state.member(node).ok()?.node.name.clone());
        let stores = state.stores().filter_map(|(id, store)| {
            if has_data(store.owner) || store.followers.iter().copied().any(has_data) {
                return None;
            }
            Some(UnavailableStore {
                store: id,
                owner: name(store.owner)?,
                replica: store.followers.first().copied().and_then(name),
                outdated: self
                    .newest_reachable_outdated_replica(id)
                    .and_then(|it| Some((name(it.node)?, it.since))),
                sessions: state.session_count(id),
            })
        });
        stores.filter(|store| store.sessions > 0).collect()
    }

    /// Returns how many further disks can be lost now without the loss of acknowledged data.
    pub fn spare_disks(self) -> usize {
        let state = &self.view.state;
        let spare = state.stores().map(|(_, store)| {
            let machine = state.machine_of(store.owner);
            let holders = store.followers.iter().copied().chain([machine]);
            let reachable = holders.filter(|node| self.is_reachable(*node));
            reachable.count().saturating_sub(1)
        });
        spare.min().unwrap_or(0)
    }

    /// Returns how many further nodes can fail now while the others serve all sessions, if each change needs
    /// `min_copies` copies.
    pub fn spare_nodes(self, min_copies: usize) -> usize {
        let voters = &self.view.voters;
        let reachable = voters.iter().filter(|voter| self.is_reachable(**voter));
        let spare_voters = reachable.count().saturating_sub(voters.len() / 2 + 1);
        let nodes = self.view.state.nodes();
        let reachable = nodes.filter(|member| self.is_reachable(member.node.id));
        let spare_holders = reachable.count().saturating_sub(min_copies);
        spare_voters.min(spare_holders).min(self.spare_disks())
    }

    /// Returns the newest outdated replica of a store on a reachable node.
    pub fn newest_reachable_outdated_replica(self, store: StoreId) -> Option<OutdatedReplica> {
        let mut outdated = self.view.state.store(store)?.outdated.iter();
        outdated
            .find(|replica| self.is_reachable(replica.node))
            .copied()
    }

    /// Returns whether the cluster has several nodes, and all of them run on one machine with one
    /// host name. Such a cluster is meant for trying Dunlin out.
    pub fn is_on_one_host(self) -> bool {
        let mut conditions = self.conditions().map(|(_, condition)| condition);
        let Some(first) = conditions.next().filter(|first| !first.machine.is_empty()) else {
            return false;
        };
        let mut others = conditions.peekable();
        others.peek().is_some()
            && others.all(|other| other.machine == first.machine && other.host == first.host)
    }

    /// Returns the members that have reported their condition, without failover instances.
    pub(crate) fn conditions(self) -> impl Iterator<Item = (&'a Member, &'a NodeCondition)> {
        let ClusterView {
            state, conditions, ..
        } = self.view;
        state
            .nodes()
            .filter_map(|member| Some((member, conditions.get(&member.node.id)?)))
    }
}

/// Tells a planned stop from a broken link. A node also marks itself as down after it has lacked a link for a lease, which
/// only the node at the other end of that link can recognize.
fn was_linked_at_stop(disconnected_for: Option<Duration>, stopped_for: Duration) -> bool {
    disconnected_for.is_none_or(|time| time <= stopped_for + MAX_STOP_ENTRY_DELAY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_gives_up_after_a_broken_link_has_not_stopped_on_purpose() {
        let stopped_for = Duration::from_secs(60);
        for (seconds, expected) in [
            (None, true),
            (Some(10), true),
            (Some(61), true),
            (Some(63), false),
        ] {
            let disconnected_for = seconds.map(Duration::from_secs);
            assert_eq!(was_linked_at_stop(disconnected_for, stopped_for), expected);
        }
    }

    #[test]
    fn only_a_joining_node_with_a_link_and_no_problem_is_starting_while_it_is_down() {
        for (epoch, is_reachable, unready, expected) in [
            (0, true, None, MemberState::Starting),
            (0, false, None, MemberState::Down),
            (0, true, Some("the disk is full"), MemberState::Down),
            (7, true, None, MemberState::Down),
        ] {
            let state = MemberState::new(MemberStatus::Down, Epoch(epoch), is_reachable, unready);
            assert_eq!(state, expected);
        }
    }
}
