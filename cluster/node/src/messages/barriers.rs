//! Barriers after which a client gets SUBACK, because all nodes that are up forward matching
//! messages to this node.
//!
//! ```text
//!  SUBSCRIBE ─▶ InterestTable ─▶ metadata log ─▶ applied by every node that is up ─▶ SUBACK
//!               (barrier 7)      (index 1,042)
//! ```

use std::collections::VecDeque;
use std::sync::Arc;

use dunlin_router::ports::Barrier;
use tokio::sync::oneshot;

use crate::messages::interests::InterestTable;

pub(crate) struct SubscriptionBarriers {
    interests: Arc<InterestTable>,
    /// Number of the last change of this node's subscriptions (barrier) that is in the metadata
    /// log.
    logged: Barrier,
    /// Callers that wait until the metadata log contains this node's subscription changes up to a
    /// number (barrier).
    waiters: Vec<(Barrier, oneshot::Sender<()>)>,
    /// Subscription changes of this node that other nodes may not have applied yet. Each element has the index of a log
    /// entry, and the sequence number (barrier) of the last change in that entry.
    unapplied: VecDeque<(u64, Barrier)>,
}

impl SubscriptionBarriers {
    pub fn new(interests: Arc<InterestTable>) -> Self {
        SubscriptionBarriers {
            interests,
            logged: Barrier::default(),
            waiters: Vec::new(),
            unapplied: VecDeque::new(),
        }
    }

    /// Records that the log entry at `index` contains all changes of this node's subscriptions up
    /// to this barrier.
    pub fn record_subscription_changes_logged(&mut self, index: u64, barrier: Barrier) {
        debug_assert!(
            barrier >= self.logged,
            "subscriptions are logged in their order: {barrier:?} follows {:?}",
            self.logged
        );
        self.unapplied.push_back((index, barrier));
        self.logged = barrier;
        let waiters = self
            .waiters
            .extract_if(.., |(awaited, _)| *awaited <= barrier);
        for (_, reply) in waiters {
            // The caller may have stopped waiting, so errors are ignored.
            let _ = reply.send(());
        }
    }

    /// Returns whether the metadata log contains all subscription changes up to this barrier.
    #[cfg(test)]
    pub fn is_logged(&self, barrier: Barrier) -> bool {
        self.logged >= barrier
    }

    /// Sends the reply once all current subscriptions of this node are in the metadata log.
    pub fn reply_when_subscriptions_logged(&mut self, reply: oneshot::Sender<()>) {
        let newest = self.interests.last_subscription_change_number();
        if newest > self.logged {
            self.waiters.push((newest, reply));
        } else {
            // The caller may have stopped waiting, so errors are ignored.
            let _ = reply.send(());
        }
    }

    /// Wakes clients whose new subscriptions are now known to all nodes that are up. `applied`
    /// contains the index of the last log entry that each of these nodes has applied, including
    /// this node.
    pub fn release_subacks(&mut self, applied: &[u64]) {
        let by_all = applied.iter().copied().min().unwrap_or_default();
        while let Some((index, barrier)) = self.unapplied.pop_front_if(|(at, _)| *at <= by_all) {
            debug_assert!(
                applied.iter().all(|applied| *applied >= index),
                "SUBACK is a barrier: a node that is up does not know the subscription in entry {index} yet"
            );
            self.interests.acknowledged.advance(barrier.0);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn a_client_waits_until_the_slowest_node_knows_its_subscription() {
        let interests = Arc::new(InterestTable::new());
        let mut barriers = SubscriptionBarriers::new(interests.clone());
        barriers.record_subscription_changes_logged(10, Barrier(1));
        barriers.record_subscription_changes_logged(12, Barrier(2));
        let waits = |barrier| interests.acknowledged.wake_at(barrier, Waker::noop());
        barriers.release_subacks(&[12, 9, 12]);
        assert!(waits(1));
        barriers.release_subacks(&[12, 11, 12]);
        assert!(!waits(1) && waits(2));
        barriers.release_subacks(&[12]);
        assert!(!waits(2));
    }
}
