//! Cache that lets sessions share one allocation for equal values.

use std::hash::Hash;
use std::sync::Arc;

use foldhash::fast::RandomState;
use hashbrown::HashSet;
use parking_lot::Mutex;

/// Maximum number of values in a cache. Values that are removed stay shared among the sessions that have them.
const MAX_VALUES: usize = 1024;

/// Values that were used recently, or that many sessions have.
// No other lock is taken while this one is held.
pub(super) struct SharedValues<T: ?Sized>(Mutex<HashSet<Arc<T>, RandomState>>);

impl<T: ?Sized> Default for SharedValues<T> {
    fn default() -> Self {
        SharedValues(Mutex::default())
    }
}

impl<T: Eq + Hash + ?Sized> SharedValues<T> {
    /// Returns the cached value that equals `value`, or else caches the result of `copy`.
    pub fn share(&self, value: &T, copy: impl FnOnce() -> Arc<T>) -> Arc<T> {
        let mut values = self.0.lock();
        if let Some(shared) = values.get(value) {
            return shared.clone();
        }
        if values.len() >= MAX_VALUES {
            // Values of single sessions, such as serial numbers, must not displace the common ones.
            values.retain(|value| Arc::strong_count(value) > 3);
            if values.len() > MAX_VALUES / 2 {
                values.clear();
            }
        }
        let shared = copy();
        values.insert(shared.clone());
        shared
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_values_stay_shared_and_the_cache_is_bounded() {
        let cache = SharedValues::<usize>::default();
        let share = |value| cache.share(&value, || Arc::new(value));
        let common = [share(0), share(0), share(0)];
        let _unique = Vec::from_iter((1..3 * MAX_VALUES).map(share));
        assert!(Arc::ptr_eq(&common[0], &share(0)));
        assert!(cache.0.lock().len() <= MAX_VALUES);
    }
}
