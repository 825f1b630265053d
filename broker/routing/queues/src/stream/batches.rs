//! Batches that a reader has got from the host, and not yet sent to its client.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::timeout;

use crate::link::{Answer, FrameToConsumer, Peer};
use crate::memory::{FeedMemory, MIN_BATCH_BYTES, Reservation, TallyGuard};

/// Maximum number of message batches that a stream reader may prefetch, that is, hold without having sent them to its
/// client.
pub const MAX_PREFETCHED_BATCHES: u32 = 2;

/// Time for which a stream reader may hold prefetched messages without sending any batch to its client. After that, it
/// must drop them if other readers need the memory.
const STALLED_READER_TIMEOUT: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct Batches {
    /// Number of further batches that may be sent to the reader (flow control).
    credit: u32,
    /// Memory of the unsent batches, oldest first. At most [`MAX_PREFETCHED_BATCHES`].
    unsent: VecDeque<(TallyGuard, Option<Reservation>)>,
    /// Whether the reader was asked to give up its batches, and hasn't answered yet.
    is_recalled: bool,
    /// Whether delivery is paused because the reader had to drop its prefetched batches. The pause ends when the reader
    /// has requested [`MAX_PREFETCHED_BATCHES`] new batches, each with one [`Answer::Next`].
    is_paused: bool,
}

/// Result of waiting for a reader.
pub(super) enum Event {
    Progress,
    /// The reader has dropped its batches, and continues at this offset.
    Rewound(u64),
    Closed,
}

impl Batches {
    pub fn new() -> Self {
        Batches {
            credit: MAX_PREFETCHED_BATCHES,
            ..Batches::default()
        }
    }

    pub fn has_credit(&self) -> bool {
        self.credit > 0 && !self.is_paused
    }

    /// Returns whether the reader's connection has sent all prefetched batches to its client. The reader then can't ask
    /// for any of their messages again.
    pub fn are_all_sent_to_client(&self) -> bool {
        self.unsent.is_empty() && !self.is_recalled
    }

    pub fn add(&mut self, charge: TallyGuard, reservation: Option<Reservation>) {
        self.credit -= 1;
        self.unsent.push_back((charge, reservation));
    }

    /// Waits for the next answer of the reader. Meanwhile, takes its batches back if others need the memory.
    pub async fn wait(&mut self, peer: &mut Peer, memory: &FeedMemory) -> Event {
        let answer = loop {
            let bytes = self
                .unsent
                .iter()
                .map(|(charge, _)| charge.contribution_to_tally())
                .sum();
            let has_large = self
                .unsent
                .iter()
                .any(|(_, reservation)| reservation.is_some());
            if bytes <= MAX_PREFETCHED_BATCHES as usize * MIN_BATCH_BYTES && !has_large {
                break peer.receive_answer().await;
            }
            if let Ok(answer) = timeout(STALLED_READER_TIMEOUT, peer.receive_answer()).await {
                break answer;
            }
            if memory.must_drop_prefetched_batches(bytes, has_large) {
                self.make_reader_drop_unsent_batches(peer);
            }
        };
        match answer {
            None => return Event::Closed,
            Some(Answer::Next) if !self.is_recalled => {
                self.credit = MAX_PREFETCHED_BATCHES.min(self.credit + 1);
                self.is_paused = self.is_paused && self.credit < MAX_PREFETCHED_BATCHES;
                self.unsent.pop_front();
            }
            Some(Answer::Rewind(offset)) if self.is_recalled => {
                self.is_recalled = false;
                self.is_paused = true;
                return Event::Rewound(offset);
            }
            Some(_) => {}
        }
        Event::Progress
    }

    /// Recalls the unsent batches. Releases their memory at once, so that a reader that doesn't answer can't block others.
    fn make_reader_drop_unsent_batches(&mut self, peer: &Peer) {
        self.unsent.clear();
        self.credit = 0;
        self.is_recalled = true;
        peer.offer(FrameToConsumer::Recall);
    }
}
