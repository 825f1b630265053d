//! Shows the partitions of a webhook or connector as one system.

use std::collections::BTreeSet;

use dunlin_api::bridges::Bridge;
use dunlin_api::merge::Merge;

/// Replaces the entries for the partitions of each system with their sum.
pub fn merge_partitions(all: impl IntoIterator<Item = Bridge>) -> Vec<Bridge> {
    let mut merged = Vec::<Bridge>::new();
    for bridge in all {
        let is_sibling = |other: &&mut Bridge| {
            other.name == bridge.name && other.partitions.is_some() && bridge.partitions.is_some()
        };
        match merged.iter_mut().find(is_sibling) {
            Some(sum) => add(sum, bridge),
            None => merged.push(bridge),
        }
    }
    merged
}

fn add(sum: &mut Bridge, mut other: Bridge) {
    // The state and the error are those of the partition that needs attention most.
    if urgency(&other) > urgency(sum) {
        std::mem::swap(sum, &mut other);
    }
    sum.merge(&other);
    let limits = sum
        .queue_limit_bytes
        .flatten()
        .zip(other.queue_limit_bytes.flatten());
    sum.queue_limit_bytes = Some(limits.map(|(one, other)| one.saturating_add(other)));
    let full_in = [sum.queue_full_in_seconds, other.queue_full_in_seconds];
    sum.queue_full_in_seconds = Some(full_in.into_iter().filter_map(Option::flatten).min());
    if sum.last_skipped_topic.is_none() {
        sum.last_skipped_topic = other.last_skipped_topic;
        sum.last_skipped_reason = other.last_skipped_reason;
    }

    let partitions = sum.partitions.get_or_insert_default();
    partitions.extend(other.partitions.into_iter().flatten());
    partitions.sort_by_key(|partition| partition.index);
    let nodes = BTreeSet::from_iter(partitions.iter().map(|partition| partition.node.as_str()));
    sum.node = Vec::from_iter(nodes).join(", ");
}

fn urgency(bridge: &Bridge) -> impl Ord + use<> {
    let states = ["idle", "working", "connecting", "failing"];
    let rank = states
        .iter()
        .position(|state| bridge.state.as_deref() == Some(state));
    (
        rank,
        matches!(bridge.blocking_message, Some(Some(_))),
        bridge.last_error.is_some(),
    )
}
