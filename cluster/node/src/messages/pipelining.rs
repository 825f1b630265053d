//! Recognizes publishers that send many messages at once.
//!
//! Partitions and shared subscriptions split such a burst into a small batch for each node, and each batch costs packets,
//! wake-ups and a commit. So these batches wait for the confirmation of the previous one, and meanwhile collect further
//! bursts. The message of any other publisher ends the wait.

use dunlin_session::SessionId;

/// Number of consecutive messages from which their publisher counts as pipelining.
const MIN_BURST_MESSAGES: usize = 8;

/// Publishers of the messages that a thread has forwarded since its last flush.
#[derive(Default)]
pub(super) struct Pipelining {
    /// Latest publisher, and the number of its consecutive messages.
    current: Option<(SessionId, usize)>,
    has_short_burst: bool,
}

impl Pipelining {
    pub fn add(&mut self, publisher: SessionId) {
        match &mut self.current {
            Some((latest, count)) if *latest == publisher => *count += 1,
            current => {
                if current.is_some_and(|(_, count)| count < MIN_BURST_MESSAGES) {
                    self.has_short_burst = true;
                }
                *current = Some((publisher, 1));
            }
        }
    }

    pub fn has_only_bursts(&self) -> bool {
        !self.has_short_burst
            && self
                .current
                .is_some_and(|(_, count)| count >= MIN_BURST_MESSAGES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn has_only_bursts(counts: &[usize]) -> bool {
        let mut pipelining = Pipelining::default();
        for (&count, publisher) in counts.iter().zip(1..) {
            (0..count).for_each(|_| pipelining.add(SessionId::new(0, publisher)));
        }
        pipelining.has_only_bursts()
    }

    #[test]
    fn a_single_message_among_bursts_is_not_delayed() {
        assert!(has_only_bursts(&[50, 8]));
        for counts in [&[][..], &[1], &[50, 1], &[1, 50], &[50, 7, 50]] {
            assert!(!has_only_bursts(counts), "{counts:?}");
        }
    }
}
