//! Ordered map with cheap clones.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

/// Maximum number of rows in a page of a [`Table`]. Inserting a row copies at most one shared page.
const PAGE_ROWS: usize = 128;
/// Number of rows by which a page grows. Doubling would leave a third of the memory unused.
const SPARE_ROWS: usize = 8;

/// Ordered map with copy-on-write pages. A clone copies nothing until one of the maps changes, so a
/// snapshot is simply a clone that is sent in the background.
///
/// Keys should be comparable without following pointers, because a search does about 20
/// comparisons.
#[derive(Clone)]
pub(crate) struct Table<K, V> {
    /// Pages in ascending order of their keys. Each page has at least one row.
    pages: Arc<Vec<Page<K, V>>>,
}

#[derive(Clone)]
struct Page<K, V> {
    /// Lower bound of the keys in this page, and greater than all keys in earlier pages. The first
    /// page may contain lower keys.
    from: K,
    /// Rows in ascending order of their keys.
    rows: Arc<Vec<(K, V)>>,
}

impl<K: Ord + Clone, V: Clone> Table<K, V> {
    pub fn len(&self) -> usize {
        self.pages.iter().map(|page| page.rows.len()).sum()
    }

    pub fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.pages.iter().flat_map(|page| page.rows.iter())
    }

    /// Returns the rows like [`Table::iter`], but skips the pages that this table shares with a clone.
    pub fn rows_not_shared_with(&self, clone: &Self) -> impl Iterator<Item = &(K, V)> {
        let address = |page: &Page<K, V>| Arc::as_ptr(&page.rows);
        let shared: HashSet<_> = clone.pages.iter().map(address).collect();
        let pages = self.pages.iter();
        let pages = pages.filter(move |page| !shared.contains(&address(page)));
        pages.flat_map(|page| page.rows.iter())
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        let (page, row) = self.find(key);
        row.ok().map(|row| &self.pages[page].rows[row].1)
    }

    /// Inserts a row and returns the previous value.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let (page, row) = self.find(&key);
        match row {
            Ok(row) => {
                let rows = Arc::make_mut(&mut self.pages_mut()[page].rows);
                Some(std::mem::replace(&mut rows[row].1, value))
            }
            Err(row) => {
                self.insert_at(page, row, key, value);
                None
            }
        }
    }

    /// Inserts a row like [`Table::insert`], but much faster if rows are added in ascending order.
    pub fn append(&mut self, key: K, value: V) -> Option<V> {
        if let Some(Page { rows, .. }) = self.pages_mut().last_mut()
            && rows.len() < PAGE_ROWS
            && rows.last().is_some_and(|last| last.0 < key)
        {
            let rows = Arc::make_mut(rows);
            rows.reserve_exact(PAGE_ROWS - rows.len());
            rows.push((key, value));
            return None;
        }
        self.insert(key, value)
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (page, Ok(row)) = self.find(key) else {
            return None;
        };
        let (_, value) = Arc::make_mut(&mut self.pages_mut()[page].rows).remove(row);
        self.merge(page);
        if page > 0 {
            self.merge(page - 1);
        }
        Some(value)
    }

    /// Keeps the rows for which `keep` returns `true`. Copies only shared pages that lose rows.
    pub fn retain(&mut self, keep: impl Fn(&K, &V) -> bool) {
        for Page { rows, .. } in self.pages_mut() {
            if !rows.iter().all(|(key, value)| keep(key, value)) {
                Arc::make_mut(rows).retain(|(key, value)| keep(key, value));
            }
        }
        self.pages_mut().retain(|page| !page.rows.is_empty());
    }

    fn pages_mut(&mut self) -> &mut Vec<Page<K, V>> {
        Arc::make_mut(&mut self.pages)
    }

    /// Returns the page for a key, and the position of its row or of the insertion point.
    fn find(&self, key: &K) -> (usize, Result<usize, usize>) {
        let later = self.pages.partition_point(|page| page.from <= *key);
        let page = later.saturating_sub(1);
        match self.pages.get(page) {
            Some(Page { rows, .. }) => (page, rows.binary_search_by(|row| row.0.cmp(key))),
            None => (page, Err(0)),
        }
    }

    fn insert_at(&mut self, page: usize, row: usize, key: K, value: V) {
        let Some(Page { from, rows }) = self.pages_mut().get_mut(page) else {
            return self.pages_mut().push(Page::new(vec![(key, value)]));
        };
        let rows = Arc::make_mut(rows);
        if rows.len() < PAGE_ROWS {
            return insert_row(rows, row, (key, value));
        }
        // A full page is split in half. If the new row belongs at its end, only this row goes to a new page, so that
        // insertions in ascending order create full pages.
        let middle = match row {
            PAGE_ROWS => PAGE_ROWS,
            _ => PAGE_ROWS / 2,
        };
        // Both halves are copied, because the allocator doesn't release the end of a block that shrinks by half.
        let mut upper = rows.split_off(middle);
        *rows = rows[..middle].to_vec();
        if row < middle {
            insert_row(rows, row, (key, value))
        } else {
            insert_row(&mut upper, row - middle, (key, value))
        }
        from.clone_from(&rows[0].0);
        self.pages_mut().insert(page + 1, Page::new(upper));
    }

    /// Merges a page with the next one if both fit into half a page, and removes an empty page.
    fn merge(&mut self, page: usize) {
        let rows = self.pages[page].rows.len();
        match self.pages.get(page + 1) {
            Some(next) if rows + next.rows.len() <= PAGE_ROWS / 2 => {
                let next = Arc::unwrap_or_clone(self.pages_mut().remove(page + 1).rows);
                Arc::make_mut(&mut self.pages_mut()[page].rows).extend(next);
            }
            _ if rows == 0 => drop(self.pages_mut().remove(page)),
            _ => {}
        }
    }

    /// Returns the rows in the order of [`Table::iter`]. A shared page is copied and released when it is reached.
    pub fn into_rows(self) -> impl Iterator<Item = (K, V)> {
        let pages = Arc::unwrap_or_clone(self.pages).into_iter();
        pages.flat_map(|page| Arc::unwrap_or_clone(page.rows))
    }
}

impl<K: Clone, V> Page<K, V> {
    /// Creates a page. `rows` must not be empty.
    fn new(rows: Vec<(K, V)>) -> Self {
        Page {
            from: rows[0].0.clone(),
            rows: Arc::new(rows),
        }
    }
}

fn insert_row<R>(rows: &mut Vec<R>, position: usize, row: R) {
    if rows.len() == rows.capacity() {
        rows.reserve_exact(SPARE_ROWS);
    }
    rows.insert(position, row);
}

impl<K, V> Default for Table<K, V> {
    fn default() -> Self {
        Table {
            pages: Arc::default(),
        }
    }
}

/// Tables are equal if their rows are, regardless of page boundaries.
impl<K: Ord + Clone, V: Clone + PartialEq> PartialEq for Table<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<K: Ord + Clone + fmt::Debug, V: Clone + fmt::Debug> fmt::Debug for Table<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map()
            .entries(self.iter().map(|(key, value)| (key, value)))
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn behaves_like_a_map_and_leaves_clones_unchanged(
            steps in proptest::collection::vec((0..4u8, 0..2_000u16), 0..3_000),
            copied_at in 0..3_000usize,
        ) {
            let (mut table, mut twin) = (Table::default(), BTreeMap::new());
            let mut copies = None;
            for (step, (action, key)) in steps.into_iter().enumerate() {
                if step == copied_at {
                    copies = Some((table.clone(), twin.clone()));
                }
                match action {
                    0 => prop_assert_eq!(table.remove(&key), twin.remove(&key)),
                    1 => prop_assert_eq!(table.append(key, step), twin.insert(key, step)),
                    _ => prop_assert_eq!(table.insert(key, step), twin.insert(key, step)),
                }
                prop_assert_eq!(table.get(&key), twin.get(&key));
            }
            table.retain(|key, _| key % 3 > 0);
            twin.retain(|key, _| key % 3 > 0);
            for (table, twin) in copies.into_iter().chain([(table, twin)]) {
                prop_assert!(table.iter().map(|(key, value)| (key, value)).eq(&twin));
                prop_assert!(table.pages.iter().all(|page| !page.rows.is_empty()));
                let pages = table.pages.iter();
                prop_assert!(pages.is_sorted_by(|one, next| one.from < next.from));
            }
        }
    }

    #[test]
    fn pages_have_little_spare_capacity_after_random_inserts() {
        let mut table: Table<u64, ()> = Table::default();
        for number in 0..10_000 {
            table.insert(crate::hash::mix(number), ());
        }
        for Page { rows, .. } in table.pages.iter() {
            assert!(rows.capacity() < rows.len() + SPARE_ROWS);
        }
    }

    #[test]
    fn appended_rows_fill_their_pages() {
        let mut table: Table<usize, ()> = Table::default();
        for key in 0..3 * PAGE_ROWS {
            table.append(key, ());
        }
        assert!(table.iter().map(|row| row.0).eq(0..3 * PAGE_ROWS));
        assert_eq!(table.pages.len(), 3);
    }

    #[test]
    fn pages_are_full_after_ordered_inserts_and_merge_after_removals() {
        let mut table: Table<u32, ()> = Table::default();
        let rows = 100 * PAGE_ROWS as u32;
        for key in 0..rows {
            table.insert(key, ());
        }
        assert_eq!(table.pages.len(), 100);
        for key in (0..rows).filter(|key| key % 32 > 0) {
            table.remove(&key);
        }
        assert!(table.pages.len() <= 13, "{} pages", table.pages.len());
    }
}
