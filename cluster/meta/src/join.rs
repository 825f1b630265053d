//! Comparison of two sorted tables in one pass.

use std::cmp::Ordering;

/// Returns each key of two tables in ascending order, with its values in both. The rows of each table must be in
/// ascending order of their keys.
pub(crate) fn join<K: Ord, V>(
    left: impl Iterator<Item = (K, V)>,
    right: impl Iterator<Item = (K, V)>,
) -> impl Iterator<Item = (K, Option<V>, Option<V>)> {
    let mut left = left.peekable();
    let mut right = right.peekable();
    std::iter::from_fn(move || {
        let order = match (left.peek(), right.peek()) {
            (Some(one), Some(other)) => one.0.cmp(&other.0),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        match order {
            Ordering::Less => left.next().map(|(key, value)| (key, Some(value), None)),
            Ordering::Greater => right.next().map(|(key, value)| (key, None, Some(value))),
            Ordering::Equal => {
                let (key, one) = left.next()?;
                let (_, other) = right.next()?;
                Some((key, Some(one), Some(other)))
            }
        }
    })
}

/// Returns the rows of `base` after the `changes`, in which `None` removes a row. Both must be in ascending order.
pub(crate) fn overlay<K: Ord, V>(
    base: impl Iterator<Item = (K, V)>,
    changes: impl Iterator<Item = (K, Option<V>)>,
) -> impl Iterator<Item = (K, V)> {
    let base = base.map(|(key, value)| (key, Some(value)));
    join(base, changes).filter_map(|(key, before, change)| Some((key, change.or(before)??)))
}

/// Returns the changes with which [`overlay`] turns `base` into `rows`.
pub(crate) fn difference<K: Ord, V: PartialEq>(
    base: impl Iterator<Item = (K, V)>,
    rows: impl Iterator<Item = (K, V)>,
) -> impl Iterator<Item = (K, Option<V>)> {
    join(base, rows).filter_map(|(key, before, now)| (before != now).then_some((key, now)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_appears_once_with_both_values() {
        let left = [(1, 'a'), (3, 'b'), (4, 'c')];
        let right = [(2, 'x'), (3, 'y')];
        let expected = [
            (1, Some('a'), None),
            (2, None, Some('x')),
            (3, Some('b'), Some('y')),
            (4, Some('c'), None),
        ];
        assert!(join(left.into_iter(), right.into_iter()).eq(expected));
        let swapped = expected.map(|(key, one, other)| (key, other, one));
        assert!(join(right.into_iter(), left.into_iter()).eq(swapped));
    }

    #[test]
    fn the_difference_turns_one_table_into_the_other() {
        let base = [(1, 'a'), (3, 'b'), (4, 'c')];
        let rows = [(2, 'x'), (3, 'y'), (4, 'c')];
        let changes = [(1, None), (2, Some('x')), (3, Some('y'))];
        assert!(difference(base.into_iter(), rows.into_iter()).eq(changes));
        assert!(overlay(base.into_iter(), changes.into_iter()).eq(rows));
    }
}
