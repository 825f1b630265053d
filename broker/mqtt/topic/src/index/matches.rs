//! Result of a lookup in the subscription index.

use std::sync::Arc;

/// Snapshot of the subscribers (targets) whose filters match a topic. Later changes to the index don't affect it.
#[derive(Debug, Clone)]
pub struct Matches<T> {
    /// Targets of the filter that is identical to the topic. Each key appears only once.
    pub exact: Option<Arc<[T]>>,
    /// Targets of all matching filters with wildcards. The same target appears once for each of its filters.
    pub wildcard: Option<Arc<[T]>>,
    /// Whether the key of any target appears more than once in `exact` and `wildcard` together.
    pub has_duplicates: bool,
    /// Number of matching targets that are left out of this result because of a [`ListLimit`](super::ListLimit). If any
    /// are left out, `exact` is `None`, and `wildcard` holds all listed targets, whatever their filter.
    pub unlisted: usize,
}

impl<T> Matches<T> {
    /// Returns the listed targets, starting with those whose filter has no wildcards.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        let exact = self.exact.as_deref().unwrap_or_default();
        let wildcard = self.wildcard.as_deref().unwrap_or_default();
        exact.iter().chain(wildcard)
    }

    /// Returns the number of listed targets. A target counts once for each of its matching filters.
    pub fn len(&self) -> usize {
        let length =
            |targets: &Option<Arc<[T]>>| targets.as_ref().map_or(0, |targets| targets.len());
        length(&self.exact) + length(&self.wildcard)
    }

    /// Returns whether no subscription matches the topic.
    pub fn is_empty(&self) -> bool {
        self.exact.is_none() && self.wildcard.is_none() && self.unlisted == 0
    }
}
