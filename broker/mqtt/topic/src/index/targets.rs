//! Targets (subscribers) of a single topic filter.

use std::collections::BTreeMap;
use std::hash::Hash;
use std::ops::RangeBounds;
use std::sync::Arc;

use parking_lot::Mutex;

/// Value that the index returns for matching topics, such as a subscriber with its subscription options.
///
/// Results contain clones, so cloning must be cheap. For a compact index, a target should be no larger than two machine
/// words.
pub trait Target: Clone + Send + Sync + 'static {
    /// Key that identifies a target within a filter.
    type Key: Copy + Ord + Hash + Send + Sync;

    /// Returns the key, which must never change.
    fn key(&self) -> Self::Key;
}

/// Maximum number of targets that are stored as a slice, which is copied on each change. More targets form a [`Group`].
const MAX_SLICE_TARGETS: usize = 16;
/// Number of targets at which a [`Group`] becomes a slice again. The difference to `MAX_SLICE_TARGETS` avoids frequent
/// conversions.
const MIN_GROUP_TARGETS: usize = 8;

/// Targets (subscribers) of one topic filter. There is at least one, and keys are unique.
///
/// Immutable except for `Many`, whose members change in place. Adding a target to a million others would otherwise copy
/// all of them.
#[derive(Clone)]
pub(crate) enum Targets<T: Target> {
    One(T),
    Few(Arc<[T]>),
    Many(Arc<Group<T>>),
}

impl<T: Target> Targets<T> {
    /// Adds `target`, and returns all targets. Also returns the previous target with the same key, which `target`
    /// replaces.
    pub(crate) fn add_or_replace(&self, target: T) -> (Self, Option<T>) {
        let present = match self {
            Self::One(present) => std::slice::from_ref(present),
            Self::Few(present) => present,
            Self::Many(group) => {
                let replaced = group.insert(target);
                return (Self::Many(Arc::clone(group)), replaced);
            }
        };
        let mut targets = present.to_vec();
        let key = target.key();
        let replaced = match targets.iter_mut().find(|target| target.key() == key) {
            Some(earlier) => Some(std::mem::replace(earlier, target)),
            None => {
                targets.push(target);
                None
            }
        };
        (Self::from_vec(targets), replaced)
    }

    /// Removes the target with this key. Returns the remaining targets and the removed one, or `None` if no target has
    /// this key. The remaining targets are `None` if the removed one was the last.
    pub(crate) fn without(&self, key: &T::Key) -> Option<(Option<Self>, T)> {
        let present = match self {
            Self::One(target) if target.key() == *key => return Some((None, target.clone())),
            Self::One(_) => return None,
            Self::Few(present) => present,
            Self::Many(group) => {
                let removed = group.remove(key)?;
                let left = group
                    .to_slice_if_small()
                    .unwrap_or_else(|| Self::Many(Arc::clone(group)));
                return Some((Some(left), removed));
            }
        };
        let position = present.iter().position(|target| target.key() == *key)?;
        let mut targets = present.to_vec();
        let removed = targets.swap_remove(position);
        Some((Some(Self::from_vec(targets)), removed))
    }

    /// Returns whether both values refer to the same [`Group`], which changes in place.
    pub(crate) fn is_same_group(&self, other: &Self) -> bool {
        matches!((self, other), (Self::Many(one), Self::Many(other)) if Arc::ptr_eq(one, other))
    }

    /// Returns all targets in no particular order. Copies nothing if they are already stored as an up-to-date slice.
    pub(crate) fn into_slice(self) -> Arc<[T]> {
        match self {
            Self::One(target) => Arc::new([target]),
            Self::Few(targets) => targets,
            Self::Many(group) => group.snapshot(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::One(_) => 1,
            Self::Few(targets) => targets.len(),
            Self::Many(group) => group.members.lock().by_key.len(),
        }
    }

    /// Appends the targets whose keys are in `range` to `into`. A filter with many targets (a [`Group`]) appends at
    /// most `count`, smallest keys first, and returns the last appended key if more targets remain in the range. A
    /// filter with few targets appends all of them, because that is cheap, and returns `None`.
    pub(crate) fn copy_range(
        &self,
        range: impl RangeBounds<T::Key>,
        count: usize,
        into: &mut Vec<T>,
    ) -> Option<T::Key> {
        let targets = match self {
            Self::One(target) => std::slice::from_ref(target),
            Self::Few(targets) => targets,
            Self::Many(group) => return group.copy_range(range, count, into),
        };
        let in_range = targets.iter().filter(|it| range.contains(&it.key()));
        into.extend(in_range.cloned());
        None
    }

    /// Creates targets from a vector that is not empty.
    fn from_vec(mut targets: Vec<T>) -> Self {
        debug_assert!(!targets.is_empty(), "a topic filter has no targets");
        if targets.len() > MAX_SLICE_TARGETS {
            return Self::Many(Arc::new(Group::new(targets)));
        }
        match targets.pop() {
            Some(only) if targets.is_empty() => Self::One(only),
            last => Self::Few(targets.into_iter().chain(last).collect()),
        }
    }
}

/// Large set of targets, sorted by key. A change takes O(log n), and the first snapshot after it O(n).
pub(crate) struct Group<T: Target> {
    /// Members of the group. Locked because the first reader after a change creates the snapshot for all readers.
    /// Writers are already serialized by the lock of the filter's shard.
    members: Mutex<Members<T>>,
}

struct Members<T: Target> {
    by_key: BTreeMap<T::Key, T>,
    /// Current members as a slice, or `None` after a change.
    snapshot: Option<Arc<[T]>>,
}

impl<T: Target> Group<T> {
    fn new(targets: Vec<T>) -> Self {
        let members = Members {
            by_key: targets.into_iter().map(|it| (it.key(), it)).collect(),
            snapshot: None,
        };
        Self {
            members: Mutex::new(members),
        }
    }

    fn insert(&self, target: T) -> Option<T> {
        let mut members = self.members.lock();
        members.snapshot = None;
        members.by_key.insert(target.key(), target)
    }

    fn remove(&self, key: &T::Key) -> Option<T> {
        let mut members = self.members.lock();
        let removed = members.by_key.remove(key)?;
        members.snapshot = None;
        Some(removed)
    }

    fn copy_range(
        &self,
        range: impl RangeBounds<T::Key>,
        count: usize,
        into: &mut Vec<T>,
    ) -> Option<T::Key> {
        let members = self.members.lock();
        let mut in_range = members.by_key.range(range);
        let mut last = None;
        for (key, target) in in_range.by_ref().take(count) {
            into.push(target.clone());
            last = Some(*key);
        }
        in_range.next().and(last)
    }

    /// Converts the group to a slice if it has become small enough.
    fn to_slice_if_small(&self) -> Option<Targets<T>> {
        let members = self.members.lock();
        (members.by_key.len() <= MIN_GROUP_TARGETS)
            .then(|| Targets::from_vec(members.by_key.values().cloned().collect()))
    }

    fn snapshot(&self) -> Arc<[T]> {
        let mut members = self.members.lock();
        let Members { by_key, snapshot } = &mut *members;
        Arc::clone(snapshot.get_or_insert_with(|| by_key.values().cloned().collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Target for (u32, char) {
        type Key = u32;

        fn key(&self) -> u32 {
            self.0
        }
    }

    fn sorted(targets: &Targets<(u32, char)>) -> Vec<(u32, char)> {
        let mut all = targets.clone().into_slice().to_vec();
        all.sort_unstable();
        all
    }

    #[test]
    fn targets_change_representation_with_size() {
        let mut targets = Targets::One((0, 'a'));
        for key in 1..100 {
            let (more, replaced) = targets.add_or_replace((key, 'a'));
            assert_eq!(replaced, None);
            assert_eq!(
                sorted(&more),
                (0..=key).map(|key| (key, 'a')).collect::<Vec<_>>()
            );
            targets = more;
        }
        assert!(matches!(targets, Targets::Many(_)));
        for key in 0..99 {
            assert!(targets.without(&1000).is_none());
            let (fewer, removed) = targets.without(&key).expect("the key is there");
            assert_eq!(removed, (key, 'a'));
            targets = fewer.expect("others are left");
            assert_eq!(
                sorted(&targets),
                (key + 1..100).map(|key| (key, 'a')).collect::<Vec<_>>()
            );
        }
        assert!(matches!(targets, Targets::One((99, 'a'))));
        assert!(matches!(targets.without(&99), Some((None, (99, 'a')))));
    }

    #[test]
    fn the_same_key_replaces_at_every_size() {
        let mut targets = Targets::One((0, 'a'));
        for key in 0..50 {
            if key > 0 {
                targets = targets.add_or_replace((key, 'a')).0;
            }
            let (changed, replaced) = targets.add_or_replace((key, 'b'));
            assert_eq!(replaced, Some((key, 'a')));
            assert_eq!(sorted(&changed).len(), key as usize + 1);
            targets = changed;
        }
        assert!(sorted(&targets).iter().all(|(_, options)| *options == 'b'));
    }
}
