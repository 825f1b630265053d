//! Combines what nodes and partitions report about a queue or stream.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_api::feeds::{Queue, Reader, Stream, Summary, Worker};
use dunlin_api::merge::{Merge, merge_neighbours};

/// Description of a queue or stream.
pub trait Described: Sized {
    fn summary(&mut self) -> &mut Summary;

    /// Adds the figures of other partitions, except those of the summary.
    fn add(&mut self, other: Self);
}

/// Returns one entry per queue or stream, sorted by name. Adds up partitions, and otherwise prefers the entry from the node
/// that stores the messages.
pub fn by_name<T: Described>(all: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut by_name = BTreeMap::<String, T>::new();
    for mut entry in all {
        let Some(known) = by_name.get_mut(&entry.summary().name) else {
            by_name.insert(entry.summary().name.clone(), entry);
            continue;
        };
        if known.summary().partitions.is_some() && entry.summary().partitions.is_some() {
            add_summary(known.summary(), std::mem::take(entry.summary()));
            known.add(entry);
        } else if entry.summary().node.is_some() {
            *known = entry;
        }
    }
    by_name.into_values().collect()
}

fn add_summary(sum: &mut Summary, other: Summary) {
    sum.merge(&other);
    sum.oldest_at = sum.oldest_at.into_iter().chain(other.oldest_at).min();

    let partitions = sum.partitions.get_or_insert_default();
    partitions.extend(other.partitions.into_iter().flatten());
    partitions.sort_by_key(|partition| (partition.index, partition.node.is_none()));
    // Nodes answer at different times, so both sides of a move can report the same partition.
    partitions.dedup_by_key(|partition| partition.index);
    sum.messages = partitions.iter().map(|partition| partition.messages).sum();
    sum.bytes = partitions.iter().map(|partition| partition.bytes).sum();
    let nodes = BTreeSet::from_iter(
        partitions
            .iter()
            .filter_map(|partition| partition.node.as_deref()),
    );
    let state = if sum.state == "undeclared" || other.state == "undeclared" {
        "undeclared"
    } else if nodes.is_empty() {
        "unavailable"
    } else if partitions.iter().any(|partition| partition.node.is_none()) {
        "degraded"
    } else {
        "running"
    };
    sum.state = state.into();
    sum.node = (!nodes.is_empty()).then(|| Vec::from_iter(nodes).join(", "));
}

impl Described for Queue {
    fn summary(&mut self) -> &mut Summary {
        &mut self.summary
    }

    fn add(&mut self, other: Queue) {
        self.merge(&other);
        let partitions = self.summary.partitions.iter().flatten();
        self.dead_letters = partitions
            .filter_map(|partition| partition.dead_letters)
            .sum();
        let key = |worker: &Worker| (worker.client_id.clone(), worker.filter.clone());
        self.workers.sort_by_cached_key(key);
        merge_neighbours(&mut self.workers, |one, other| key(one) == key(other));
    }
}

impl Described for Stream {
    fn summary(&mut self) -> &mut Summary {
        &mut self.summary
    }

    fn add(&mut self, other: Stream) {
        self.merge(&other);
        self.first_offset = 0;
        self.next_offset = 0;
        let key = |reader: &Reader| (reader.client_id.clone(), reader.filter.clone());
        self.readers.sort_by_cached_key(key);
        merge_neighbours(&mut self.readers, |one, other| key(one) == key(other));
    }
}

#[cfg(test)]
mod tests {
    use dunlin_api::feeds::Partition;

    use super::*;

    fn report(node: &str, index: u16) -> Queue {
        let partition = Partition {
            index,
            node: Some(node.into()),
            messages: 10,
            bytes: 100,
            dead_letters: Some(1),
            ..Partition::default()
        };
        let summary = Summary {
            messages: partition.messages,
            bytes: partition.bytes,
            partitions: Some(vec![partition]),
            ..Summary::default()
        };
        Queue {
            summary,
            dead_letters: 1,
            ..Queue::default()
        }
    }

    #[test]
    fn a_partition_that_both_sides_of_a_move_report_counts_once() {
        let queue = by_name([report("a", 0), report("a", 1), report("b", 1)]).remove(0);
        assert_eq!(queue.summary.messages, 20);
        assert_eq!(queue.summary.bytes, 200);
        assert_eq!(queue.dead_letters, 2);
    }
}
