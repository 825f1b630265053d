//! Finds the values that differ between two versions of settings. Pairs the entries of lists by their content, so that
//! an added or removed entry doesn't make the later ones look changed.

use std::collections::BTreeSet;
use std::iter::zip;

use serde_json::Value as Json;

use crate::schema::tree::MASK;

/// Maximum product of the numbers of entries that are compared with each other. Longer lists are paired by position.
const MAX_COMPARISONS: usize = 1 << 20;
/// [`likeness`] of equal entries, which outweighs that of changed ones.
const EQUAL: usize = 1 << 16;

/// Name of a value, in the syntax of the file or of the managed settings.
pub trait Key {
    /// Returns the key of a value in this table.
    fn field(&self, name: &str) -> Self;
    /// Returns the key of an entry of this list.
    fn entry(&self, index: usize, entry: &Json) -> Self;
}

/// Value with its form for display.
#[derive(Clone, Copy)]
pub struct Masked<'j> {
    pub value: &'j Json,
    pub shown: &'j Json,
}

/// Changed value, with masked secrets. `None` means that it is not set.
pub struct Difference<'j, K> {
    /// Key of the value. An added entry has its new index, and all others have their old one.
    pub key: K,
    pub old: Option<&'j Json>,
    pub new: Option<&'j Json>,
}

/// Indices of an entry in the old and in the new list.
pub type Pair = (Option<usize>, Option<usize>);

/// Adds the differences between two values to `found`.
pub fn compare<'j, K: Key>(
    key: K,
    old: Option<Masked<'j>>,
    new: Option<Masked<'j>>,
    found: &mut Vec<Difference<'j, K>>,
) {
    if old.map(|old| old.value) == new.map(|new| new.value) {
        return;
    }
    let mut present = Vec::from_iter(old);
    present.extend(new);
    if present.iter().any(|side| side.has_parts()) {
        if present.iter().all(|side| side.is_table()) {
            return compare_tables(&key, old, new, found);
        }
        if present.iter().all(|side| side.is_list_of_tables()) {
            return compare_lists(&key, old, new, found);
        }
    }
    found.push(Difference {
        key,
        old: old.map(|old| old.shown),
        new: new.map(|new| new.shown),
    });
}

/// Returns all entries of both lists in their order, each with the entry that it has become or has replaced.
pub fn align(old: &[Json], new: &[Json]) -> Vec<Pair> {
    let is_equal = |(old, new): &(&Json, &Json)| old == new;
    let start = zip(old, new).take_while(is_equal).count();
    let from_the_end = zip(old[start..].iter().rev(), new[start..].iter().rev());
    let equal_at_end = from_the_end.take_while(is_equal).count();
    let old_end = old.len() - equal_at_end;
    let new_end = new.len() - equal_at_end;
    let mut pairs = Vec::from_iter((0..start).map(|index| (Some(index), Some(index))));
    let shift = |index: Option<usize>| index.map(|index| start + index);
    for (old, new) in most_alike(&old[start..old_end], &new[start..new_end]) {
        pairs.push((shift(old), shift(new)));
    }
    pairs.extend((0..equal_at_end).map(|index| (Some(old_end + index), Some(new_end + index))));
    pairs
}

/// Returns whether a value stands for a secret.
pub fn is_mask(value: &Json) -> bool {
    value.as_str().is_some_and(|text| text.ends_with(MASK))
}

impl<'j> Masked<'j> {
    fn is_table(self) -> bool {
        // The table with the digest of a token is hidden as a whole.
        self.value.is_object() && !is_mask(self.shown)
    }

    fn is_list_of_tables(self) -> bool {
        let entries = self.value.as_array();
        entries.is_some_and(|entries| entries.is_empty() || entries.iter().any(Json::is_object))
    }

    fn has_parts(self) -> bool {
        !self.entries().is_empty() || self.names().next().is_some()
    }

    fn entries(self) -> &'j [Json] {
        self.value.as_array().map_or(&[][..], Vec::as_slice)
    }

    fn names(self) -> impl Iterator<Item = &'j String> {
        let table = self.value.as_object();
        table.into_iter().flat_map(serde_json::Map::keys)
    }

    fn get(self, step: impl serde_json::value::Index) -> Option<Self> {
        Some(Masked {
            value: self.value.get(&step)?,
            shown: &self.shown[&step],
        })
    }
}

fn compare_tables<'j, K: Key>(
    key: &K,
    old: Option<Masked<'j>>,
    new: Option<Masked<'j>>,
    found: &mut Vec<Difference<'j, K>>,
) {
    for name in BTreeSet::from_iter(old.into_iter().chain(new).flat_map(Masked::names)) {
        let old = old.and_then(|table| table.get(name));
        let new = new.and_then(|table| table.get(name));
        compare(key.field(name), old, new, found);
    }
}

fn compare_lists<'j, K: Key>(
    key: &K,
    old: Option<Masked<'j>>,
    new: Option<Masked<'j>>,
    found: &mut Vec<Difference<'j, K>>,
) {
    let old_entries = old.map(Masked::entries).unwrap_or_default();
    let new_entries = new.map(Masked::entries).unwrap_or_default();
    for (old_index, new_index) in align(old_entries, new_entries) {
        let old = old_index.and_then(|index| old?.get(index));
        let new = new_index.and_then(|index| new?.get(index));
        if let Some((index, entry)) = old_index.zip(old).or(new_index.zip(new)) {
            compare(key.entry(index, entry.value), old, new, found);
        }
    }
}

/// Returns the pairs with the greatest total likeness, found like a longest common subsequence.
fn most_alike(old: &[Json], new: &[Json]) -> Vec<Pair> {
    if old.len().saturating_mul(new.len()) > MAX_COMPARISONS {
        let within = |list: &[Json], index: usize| (index < list.len()).then_some(index);
        let indices = 0..old.len().max(new.len());
        return Vec::from_iter(indices.map(|index| (within(old, index), within(new, index))));
    }
    // `best[row][column]` is the greatest total for `old[row..]` and `new[column..]`.
    let mut best = vec![vec![0_usize; new.len() + 1]; old.len() + 1];
    for (row, one) in old.iter().enumerate().rev() {
        for (column, other) in new.iter().enumerate().rev() {
            let paired = likeness(one, other) + best[row + 1][column + 1];
            let unpaired = usize::max(best[row + 1][column], best[row][column + 1]);
            best[row][column] = paired.max(unpaired);
        }
    }
    let mut pairs = Vec::new();
    let mut row = 0;
    let mut column = 0;
    while row < old.len() || column < new.len() {
        let total = best[row][column];
        if row < old.len() && total == best[row + 1][column] {
            pairs.push((Some(row), None));
            row += 1;
        } else if column < new.len() && total == best[row][column + 1] {
            pairs.push((None, Some(column)));
            column += 1;
        } else {
            pairs.push((Some(row), Some(column)));
            row += 1;
            column += 1;
        }
    }
    pairs
}

/// Rates whether `new` is a version of `old`. Returns 0 for entries with different names.
fn likeness(old: &Json, new: &Json) -> usize {
    if old == new {
        return EQUAL;
    }
    if old["name"].is_string() && new["name"].is_string() && old["name"] != new["name"] {
        return 0;
    }
    let fields = old.as_object().into_iter().flatten();
    let equal_fields = fields.filter(|(name, value)| new.get(name) == Some(*value));
    1 + equal_fields.count()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn pairs(old: Json, new: Json) -> Vec<Pair> {
        align(old.as_array().unwrap(), new.as_array().unwrap())
    }

    #[test]
    fn a_changed_entry_is_paired_with_the_most_similar_one() {
        let old = json!([{ "a": 1, "b": 1 }, { "a": 2, "b": 2 }, 3]);
        let new = json!([{ "a": 2, "b": 5 }, 3, 4]);
        let expected = [
            (Some(0), None),
            (Some(1), Some(0)),
            (Some(2), Some(1)),
            (None, Some(2)),
        ];
        assert_eq!(pairs(old, new), expected);
    }

    #[test]
    fn entries_with_different_names_are_not_paired() {
        let found = pairs(json!([{ "name": "a" }]), json!([{ "name": "b" }]));
        assert_eq!(found, [(Some(0), None), (None, Some(0))]);
    }

    #[test]
    fn very_long_lists_are_paired_by_position() {
        let found = pairs(Json::from_iter(0..20_000), Json::from_iter(1..20_002));
        assert_eq!(
            found[19_999..],
            [(Some(19_999), Some(19_999)), (None, Some(20_000))]
        );
    }
}
