//! The other nodes of the cluster.

use dunlin_node::{Node, NodeId};

/// Another node of the cluster.
pub struct Member {
    pub name: String,
    pub(super) id: NodeId,
}

impl Member {
    /// Whether `text` is the name or the ID of this member.
    pub fn matches(&self, text: &str) -> bool {
        self.name == text || self.id.to_string() == text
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
        id: member.id,
    });
    others.collect()
}
