//! Names of nodes for log lines. Links and other parts of a node only know IDs, so the log formatter
//! looks the names up here.

use std::borrow::Cow;
use std::collections::VecDeque;

use dunlin_meta::NodeInfo;
use parking_lot::RwLock;

/// Maximum number of remembered node names. Above it, the oldest name is forgotten. Removing a node from the cluster
/// does not delete its name, because later log lines can still mention the node.
const MAX_NAMES: usize = 1_024;
/// Number of characters in a displayed node ID.
const ID_LENGTH: usize = 16;

/// Displayed IDs and names of nodes, the most recently registered last.
static NAMES: RwLock<VecDeque<(String, String)>> = RwLock::new(VecDeque::new());

/// Registers the current name of a node.
pub(crate) fn register(node: &NodeInfo) {
    let (id, mut names) = (node.id.to_string(), NAMES.write());
    names.retain(|(known, _)| *known != id);
    if names.len() == MAX_NAMES {
        names.pop_front();
    }
    names.push_back((id, node.name.clone()));
}

/// Returns the name of the node with this displayed ID, if this process has heard of the node.
pub fn name_of_node(id: &str) -> Option<String> {
    let names = NAMES.read();
    let found = names.iter().find(|(known, _)| known == id);
    found.map(|(_, name)| name.clone())
}

/// Adds the name to each known node that a text mentions as `node ID`.
pub fn add_names_to_node_ids(text: &str) -> Cow<'_, str> {
    let mut named = Cow::Borrowed(text);
    for (at, word) in text.rmatch_indices("node ") {
        let id = at + word.len()..at + word.len() + ID_LENGTH;
        if let Some(name) = text.get(id.clone()).and_then(name_of_node) {
            let both = format!("{name} ({})", &text[id.clone()]);
            named.to_mut().replace_range(id, &both);
        }
    }
    named
}

#[cfg(test)]
mod tests {
    use dunlin_meta::Versions;

    use super::*;
    use crate::testing::id;

    #[test]
    fn known_nodes_in_a_text_get_their_names() {
        register(&NodeInfo {
            id: id(0xabc),
            name: "east".into(),
            addresses: Vec::new(),
            zone: String::new(),
            versions: Versions::SUPPORTED,
        });
        assert_eq!(
            add_names_to_node_ids(
                "found node 0000000000000abc instead of node 0000000000000def, a node "
            ),
            "found node east (0000000000000abc) instead of node 0000000000000def, a node "
        );
    }
}
