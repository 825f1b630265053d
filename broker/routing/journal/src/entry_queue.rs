//! Queue of a stored session, which is empty for most offline sessions.

use std::collections::{VecDeque, vec_deque};
use std::fmt;
use std::ops::{Deref, DerefMut};

use crate::queue_entry::QueueEntry;

/// Queue of entries that takes one word until it is first borrowed mutably.
#[derive(Clone, Default)]
#[allow(
    clippy::box_collection,
    reason = "the box keeps the unused queue small"
)]
pub struct EntryQueue(Option<Box<VecDeque<QueueEntry>>>);

impl EntryQueue {
    /// Removes and returns all entries, which frees the memory of the queue.
    pub fn take(&mut self) -> VecDeque<QueueEntry> {
        self.0.take().map_or_else(VecDeque::new, |entries| *entries)
    }
}

impl Deref for EntryQueue {
    type Target = VecDeque<QueueEntry>;

    #[inline]
    fn deref(&self) -> &VecDeque<QueueEntry> {
        static EMPTY: VecDeque<QueueEntry> = VecDeque::new();
        self.0.as_deref().unwrap_or(&EMPTY)
    }
}

impl DerefMut for EntryQueue {
    #[inline]
    fn deref_mut(&mut self) -> &mut VecDeque<QueueEntry> {
        self.0.get_or_insert_default()
    }
}

impl<'a> IntoIterator for &'a EntryQueue {
    type Item = &'a QueueEntry;
    type IntoIter = vec_deque::Iter<'a, QueueEntry>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl fmt::Debug for EntryQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_changed_queue_has_an_allocation() {
        let mut queue = EntryQueue::default();
        assert!(queue.is_empty() && queue.0.is_none());
        queue.reserve(4);
        assert!(queue.take().capacity() >= 4);
        assert!(queue.0.is_none());
    }
}
