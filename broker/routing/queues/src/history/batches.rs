//! Batches that a history reader has received from one partition.
//!
//! They count towards the host's memory budget until they are read. A task drops them as soon as the host recalls them, because
//! the reader may be waiting for another partition or for its client.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::annotation::accepted_ms;
use crate::link::{Answer, FrameToConsumer, Item, Link, Receiver, Sender};
use crate::stream::MAX_PREFETCHED_BATCHES;

pub(super) struct ReceivedBatches {
    inbox: Arc<Inbox>,
    answers: Sender<Answer>,
    /// Task that fills the inbox. Dropping the set stops the task.
    _receiving: JoinSet<()>,
}

/// Position of the reader in its batches.
pub(super) struct Front {
    pub offset: u64,
    /// Time of the message at `offset`, or `None` at the end of a batch.
    pub accepted_ms: Option<u64>,
}

#[derive(Default)]
struct Inbox {
    state: Mutex<State>,
    changed: Notify,
}

#[derive(Default)]
struct State {
    /// Unread messages of each batch, and the offset that follows it. At most [`MAX_PREFETCHED_BATCHES`].
    batches: VecDeque<(VecDeque<Item>, u64)>,
    is_recalled: bool,
    is_closed: bool,
}

impl ReceivedBatches {
    pub fn new(link: Link) -> Self {
        let (frames, answers) = link.into_parts();
        let inbox = Arc::<Inbox>::default();
        let mut receiving = JoinSet::new();
        receiving.spawn(receive(frames, inbox.clone()));
        ReceivedBatches {
            inbox,
            answers,
            _receiving: receiving,
        }
    }

    /// Waits for a batch. Recalled messages are requested again, from `offset` on. Returns `None` if the link has ended.
    pub async fn wait_for_front(&self, offset: u64) -> Option<Front> {
        loop {
            {
                let mut state = self.inbox.state.lock();
                if !state.batches.is_empty() || state.is_closed {
                    return self.front(&mut state);
                }
                if std::mem::take(&mut state.is_recalled) {
                    self.answer(Answer::Rewind(offset));
                    for _ in 0..MAX_PREFETCHED_BATCHES {
                        self.answer(Answer::Next);
                    }
                }
            }
            self.inbox.changed.notified().await;
        }
    }

    /// Returns the next message and the position after it, or `None` if the message was recalled.
    pub fn pop(&self) -> Option<(Item, Front)> {
        let mut state = self.inbox.state.lock();
        let (items, _) = state.batches.front_mut()?;
        Some((items.pop_front()?, self.front(&mut state)?))
    }

    /// Returns the position in the first batch, and releases that batch if it has ended.
    fn front(&self, state: &mut State) -> Option<Front> {
        let (items, _) = state.batches.front()?;
        if let Some(item) = items.front() {
            return Some(Front {
                offset: item.number,
                accepted_ms: Some(accepted_ms(&item.message)),
            });
        }
        let (_, offset) = state.batches.pop_front()?;
        self.answer(Answer::Next);
        Some(Front {
            offset,
            accepted_ms: None,
        })
    }

    fn answer(&self, answer: Answer) {
        // The receiving task notices the end of the link.
        let _ = self.answers.send(Box::new(answer));
    }
}

async fn receive(mut frames: Receiver<FrameToConsumer>, inbox: Arc<Inbox>) {
    while let Some(frame) = frames.recv().await {
        let mut state = inbox.state.lock();
        match *frame {
            FrameToConsumer::Messages { items, next } => {
                state.batches.push_back((items.into(), next))
            }
            FrameToConsumer::Recall => {
                state.batches.clear();
                state.is_recalled = true;
            }
            _ => break,
        }
        inbox.changed.notify_one();
    }
    inbox.state.lock().is_closed = true;
    inbox.changed.notify_one();
}
