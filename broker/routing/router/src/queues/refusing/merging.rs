//! Shortens a list of refused filters, so that it still matches every topic that it matched before.
//!
//! A merged filter stays within its *namespace*: a tenant, another first level that starts with `$`, or all other
//! topics. Full queues of one tenant therefore never stop the publishers of another.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use dunlin_topic::{TopicFilter, tenant};

use crate::queues::refused::RefusedFilter;

/// Maximum number of levels in the common prefix of merged filters.
const MAX_PREFIX_LEVELS: usize = 8;

/// Filter with one of the queues for which it is refused.
type Entry<T> = (RefusedFilter, T);

/// Replaces filters by common prefixes until at most `max_len` are left, starting with the largest namespace. More are
/// left if halving each namespace isn't enough.
pub(super) fn merge<T>(entries: Vec<Entry<T>>, max_len: usize) -> Vec<Entry<T>> {
    let mut excess = entries.len().saturating_sub(max_len);
    let mut merged = Vec::new();
    for (_, namespace) in largest_groups_first(entries, 0) {
        let len = namespace.len();
        let mut rest = merge_in_namespace(namespace, excess.min(len / 2));
        excess = excess.saturating_sub(len - rest.len());
        merged.append(&mut rest);
    }
    merged
}

/// Removes at least `excess` entries, using the longest prefixes with which that is possible.
fn merge_in_namespace<T>(entries: Vec<Entry<T>>, mut excess: usize) -> Vec<Entry<T>> {
    if excess == 0 {
        return entries;
    }
    let is_short_enough = |levels: &usize| {
        let prefixes = entries
            .iter()
            .map(|(refused, _)| prefix_filter(&refused.filter, *levels));
        BTreeSet::from_iter(prefixes).len() + excess <= entries.len()
    };
    let levels = (1..=MAX_PREFIX_LEVELS)
        .rev()
        .find(is_short_enough)
        .unwrap_or(0);
    let mut merged = Vec::new();
    for (filter, mut group) in largest_groups_first(entries, levels) {
        // The wildcard can make a filter too long, and other nodes would reject the announcement.
        let is_valid = TopicFilter::new_bounded(&filter, usize::MAX).is_ok();
        if excess > 0 && group.len() > 1 && is_valid {
            excess = excess.saturating_sub(group.len() - 1);
            group.truncate(1);
            group[0].0 = RefusedFilter {
                filter: filter.into(),
                partition: None,
            };
        }
        merged.append(&mut group);
    }
    merged
}

/// Groups entries by their [`prefix_filter`].
fn largest_groups_first<T>(entries: Vec<Entry<T>>, levels: usize) -> Vec<(String, Vec<Entry<T>>)> {
    let mut groups: BTreeMap<String, Vec<Entry<T>>> = BTreeMap::new();
    for entry in entries {
        let prefix = prefix_filter(&entry.0.filter, levels);
        groups.entry(prefix).or_default().push(entry);
    }
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_key(|(_, group)| Reverse(group.len()));
    groups
}

/// Returns the first `levels` levels of a filter, but at least its namespace, followed by `#`.
fn prefix_filter(filter: &str, levels: usize) -> String {
    let namespace_levels = if filter.starts_with(tenant::PREFIX) {
        2
    } else {
        usize::from(filter.starts_with('$'))
    };
    let prefix = filter
        .split('/')
        .take(levels.max(namespace_levels))
        .take_while(|level| *level != "#");
    Vec::from_iter(prefix.chain(["#"])).join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Merges filters that are separated by spaces, and returns the sorted result in the same form.
    fn merged(filters: &str, max_len: usize) -> String {
        let entry = |filter: &str| {
            let refused = RefusedFilter {
                filter: filter.into(),
                partition: None,
            };
            (refused, ())
        };
        let entries = merge(filters.split(' ').map(entry).collect(), max_len);
        let mut filters = Vec::from_iter(entries.iter().map(|(refused, _)| &*refused.filter));
        filters.sort_unstable();
        filters.join(" ")
    }

    #[test]
    fn the_largest_group_with_the_longest_prefix_is_merged() {
        let filters = "a/b/1 a/b/2 a/b/# a/c/1 a/c/2 d";
        assert_eq!(merged(filters, 4), "a/b/# a/c/1 a/c/2 d");
        assert_eq!(merged(filters, 3), "a/b/# a/c/# d");
        assert_eq!(merged("a +/b $SYS/c", 2), "# $SYS/c");
    }

    #[test]
    fn a_merged_filter_stays_within_its_tenant() {
        let filters = "$tenant/a/1 $tenant/a/2 $tenant/a/3 $tenant/b/1 $tenant/b/2";
        assert_eq!(merged(filters, 4), "$tenant/a/# $tenant/b/1 $tenant/b/2");
        assert_eq!(merged(filters, 1), "$tenant/a/# $tenant/b/#");
    }
}
