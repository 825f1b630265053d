//! Combines what nodes and partitions report about a queue or stream.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_api::feeds::{Queue, Reader, Stream, Summary, Worker};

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
    sum.messages += other.messages;
    sum.bytes += other.bytes;
    sum.delivered += other.delivered;
    sum.dropped += other.dropped;
    sum.oldest_at = sum.oldest_at.into_iter().chain(other.oldest_at).min();
    sum.limit_bytes = sum.limit_bytes.or(other.limit_bytes);
    sum.source = sum.source.take().or(other.source);

    let partitions = sum.partitions.get_or_insert_default();
    partitions.extend(other.partitions.into_iter().flatten());
    partitions.sort_by_key(|partition| (partition.index, partition.node.is_none()));
    partitions.dedup_by_key(|partition| partition.index);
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
        self.definition = self.definition.take().or(other.definition);
        self.full = self.full || other.full;
        self.blocked = self.blocked || other.blocked;
        self.inflight += other.inflight;
        self.retrying += other.retrying;
        self.dead_letters += other.dead_letters;
        self.acknowledged += other.acknowledged;
        self.retried += other.retried;
        self.dead_lettered += other.dead_lettered;
        self.expired += other.expired;
        let mut workers = BTreeMap::new();
        for worker in self.workers.drain(..).chain(other.workers) {
            let key = (worker.client_id.clone(), worker.filter.clone());
            let add = |sum: &mut Worker| {
                sum.inflight += worker.inflight;
                sum.overdue += worker.overdue;
            };
            workers.entry(key).and_modify(add).or_insert(worker);
        }
        self.workers = workers.into_values().collect();
    }
}

impl Described for Stream {
    fn summary(&mut self) -> &mut Summary {
        &mut self.summary
    }

    fn add(&mut self, other: Stream) {
        self.definition = self.definition.take().or(other.definition);
        self.first_offset = 0;
        self.next_offset = 0;
        self.skipped += other.skipped;
        let mut readers = BTreeMap::new();
        for reader in self.readers.drain(..).chain(other.readers) {
            let key = (reader.client_id.clone(), reader.filter.clone());
            let add = |sum: &mut Reader| sum.lag += reader.lag;
            readers.entry(key).and_modify(add).or_insert(reader);
        }
        self.readers = readers.into_values().collect();
    }
}
