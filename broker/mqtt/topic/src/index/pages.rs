//! Results that are too large for one lookup, and their pages.

use super::matches::Matches;
use super::targets::{Target, Targets};

/// Limit for the size of lookup results. Listing a million targets would stop the calling thread for a long time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListLimit<K> {
    /// Maximum number of matching targets that a result lists completely.
    pub targets: usize,
    /// If more than `targets` subscribers match a topic, the lookup returns only those whose key is at least this
    /// value. The caller reads the others in steps with [`SubscriptionIndex::page`](super::SubscriptionIndex::page).
    pub listed_from: K,
}

/// Matching targets in a range of keys.
#[derive(Debug)]
pub struct Page<T: Target> {
    /// The targets. A key that appears here is on no other page.
    pub matches: Matches<T>,
    /// Last key of the page, or `None` if no page follows.
    pub next: Option<T::Key>,
}

/// When a huge lookup result is read in pages, the page size is divided among the matching filters. This is the minimum
/// number of subscribers that one page reads from a filter with many subscribers.
const MIN_TARGETS_PER_FILTER: usize = 16;

/// Builds a shortened lookup result if `filters` have more than `limit.targets` subscribers in total, because copying
/// all of them would take too long. It lists only the subscribers with a key of at least `limit.listed_from`, and
/// counts the others. Returns `None` if the total is within the limit.
pub(super) fn partial_matches<'a, T: Target>(
    filters: impl Iterator<Item = &'a Targets<T>> + Clone,
    limit: ListLimit<T::Key>,
) -> Option<Matches<T>> {
    let total: usize = filters.clone().map(Targets::len).sum();
    if total <= limit.targets {
        return None;
    }
    let mut listed = Vec::new();
    for targets in filters {
        targets.copy_range(limit.listed_from.., usize::MAX, &mut listed);
    }
    Some(Matches {
        unlisted: total.saturating_sub(listed.len()),
        ..sorted(listed)
    })
}

/// Returns about `count` targets of `filters`, with the smallest keys between `after` and `before`.
pub(super) fn page<T: Target>(
    filters: &[Targets<T>],
    after: Option<T::Key>,
    before: T::Key,
    count: usize,
) -> Page<T> {
    use std::ops::Bound::{Excluded, Unbounded};
    let range = (after.map_or(Unbounded, Excluded), Excluded(before));
    let per_filter = (count / filters.len().max(1)).max(MIN_TARGETS_PER_FILTER);
    let mut found = Vec::new();
    let ends = filters
        .iter()
        .filter_map(|targets| targets.copy_range(range, per_filter, &mut found));
    // End the page at the smallest key at which a filter's targets were cut off, because some targets beyond it are
    // missing.
    let next = ends.min();
    if let Some(last) = next {
        found.retain(|target| target.key() <= last);
    }
    Page {
        matches: sorted(found),
        next,
    }
}

fn sorted<T: Target>(mut targets: Vec<T>) -> Matches<T> {
    targets.sort_by_key(Target::key);
    Matches {
        has_duplicates: targets.windows(2).any(|it| it[0].key() == it[1].key()),
        exact: None,
        wildcard: (!targets.is_empty()).then(|| targets.into()),
        unlisted: 0,
    }
}
