//! Connections of a worker that wait for a commit of the store.
//!
//! Waking a task of another thread costs a system call. The store therefore wakes one task of each worker, which wakes
//! the connections.

use std::cell::{OnceCell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::task::{Poll, Waker};

use dunlin_router::Router;
use dunlin_router::ports::{Commit, Durability};

#[derive(Default)]
pub(crate) struct CommitWaiters {
    /// Wakers of the connections that wait for each pending commit. A connection is listed at most once per commit.
    waiting: RefCell<BTreeMap<Commit, Vec<Waker>>>,
    /// Waker of [`CommitWaiters::run`].
    task: OnceCell<Waker>,
}

impl CommitWaiters {
    /// Arranges for a connection to be woken when a commit is durable, like [`Router::wake_on_durable`].
    pub fn wake_at(
        &self,
        router: &Router,
        (commit, durability): (Commit, Durability),
        waker: &Waker,
    ) -> bool {
        let (Some(task), Durability::Full) = (self.task.get(), durability) else {
            return router.wake_on_durable(commit, durability, waker);
        };
        let mut waiting = self.waiting.borrow_mut();
        let must_wait = waiting.contains_key(&commit) || router.wake_on_commit(commit, task);
        if must_wait {
            waiting.entry(commit).or_default().push(waker.clone());
        }
        must_wait
    }

    /// Wakes the connections after each commit. Never returns.
    pub async fn run(&self, router: &Router) {
        poll_fn(|context| {
            self.task.get_or_init(|| context.waker().clone());
            let mut waiting = self.waiting.borrow_mut();
            for (_, wakers) in waiting.extract_if(..=router.last_committed(), |_, _| true) {
                wakers.into_iter().for_each(Waker::wake);
            }
            Poll::Pending
        })
        .await
    }
}
