//! Expiry that the broker gives to messages, and the search for expired ones in queues that nobody reads.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dunlin_session::MessageParts;
use dunlin_time::{Monotonic, WallTime};
use parking_lot::Mutex;

/// Minimum pause between two searches for expired messages.
const MIN_PAUSE: Duration = Duration::from_secs(1);
/// Factor for the pause between two searches for expired messages: the pause is this duration times the number of
/// sessions, so that the searches use little CPU time.
const PAUSE_PER_SESSION: Duration = Duration::from_micros(20);

/// Message Expiry Intervals that the broker sets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessageExpiry {
    /// Message Expiry Interval for non-retained messages whose publisher has set none.
    pub default: Option<Duration>,
    /// Upper limit of the Message Expiry Interval of all messages.
    pub maximum: Option<Duration>,
}

/// Progress of the search for expired messages, which goes through the sessions shard by shard.
pub(crate) struct ExpirySearch {
    /// Whether a stored queue may have a message in memory that expires.
    is_needed: AtomicBool,
    /// Next shard of the session directory to search for expired messages, and the earliest start of the next search.
    progress: Mutex<(usize, Monotonic)>,
}

impl MessageExpiry {
    #[inline]
    pub fn is_set(&self) -> bool {
        self.default.is_some() || self.maximum.is_some()
    }

    /// Returns the expiry of a message that is accepted now.
    pub(crate) fn expiry_time_for(
        &self,
        message: &MessageParts<'_>,
        now: WallTime,
    ) -> Option<WallTime> {
        // A message that clears a retained message gets no default or maximum expiry, because it must reach all nodes.
        if message.retain && message.payload.is_empty() {
            return message.expires;
        }
        let default = self.default.filter(|_| !message.retain);
        let wanted = message.expires.or(default.map(|interval| now + interval));
        let latest = self.maximum.map(|interval| now + interval);
        wanted.into_iter().chain(latest).min()
    }
}

impl ExpirySearch {
    pub fn new() -> Self {
        ExpirySearch {
            // The first search is always needed, because restored sessions may have messages that expire.
            is_needed: AtomicBool::new(true),
            progress: Mutex::default(),
        }
    }

    /// Requests a search for expired messages, because a queue has got a message with an expiry.
    #[inline]
    pub fn request_expiry_search(&self) {
        if !self.is_needed.load(Ordering::Relaxed) {
            self.is_needed.store(true, Ordering::Relaxed);
        }
    }

    /// Returns the time from which [`ExpirySearch::next_shard`] has work, or `None` if no search is needed.
    pub fn next_wake(&self) -> Option<Monotonic> {
        let (next, not_before) = *self.progress.lock();
        (next > 0 || self.is_needed.load(Ordering::Relaxed)).then_some(not_before)
    }

    /// Returns the shard to search now, if any.
    pub fn next_shard(&self, now: Monotonic) -> Option<usize> {
        let (next, not_before) = &mut *self.progress.lock();
        if *next == 0 {
            if now < *not_before {
                return None;
            }
            let is_needed = self.is_needed.swap(false, Ordering::Relaxed);
            if !is_needed {
                return None;
            }
        }
        *next += 1;
        Some(*next - 1)
    }

    /// Ends the search after the last shard.
    pub fn finish_search_and_schedule_next(&self, now: Monotonic, sessions: usize) {
        let pause = PAUSE_PER_SESSION * u32::try_from(sessions).unwrap_or(u32::MAX);
        *self.progress.lock() = (0, now + pause.max(MIN_PAUSE));
    }
}
