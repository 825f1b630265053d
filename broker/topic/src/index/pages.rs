//! Results that are too large for one lookup, and their pages.

use super::matches::Matches;
use super::targets::{Target, Targets};

/// Limit for the size of lookup results. Listing a million targets would stop the calling thread for a long time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListLimit<K> {
    /// Maximum number of matching targets that a result lists completely.
    pub targets: usize,
    /// Smallest key that is still listed in a result with more than `targets` matches. Targets with smaller keys are
    /// read with [`SubscriptionIndex::page`](super::SubscriptionIndex::page).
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

/// Minimum number of targets that a page takes from each large filter, if many filters match.
const MIN_TARGETS_PER_FILTER: usize = 16;

/// Returns a result that lists only the keys from `limit.listed_from` on, if `filters` have more than `limit.targets`
/// targets in total. Returns `None` otherwise.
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
