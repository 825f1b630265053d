//! Rates and recent values of topics, from samples of the messages that clients publish on this node.
//!
//! ```text
//!  connection ─▶ buffer of its worker ─▶ channel ─▶ TopicTable ─▶ admin API
//!  selects samples     four batches per second      on the main thread
//! ```

mod rate;
mod table;

use std::cell::{Ref, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::mpsc;
use tokio::task::{spawn_local, yield_now};

use crate::{SampleBatch, Worker};

pub use rate::Rate;
pub use table::{RecentValue, TopicTable};

/// Maximum number of batches that wait for the main thread.
const MAX_QUEUED_BATCHES: usize = 16;

/// Rates and recent values of the topics of this node.
pub struct TopicHistory {
    table: RefCell<TopicTable>,
    sender: SampleSender,
}

/// Passes the samples of worker threads to the [`TopicHistory`].
#[derive(Clone)]
pub struct SampleSender {
    batches: mpsc::Sender<SampleBatch>,
    is_enabled: Arc<AtomicBool>,
}

impl TopicHistory {
    /// Creates an empty history, and starts the task that adds the samples of the workers.
    pub fn start(budget_bytes: u64) -> Rc<Self> {
        let (batches, mut receiver) = mpsc::channel(MAX_QUEUED_BATCHES);
        let history = Rc::new(TopicHistory {
            table: RefCell::default(),
            sender: SampleSender {
                batches,
                is_enabled: Arc::default(),
            },
        });
        history.set_budget(budget_bytes);
        let target = history.clone();
        spawn_local(async move {
            while let Some(batch) = receiver.recv().await {
                target.add(&batch);
                yield_now().await;
            }
        });
        history
    }

    /// Sets the maximum memory use. 0 disables sampling.
    pub fn set_budget(&self, bytes: u64) {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        self.table.borrow_mut().set_budget(bytes);
        self.sender.is_enabled.store(bytes > 0, Ordering::Relaxed);
    }

    /// Returns whether messages are sampled.
    pub fn is_enabled(&self) -> bool {
        self.sender.is_enabled.load(Ordering::Relaxed)
    }

    /// Returns the handle for worker threads.
    pub fn sender(&self) -> &SampleSender {
        &self.sender
    }

    /// Adds samples to the table.
    pub fn add(&self, batch: &SampleBatch) {
        if !self.is_enabled() {
            return;
        }
        let mut table = self.table.borrow_mut();
        let was_full = table.has_evicted();
        batch.samples().for_each(|sample| table.add(sample));
        if table.has_evicted() && !was_full {
            tracing::info!(
                topics = table.topic_count(),
                "topic history is full (admin.topic_history_bytes), forgetting the least recently used topics"
            );
        }
    }

    /// Forgets the topics of a tenant with their values.
    pub fn forget_tenant(&self, name: &str) {
        let is_own = |topic: &str| dunlin_topic::tenant::of(topic) == Some(name);
        self.table.borrow_mut().remove_all(is_own);
    }

    /// Returns the table. The result must not be held across an await.
    pub fn table(&self) -> Ref<'_, TopicTable> {
        self.table.borrow()
    }
}

impl SampleSender {
    /// Sends the samples that a worker has collected, and tells the worker whether to collect more. If the channel is
    /// full, the samples stay with the worker until the next call.
    pub fn collect_from(&self, worker: &Worker) {
        worker.set_sampling(self.is_enabled.load(Ordering::Relaxed));
        if let Ok(permit) = self.batches.try_reserve() {
            let batch = worker.take_samples();
            if !batch.is_empty() {
                permit.send(batch);
            }
        }
    }
}
