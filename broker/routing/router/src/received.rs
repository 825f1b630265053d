//! Numbers of the messages that this node has received from others, by which it recognizes repeats. See decision 071.

use std::collections::{HashMap, VecDeque};
use std::num::NonZeroU64;
use std::sync::Arc;

use dunlin_journal::ReceivedRange;
use parking_lot::Mutex;

use crate::store_log::StoreLog;

/// Sequences from which messages have arrived.
#[derive(Default)]
pub(crate) struct Sequences(Mutex<Table>);

#[derive(Default)]
struct Table {
    by_id: HashMap<NonZeroU64, Arc<Sequence>>,
    oldest_first: VecDeque<NonZeroU64>,
}

pub(crate) struct Sequence {
    pub id: NonZeroU64,
    // Locked while a message is published, because the link and the queue of its node are read by different threads.
    pub progress: Mutex<Progress>,
}

pub(crate) struct Progress {
    /// Messages that are published.
    pub published: ReceivedRange,
    /// Messages whose stored deliveries are all in the log. Lacks those with very many recipients.
    pub recorded: ReceivedRange,
}

impl Sequences {
    pub fn get(&self, id: NonZeroU64, store: &StoreLog) -> Arc<Sequence> {
        let mut table = self.0.lock();
        if let Some(sequence) = table.by_id.get(&id) {
            return sequence.clone();
        }
        if table.oldest_first.len() == ReceivedRange::MAX_SEQUENCES
            && let Some(oldest) = table.oldest_first.pop_front()
        {
            table.by_id.remove(&oldest);
        }
        let recorded = store.received_range(id);
        let progress = Mutex::new(Progress {
            published: recorded,
            recorded,
        });
        let sequence = Arc::new(Sequence { id, progress });
        table.by_id.insert(id, sequence.clone());
        table.oldest_first.push_back(id);
        sequence
    }
}
