//! Ordered map from topic filters to a QoS, without an allocation for each filter.

use std::cmp::Ordering;
use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;

use crate::hash::hash;

/// Maximum number of filters in a page.
const PAGE_ROWS: usize = 128;
/// Total length of its filters at which a page is full, so that changing a page with long filters stays cheap.
const PAGE_TEXT_BYTES: usize = 16 * 1024;
/// Number of rows by which a page grows. Doubling would leave a third of the memory unused.
const SPARE_ROWS: usize = 8;
/// Room for further filters that a page reserves when its text grows.
const SPARE_TEXT_BYTES: usize = 128;

/// QoS of a filter, or `None` for the removal of a filter that the [base](super::routes::Routes) has.
type Qos = Option<u8>;

/// Map from topic filters to a QoS, ordered by [`Key`]. It has copy-on-write pages like a
/// [`Table`](super::table::Table), but each page keeps the text of all its filters in one string.
#[derive(Clone, Default)]
pub(crate) struct FilterTable {
    /// Pages in ascending order of their keys. Each page has at least one row.
    pages: Arc<Vec<Page>>,
}

/// Topic filter with its hash in front, so that comparisons rarely need to read the text of the filters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key<'a> {
    pub hash: u64,
    pub filter: &'a str,
}

/// Hash and filter of a [`Key`], with the same order.
pub(crate) type OwnedKey = (u64, Box<str>);

#[derive(Clone)]
struct Page {
    /// Hash in the first row, repeated here so that a search doesn't follow the pointer to the rows.
    first_hash: u64,
    rows: Arc<Rows>,
}

/// Rows of a page, in ascending order of their keys.
#[derive(Clone, Default)]
struct Rows {
    entries: Vec<Entry>,
    /// Filters in the order of `entries`, without separators.
    text: String,
}

#[derive(Clone, Copy)]
struct Entry {
    hash: u64,
    /// Position in [`Rows::text`] at which the filter ends and the next one starts.
    end: u32,
    qos: Qos,
}

impl<'a> Key<'a> {
    pub fn new(filter: &'a str) -> Self {
        Key {
            hash: hash(filter.as_bytes()),
            filter,
        }
    }

    pub fn into_owned(self) -> OwnedKey {
        (self.hash, self.filter.into())
    }
}

impl FilterTable {
    pub fn len(&self) -> usize {
        self.pages.iter().map(|page| page.rows.len()).sum()
    }

    pub fn iter(&self) -> impl Iterator<Item = (Key<'_>, Qos)> {
        self.pages.iter().flat_map(|page| page.rows.iter())
    }

    /// Returns the rows like [`FilterTable::iter`], but skips the pages that this table shares with a clone.
    pub fn rows_not_shared_with(&self, clone: &Self) -> impl Iterator<Item = (Key<'_>, Qos)> {
        let address = |page: &Page| Arc::as_ptr(&page.rows);
        let shared: HashSet<_> = clone.pages.iter().map(address).collect();
        let pages = self.pages.iter();
        let pages = pages.filter(move |page| !shared.contains(&address(page)));
        pages.flat_map(|page| page.rows.iter())
    }

    /// Returns the filters in the order of [`FilterTable::iter`]. Each page is released when it is reached.
    pub fn into_rows(self) -> impl Iterator<Item = (OwnedKey, Qos)> {
        let pages = Arc::unwrap_or_clone(self.pages).into_iter();
        pages.flat_map(|page| {
            let rows = page.rows.iter();
            Vec::from_iter(rows.map(|(key, qos)| (key.into_owned(), qos)))
        })
    }

    pub fn get(&self, key: Key<'_>) -> Option<Qos> {
        let (page, row) = self.find(key);
        row.ok().map(|row| self.pages[page].rows.entries[row].qos)
    }

    /// Inserts a filter and returns its previous QoS.
    pub fn insert(&mut self, key: Key<'_>, qos: Qos) -> Option<Qos> {
        let (page, row) = self.find(key);
        match row {
            Ok(row) => {
                let rows = Arc::make_mut(&mut self.pages_mut()[page].rows);
                Some(std::mem::replace(&mut rows.entries[row].qos, qos))
            }
            Err(row) => {
                self.insert_at(page, row, key, qos);
                None
            }
        }
    }

    /// Inserts a filter like [`FilterTable::insert`], but much faster if filters are added in ascending order.
    pub fn append(&mut self, key: Key<'_>, qos: Qos) -> Option<Qos> {
        if let Some(Page { rows, .. }) = self.pages_mut().last_mut()
            && !rows.is_full()
            && rows.entries.last().is_some_and(|last| last.hash < key.hash)
        {
            Arc::make_mut(rows).push(key, qos);
            return None;
        }
        self.insert(key, qos)
    }

    /// Removes a filter and returns its QoS.
    pub fn remove(&mut self, key: Key<'_>) -> Option<Qos> {
        let (page, Ok(row)) = self.find(key) else {
            return None;
        };
        let pages = self.pages_mut();
        let qos = Arc::make_mut(&mut pages[page].rows).remove(row);
        match pages[page].rows.entries.first().copied() {
            Some(first) => pages[page].first_hash = first.hash,
            None => drop(pages.remove(page)),
        }
        self.merge(page);
        if page > 0 {
            self.merge(page - 1);
        }
        Some(qos)
    }

    fn pages_mut(&mut self) -> &mut Vec<Page> {
        Arc::make_mut(&mut self.pages)
    }

    /// Returns the page for a key, and the position of its row or of the insertion point.
    fn find(&self, key: Key<'_>) -> (usize, Result<usize, usize>) {
        let later = self.pages.partition_point(|page| {
            let by_hash = page.first_hash.cmp(&key.hash);
            by_hash.then_with(|| page.rows.key(0).cmp(&key)).is_le()
        });
        let page = later.saturating_sub(1);
        match self.pages.get(page) {
            Some(Page { rows, .. }) => (page, rows.find(key)),
            None => (page, Err(0)),
        }
    }

    fn insert_at(&mut self, page: usize, row: usize, key: Key<'_>, qos: Qos) {
        let pages = self.pages_mut();
        // A filter after all others starts a new page, so that insertions in ascending order create full pages.
        let follows_full_page = |last: &Page| last.rows.is_full() && row == last.rows.len();
        if page + 1 >= pages.len() && pages.last().is_none_or(follows_full_page) {
            let mut rows = Rows::default();
            rows.insert(0, key, qos);
            return pages.push(Page::new(rows));
        }
        let Page { first_hash, rows } = &mut pages[page];
        let rows = Arc::make_mut(rows);
        let must_split = rows.is_full();
        rows.insert(row, key, qos);
        *first_hash = rows.entries[0].hash;
        if must_split {
            // Both halves are copied, because the allocator doesn't release the end of a block that shrinks by half.
            let middle = rows.len() / 2;
            let upper = rows.copy(middle..rows.len());
            *rows = rows.copy(0..middle);
            pages.insert(page + 1, Page::new(upper));
        }
    }

    /// Merges a page with the next one if both exist and fit into half a page.
    fn merge(&mut self, page: usize) {
        let Some([one, next]) = self.pages.get(page..page + 2) else {
            return;
        };
        let rows = one.rows.len() + next.rows.len();
        let text_bytes = one.rows.text.len() + next.rows.text.len();
        if rows > PAGE_ROWS / 2 || text_bytes > PAGE_TEXT_BYTES / 2 {
            return;
        }
        let next = self.pages_mut().remove(page + 1);
        let rows = Arc::make_mut(&mut self.pages_mut()[page].rows);
        for (key, qos) in next.rows.iter() {
            rows.insert(rows.len(), key, qos);
        }
    }
}

impl Page {
    /// Creates a page. `rows` must not be empty.
    fn new(rows: Rows) -> Self {
        Page {
            first_hash: rows.entries[0].hash,
            rows: Arc::new(rows),
        }
    }
}

impl Rows {
    fn len(&self) -> usize {
        self.entries.len()
    }

    fn is_full(&self) -> bool {
        self.len() >= PAGE_ROWS || self.text.len() >= PAGE_TEXT_BYTES
    }

    fn iter(&self) -> impl Iterator<Item = (Key<'_>, Qos)> {
        (0..self.len()).map(move |row| (self.key(row), self.entries[row].qos))
    }

    fn key(&self, row: usize) -> Key<'_> {
        Key {
            hash: self.entries[row].hash,
            filter: &self.text[self.start(row)..self.start(row + 1)],
        }
    }

    /// Returns the position in the text at which the filter of a row starts. `row` may be the number of rows.
    fn start(&self, row: usize) -> usize {
        match row {
            0 => 0,
            _ => self.entries[row - 1].end as usize,
        }
    }

    /// Returns the position of the row with this key, or of the insertion point.
    fn find(&self, key: Key<'_>) -> Result<usize, usize> {
        let first = self.entries.partition_point(|entry| entry.hash < key.hash);
        for row in first..self.len() {
            match self.key(row).cmp(&key) {
                Ordering::Less => {}
                Ordering::Equal => return Ok(row),
                Ordering::Greater => return Err(row),
            }
        }
        Err(self.len())
    }

    fn insert(&mut self, row: usize, key: Key<'_>, qos: Qos) {
        let Key { hash, filter } = key;
        if self.len() == self.entries.capacity() {
            self.entries.reserve_exact(SPARE_ROWS);
        }
        if self.text.len() + filter.len() > self.text.capacity() {
            self.text.reserve_exact(filter.len() + SPARE_TEXT_BYTES);
        }
        let start = self.start(row);
        self.text.insert_str(start, filter);
        debug_assert!(
            u32::try_from(self.text.len()).is_ok(),
            "the filters of a page are too long"
        );
        // The new row starts empty, and its end moves with those of the later rows.
        let end = start as u32;
        self.entries.insert(row, Entry { hash, end, qos });
        for entry in &mut self.entries[row..] {
            entry.end += filter.len() as u32;
        }
    }

    /// Adds a row after all others, and expects further ones. Spare capacity is released when the page is full.
    fn push(&mut self, key: Key<'_>, qos: Qos) {
        let Key { hash, filter } = key;
        self.entries.reserve_exact(PAGE_ROWS - self.len());
        self.text.push_str(filter);
        let end = self.text.len() as u32;
        self.entries.push(Entry { hash, end, qos });
        if self.is_full() {
            *self = self.copy(0..self.len());
        }
    }

    /// Removes a row and returns its QoS.
    fn remove(&mut self, row: usize) -> Qos {
        let filter = self.start(row)..self.start(row + 1);
        let removed = self.entries.remove(row);
        for entry in &mut self.entries[row..] {
            entry.end -= filter.len() as u32;
        }
        self.text.replace_range(filter, "");
        if self.text.capacity() > 2 * (self.text.len() + SPARE_TEXT_BYTES) {
            self.text.shrink_to_fit();
        }
        removed.qos
    }

    /// Returns a copy of some rows, without spare capacity.
    fn copy(&self, rows: Range<usize>) -> Rows {
        let start = self.start(rows.start);
        let text = self.text[start..self.start(rows.end)].to_owned();
        let mut entries = self.entries[rows].to_vec();
        for entry in &mut entries {
            entry.end -= start as u32;
        }
        Rows { entries, text }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// Returns a filter that is empty, longer than a page, or short with characters of several bytes.
    fn filter(number: usize) -> String {
        match number {
            0 => String::new(),
            1..5 => "x".repeat(PAGE_TEXT_BYTES + number),
            _ => format!("{number}/{}", "é".repeat(number % 7)),
        }
    }

    fn device_filters() -> Vec<String> {
        let numbers = 100_000..100_000 + 100 * PAGE_ROWS;
        numbers.map(|n| format!("devices/{n}/command")).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn behaves_like_a_map_and_leaves_clones_unchanged(
            steps in proptest::collection::vec((0..4u8, 0..1_000usize), 0..2_000),
            copied_at in 0..2_000usize,
            // With few different hashes, filters with the same hash fill several pages.
            hash_mask in proptest::sample::select(vec![1, 0xff, u64::MAX]),
        ) {
            let filters: Vec<_> = (0..1_000).map(filter).collect();
            let keys = filters.iter().map(|filter| Key::new(filter));
            let keys: Vec<_> = keys.map(|key| Key { hash: key.hash & hash_mask, ..key }).collect();
            let (mut table, mut twin) = (FilterTable::default(), BTreeMap::new());
            let mut copies = Vec::new();
            for (step, (action, number)) in steps.into_iter().enumerate() {
                if step == copied_at {
                    copies.push((table.clone(), twin.clone()));
                }
                let key = keys[number];
                match action {
                    0 => prop_assert_eq!(table.remove(key), twin.remove(&key)),
                    1 => prop_assert_eq!(table.append(key, Some(action)), twin.insert(key, Some(action))),
                    _ => prop_assert_eq!(table.insert(key, Some(action)), twin.insert(key, Some(action))),
                }
                prop_assert_eq!(table.get(key), twin.get(&key).copied());
            }
            copies.push((table.clone(), twin.clone()));
            for keys in [&keys[100..], &keys[..100]] {
                for key in keys {
                    prop_assert_eq!(table.remove(*key), twin.remove(key));
                }
                copies.push((table.clone(), twin.clone()));
            }
            for (table, twin) in copies {
                prop_assert_eq!(Vec::from_iter(table.iter()), Vec::from_iter(twin));
                for page in table.pages.iter() {
                    prop_assert_eq!(page.first_hash, page.rows.key(0).hash);
                    prop_assert!(page.rows.len() <= PAGE_ROWS);
                }
            }
        }
    }

    #[test]
    fn a_filter_takes_about_20_bytes_more_than_its_text() {
        let filters = device_filters();
        let mut table = FilterTable::default();
        for filter in &filters {
            table.insert(Key::new(filter), Some(1));
        }
        let pages = table.pages.iter().map(|Page { rows, .. }| {
            rows.entries.capacity() * size_of::<Entry>() + rows.text.capacity()
        });
        let bytes: usize = pages.sum();
        assert!(bytes <= filters.len() * (22 + 20), "{bytes} bytes");
    }

    #[test]
    fn pages_are_full_after_ordered_inserts_and_merge_after_removals() {
        let filters = device_filters();
        let mut keys: Vec<_> = filters.iter().map(|filter| Key::new(filter)).collect();
        keys.sort_unstable();
        let mut table = FilterTable::default();
        for key in &keys {
            table.insert(*key, Some(1));
        }
        assert_eq!(table.pages.len(), 100);
        let mut appended = FilterTable::default();
        for key in &keys {
            appended.append(*key, Some(1));
        }
        assert!(appended.iter().eq(table.iter()) && appended.pages.len() == 100);
        for Page { rows, .. } in appended.pages.iter() {
            assert_eq!(rows.text.capacity(), rows.text.len());
        }
        for key in keys.chunks(32).flat_map(|keys| &keys[1..]) {
            table.remove(*key);
        }
        assert!(table.pages.len() <= 13, "{} pages", table.pages.len());
    }

    #[test]
    fn long_filters_are_not_collected_in_one_page() {
        let mut table = FilterTable::default();
        for number in 0..20 {
            let filter = "x".repeat(PAGE_TEXT_BYTES + number);
            table.insert(Key::new(&filter), Some(1));
        }
        assert!(table.pages.iter().all(|page| page.rows.len() <= 2));
    }
}
