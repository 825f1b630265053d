//! The other nodes of the cluster.

use dunlin_node::{ClusterState, MemberStatus, Node, NodeId};
use dunlin_text::display::instance_label;

/// Another node of the cluster.
pub struct Member {
    pub name: String,
    /// Whether this is a process that serves the sessions of a failed node.
    pub is_failover_instance: bool,
    /// Name of the failed node, if this is a failover instance that the local node runs.
    pub runs_here_for: Option<String>,
    /// Session store that the member owns; `None` while another member owns its store.
    pub owned_store_id: Option<u16>,
    pub(super) id: NodeId,
    /// Displayed name, if this is a failover instance.
    label: Option<String>,
    /// Failover instance that is ready with this member's session store.
    failover_instance: Option<NodeId>,
}

impl Member {
    /// Whether `text` is the name, the displayed name or the ID of this member.
    pub fn matches(&self, text: &str) -> bool {
        self.name == text || self.label.as_deref() == Some(text) || self.id.to_string() == text
    }

    /// Whether `other` is a failover instance that serves the sessions of this member.
    pub fn is_served_by(&self, other: &Member) -> bool {
        self.failover_instance == Some(other.id)
    }
}

/// Returns all other nodes of the cluster, including those that are down.
pub async fn other_members(node: &Node) -> Vec<Member> {
    let Some(view) = node.status_view().await else {
        return Vec::new();
    };
    let members = view.state.members().map(|member| &member.node);
    let others = members.filter(|member| member.id != node.id());
    let others = others.map(|member| Member {
        name: member.name.clone(),
        is_failover_instance: view.state.failover_parent(member.id).is_some(),
        runs_here_for: runs_here_for(&view.state, member.id, node.id()),
        owned_store_id: owned_store_id(&view.state, member.id),
        id: member.id,
        label: label(&view.state, member.id),
        failover_instance: ready_failover_instance(&view.state, member.id),
    });
    others.collect()
}

/// Returns the name of the node whose store an instance of `parent` owns, or the ID of the store if that node was removed.
fn runs_here_for(state: &ClusterState, instance: NodeId, parent: NodeId) -> Option<String> {
    let store = state.member(instance).ok()?.store;
    if state.failover_parent(instance)? != parent || state.store(store)?.owner != instance {
        return None;
    }
    let failed = state.preferred_owner(store);
    Some(failed.map_or_else(|| store.to_string(), |failed| failed.node.name.clone()))
}

fn owned_store_id(state: &ClusterState, node: NodeId) -> Option<u16> {
    let store = state.member(node).ok()?.store;
    (state.store(store)?.owner == node).then_some(store.get())
}

fn label(state: &ClusterState, instance: NodeId) -> Option<String> {
    let parent = state.member(state.failover_parent(instance)?).ok()?;
    let failed = state.preferred_owner(state.member(instance).ok()?.store)?;
    Some(instance_label(&failed.node.name, &parent.node.name))
}

fn ready_failover_instance(state: &ClusterState, node: NodeId) -> Option<NodeId> {
    let store = state.member(node).ok()?.store;
    let owner = state.store(store)?.owner;
    let is_instance = owner != node && state.failover_parent(owner).is_some();
    let is_ready = state.member(owner).ok()?.status == MemberStatus::Ready;
    (is_instance && is_ready).then_some(owner)
}
