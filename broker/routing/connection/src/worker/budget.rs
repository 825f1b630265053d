//! Budget for the expensive work of all connections of a worker, such as thousands of topic filters or retained
//! messages.
//!
//! A limit per connection isn't enough: 500 connections that each work for 2 ms would keep the worker from its sockets for a
//! second. All connections of a worker therefore share one budget. When it is spent, connections with more such work wait,
//! first in, first out, until the next poll of the sockets renews it. Ordinary messages don't use the budget and never wait
//! for it. A second budget limits how many sockets are closed between two polls. Each tenant also has its own budget for all
//! turns of its connections, so that it gains no time by opening more connections.
//!
//! One unit of work takes about a microsecond. Only permission checks and turns are measured; other work is estimated.

use std::cell::{Cell, RefCell};
use std::collections::{HashSet, VecDeque};
use std::future::poll_fn;
use std::task::{Poll, Waker};

use tokio::sync::Notify;
use tokio::task::yield_now;

/// Units of work between two polls of the sockets.
const UNITS_PER_POLL: usize = 512;

/// Work that the connections of a worker may still do before it polls its sockets again.
#[derive(Default)]
pub(crate) struct WorkBudget {
    /// Units spent since the budget was renewed.
    spent: Cell<usize>,
    /// Tasks that wait for the budget, oldest first. Each task is listed at most once.
    queue: RefCell<VecDeque<Waker>>,
    /// IDs of the tasks in `queue`.
    waiting: RefCell<HashSet<TaskId>>,
    /// Task that has just left the queue. No other task may use the budget until this one was polled.
    granted: Cell<Option<TaskId>>,
    /// Notified when the budget is spent.
    exhausted: Notify,
}

/// Address of a task, which is unique as long as one of its wakers exists.
type TaskId = usize;

fn task_id(waker: &Waker) -> TaskId {
    waker.data().addr()
}

impl WorkBudget {
    /// Returns whether a task may do a step of expensive work now. Otherwise, the task joins the queue of waiting tasks
    /// and is woken when it is first. If it no longer has work by then, it can ignore the wake-up, and needn't cancel
    /// its entry.
    pub fn admit(&self, waker: &Waker) -> bool {
        let id = task_id(waker);
        let mut queue = self.queue.borrow_mut();
        let is_first = self
            .granted
            .get()
            .map_or(queue.is_empty(), |granted| granted == id);
        if is_first && !self.is_spent() {
            return true;
        }
        if id != task_id(Waker::noop()) && self.waiting.borrow_mut().insert(id) {
            queue.push_back(waker.clone());
        }
        false
    }

    /// Waits until the current task may do a step of `units`, and charges them to the budget.
    pub async fn acquire(&self, units: usize) {
        poll_fn(|context| {
            if self.admit(context.waker()) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        })
        .await;
        self.spend(units);
    }

    /// Returns whether a task is in the queue for the budget.
    pub fn is_waiting(&self, waker: &Waker) -> bool {
        self.waiting.borrow().contains(&task_id(waker))
    }

    /// Returns the number of tasks in the queue for the budget.
    pub fn waiting_tasks(&self) -> usize {
        self.queue.borrow().len()
    }

    /// Returns whether the task of `waker` was just woken as the first of the tasks that wait for this budget. It must
    /// do its work in this poll, or else wait again at the end of the queue.
    pub fn is_granted(&self, waker: &Waker) -> bool {
        self.granted.get() == Some(task_id(waker))
    }

    /// Charges work that was done to the budget. This never fails, so the charge that uses the budget up may overdraw
    /// it. The budget is refilled after the runtime has polled the sockets.
    pub fn spend(&self, units: usize) {
        let before = self.spent.replace(self.spent.get() + units);
        if before < UNITS_PER_POLL && self.is_spent() {
            self.exhausted.notify_one();
        }
    }

    /// Renews a spent budget after a poll of the sockets, and passes it to the waiting tasks. Never returns.
    pub async fn run(&self) {
        self.run_refill_loop_pausing_while_busy(|| false).await;
    }

    /// Refills the budget and wakes waiting tasks like [`WorkBudget::run`], but doesn't refill it while `is_busy`
    /// returns `true`. `is_busy` is called after each poll of the sockets.
    pub async fn run_refill_loop_pausing_while_busy(&self, is_busy: impl Fn() -> bool) {
        loop {
            while !self.is_spent() && self.queue.borrow().is_empty() {
                self.exhausted.notified().await;
            }
            // The runtime polls the sockets before it continues a task that yields.
            yield_now().await;
            while is_busy() {
                yield_now().await;
            }
            self.spent.set(0);
            while !self.is_spent() && self.grant_next() {
                run_ready_tasks().await;
                self.granted.set(None);
            }
        }
    }

    fn is_spent(&self) -> bool {
        self.spent.get() >= UNITS_PER_POLL
    }

    /// Wakes the task that has waited longest. Returns `false` if no task waits.
    fn grant_next(&self) -> bool {
        let Some(waker) = self.queue.borrow_mut().pop_front() else {
            return false;
        };
        self.waiting.borrow_mut().remove(&task_id(&waker));
        self.granted.set(Some(task_id(&waker)));
        waker.wake();
        true
    }
}

/// Continues after the tasks that are ready now, without waiting for a poll of the sockets.
pub(super) async fn run_ready_tasks() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use tokio::task::{LocalSet, spawn_local};

    use super::*;

    /// Runs a task for each name, with three steps of `units` each. Returns the names in the order of the steps.
    async fn order_of_steps(budget: &Rc<WorkBudget>, names: &str, units: usize) -> String {
        let order = Rc::new(RefCell::new(String::new()));
        let spawn = |name| {
            let (budget, order) = (budget.clone(), order.clone());
            spawn_local(async move {
                for _ in 0..3 {
                    budget.acquire(units).await;
                    order.borrow_mut().push(name);
                }
            })
        };
        for task in names.chars().map(spawn).collect::<Vec<_>>() {
            task.await.unwrap();
        }
        order.take()
    }

    fn start() -> Rc<WorkBudget> {
        let budget = Rc::new(WorkBudget::default());
        let running = budget.clone();
        spawn_local(async move { running.run().await });
        budget
    }

    #[tokio::test]
    async fn tasks_take_turns_when_the_budget_is_spent() {
        let run = async { order_of_steps(&start(), "abc", UNITS_PER_POLL).await };
        // The first task joins the queue again before the others have asked.
        assert_eq!(LocalSet::new().run_until(run).await, "aabcabcbc");
    }

    #[tokio::test]
    async fn no_task_waits_while_the_budget_lasts() {
        let run = async { order_of_steps(&start(), "abc", 1).await };
        assert_eq!(LocalSet::new().run_until(run).await, "aaabbbccc");
    }

    #[tokio::test]
    async fn a_task_that_ends_while_it_waits_does_not_block_others() {
        let run = async {
            let budget = start();
            let ending = budget.clone();
            spawn_local(poll_fn(move |context| {
                ending.spend(UNITS_PER_POLL);
                assert!(!ending.admit(context.waker()));
                assert!(ending.is_waiting(context.waker()));
                Poll::Ready(())
            }));
            order_of_steps(&budget, "a", UNITS_PER_POLL).await
        };
        assert_eq!(LocalSet::new().run_until(run).await, "aaa");
    }
}
