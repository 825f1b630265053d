//! Compact index that finds stored sessions by client ID and by topic, while they aren't loaded.
//!
//! Its keys are the hashes of client IDs, and of each filter's levels before the first wildcard. It is built while
//! another thread restores the retained messages.

use std::hash::BuildHasher;

use foldhash::quality::FixedState;

/// Maximum length of an indexed topic filter. Bounds the number of lookups for a topic.
pub(crate) const MAX_INDEXED_FILTER_BYTES: usize = 256;

/// Finds the positions of sessions in a list. It only has hashes, so it may also return a few other sessions.
pub(crate) struct StoredIndex {
    /// Sessions by client ID.
    pub clients: HashList,
    /// Sessions by the [`filter_key`] of each of their subscriptions.
    pub filters: HashList,
}

/// Sorted pairs of a hash and the position of a session.
pub(crate) struct HashList(Vec<HashEntry>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HashEntry {
    hash: u32,
    position: u32,
}

/// Returns the levels of a topic filter before its first wildcard. They are the first levels of each matching topic.
pub(crate) fn filter_key(filter: &str) -> &str {
    match filter.find(['+', '#']) {
        Some(wildcard) => filter[..wildcard].strip_suffix('/').unwrap_or_default(),
        None => filter,
    }
}

impl StoredIndex {
    /// Returns the sessions with a filter that may match a topic.
    pub fn subscribers<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = usize> + 'a {
        let separators = topic.match_indices('/').map(|(at, _)| at);
        let ends = [0].into_iter().chain(separators).chain([topic.len()]);
        ends.take_while(|end| *end <= MAX_INDEXED_FILTER_BYTES)
            .flat_map(move |end| self.filters.find(&topic[..end]))
    }
}

impl HashEntry {
    pub fn new(key: &str, position: usize) -> Self {
        debug_assert!(u32::try_from(position).is_ok(), "too many sessions");
        HashEntry {
            hash: hash(key),
            position: position as u32,
        }
    }

    pub fn position(&self) -> usize {
        self.position as usize
    }
}

impl HashList {
    pub fn new(mut entries: Vec<HashEntry>) -> Self {
        entries.sort_unstable();
        HashList(entries)
    }

    /// Returns the sessions whose key has the same hash as `key`.
    pub fn find(&self, key: &str) -> impl Iterator<Item = usize> + use<'_> {
        let wanted = hash(key);
        let first = self.0.partition_point(|entry| entry.hash < wanted);
        self.0[first..]
            .iter()
            .take_while(move |entry| entry.hash == wanted)
            .map(HashEntry::position)
    }

    /// Returns each group of more than `count` entries with the same hash, ordered by position within the group.
    pub fn groups_larger_than(&self, count: usize) -> impl Iterator<Item = &[HashEntry]> {
        let groups = self.0.chunk_by(|one, other| one.hash == other.hash);
        groups.filter(move |group| group.len() > count)
    }

    /// Removes the sessions whose position has `false` in `is_kept`.
    pub fn retain(&mut self, is_kept: &[bool]) {
        self.0.retain(|entry| is_kept[entry.position()]);
        self.0.shrink_to_fit();
    }
}

/// The seed is fixed, so that simulations are reproducible. Sessions with colliding keys are loaded before the start.
fn hash(key: &str) -> u32 {
    FixedState::default().hash_one(key) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_found(filter: &str, topic: &str) -> bool {
        let index = StoredIndex {
            clients: HashList::new(Vec::new()),
            filters: HashList::new(vec![HashEntry::new(filter_key(filter), 0)]),
        };
        index.subscribers(topic).count() > 0
    }

    #[test]
    fn each_kind_of_matching_filter_is_found() {
        for (filter, topic) in [
            ("a/b", "a/b"),
            ("a/b/", "a/b/"),
            ("a/#", "a"),
            ("a/#", "a/b/c"),
            ("a/+/c", "a/b/c"),
            ("a//+", "a//"),
            ("/+", "/a"),
            ("+/b", "a/b"),
            ("#", "a"),
        ] {
            assert!(is_found(filter, topic), "{filter} matches {topic}");
        }
        assert!(is_found("a/#", &"a/".repeat(MAX_INDEXED_FILTER_BYTES)));
    }

    #[test]
    fn filters_with_other_levels_are_not_found() {
        assert!(!is_found("devices/1/command", "devices/2/command"));
        assert!(!is_found("devices/1/#", "devices/12/command"));
    }
}
