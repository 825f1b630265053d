//! Shows the partitions of a webhook or connector as one system.

use std::collections::BTreeSet;

use dunlin_api::bridges::{Bridge, Traffic};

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
    let total = |one: Option<u64>, other: Option<u64>| Some(one?.saturating_add(other?));
    sum.reconnects += other.reconnects;
    sum.in_flight += other.in_flight;
    sum.queued_messages = total(sum.queued_messages, other.queued_messages);
    sum.queued_bytes = total(sum.queued_bytes, other.queued_bytes);
    sum.queue_limit = total(sum.queue_limit, other.queue_limit);
    sum.queue_dropped = total(sum.queue_dropped, other.queue_dropped);
    sum.dropped = total(sum.dropped, other.dropped);
    sum.queue_full = sum.queue_full.max(other.queue_full);
    sum.queue_age_seconds = sum.queue_age_seconds.max(other.queue_age_seconds);
    sum.queue_drained_in_seconds = sum
        .queue_drained_in_seconds
        .max(other.queue_drained_in_seconds);
    sum.last_success_at = sum.last_success_at.max(other.last_success_at);
    sum.queue_limit_bytes = Some(total(
        sum.queue_limit_bytes.flatten(),
        other.queue_limit_bytes.flatten(),
    ));
    let full_in = [sum.queue_full_in_seconds, other.queue_full_in_seconds];
    sum.queue_full_in_seconds = Some(full_in.into_iter().filter_map(Option::flatten).min());
    if sum.last_skipped_topic.is_none() {
        sum.last_skipped_topic = other.last_skipped_topic;
        sum.last_skipped_reason = other.last_skipped_reason;
    }
    add_traffic(&mut sum.out, &other.out);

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

fn add_traffic(sum: &mut Traffic, other: &Traffic) {
    sum.messages += other.messages;
    sum.bytes += other.bytes;
    sum.dropped += other.dropped;
    sum.skipped += other.skipped;
    sum.dead_letters += other.dead_letters;
    sum.filtered += other.filtered;
}
