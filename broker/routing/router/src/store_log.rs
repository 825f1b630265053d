//! Access to the store's log of changes, for all components of the router.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::ops::Deref;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use dunlin_journal::{Change, QueueEntry};
use dunlin_session::{Message, SessionId};
use dunlin_time::WallTime;

use crate::ports::{Commit, Durability, Store, Urgency};

/// Handle of the store.
#[derive(Clone)]
pub(crate) struct StoreLog {
    store: Arc<dyn Store>,
    is_durable: bool,
}

impl Deref for StoreLog {
    type Target = dyn Store;

    fn deref(&self) -> &Self::Target {
        &*self.store
    }
}

impl StoreLog {
    pub fn new(store: Arc<dyn Store>) -> Self {
        StoreLog {
            is_durable: store.is_durable(),
            store,
        }
    }

    /// Returns whether changes survive the end of the process. If not, they needn't be recorded.
    #[inline]
    pub fn is_durable(&self) -> bool {
        self.is_durable
    }

    /// Returns the time with which the expiry of a message is compared: `now`, plus a long downtime that the message has
    /// seen. `stored_in` is the session in whose stored queue the message is.
    #[inline]
    pub fn time_for(
        &self,
        message: &Message,
        stored_in: Option<SessionId>,
        now: WallTime,
    ) -> WallTime {
        if message.expires().is_some()
            && let Some(earlier) = self.earlier_messages()
        {
            return now + earlier.downtime_of(message, stored_in);
        }
        now
    }

    /// Records a change of a session if the session `is_stored`, so that it survives a restart of the process.
    pub fn record_if(&self, is_stored: bool, change: Change<'_>) -> Commit {
        if is_stored {
            self.record(&[change], Urgency::Now)
        } else {
            Commit::default()
        }
    }

    /// Changes the stored queue of a session. If a message for very many sessions is still being added to the stored
    /// queues ([`Store::record_large`]), first waits until that is finished.
    pub async fn rewrite_session_queue(
        &self,
        session: SessionId,
        mut change: impl FnMut(&mut VecDeque<QueueEntry>),
    ) {
        while !self.rewrite_queue(session, &mut change) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Returns the first position in the store's log that isn't committed with full durability yet. If all changes are
    /// committed, nothing is at this position yet, and waiting for it lasts until the next change is recorded.
    pub fn next_commit(&self) -> Commit {
        Commit(self.last_committed(Durability::Full).0 + 1)
    }

    /// Waits until all changes up to position `commit` are committed with full durability.
    pub async fn wait_for_commit(&self, commit: Commit) {
        let mut registered: Option<Waker> = None;
        let mut is_pending = |waker: &Waker| {
            // A waker is registered only once, because the store keeps each waker until the commit, and tasks with a
            // timer poll many times while a disk hangs.
            if registered
                .as_ref()
                .is_some_and(|known| known.will_wake(waker))
            {
                return self.last_committed(Durability::Full) < commit;
            }
            registered = Some(waker.clone());
            self.wake_on_commit(commit, Durability::Full, waker)
        };
        poll_fn(|context| {
            if is_pending(context.waker()) {
                Poll::Pending
            } else {
                Poll::Ready(())
            }
        })
        .await;
    }
}
