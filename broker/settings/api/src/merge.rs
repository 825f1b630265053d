//! Rules that combine the fields of the replies of several nodes or partitions.
//!
//! A field of a response names its rule, as in `pub sent: u64 => sum`. Fields without one keep the value of the first
//! part, or are left to a merge in `dunlin-admin` that has to decide something.

use std::ops::AddAssign;

/// Response, or a part of one, whose fields have rules.
pub trait Merge {
    /// Applies the rule of each field.
    fn merge(&mut self, other: &Self);
}

/// Merges each run of neighbours for which `is_same` holds into its first entry.
pub fn merge_neighbours<T: Merge>(entries: &mut Vec<T>, is_same: impl Fn(&T, &T) -> bool) {
    entries.dedup_by(|part, total| {
        let is_same = is_same(part, total);
        if is_same {
            total.merge(part);
        }
        is_same
    });
}

pub(crate) fn sum<T: AddAssign + Copy>(total: &mut T, part: &T) {
    *total += *part;
}

/// Adds up figures that are only known if all parts know them.
pub(crate) fn sum_if_known(total: &mut Option<u64>, part: &Option<u64>) {
    *total = total
        .zip(*part)
        .map(|(total, part)| total.saturating_add(part));
}

/// Keeps the greater value. `true` is greater than `false`, and any value is greater than `None`.
pub(crate) fn max<T: Ord + Copy>(total: &mut T, part: &T) {
    *total = (*total).max(*part);
}

pub(crate) fn min(total: &mut u64, part: &u64) {
    *total = (*total).min(*part);
}

pub(crate) fn first_known<T: Clone>(total: &mut Option<T>, part: &Option<T>) {
    if total.is_none() {
        total.clone_from(part);
    }
}

pub(crate) fn concatenate<T: Clone>(total: &mut Vec<T>, part: &[T]) {
    total.extend_from_slice(part);
}

/// Applies the rules of a struct.
pub(crate) fn by_field<T: Merge>(total: &mut T, part: &T) {
    total.merge(part);
}

#[cfg(test)]
mod tests {
    use super::*;

    responses! {
        pub struct Part {
            pub name: String,
            pub sent: u64 => sum,
            pub nodes: Vec<u8> => concatenate,
        } optional {
            pub queued: Option<u64> => sum_if_known,
            pub at: Option<u64> => max,
        }
    }

    #[test]
    fn neighbours_are_merged_by_the_rules_of_their_fields() {
        let part = |name: &str, sent, nodes: &[u8], queued, at| Part {
            name: name.into(),
            sent,
            nodes: nodes.into(),
            queued,
            at,
        };
        let other = part("b", 4, &[1], Some(1), None);
        let mut parts = vec![
            part("a", 1, &[1], Some(5), Some(7)),
            part("a", 2, &[2], None, None),
            other.clone(),
        ];
        merge_neighbours(&mut parts, |one, other| one.name == other.name);
        assert_eq!(parts, [part("a", 3, &[1, 2], None, Some(7)), other]);
    }
}
