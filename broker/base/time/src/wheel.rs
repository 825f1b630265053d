//! A timer wheel: the cost of a timer doesn't depend on the number of timers.

use crate::now::Monotonic;

/// Length of a tick in milliseconds. Timers fire at most one tick late if the wheel is advanced at every tick.
const TICK_MS: u64 = 64;
const SLOT_BITS: u32 = 6;
const SLOTS: usize = 1 << SLOT_BITS;
/// Number of levels of the wheel. Six levels cover 64^6 ticks of 64 ms, which are 139 years.
const LEVELS: usize = 6;
const NO_ENTRY: u32 = u32::MAX;

/// Hierarchical timer wheel. Timers are inserted, cancelled and fired in constant time, and take 32 bytes each if the
/// value is a `Box`. Deadlines are rounded up to a multiple of 64 ms, so timers never fire early.
///
/// Each level has 64 slots. A slot of level 0 covers one tick, a slot of level n covers 64^n ticks. When the clock
/// reaches a slot of a higher level, its timers move down.
///
/// Holds at most 2^32 - 1 timers.
#[derive(Debug)]
pub struct TimerWheel<T> {
    now: u64,
    heads: [[u32; SLOTS]; LEVELS],
    entries: Vec<Entry<T>>,
    free: u32,
    len: usize,
}

#[derive(Debug)]
struct Entry<T> {
    deadline: u64,
    previous: u32,
    next: u32,
    generation: u32,
    value: Option<T>,
}

/// Identifies a timer of a [`TimerWheel`]. Invalid once the timer has fired or was cancelled.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimerKey {
    index: u32,
    generation: u32,
}

impl<T> TimerWheel<T> {
    /// Creates an empty wheel that starts at `now`.
    pub fn new(now: Monotonic) -> Self {
        TimerWheel {
            now: now.0 / TICK_MS,
            heads: [[NO_ENTRY; SLOTS]; LEVELS],
            entries: Vec::new(),
            free: NO_ENTRY,
            len: 0,
        }
    }

    /// Number of pending timers.
    #[cfg(test)]
    fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no pending timers.
    #[cfg(test)]
    fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Adds a timer. [`TimerWheel::advance`] returns its value at the first tick at or after `deadline`, but not before
    /// the next tick.
    pub fn insert(&mut self, deadline: Monotonic, value: T) -> TimerKey {
        let deadline = deadline.0.div_ceil(TICK_MS).max(self.now + 1);
        let index = self.allocate(deadline, value);
        self.link(index);
        self.len += 1;
        TimerKey {
            index,
            generation: self.entries[index as usize].generation,
        }
    }

    /// Removes a timer and returns its value, or `None` if it has fired or was cancelled.
    pub fn cancel(&mut self, key: TimerKey) -> Option<T> {
        let entry = self.entries.get(key.index as usize)?;
        if entry.generation != key.generation || entry.value.is_none() {
            return None;
        }
        self.unlink(key.index);
        self.release(key.index)
    }

    /// Advances the clock to `now` and appends the values of expired timers to `fired`, ordered by tick.
    pub fn advance(&mut self, now: Monotonic, fired: &mut Vec<T>) {
        let target = now.0 / TICK_MS;
        while self.now < target {
            if self.len == 0 {
                debug_assert!(
                    self.heads.iter().flatten().all(|head| *head == NO_ENTRY),
                    "a slot contains a timer, but the wheel counts none"
                );
                self.now = target;
                return;
            }
            self.now += 1;
            self.cascade();
            self.fire(fired);
        }
    }

    /// Returns when [`TimerWheel::advance`] has to be called next, or `None` without timers.
    ///
    /// This is when the next timer fires, or the next multiple of 64 ticks if that is earlier, because timers may then
    /// move down from a higher level.
    pub fn next_wake(&self) -> Option<Monotonic> {
        if self.len == 0 {
            return None;
        }
        let within = self.now as usize % SLOTS;
        let ticks = (1..=SLOTS - within)
            .find(|step| self.heads[0][(within + step) % SLOTS] != NO_ENTRY)
            .unwrap_or(SLOTS - within);
        Some(Monotonic((self.now + ticks as u64) * TICK_MS))
    }

    /// Moves timers to lower levels of the wheel, from all slots of higher levels that start at the current tick.
    fn cascade(&mut self) {
        for level in 1..LEVELS {
            let below = SLOT_BITS * level as u32;
            if self.now & ((1 << below) - 1) != 0 {
                return;
            }
            let slot = (self.now >> below) as usize % SLOTS;
            let mut index = std::mem::replace(&mut self.heads[level][slot], NO_ENTRY);
            while index != NO_ENTRY {
                let Entry { next, deadline, .. } = self.entries[index as usize];
                debug_assert!(deadline >= self.now, "a timer of a higher level is overdue");
                self.link(index);
                index = next;
            }
        }
    }

    fn fire(&mut self, fired: &mut Vec<T>) {
        let slot = self.now as usize % SLOTS;
        let mut index = std::mem::replace(&mut self.heads[0][slot], NO_ENTRY);
        while index != NO_ENTRY {
            let next = self.entries[index as usize].next;
            if self.entries[index as usize].deadline > self.now {
                self.link(index);
            } else {
                fired.extend(self.release(index));
            }
            index = next;
        }
    }

    fn place(&self, deadline: u64) -> (usize, usize) {
        let latest = self.now + (1 << (SLOT_BITS * LEVELS as u32)) - 1;
        let deadline = deadline.min(latest);
        let distance = deadline.saturating_sub(self.now).max(1);
        let level = (distance.ilog2() / SLOT_BITS) as usize;
        let slot = (deadline >> (SLOT_BITS * level as u32)) as usize % SLOTS;
        (level, slot)
    }

    fn link(&mut self, index: u32) {
        let (level, slot) = self.place(self.entries[index as usize].deadline);
        let head = std::mem::replace(&mut self.heads[level][slot], index);
        if head != NO_ENTRY {
            self.entries[head as usize].previous = index;
        }
        let entry = &mut self.entries[index as usize];
        entry.previous = NO_ENTRY;
        entry.next = head;
    }

    fn unlink(&mut self, index: u32) {
        let Entry { previous, next, .. } = self.entries[index as usize];
        if next != NO_ENTRY {
            self.entries[next as usize].previous = previous;
        }
        if previous != NO_ENTRY {
            self.entries[previous as usize].next = next;
            return;
        }
        let head = self.heads.iter_mut().flatten().find(|head| **head == index);
        debug_assert!(head.is_some(), "a pending timer is in no slot");
        if let Some(head) = head {
            *head = next;
        }
    }

    fn allocate(&mut self, deadline: u64, value: T) -> u32 {
        if self.free == NO_ENTRY {
            debug_assert!(self.entries.len() < NO_ENTRY as usize, "too many timers");
            self.entries.push(Entry {
                deadline,
                previous: NO_ENTRY,
                next: NO_ENTRY,
                generation: 0,
                value: Some(value),
            });
            return (self.entries.len() - 1) as u32;
        }
        let index = self.free;
        let entry = &mut self.entries[index as usize];
        debug_assert!(entry.value.is_none(), "a free entry contains a timer");
        self.free = entry.next;
        entry.deadline = deadline;
        entry.value = Some(value);
        index
    }

    fn release(&mut self, index: u32) -> Option<T> {
        let entry = &mut self.entries[index as usize];
        debug_assert!(entry.value.is_some(), "a timer was released twice");
        entry.generation = entry.generation.wrapping_add(1);
        entry.next = self.free;
        self.free = index;
        self.len -= 1;
        entry.value.take()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn advance(wheel: &mut TimerWheel<u32>, milliseconds: u64) -> Vec<u32> {
        let mut fired = Vec::new();
        wheel.advance(Monotonic(milliseconds), &mut fired);
        fired
    }

    #[test]
    fn fires_at_the_first_tick_at_or_after_the_deadline() {
        let mut wheel = TimerWheel::new(Monotonic(0));
        wheel.insert(Monotonic(100), 1);
        assert_eq!(advance(&mut wheel, 99), []);
        assert_eq!(advance(&mut wheel, 100 + TICK_MS), [1]);
        assert!(wheel.is_empty());
    }

    #[test]
    fn a_cancelled_timer_never_fires_and_its_key_is_stale() {
        let mut wheel = TimerWheel::new(Monotonic(0));
        let key = wheel.insert(Monotonic(100), 1);
        assert_eq!(wheel.cancel(key), Some(1));
        let second = wheel.insert(Monotonic(200), 2);
        assert_eq!(wheel.cancel(key), None);
        assert_eq!(advance(&mut wheel, 1000), [2]);
        assert_eq!(wheel.cancel(second), None);
    }

    #[test]
    fn deadlines_beyond_the_last_level_are_supported() {
        let mut wheel = TimerWheel::new(Monotonic(0));
        let key = wheel.insert(Monotonic(u64::MAX), 1);
        assert_eq!(advance(&mut wheel, 10_000_000), []);
        assert_eq!(wheel.cancel(key), Some(1));
    }

    proptest! {
        #[test]
        fn fires_exactly_the_expired_timers(
            deadlines in prop::collection::vec(0u64..50_000_000, 0..200),
            steps in prop::collection::vec(1u64..4_000_000, 0..60),
            cancelled in prop::collection::vec(any::<bool>(), 200),
        ) {
            let mut wheel = TimerWheel::new(Monotonic(0));
            let keys: Vec<_> = deadlines.iter().enumerate()
                .map(|(i, d)| wheel.insert(Monotonic(*d), i as u32)).collect();
            let mut waiting: Vec<usize> = (0..deadlines.len()).collect();
            waiting.retain(|i| if cancelled[*i] { wheel.cancel(keys[*i]).is_none() } else { true });
            let mut now = 0;
            for step in steps {
                now += step;
                let mut fired = advance(&mut wheel, now);
                fired.sort();
                let due: Vec<u32> = waiting.iter().filter(|i| {
                    deadlines[**i].div_ceil(TICK_MS).max(1) <= now / TICK_MS
                }).map(|i| *i as u32).collect();
                waiting.retain(|i| !due.contains(&(*i as u32)));
                prop_assert_eq!(fired, due);
                prop_assert_eq!(wheel.len(), waiting.len());
                if let Some(wake) = wheel.next_wake() {
                    prop_assert!(wake.0 > now / TICK_MS * TICK_MS);
                }
            }
        }
    }
}
