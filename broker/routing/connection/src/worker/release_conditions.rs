//! Conditions for sending the output of a turn.

use std::sync::Arc;

use dunlin_metrics::{Timing, WorkerCounters};
use dunlin_router::ports::{Barrier, Commit, PendingAcks};

/// Commits and confirmations that must exist before output may be sent. The default requires none.
#[derive(Debug, Default)]
pub(crate) struct OutputSendConditions {
    /// Last change that the store must have committed before the output is sent.
    pub commit: Commit,
    /// Position in this node's sequence of subscription updates. Other nodes must have applied the updates up to here
    /// before the withheld packets, such as SUBACK, are sent to the client.
    pub barrier: Barrier,
    /// Acknowledgements that other nodes must have sent for messages that the client published.
    pub pending_acks: Option<Arc<PendingAcks>>,
    /// Whether messages must wait, too, because the packet ID of a QoS 2 message among them isn't committed yet.
    pub holds_messages: bool,
    /// Number and arrival time of the messages that the output acknowledges, for latency metrics.
    pub acked: AckedMessages,
}

/// Number of messages that PUBACK and PUBREC packets in a client's output acknowledge, and the arrival time of the
/// oldest one. For latency metrics.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct AckedMessages {
    pub count: u32,
    /// Time at which the oldest acknowledged message arrived, in microseconds of the process clock.
    pub since_us: u64,
}

impl OutputSendConditions {
    /// Returns whether the output may have to wait.
    pub fn is_pending(&self) -> bool {
        self.commit != Commit::default()
            || self.barrier != Barrier::default()
            || self.pending_acks.is_some()
    }

    /// Withholds the output, except PINGRESP and QoS 0 messages, until the store has committed `commit`.
    pub fn hold_for_commit(&mut self, commit: Commit) {
        self.commit = self.commit.max(commit);
    }

    /// Withholds the output, including QoS 0 messages, until the store has committed `commit`. Needed if the output
    /// contains a message that no subscriber may see earlier.
    pub fn hold_messages_for_commit(&mut self, commit: Commit) {
        self.hold_for_commit(commit);
        self.holds_messages = true;
    }

    /// Withholds the output until all nodes have applied the announcements up to `barrier`, so that they know the
    /// client's new subscriptions.
    pub fn hold_for_barrier(&mut self, barrier: Barrier) {
        self.barrier = self.barrier.max(barrier);
    }

    /// Withholds the output until other nodes have acknowledged the messages that the client published.
    pub fn withhold_output_until_nodes_acknowledge(
        &mut self,
        pending_acks: Option<Arc<PendingAcks>>,
    ) {
        if pending_acks.is_some() {
            self.pending_acks = pending_acks;
        }
    }
}

impl AckedMessages {
    /// Records that the output acknowledges a message that arrived at `arrived_us`.
    pub fn add(&mut self, arrived_us: u64) {
        self.merge(AckedMessages {
            count: 1,
            since_us: arrived_us,
        });
    }

    /// Adds the message count of `other` to this count of acknowledged messages, and keeps the earlier start time. Used
    /// when two groups of withheld packets are merged.
    pub fn merge(&mut self, other: AckedMessages) {
        self.since_us = match (self.count, other.count) {
            (_, 0) => self.since_us,
            (0, _) => other.since_us,
            _ => self.since_us.min(other.since_us),
        };
        self.count += other.count;
    }

    /// Records the latency of the acknowledgements, which are about to be sent.
    #[inline]
    pub fn record_latency(self, counters: &WorkerCounters) {
        if self.count > 0 {
            counters.record_since(Timing::Acknowledgement, self.since_us, self.count.into());
        }
    }
}
