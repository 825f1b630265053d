//! Directory of all sessions and their owners, by client ID.

use std::collections::BTreeSet;
use std::hash::BuildHasher;
use std::hint::black_box;
use std::ops::Bound;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use dunlin_time::{Monotonic, TimerWheel};
use foldhash::fast::RandomState;
use hashbrown::HashTable;
use hashbrown::hash_table;
use parking_lot::{Mutex, MutexGuard};

use super::detached::DetachedSession;
use super::memory_limit::SessionMemory;
use super::page::Page;
use super::session::Session;
use super::unloaded::UnloadedSessions;
use crate::ticks::Ticks;

/// Number of timer wheels. Sessions that expire at about the same time move through a wheel together, which would lock
/// a single wheel for too long. The number is prime, because session numbers often advance in even steps.
const WHEEL_COUNT: u8 = 17;

/// Returns the shard for a hash. Avoids the bits that `HashTable` uses within a shard: the highest 7, with which it
/// distinguishes entries before it compares client IDs, and the lowest, which determine the position in the table.
fn shard_index(hash: u64) -> usize {
    (hash >> 48) as usize % Directory::SHARD_COUNT
}

fn hash(client_id: &str) -> u64 {
    static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::default);
    HASHER.hash_one(client_id)
}

pub(crate) struct Directory {
    // Locked to look up, attach and detach sessions. A thread never locks two shards at once, and never holds a lock
    // across an await.
    shards: Vec<Mutex<Entries>>,
    /// Stored sessions that aren't in `shards` yet.
    pub unloaded: UnloadedSessions,
    /// Number of sessions, including those that aren't loaded yet.
    len: AtomicUsize,
    /// Number of sessions of bridges, other nodes, declared queues and streams.
    unlisted: AtomicUsize,
    /// Number of sessions of clients that have a connection.
    connected_clients: AtomicUsize,
    /// Number of shards whose sorted index of client IDs is built. The indexes are built one shard at a time, starting
    /// at shard 0.
    sorted_shards: AtomicUsize,
    /// Memory used by the client IDs, topic filters and wills of all sessions.
    session_memory: Arc<SessionMemory>,
    /// Timers for delayed wills and session expiry of offline sessions. The first wheel has all sessions with a will,
    /// so that wills are published in the order of their times.
    // A thread that locks a shard and the timers must lock the shard first.
    timers: Vec<Mutex<TimerWheel<Arc<Session>>>>,
    /// Sessions whose timer has expired, in reverse order.
    // The thread that handles due sessions locks this list before `timers`.
    due: Mutex<Vec<Arc<Session>>>,
    ticks: Arc<Ticks>,
}

/// Sessions of one shard.
#[derive(Default)]
struct Entries {
    table: HashTable<DirectoryEntry>,
    /// Sorted IDs of the clients. `None` until an operator first lists the clients.
    sorted: Option<BTreeSet<Arc<str>>>,
}

impl Entries {
    fn sorted(&mut self) -> &BTreeSet<Arc<str>> {
        self.sorted.get_or_insert_with(|| {
            let sessions = self.table.iter().map(|entry| &entry.session);
            let clients = sessions.filter(|session| session.is_client());
            clients.map(|session| session.client_id.clone()).collect()
        })
    }
}

pub(crate) struct DirectoryEntry {
    pub session: Arc<Session>,
    pub owner: SessionOwner,
    /// Number of the newest connection that requested the session.
    pub connection_number: u64,
}

/// Session in a [scan](crate::Listing::for_each_loaded).
pub struct ScannedSession {
    pub session: Arc<Session>,
    /// Number of messages that were sent to an offline client and not acknowledged, if the scan has asked for it.
    unacknowledged: usize,
}

impl ScannedSession {
    /// Returns [`Router::pending_messages`](crate::Router::pending_messages) without a search in the directory.
    pub fn pending_messages(&self) -> usize {
        self.unacknowledged + self.session.queue_len()
    }
}

/// Current owner of a session's state.
///
/// ```text
///        CONNECT                      connection ends, session expiry > 0
///  ─────────────▶ Connection ─────────────────────────────────▶ Detached ──expiry──▶ removed
///                  │      ▲                                        │
///                  └──────┘   CONNECT with the same client ID ◀────┘
/// ```
///
/// A new connection sends [`crate::Control::TakeOver`] to the session while it holds the lock of the session's
/// directory shard. The owner hands over or releases the session under the same lock, so it can't miss a request. If
/// all requesting connections have given up, the session stays with its owner.
pub(crate) enum SessionOwner {
    /// The session is owned by a connection, or by the thread that publishes its delayed will or ends it. Newer
    /// connections of the client may be waiting for the session.
    Connection,
    /// The client is offline and may resume the session later. Boxed because most sessions are connected.
    Detached(Box<DetachedSession>),
}

/// Locked shard of the directory, for access to the entry of one client ID.
pub(crate) struct Shard<'d> {
    directory: &'d Directory,
    entries: MutexGuard<'d, Entries>,
    hash: u64,
    client_id: &'d str,
}

impl Directory {
    /// Number of shards. With a million sessions, visiting, sorting or growing one shard takes about a millisecond.
    pub const SHARD_COUNT: usize = 256;

    pub fn new(now: Monotonic, session_memory: Arc<SessionMemory>, ticks: Arc<Ticks>) -> Self {
        Directory {
            shards: (0..Self::SHARD_COUNT).map(|_| Mutex::default()).collect(),
            unloaded: UnloadedSessions::default(),
            len: AtomicUsize::new(0),
            unlisted: AtomicUsize::new(0),
            connected_clients: AtomicUsize::new(0),
            sorted_shards: AtomicUsize::new(0),
            session_memory,
            timers: (0..WHEEL_COUNT)
                .map(|_| Mutex::new(TimerWheel::new(now)))
                .collect(),
            due: Mutex::default(),
            ticks,
        }
    }

    pub fn len(&self) -> usize {
        self.len.load(Ordering::Relaxed)
    }

    /// Counts sessions that are added later with [`Shard::insert_counted`].
    pub fn count_unloaded(&self, sessions: usize) {
        self.len.fetch_add(sessions, Ordering::Relaxed);
    }

    /// Returns the number of sessions of clients.
    pub fn clients(&self) -> usize {
        self.len()
            .saturating_sub(self.unlisted.load(Ordering::Relaxed))
    }

    /// Returns the number of sessions of clients that have a connection.
    pub fn connected_clients(&self) -> usize {
        self.connected_clients.load(Ordering::Relaxed)
    }

    /// Sets whether a client is connected to a session. Only the session's owner may call this.
    pub fn set_connected(&self, session: &Session, is_connected: bool) {
        if session.is_client() && session.is_connected() != is_connected {
            if is_connected {
                self.connected_clients.fetch_add(1, Ordering::Relaxed);
            } else {
                self.connected_clients.fetch_sub(1, Ordering::Relaxed);
            }
        }
        session.set_connected(is_connected);
    }

    /// Sorts the client IDs of the next shard that has no index yet. Returns `false` if all shards have one.
    pub fn index_client_ids_of_next_shard(&self) -> bool {
        let next = self.sorted_shards.load(Ordering::Relaxed);
        let Some(shard) = self.shards.get(next) else {
            return false;
        };
        shard.lock().sorted();
        self.sorted_shards.fetch_max(next + 1, Ordering::Relaxed);
        true
    }

    /// Returns the first `count` IDs of clients that are greater than `after`.
    pub fn client_ids(&self, after: &str, count: usize) -> Vec<Arc<str>> {
        let mut page = Page::new(count);
        for shard in &self.shards {
            let range = (Bound::Excluded(after), Bound::Unbounded);
            page.add(shard.lock().sorted().range::<str, _>(range));
        }
        page.into_sorted()
    }

    pub fn get(&self, client_id: &str) -> Option<Arc<Session>> {
        self.lock(client_id)
            .entry()
            .map(|entry| entry.session.clone())
    }

    pub fn get_if_loaded(&self, client_id: &str) -> Option<Arc<Session>> {
        self.lock_without_loading(client_id)
            .entry()
            .map(|entry| entry.session.clone())
    }

    pub fn list(&self, limit: usize) -> Vec<Arc<Session>> {
        let mut all = Vec::new();
        for shard in &self.shards {
            let table = &shard.lock().table;
            let remaining = limit - all.len();
            all.extend(
                table
                    .iter()
                    .take(remaining)
                    .map(|entry| entry.session.clone()),
            );
        }
        all
    }

    /// Returns the sessions that a connection owns or is attaching to, and those that another task holds. Reads only the
    /// tables, and none of the offline sessions.
    pub fn list_owned(&self) -> Vec<Arc<Session>> {
        let mut owned = Vec::new();
        for shard in &self.shards {
            let entries = shard.lock();
            for entry in &entries.table {
                if matches!(entry.owner, SessionOwner::Connection) {
                    owned.push(entry.session.clone());
                }
            }
        }
        owned
    }

    pub fn sessions_in_shard(&self, shard: usize) -> Option<Vec<Arc<Session>>> {
        let table = &self.shards.get(shard)?.lock().table;
        Some(table.iter().map(|entry| entry.session.clone()).collect())
    }

    /// Appends the sessions of the clients in a shard to `found`. They are copied, so that workers don't wait for the
    /// lock while a scan examines them.
    pub fn copy_clients(&self, shard: usize, needs_queue: bool, found: &mut Vec<ScannedSession>) {
        let entries = self.shards[shard].lock();
        // Plain loads wait for memory in parallel, unlike the atomic operations of `clone`.
        for entry in &entries.table {
            black_box((Arc::strong_count(&entry.session), entry.session.is_client()));
        }
        let clients = entries.table.iter().filter(|it| it.session.is_client());
        found.extend(clients.map(|entry| ScannedSession {
            session: entry.session.clone(),
            unacknowledged: match &entry.owner {
                SessionOwner::Detached(detached) if needs_queue => detached.unacknowledged_len(),
                _ => 0,
            },
        }));
    }

    /// Returns the number of the shard that contains a client's session.
    pub fn shard_of(client_id: &str) -> usize {
        shard_index(hash(client_id))
    }

    /// Locks the shard of a client. If the client has a stored session that isn't loaded yet, first loads it.
    pub fn lock<'d>(&'d self, client_id: &'d str) -> Shard<'d> {
        self.unloaded.load_client(client_id);
        self.lock_without_loading(client_id)
    }

    fn lock_without_loading<'d>(&'d self, client_id: &'d str) -> Shard<'d> {
        let hash = hash(client_id);
        Shard {
            directory: self,
            entries: self.shards[shard_index(hash)].lock(),
            hash,
            client_id,
        }
    }

    /// Sets the timer of an offline session to its expiry or the time of its delayed will, whichever is earlier.
    pub fn schedule_will_or_expiry_timer(
        &self,
        session: &Arc<Session>,
        detached: &mut DetachedSession,
    ) {
        let will = detached.will().map(|(due, _)| *due);
        let due = [detached.expires_at(), will].into_iter().flatten().min();
        self.schedule_at(session, detached, due);
    }

    /// Sets the timer of an offline session to `due`, or only cancels it.
    pub fn schedule_at(
        &self,
        session: &Arc<Session>,
        detached: &mut DetachedSession,
        due: Option<Monotonic>,
    ) {
        self.unschedule(detached);
        let wheel = match detached.will() {
            Some(_) => 0,
            None => (session.id.number() % u64::from(WHEEL_COUNT)) as u8,
        };
        let timers = &self.timers[usize::from(wheel)];
        if let Some(due) = due {
            let timer = timers.lock().insert(due, session.clone());
            detached.set_timer(wheel, timer);
            self.ticks.note_activity();
        }
    }

    /// Returns when [`Directory::next_due`] must be called next, or `None` without timers.
    pub fn next_wake(&self) -> Option<Monotonic> {
        if !self.due.lock().is_empty() {
            return Some(Monotonic::default());
        }
        let wakes = self
            .timers
            .iter()
            .filter_map(|timers| timers.lock().next_wake());
        wakes.min()
    }

    /// Returns the next session whose timer has expired. Its client may have connected again in the meantime.
    pub fn next_due(&self, now: Monotonic) -> Option<Arc<Session>> {
        let mut due = self.due.lock();
        if due.is_empty() {
            for timers in &self.timers {
                timers.lock().advance(now, &mut due);
            }
            due.reverse();
        }
        due.pop()
    }

    pub fn unschedule(&self, detached: &mut DetachedSession) {
        if let Some((wheel, timer)) = detached.take_timer() {
            self.timers[usize::from(wheel)].lock().cancel(timer);
        }
    }
}

impl Shard<'_> {
    pub fn entry(&mut self) -> Option<&mut DirectoryEntry> {
        let client_id = self.client_id;
        self.entries
            .table
            .find_mut(self.hash, |entry| *entry.session.client_id == *client_id)
    }

    pub fn insert(&mut self, entry: DirectoryEntry) {
        self.directory.session_memory.add(self.client_id.len());
        self.insert_counted(entry);
        self.directory.len.fetch_add(1, Ordering::Relaxed);
    }

    /// Inserts a session that already counts towards the number and the memory use of sessions.
    pub fn insert_counted(&mut self, entry: DirectoryEntry) {
        debug_assert!(self.entry().is_none(), "a client has one session");
        let hash = |entry: &DirectoryEntry| hash(&entry.session.client_id);
        if !entry.session.is_client() {
            self.directory.unlisted.fetch_add(1, Ordering::Relaxed);
        } else if let Some(sorted) = &mut self.entries.sorted {
            sorted.insert(entry.session.client_id.clone());
        }
        self.entries.table.insert_unique(self.hash, entry, hash);
    }

    pub fn remove(&mut self) -> Option<DirectoryEntry> {
        let client_id = self.client_id;
        let found = self
            .entries
            .table
            .find_entry(self.hash, |entry| *entry.session.client_id == *client_id)
            .ok()
            .map(hash_table::OccupiedEntry::remove);
        let (entry, _) = found?;
        if !entry.session.is_client() {
            self.directory.unlisted.fetch_sub(1, Ordering::Relaxed);
        } else if let Some(sorted) = &mut self.entries.sorted {
            sorted.remove(client_id);
        }
        self.directory.session_memory.remove(client_id.len());
        let length = self.directory.len.fetch_sub(1, Ordering::Relaxed);
        debug_assert!(length > 0, "the directory counts each session once");
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn hashes_within_a_shard_differ_in_their_highest_bits() {
        // With some random seeds, the directory's fast hash spreads consecutive numbers unevenly.
        let hasher = foldhash::quality::FixedState::default();
        let hashes = (0..400_000).map(|number: u32| hasher.hash_one(number));
        let in_shard = hashes.filter(|hash| shard_index(*hash) == 0);
        let tags: HashSet<u64> = in_shard.map(|hash| hash >> 57).collect();
        assert!(tags.len() > 100, "only {} of 128 tags occur", tags.len());
    }
}
