//! Stored sessions that aren't in the directory and the topic index yet. Decision 098 explains the design.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};

use arc_swap::ArcSwapOption;
use dunlin_session::SessionId;
use parking_lot::{ReentrantMutex, ReentrantMutexGuard};

use super::session::Session;
use super::stored_index::{StoredIndex, filter_key};

/// Function that reads a session from the store, and adds it to the directory and the topic index.
pub(crate) type Loader = Box<dyn Fn(SessionId) -> Option<Arc<Session>> + Send + Sync>;

/// Function that gets each session that is loaded late, before any client or message does.
pub type LoadHook = Box<dyn Fn(&Arc<Session>) + Send + Sync>;

const UNLOADED: u8 = 0;
/// State of a session while a thread loads it. Only that thread may use the session.
const LOADING: u8 = 1;
const LOADED: u8 = 2;

/// Loads each stored session before it is needed. A load takes the locks of the store, the directory and the topic
/// index, so callers must hold none of them.
#[derive(Default)]
pub(crate) struct UnloadedSessions {
    /// Whether `pending` is set. Reading it writes no shared memory.
    is_pending: AtomicBool,
    pending: ArcSwapOption<Pending>,
}

struct Pending {
    ids: Vec<SessionId>,
    /// State of each session in `ids`. Changed only while `hook` is locked.
    states: Vec<AtomicU8>,
    index: StoredIndex,
    /// Estimated memory that loading all sessions adds.
    memory_bytes: u64,
    /// Position in `ids` before which all sessions are loaded.
    next: AtomicUsize,
    loader: Loader,
    // Locked for the whole load of a session. It is reentrant, because the loader and the hook look the session up.
    hook: ReentrantMutex<RefCell<Option<LoadHook>>>,
}

impl UnloadedSessions {
    /// Sets the sessions to load: those in `ids` whose position has `true` in `is_unloaded`.
    pub fn set(
        &self,
        ids: Vec<SessionId>,
        is_unloaded: &[bool],
        index: StoredIndex,
        memory_bytes: u64,
        loader: Loader,
    ) {
        debug_assert!(self.is_empty(), "a router is restored once");
        let state =
            |is_unloaded: &bool| AtomicU8::new(if *is_unloaded { UNLOADED } else { LOADED });
        let pending = Pending {
            ids,
            states: is_unloaded.iter().map(state).collect(),
            index,
            memory_bytes,
            next: AtomicUsize::new(0),
            loader,
            hook: ReentrantMutex::new(RefCell::new(None)),
        };
        self.pending.store(Some(Arc::new(pending)));
        self.is_pending.store(true, Ordering::Release);
    }

    /// Returns whether [`UnloadedSessions::load_next`] has reached the end.
    #[inline(always)]
    pub fn is_empty(&self) -> bool {
        !self.is_pending.load(Ordering::Acquire)
    }

    /// Returns the estimate that [`UnloadedSessions::set`] has got, or 0 once all sessions are loaded.
    pub fn memory_bytes(&self) -> u64 {
        let pending = self.pending.load();
        pending.as_ref().map_or(0, |pending| pending.memory_bytes)
    }

    /// Replaces the hook. When this returns, each session that the new hook won't get is in the directory.
    pub fn set_hook(&self, hook: LoadHook) {
        if let Some(pending) = self.pending.load_full() {
            let current = pending.hook.lock();
            *current.borrow_mut() = Some(hook);
        }
    }

    /// Loads the session of a client.
    #[inline]
    pub fn load_client(&self, client_id: &str) {
        if !self.is_empty() {
            self.with_pending(&|pending| pending.load_each(pending.index.clients.find(client_id)));
        }
    }

    /// Loads the sessions with a filter that matches a topic.
    #[inline(always)]
    pub fn load_subscribers_of_topic(&self, topic: &str) {
        if !self.is_empty() {
            self.with_pending(&|pending| pending.load_each(pending.index.subscribers(topic)));
        }
    }

    /// Loads the sessions with this topic filter.
    pub fn load_subscribers_of_filter(&self, filter: &str) {
        if !self.is_empty() {
            let key = filter_key(filter);
            self.with_pending(&|pending| pending.load_each(pending.index.filters.find(key)));
        }
    }

    /// Loads up to `count` sessions, and frees the index after the last one. Returns whether more may be left.
    pub fn load_next(&self, count: usize) -> bool {
        let Some(pending) = self.pending.load_full() else {
            return false;
        };
        let first = pending.next.load(Ordering::Acquire);
        let end = first.saturating_add(count).min(pending.ids.len());
        pending.load_each(first..end);
        pending.next.fetch_max(end, Ordering::AcqRel);
        if end < pending.ids.len() {
            return true;
        }
        self.is_pending.store(false, Ordering::Release);
        self.pending.store(None);
        false
    }

    /// Returns the IDs of the sessions that aren't completely loaded, in ascending order.
    pub fn ids(&self) -> Vec<SessionId> {
        let Some(pending) = self.pending.load_full() else {
            return Vec::new();
        };
        let sessions = pending.ids.iter().zip(&pending.states);
        let unloaded = sessions.filter(|(_, state)| state.load(Ordering::Acquire) != LOADED);
        unloaded.map(|(id, _)| *id).collect()
    }

    #[cold]
    #[inline(never)]
    fn with_pending(&self, work: &dyn Fn(&Pending)) {
        let pending = self.pending.load();
        if let Some(pending) = pending.as_deref() {
            work(pending);
        }
    }
}

impl Pending {
    fn load_each(&self, positions: impl Iterator<Item = usize>) {
        for position in positions {
            if self.states[position].load(Ordering::Acquire) != LOADED {
                self.load(position);
            }
        }
    }

    /// Loads a session, or waits for the thread that is loading it.
    fn load(&self, position: usize) {
        let hook = self.hook.lock();
        let state = &self.states[position];
        if state.load(Ordering::Relaxed) == UNLOADED {
            state.store(LOADING, Ordering::Relaxed);
            if let Some(session) = (self.loader)(self.ids[position])
                && let Some(hook) = &*hook.borrow()
            {
                hook(&session);
            }
            state.store(LOADED, Ordering::Release);
        }
        // Without a fair unlock, a thread that loads many sessions would take the lock again before a waiting worker.
        ReentrantMutexGuard::unlock_fair(hook);
    }
}
