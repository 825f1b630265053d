//! Sorted copy of all subscriptions, from which operators read pages.
//!
//! The copy needs about 70 bytes per subscription, so it exists only while it is used: the first reader builds it in
//! steps, every change of a subscription updates it, and it is freed when it wasn't read for some minutes.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use dunlin_time::Monotonic;
use dunlin_topic::SubscriptionBuf;
use parking_lot::Mutex;

use crate::sessions::directory::Directory;
use crate::sessions::page::Page;
use crate::sessions::session::Session;

/// Time after the last read at which the sorted copy of the subscriptions is freed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// Subscriptions of clients and bridges, sorted by their key: the topic filter, a space and the client ID.
pub(crate) struct SortedSubscriptions {
    /// Whether changes of subscriptions are applied to `shards`.
    is_active: AtomicBool,
    // Locked before the subscriptions of a session, and never by workers.
    state: Mutex<State>,
    // Locked after the subscriptions of a session. No other lock is taken while a shard is locked.
    shards: Vec<Mutex<BTreeSet<Entry>>>,
}

#[derive(Clone, Copy)]
enum State {
    Absent,
    /// The copy contains the sessions of the first `shards` shards of the directory.
    InUse {
        shards: usize,
        read_at: Monotonic,
    },
    /// The first `shards` shards of the copy are freed.
    Freeing {
        shards: usize,
    },
}

/// Entry of the sorted list: a subscription of a session. An entry without a session only marks a position in the list,
/// and its `text` is a whole key.
#[derive(Clone)]
struct Entry {
    text: Box<str>,
    session: Option<Arc<Session>>,
}

impl SortedSubscriptions {
    pub fn new() -> Self {
        SortedSubscriptions {
            is_active: AtomicBool::new(false),
            state: Mutex::new(State::Absent),
            shards: (0..Directory::SHARD_COUNT)
                .map(|_| Mutex::default())
                .collect(),
        }
    }

    /// Adds a subscription. The caller holds the lock of the session's subscriptions.
    pub fn insert(&self, session: &Arc<Session>, subscription: &SubscriptionBuf) {
        if self.is_active.load(Relaxed) && session.owner().is_listed() {
            let mut shard = self.shard(session).lock();
            // The shard may have been freed in the meantime.
            if self.is_active.load(Relaxed) {
                shard.insert(Entry::new(session, subscription));
            }
        }
    }

    /// Removes a subscription that the session no longer has.
    pub fn remove(&self, session: &Arc<Session>, subscription: &SubscriptionBuf) {
        if self.is_active.load(Relaxed) {
            let entry = Entry::new(session, subscription);
            self.shard(session).lock().remove(&entry);
        }
    }

    /// Does one step of building the sorted copy of the subscriptions. Returns whether another step is needed.
    pub fn build_step(&self, directory: &Directory, now: Monotonic) -> bool {
        let mut state = self.state.lock();
        let mut shards = match *state {
            State::Absent => 0,
            State::InUse { shards, .. } => shards,
            State::Freeing { shards } => {
                *state = self.free_shard(shards);
                return true;
            }
        };
        self.is_active.store(true, Relaxed);
        let sessions = directory.sessions_in_shard(shards);
        for session in sessions.iter().flatten() {
            for subscription in session.subscriptions.lock().filters.iter() {
                self.insert(session, subscription);
            }
        }
        if sessions.is_some() {
            shards += 1;
        }
        *state = State::InUse {
            shards,
            read_at: now,
        };
        sessions.is_some()
    }

    /// Does one step of freeing the sorted copy of the subscriptions if it is idle or memory is short. Returns whether
    /// another step is needed.
    pub fn free_step(&self, now: Monotonic, is_memory_short: bool) -> bool {
        let mut state = self.state.lock();
        *state = match *state {
            State::InUse { read_at, .. } if is_memory_short || read_at + IDLE_TIMEOUT <= now => {
                self.is_active.store(false, Relaxed);
                self.free_shard(0)
            }
            State::Freeing { shards } => self.free_shard(shards),
            State::Absent | State::InUse { .. } => return false,
        };
        true
    }

    /// Returns the first `count` subscriptions whose key is greater than `after`, only those with the topic filter
    /// `filter` if it is set. Returns `None` if the copy is incomplete.
    pub fn page(
        &self,
        after: &str,
        filter: Option<&str>,
        count: usize,
    ) -> Option<Vec<(Arc<Session>, SubscriptionBuf)>> {
        let state = self.state.lock();
        if !matches!(*state, State::InUse { shards, .. } if shards == Directory::SHARD_COUNT) {
            return None;
        }
        let start = filter.map_or_else(String::new, |filter| format!("{filter} "));
        let start = Entry::position(after.max(start.as_str()));
        // `!` follows the space in ASCII, so this position comes after all keys that start with the filter and a space.
        let end = filter.map(|filter| Entry::position(&format!("{filter}!")));
        let mut page = Page::new(count);
        for shard in &self.shards {
            let shard = shard.lock();
            let entries = shard.range((Bound::Excluded(&start), Bound::Unbounded));
            let entries = entries.take_while(|entry| end.as_ref().is_none_or(|end| *entry < end));
            page.add(entries.filter(|entry| {
                filter.is_none_or(|filter| *entry.text == *filter)
                    && entry
                        .session
                        .as_ref()
                        .is_some_and(|session| !session.has_ended())
            }));
        }
        let entries = page.into_sorted().into_iter();
        let entries =
            entries.filter_map(|entry| entry.session.zip(SubscriptionBuf::new(entry.text).ok()));
        Some(entries.collect())
    }

    #[expect(
        clippy::mutable_key_type,
        reason = "the order depends only on immutable fields of a session"
    )]
    fn free_shard(&self, index: usize) -> State {
        let Some(shard) = self.shards.get(index) else {
            return State::Absent;
        };
        // The entries are dropped after the lock is released.
        let entries = std::mem::take(&mut *shard.lock());
        drop(entries);
        State::Freeing { shards: index + 1 }
    }

    fn shard(&self, session: &Session) -> &Mutex<BTreeSet<Entry>> {
        // The shard is the same as in the directory, so that each step of building the copy fills one shard, which fits
        // into the CPU's cache.
        &self.shards[Directory::shard_of(&session.client_id)]
    }
}

impl Entry {
    fn new(session: &Arc<Session>, subscription: &SubscriptionBuf) -> Self {
        Entry {
            text: subscription.as_str().into(),
            session: Some(session.clone()),
        }
    }

    /// Returns the position after all subscriptions with this key.
    fn position(key: &str) -> Self {
        Entry {
            text: key.into(),
            session: None,
        }
    }

    /// Returns the bytes of the key, from the byte `start` of the text.
    fn key_from(&self, start: usize) -> impl Iterator<Item = u8> {
        let client = self.session.iter();
        let client = client.flat_map(|session| [b' '].into_iter().chain(session.client_id.bytes()));
        self.text.as_bytes()[start..].iter().copied().chain(client)
    }

    fn session_number(&self) -> u64 {
        self.session
            .as_ref()
            .map_or(u64::MAX, |session| session.id.get())
    }
}

impl Ord for Entry {
    fn cmp(&self, other: &Self) -> Ordering {
        let common = self.text.len().min(other.text.len());
        self.text.as_bytes()[..common]
            .cmp(&other.text.as_bytes()[..common])
            .then_with(|| match (&self.session, &other.session) {
                (Some(one), Some(another)) if self.text.len() == other.text.len() => {
                    one.client_id.cmp(&another.client_id)
                }
                _ => self.key_from(common).cmp(other.key_from(common)),
            })
            .then_with(|| self.session_number().cmp(&other.session_number()))
    }
}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Entry {}
