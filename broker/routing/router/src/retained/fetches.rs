//! Requests for the retained messages of other nodes, while this node lacks some (decision 097).
//!
//! The node gets all new retained messages. One fetch therefore makes a topic filter complete for all later readers.
//!
//! Fetched filters are remembered for a minute. They are forgotten when a message is missed, or another node changes
//! its state.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};

use dunlin_topic::TopicFilter;
use foldhash::HashMap;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// Size of the remembered topic filters at which all are forgotten.
const MAX_REMEMBERED_BYTES: usize = 8 << 20;
/// Estimated memory use of a remembered topic filter, without its text.
const FILTER_OVERHEAD_BYTES: usize = 128;

/// Future that completes when this node has all retained messages that match a topic filter.
pub struct RetainedFetch {
    /// Semaphore without permits that is closed at the end of the fetch. It wakes any number of clients in their order.
    done: Arc<Semaphore>,
    waiting: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl RetainedFetch {
    pub(crate) fn is_done(&self) -> bool {
        self.done.is_closed()
    }
}

impl Future for RetainedFetch {
    type Output = ();

    /// Polls the fetch. It may be polled again after its end.
    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.is_done() {
            return Poll::Ready(());
        }
        let done = self.done.clone();
        let waiting = self
            .waiting
            .get_or_insert_with(|| Box::pin(wait_until_closed(done)));
        waiting.as_mut().poll(context)
    }
}

/// Topic filter whose retained messages the cluster must fetch.
pub struct FetchOrder {
    filter: Arc<str>,
    done: Weak<Semaphore>,
}

impl FetchOrder {
    /// Returns the text of the topic filter.
    pub fn filter(&self) -> &str {
        &self.filter
    }

    /// Returns whether a reader waits for the messages, or could still begin to.
    pub fn is_wanted(&self) -> bool {
        self.done.strong_count() > 0
    }

    /// Wakes the readers. Call it after all matching messages are merged.
    pub fn complete(self) {
        if let Some(done) = self.done.upgrade() {
            done.close();
        }
    }
}

/// Running and completed fetches of this node.
#[derive(Default)]
pub(crate) struct Fetches {
    /// Whether this node may lack retained messages. Only changed while `state` is locked.
    is_needed: AtomicBool,
    /// Number of times that this node has begun to lack messages. A fetch only counts within its period.
    period: AtomicU32,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Whether this node has the messages of all topics that start with `$`.
    has_system_topics: bool,
    remembered: HashMap<Arc<str>, Arc<Semaphore>>,
    remembered_bytes: usize,
    /// Orders that the cluster hasn't taken yet. A connection waits for one fetch at a time.
    orders: Vec<FetchOrder>,
}

impl State {
    fn forget(&mut self) {
        self.remembered = HashMap::default();
        self.remembered_bytes = 0;
    }
}

impl Fetches {
    pub fn is_needed(&self) -> bool {
        self.is_needed.load(Ordering::Acquire)
    }

    /// Returns whether other nodes may have a message for a topic that a client publishes to, although this node has none.
    pub fn may_lack(&self, topic: &str) -> bool {
        self.is_needed() && !topic.starts_with('$')
    }

    pub fn period(&self) -> u32 {
        self.period.load(Ordering::Acquire)
    }

    /// Starts a period in which readers must fetch.
    pub fn begin(&self) {
        let mut state = self.state.lock();
        state.has_system_topics = false;
        state.forget();
        self.is_needed.store(true, Ordering::Release);
        self.period.fetch_add(1, Ordering::AcqRel);
    }

    /// Ends the period in which readers must fetch, and completes the orders that weren't taken.
    pub fn end(&self) {
        let mut state = self.state.lock();
        self.is_needed.store(false, Ordering::Release);
        state.forget();
        let orders = std::mem::take(&mut state.orders);
        drop(state);
        orders.into_iter().for_each(FetchOrder::complete);
    }

    pub fn note_system_topics(&self) {
        self.state.lock().has_system_topics = true;
    }

    /// Makes later readers fetch again, even if a fetch of their filter is running.
    pub fn forget(&self) {
        self.state.lock().forget();
    }

    pub fn take_orders(&self) -> Vec<FetchOrder> {
        std::mem::take(&mut self.state.lock().orders)
    }

    /// Returns the fetch that a reader of `filter` must wait for, if any. Calls `notify` if the cluster must be told
    /// that there are orders.
    pub fn start(&self, filter: TopicFilter<'_>, notify: impl FnOnce()) -> Option<RetainedFetch> {
        if !self.is_needed() {
            return None;
        }
        let text = filter.as_str();
        let mut state = self.state.lock();
        if !self.is_needed() || state.has_system_topics && text.starts_with('$') {
            return None;
        }
        if let Some(done) = state.remembered.get(text) {
            return (!done.is_closed()).then(|| RetainedFetch {
                done: done.clone(),
                waiting: None,
            });
        }
        if state.remembered_bytes >= MAX_REMEMBERED_BYTES {
            state.forget();
        }
        let filter = Arc::<str>::from(text);
        let done = Arc::new(Semaphore::new(0));
        state.remembered_bytes += text.len() + FILTER_OVERHEAD_BYTES;
        state.remembered.insert(filter.clone(), done.clone());
        state.orders.push(FetchOrder {
            filter,
            done: Arc::downgrade(&done),
        });
        let is_first = state.orders.len() == 1;
        drop(state);
        if is_first {
            notify();
        }
        Some(RetainedFetch {
            done,
            waiting: None,
        })
    }
}

async fn wait_until_closed(semaphore: Arc<Semaphore>) {
    // There are no permits, so the only result is the error that reports the closing.
    let _ = semaphore.acquire().await;
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(fetches: &Fetches, filter: &str) -> Option<RetainedFetch> {
        fetches.start(TopicFilter::new(filter).unwrap(), || ())
    }

    #[test]
    fn equal_filters_are_fetched_once_until_they_are_forgotten() {
        let fetches = Fetches::default();
        assert!(start(&fetches, "a/#").is_none());
        fetches.begin();
        let readers = ["a/#"; 2].map(|filter| start(&fetches, filter).unwrap());
        assert!(!readers.iter().any(RetainedFetch::is_done));
        let mut orders = fetches.take_orders();
        assert_eq!(orders.len(), 1);
        orders.remove(0).complete();
        assert!(readers.iter().all(RetainedFetch::is_done));
        assert!(start(&fetches, "a/#").is_none());

        fetches.forget();
        let reader = start(&fetches, "a/#").unwrap();
        fetches.end();
        assert!(reader.is_done());
    }

    #[test]
    fn a_forgotten_fetch_is_wanted_as_long_as_a_reader_waits() {
        let fetches = Fetches::default();
        fetches.begin();
        let reader = start(&fetches, "a");
        let order = fetches.take_orders().remove(0);
        fetches.forget();
        assert!(order.is_wanted());
        drop(reader);
        assert!(!order.is_wanted());
    }

    #[test]
    fn system_topics_are_only_fetched_until_they_are_copied() {
        let fetches = Fetches::default();
        fetches.begin();
        fetches.note_system_topics();
        assert!(start(&fetches, "$tenant/#").is_none());
        fetches.begin();
        assert!(start(&fetches, "$tenant/#").is_some());
    }
}
