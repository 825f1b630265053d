//! Pages of sorted lists.

use std::collections::BTreeMap;

/// Inserts an entry into a page of a sorted list. The page keeps the entries with the `limit + 1` smallest keys. The
/// last of them only shows that another page follows, and [`finish_page`] removes it.
pub fn insert_into_page<K: Ord, V>(page: &mut BTreeMap<K, V>, limit: usize, key: K, value: V) {
    if !is_on_page(page, limit, &key) {
        return;
    }
    page.insert(key, value);
    if page.len() > limit + 1 {
        page.pop_last();
    }
    debug_assert!(
        page.len() <= limit + 1,
        "a page has at most one entry beyond its limit"
    );
}

/// Returns whether [`insert_into_page`] would keep an entry with this key.
pub fn is_on_page<K: Ord, V>(page: &BTreeMap<K, V>, limit: usize, key: &K) -> bool {
    page.len() <= limit || page.last_key_value().is_none_or(|(last, _)| key < last)
}

/// Removes the entry beyond `limit` from a page filled by [`insert_into_page`]. Returns the cursor of the next page, or
/// `None` if this page is the last one.
pub fn finish_page<K: Ord + Clone, V>(page: &mut BTreeMap<K, V>, limit: usize) -> Option<K> {
    if page.len() <= limit {
        return None;
    }
    page.pop_last();
    page.last_key_value().map(|(last, _)| last.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_keeps_the_smallest_keys_and_its_cursor() {
        let mut page = BTreeMap::new();
        for key in [5, 1, 4, 2, 3] {
            insert_into_page(&mut page, 2, key, ());
        }
        assert_eq!(finish_page(&mut page, 2), Some(2));
        assert_eq!(page.into_keys().collect::<Vec<_>>(), [1, 2]);
        let mut all = BTreeMap::from([(1, ()), (2, ())]);
        assert_eq!((finish_page(&mut all, 2), all.len()), (None, 2));
    }
}
