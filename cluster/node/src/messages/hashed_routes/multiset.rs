//! Multiset of 64-bit entries that threads read without locks.
//!
//! It is a hash table with linear probing. Each slot is first empty, then has an entry, and is then marked as removed.
//! Slots aren't reused, so a new entry follows all others with the same hash, and a reader cannot pass it before it
//! has passed the entry that it replaces. To grow, shrink or drop the marks, the writer publishes a new table.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use parking_lot::Mutex;

const EMPTY: u64 = 0;
const REMOVED: u64 = u64::MAX;

/// Number of slots that a new table has in addition to those for its size, so that small ones aren't rebuilt constantly.
const SPARE_SLOTS: usize = 8;

/// Entries whose upper 32 bits are a hash. The values 0 and `u64::MAX` are reserved.
#[derive(Default)]
pub(super) struct Multiset {
    slots: ArcSwap<Box<[AtomicU64]>>,
    /// Locked during each change.
    usage: Mutex<Usage>,
}

#[derive(Default)]
struct Usage {
    entries: usize,
    removed: usize,
}

impl Multiset {
    /// Visits all entries that have the upper 32 bits of `hash`, and some others.
    #[inline]
    pub fn visit_candidates(&self, hash: u64, mut visit: impl FnMut(u64)) {
        let slots = self.slots.load();
        for slot in probe_order(&slots, hash) {
            // Acquire ordering: a reader that sees a removal also sees the entry that was added before it.
            match slot.load(Ordering::Acquire) {
                EMPTY => break,
                REMOVED => {}
                entry => visit(entry),
            }
        }
    }

    pub fn insert(&self, entry: u64) {
        debug_assert!(entry != EMPTY && entry != REMOVED, "a reserved value");
        let mut usage = self.usage.lock();
        usage.entries += 1;
        let mut slots = self.slots.load();
        if 5 * (usage.entries + usage.removed) > 4 * slots.len() {
            self.rebuild(&slots, &mut usage);
            slots = self.slots.load();
        }
        fill_empty_slot(&slots, entry);
    }

    /// Removes the first of all equal entries. Returns whether there was one.
    pub fn remove(&self, entry: u64) -> bool {
        let mut usage = self.usage.lock();
        let slots = self.slots.load();
        let value = |slot: &AtomicU64| slot.load(Ordering::Relaxed);
        let found = probe_order(&slots, entry)
            .take_while(|slot| value(slot) != EMPTY)
            .find(|slot| value(slot) == entry);
        let Some(slot) = found else {
            return false;
        };
        slot.store(REMOVED, Ordering::Release);
        usage.entries -= 1;
        usage.removed += 1;
        if 8 * usage.removed > slots.len() {
            self.rebuild(&slots, &mut usage);
        }
        true
    }

    /// Publishes a table with the entries of the `current` one, and with 14 bytes for each entry in `usage`.
    fn rebuild(&self, current: &[AtomicU64], usage: &mut Usage) {
        let count = usage.entries * 7 / 4 + SPARE_SLOTS;
        let slots: Box<[AtomicU64]> = (0..count).map(|_| AtomicU64::new(EMPTY)).collect();
        for slot in current {
            match slot.load(Ordering::Relaxed) {
                EMPTY | REMOVED => {}
                entry => fill_empty_slot(&slots, entry),
            }
        }
        usage.removed = 0;
        self.slots.store(Arc::new(slots));
    }
}

/// Returns all slots, starting with the one that the upper 32 bits of `hash` select.
#[inline]
fn probe_order(slots: &[AtomicU64], hash: u64) -> impl Iterator<Item = &AtomicU64> {
    let first = ((hash >> 32) * slots.len() as u64) >> 32;
    let (before, rest) = slots.split_at(first as usize);
    rest.iter().chain(before)
}

fn fill_empty_slot(slots: &[AtomicU64], entry: u64) {
    let empty = probe_order(slots, entry).find(|slot| slot.load(Ordering::Relaxed) == EMPTY);
    let empty = empty.expect("a table is rebuilt before it is full");
    empty.store(entry, Ordering::Release);
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;

    use dunlin_meta::hash::mix;

    use super::*;

    fn count(set: &Multiset, entry: u64) -> usize {
        let mut count = 0;
        set.visit_candidates(entry, |other| count += usize::from(other == entry));
        count
    }

    #[test]
    fn equal_entries_are_counted_like_in_a_list() {
        let set = Multiset::default();
        let mut reference = Vec::new();
        for step in 0..5_000 {
            let [hash, value, action, ..] = mix(step).to_le_bytes();
            // The highest hash selects the last slot, so its entries continue at the first one.
            let entry = (u64::from(hash | 0x1f) << 56) | u64::from(1 + value % 4);
            if action < 120 {
                set.insert(entry);
                reference.push(entry);
            } else {
                let position = reference.iter().position(|other| *other == entry);
                let removed = position.map(|position| reference.swap_remove(position));
                assert_eq!(set.remove(entry), removed.is_some());
            }
            let equal = reference.iter().filter(|other| **other == entry);
            assert_eq!(count(&set, entry), equal.count());
        }
    }

    #[test]
    fn the_memory_follows_the_number_of_entries() {
        let set = Multiset::default();
        let bytes_of_entries = || 8 * set.slots.load().len().saturating_sub(2 * SPARE_SLOTS);
        for number in 1..=5_000_usize {
            set.insert(mix(number as u64));
            assert!(bytes_of_entries() <= 14 * number);
        }
        for number in (1..=5_000_usize).rev() {
            assert!(set.remove(mix(number as u64)));
            assert!(bytes_of_entries() <= 18 * number);
        }
    }

    #[test]
    fn a_reader_sees_an_entry_or_its_replacement() {
        let set = Multiset::default();
        let is_done = AtomicBool::new(false);
        let hash: u64 = 0xf000 << 48;
        set.insert(hash | 1);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for value in 1..20_000 {
                    set.insert(hash | (value + 1));
                    set.remove(hash | value);
                }
                is_done.store(true, Ordering::Relaxed);
            });
            while !is_done.load(Ordering::Relaxed) {
                let mut is_found = false;
                set.visit_candidates(hash, |_| is_found = true);
                assert!(is_found);
            }
        });
    }
}
