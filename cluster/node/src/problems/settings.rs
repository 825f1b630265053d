//! Finds settings that differ between the configuration files of the nodes.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_meta::{ClusterState, MemberStatus};

use super::problem::{ClusterProblem, ClusterProblemKind};

/// Prefix of the name of a digest that stands for a setting, not for a file. The key of the setting follows.
pub const SETTING_DIGEST_PREFIX: &str = "setting ";
/// Key that marks a node that reports its settings, even if all have their defaults. Defaults aren't reported, so each
/// release that changes some needs another marker, and only compares its own nodes.
pub const SETTINGS_MARKER: &str = "defaults 3";
/// Maximum number of keys that the problem names.
const MAX_KEYS_LISTED: usize = 10;

pub(super) fn find_differences(state: &ClusterState) -> Option<ClusterProblem> {
    let marker = format!("{SETTING_DIGEST_PREFIX}{SETTINGS_MARKER}");
    let up = state
        .members()
        .filter(|member| member.status != MemberStatus::Down);
    let mut reporting: Vec<_> = up
        .filter(|member| member.digests.contains_key(&marker))
        .collect();
    reporting.sort_by_key(|member| &member.node.name);
    let names: BTreeSet<_> = reporting
        .iter()
        .flat_map(|member| member.digests.keys())
        .collect();
    let describe = |name: &String| {
        let key = name.strip_prefix(SETTING_DIGEST_PREFIX)?;
        let mut nodes = BTreeMap::<_, Vec<_>>::new();
        for member in &reporting {
            nodes
                .entry(member.digests.get(name))
                .or_default()
                .push(&*member.node.name);
        }
        let mut groups: Vec<_> = nodes.values().map(|group| group.join(", ")).collect();
        groups.sort_unstable();
        (groups.len() > 1).then(|| format!("{key} ({})", groups.join(" versus ")))
    };
    let mut keys: Vec<_> = names.into_iter().filter_map(describe).collect();
    if keys.len() > MAX_KEYS_LISTED {
        let omitted = keys.drain(MAX_KEYS_LISTED..).count();
        keys.push(format!("and {omitted} more"));
    }
    (!keys.is_empty()).then(|| ClusterProblem {
kind: ClusterProblemKind::Files,
subject: "configuration".into(),
text: format!("the configuration differs between nodes: {}. Use the same values in all files, or list intended differences in cluster.per_node_keys", keys.join("; ")),
})
}
