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
    /// Whether the sorted list is being built or in use, so that new and removed subscriptions must update `shards`.
    /// Otherwise the list doesn't exist, and is built from the sessions when an operator next needs it.
    is_active: AtomicBool,
    // Locked before the subscriptions of a session, and never by workers.
    state: Mutex<State>,
    // Locked after the subscriptions of a session. No other lock is taken while a shard is locked.
    shards: Vec<Mutex<BTreeSet<Entry>>>,
}

#[derive(Clone, Copy)]
enum State {
    Absent,
    /// The sorted list of subscriptions is being built or read. It covers the sessions in the first `shards` shards of
    /// the session directory.
    InUse {
        shards: usize,
        read_at: Monotonic,
    },
    /// The sorted list of subscriptions is being freed, and its first `shards` shards are already empty.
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
        if self.is_active.load(Relaxed) && session.owner().has_listed_subscriptions() {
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
    pub fn continue_building_sorted_list(&self, directory: &Directory, now: Monotonic) -> bool {
        let mut state = self.state.lock();
        let mut shards = match *state {
            State::Absent => 0,
            State::InUse { shards, .. } => shards,
            State::Freeing { shards } => {
                *state = self.clear_shard_and_return_next_state(shards);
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
    pub fn continue_freeing_sorted_list(&self, now: Monotonic, is_memory_short: bool) -> bool {
        let mut state = self.state.lock();
        *state = match *state {
            State::InUse { read_at, .. } if is_memory_short || read_at + IDLE_TIMEOUT <= now => {
                self.is_active.store(false, Relaxed);
                self.clear_shard_and_return_next_state(0)
            }
            State::Freeing { shards } => self.clear_shard_and_return_next_state(shards),
            State::Absent | State::InUse { .. } => return false,
        };
        true
    }

    /// Returns the first `count` subscriptions whose key (topic filter, space, client ID) is greater than `after`. If
    /// `filter` is set, only subscriptions with that topic filter are included. Returns `None` if the sorted list isn't
    /// completely built.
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
        let start = Entry::range_bound_after_key(after.max(start.as_str()));
        // `!` follows the space in ASCII, so this position comes after all keys that start with the filter and a space.
        let end = filter.map(|filter| Entry::range_bound_after_key(&format!("{filter}!")));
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
    fn clear_shard_and_return_next_state(&self, index: usize) -> State {
        let Some(shard) = self.shards.get(index) else {
            return State::Absent;
        };
        // The entries are dropped after the lock is released.
        let entries = std::mem::take(&mut *shard.lock());
        drop(entries);
        State::Freeing { shards: index + 1 }
    }

    fn shard(&self, session: &Session) -> &Mutex<BTreeSet<Entry>> {
        // A session has the same shard number here as in the session directory. `continue_building_sorted_list` reads
        // one directory shard per call, and so writes to only one shard here, which fits into the CPU's cache.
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
    fn range_bound_after_key(key: &str) -> Self {
        Entry {
            text: key.into(),
            session: None,
        }
    }

    /// Returns the bytes of the entry's sort key, skipping the first `start`. The key is `text`, followed by a space
    /// and the client ID if the entry has a session.
    fn key_from(&self, start: usize) -> impl Iterator<Item = u8> {
        let client = self.session.iter();
        let client = client.flat_map(|session| " ".bytes().chain(session.client_id.bytes()));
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
