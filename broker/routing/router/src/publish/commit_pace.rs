//! Decides which messages can wait a few milliseconds to share a sync of the disk. Decision 077 explains the design.
//!
//! A device that publishes once per second doesn't need its PUBACK at once, but a client that waits for each PUBACK
//! before it publishes again does.

use dunlin_session::SessionId;

use crate::ports::Commit;

/// Pause in microseconds after which a publisher's next message starts a new series. It is several times as long as the
/// wait for a shared commit, so that this wait can't make a busy publisher look idle.
const PUBLISHER_IDLE_THRESHOLD_US: u32 = 16_000;

/// Time in microseconds, from the first message that a publisher sends after a pause, during which its messages may
/// wait to share a disk sync with others. This covers, for example, the values of one sensor reading. A publisher that
/// keeps sending for longer may be waiting for each PUBACK, so its further messages are committed at once.
const SHARED_COMMIT_WINDOW_US: u32 = 1_000;

/// Binary logarithm of the number of publishers that a thread remembers.
const SLOT_COUNT_LOG2: u32 = 11;

/// Recent publishers of stored messages on one thread.
#[derive(Default)]
pub(crate) struct PublisherActivity {
    /// Node whose messages are being published. It is combined with the publisher's ID, because publishers on different
    /// nodes can have equal IDs.
    pub source: u64,
    /// Start and end time of each publisher's latest run of messages without a pause, indexed by a hash of the
    /// publisher's ID. Empty until the first message.
    slots: Vec<MessageSeries>,
    /// Position in the store's log that should be committed at once, because a client that publishes continuously waits
    /// for its PUBACK. Reset to `None` when the store is asked to start that commit.
    pub urgent: Option<Commit>,
}

/// Run of messages that one publisher has sent with pauses shorter than [`PUBLISHER_IDLE_THRESHOLD_US`]. `first_us` and
/// `last_us` are the times of its first and last message, in microseconds that wrap around.
#[derive(Clone, Copy, Default)]
struct MessageSeries {
    publisher: u64,
    first_us: u32,
    last_us: u32,
}

impl PublisherActivity {
    /// Adds a message whose acknowledgement waits for `commit` to its publisher's series. Marks the commit as urgent if
    /// the publisher has been publishing without a pause.
    pub fn add(&mut self, publisher: SessionId, commit: Commit, now_us: u64) {
        self.slots
            .resize(1 << SLOT_COUNT_LOG2, MessageSeries::default());
        let publisher = publisher.get() ^ self.source.reverse_bits();
        let now_us = now_us as u32;
        // Fibonacci hashing gives consecutive IDs different slots.
        let slot = publisher.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - SLOT_COUNT_LOG2);
        let series = &mut self.slots[slot as usize];
        if series.publisher != publisher
            || now_us.wrapping_sub(series.last_us) >= PUBLISHER_IDLE_THRESHOLD_US
        {
            series.publisher = publisher;
            series.first_us = now_us;
        }
        series.last_us = now_us;
        if now_us.wrapping_sub(series.first_us) >= SHARED_COMMIT_WINDOW_US {
            self.urgent = Some(commit);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_urgent(pace: &mut PublisherActivity, publisher: u64, now_us: u64) -> bool {
        pace.add(SessionId::new(0, publisher), Commit(7), now_us);
        pace.urgent.take() == Some(Commit(7))
    }

    #[test]
    fn the_messages_of_one_report_can_wait() {
        let pace = &mut PublisherActivity::default();
        for now_us in [0, 100, 900, 50_000, 50_001, 1_000_000] {
            assert!(!is_urgent(pace, 1, now_us), "{now_us}");
        }
    }

    #[test]
    fn a_client_that_waits_for_each_puback_is_recognized_among_devices() {
        let (pace, start_us) = (
            &mut PublisherActivity::default(),
            u64::from(u32::MAX) - 10_000,
        );
        for round in 0..100 {
            let now_us = start_us + round * 4_000;
            assert_eq!(is_urgent(pace, 1, now_us), round > 0);
            assert!(!is_urgent(pace, 2 + round % 50, now_us));
        }
    }

    #[test]
    fn publishers_of_different_nodes_are_different() {
        let pace = &mut PublisherActivity::default();
        for node in 1..5 {
            pace.source = node;
            assert!(!is_urgent(pace, 1, node * 2_000));
        }
    }
}
