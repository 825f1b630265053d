//! List of the topic filters of a session.

use std::ops::Deref;

use dunlin_topic::SubscriptionBuf;

/// List of topic filters that needs no allocation for a single filter, which is all that many devices have.
pub(crate) enum FilterList {
    One(SubscriptionBuf),
    /// Any number of filters, including none.
    Many(Vec<SubscriptionBuf>),
}

impl FilterList {
    pub fn insert(&mut self, position: usize, filter: SubscriptionBuf) {
        if self.is_empty() {
            *self = FilterList::One(filter);
            return;
        }
        self.edit(|filters| {
            // Doubles the capacity, starting at one. `insert` would allocate room for at least four filters.
            if filters.len() == filters.capacity() {
                filters.reserve_exact(filters.len());
            }
            filters.insert(position, filter);
        });
    }

    /// Lets `change` modify the filters, and returns its result.
    pub fn edit<T>(&mut self, change: impl FnOnce(&mut Vec<SubscriptionBuf>) -> T) -> T {
        let mut filters = std::mem::take(self).into_vec();
        let result = change(&mut filters);
        *self = filters.into();
        result
    }

    pub fn into_vec(self) -> Vec<SubscriptionBuf> {
        match self {
            FilterList::One(filter) => vec![filter],
            FilterList::Many(filters) => filters,
        }
    }
}

impl Default for FilterList {
    fn default() -> Self {
        FilterList::Many(Vec::new())
    }
}

impl From<Vec<SubscriptionBuf>> for FilterList {
    fn from(mut filters: Vec<SubscriptionBuf>) -> Self {
        match filters.len() {
            0 => FilterList::default(),
            1 => FilterList::One(filters.remove(0)),
            _ => FilterList::Many(filters),
        }
    }
}

impl Deref for FilterList {
    type Target = [SubscriptionBuf];

    fn deref(&self) -> &[SubscriptionBuf] {
        match self {
            FilterList::One(filter) => std::slice::from_ref(filter),
            FilterList::Many(filters) => filters,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_no_larger_than_a_vector() {
        assert_eq!(size_of::<FilterList>(), size_of::<Vec<SubscriptionBuf>>());
    }

    #[test]
    fn a_single_filter_needs_no_allocation() {
        let filter = |text: &str| SubscriptionBuf::new(text).expect("a filter");
        let mut list = FilterList::default();
        list.insert(0, filter("b"));
        assert!(matches!(list, FilterList::One(_)));
        list.insert(0, filter("a"));
        assert_eq!(list.to_vec(), [filter("a"), filter("b")]);
        assert_eq!(list.edit(|filters| filters.remove(1)), filter("b"));
        assert!(matches!(list, FilterList::One(_)));
        assert_eq!(list.into_vec(), [filter("a")]);
    }
}
