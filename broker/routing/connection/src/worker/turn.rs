//! Context and effects of a turn, that is, of one poll of a connection.

use std::future::Future;
use std::pin::pin;
use std::task::Context;
use std::time::Duration;

use bytes::Bytes;
use dunlin_journal::Change;
use dunlin_metrics::Counter;
use dunlin_router::ports::Urgency;
use dunlin_time::Now;
use tokio::task::yield_now;

use crate::worker::Worker;
use crate::worker::large_payloads::LargePayloads;
use crate::worker::release_conditions::OutputSendConditions;
use crate::worker::trace_notes::TraceNotes;

/// Number of output bytes after which a connection yields to other connections.
pub(crate) const MAX_TURN_BYTES: usize = 256 * 1024;
/// Units of work that a turn may do without the worker's [budget](super::budget). They are enough for an ordinary
/// SUBSCRIBE, which therefore doesn't wait behind clients with thousands of topic filters.
const WORK_UNITS_PER_POLL_EXEMPT_FROM_BUDGET: usize = 48;

/// Maximum number of changes in one record, which limits how long other threads wait for the store.
const MAX_COLLECTED_CHANGES: usize = 64;

/// Context of one poll of a connection, and the output that the poll creates. The output is sent at the end of the
/// turn, once its conditions are met.
pub(crate) struct Turn<'t, 'c> {
    pub worker: &'t Worker,
    /// Contains the waker that schedules the next turn.
    pub context: &'t mut Context<'c>,
    pub now: Now,
    /// Whether the disk is low on space.
    pub is_storage_low: bool,
    /// Buffer of the large packet that is being handled, if any. The published message shares this buffer, because
    /// copying the payload would be expensive.
    pub large_packet: Option<Bytes>,
    /// Encoded packets for the client.
    pub out: &'t mut Vec<u8>,
    /// Large payloads of the packets in `out`, kept by reference to avoid a copy. They are inserted at their offsets
    /// when `out` is written to the socket.
    pub large_payloads: LargePayloads,
    /// Commits and confirmations that must exist before `out` may be sent.
    pub conditions: OutputSendConditions,
    /// Messages received and sent in this poll of the connection. They are added to the metrics when the poll ends.
    pub messages: MessageCounts,
    /// Reasons for refusals in this turn, collected only while the client is traced.
    pub trace_notes: TraceNotes,
    /// CPU time that plugins have spent on the client in this turn.
    pub plugin_time: Duration,
    /// Changes from [`Turn::buffer_store_change`] that the store doesn't have yet.
    collected: Vec<Change<'static>>,
    /// Units of expensive work done in this turn.
    work: usize,
}

/// Number of messages received and sent in one poll of a connection, and the bytes of their payloads.
#[derive(Clone, Copy, Default)]
pub(crate) struct MessageCounts {
    pub received: u64,
    pub received_bytes: u64,
    pub sent: u64,
    pub sent_bytes: u64,
}

impl<'t, 'c> Turn<'t, 'c> {
    /// Starts a turn, which writes its output to the empty buffer `out`.
    pub fn new(worker: &'t Worker, context: &'t mut Context<'c>, out: &'t mut Vec<u8>) -> Self {
        Turn {
            worker,
            context,
            now: worker.now(),
            is_storage_low: worker.router.is_storage_low(),
            large_packet: None,
            out,
            large_payloads: LargePayloads::default(),
            conditions: OutputSendConditions::default(),
            messages: MessageCounts::default(),
            trace_notes: TraceNotes::default(),
            plugin_time: Duration::ZERO,
            collected: Vec::new(),
            work: 0,
        }
    }

    /// Returns whether the turn has so much output that the connection should yield to others.
    pub fn is_output_full(&self) -> bool {
        self.out.len() + self.large_payloads.bytes() >= MAX_TURN_BYTES
    }

    /// Schedules another poll of a connection that has more to do. It runs after the other ready connections, and after
    /// the runtime has polled the sockets. If the task woke itself directly, it could starve the sockets, because the
    /// runtime rarely polls them while tasks are ready.
    pub fn schedule_next_poll(&mut self) {
        // The first poll of `yield_now` passes the waker to the runtime and returns pending.
        let _ = pin!(yield_now()).poll(self.context);
    }

    /// Returns whether the connection may do `units` of expensive work now. Otherwise it is polled again when it may use
    /// the worker's [budget](super::budget). Report the work with [`Turn::spend`].
    pub fn may_work(&self, units: usize) -> bool {
        let (budget, waker) = (&self.worker.budget, self.context.waker());
        self.work + units <= WORK_UNITS_PER_POLL_EXEMPT_FROM_BUDGET && !budget.is_waiting(waker)
            || budget.admit(waker)
    }

    /// Counts expensive work. One unit takes about a microsecond.
    pub fn spend(&mut self, units: usize) {
        self.work += units;
        if self.work > WORK_UNITS_PER_POLL_EXEMPT_FROM_BUDGET {
            self.worker.budget.spend(units);
        }
    }

    /// Records a change in the store. If it is urgent, the output of this turn waits until it is committed.
    pub fn record(&mut self, change: Change<'_>, urgency: Urgency) {
        self.record_buffered_store_changes();
        let commit = self.worker.router.record(&[change], urgency);
        if urgency != Urgency::Later {
            self.conditions.hold_for_commit(commit);
        }
    }

    /// Buffers a change that no output waits for, so that the changes of several deliveries lock the store only once.
    pub fn buffer_store_change(&mut self, change: Change<'static>) {
        self.collected.push(change);
        if self.collected.len() == MAX_COLLECTED_CHANGES {
            self.record_buffered_store_changes();
        }
    }

    /// Passes the session changes that [`Turn::buffer_store_change`] has buffered, such as acknowledged deliveries, to
    /// the store.
    #[inline]
    pub fn record_buffered_store_changes(&mut self) {
        if !self.collected.is_empty() {
            self.worker.router.record(&self.collected, Urgency::Later);
            self.collected.clear();
        }
    }

    /// Delays the PUBREC for a retransmitted QoS 2 retained message until the other nodes have acknowledged all
    /// messages forwarded so far. The retransmission isn't published again, but the original, possibly from an earlier
    /// connection, may not have reached all nodes yet.
    #[cold]
    pub fn withhold_output_until_all_nodes_acknowledge(&self) {
        // Ask other nodes to acknowledge all messages forwarded so far. `finish` makes the output wait for these
        // acknowledgements, after later messages of this poll have added theirs.
        self.worker
            .dispatch
            .borrow_mut()
            .request_acks_for_all_forwarded_messages();
    }

    /// Adds the message counts to the metrics, and wakes the workers of the subscribers. In a cluster, the output waits
    /// until other nodes have acknowledged the messages that the client published.
    pub fn finish(&mut self) {
        self.record_buffered_store_changes();
        let counters = &self.worker.counters;
        counters.add(Counter::PublishesReceived, self.messages.received);
        counters.add(Counter::PublishBytesReceived, self.messages.received_bytes);
        counters.add(Counter::PublishesSent, self.messages.sent);
        counters.add(Counter::PublishBytesSent, self.messages.sent_bytes);
        let mut dispatch = self.worker.dispatch.borrow_mut();
        self.conditions
            .withhold_output_until_nodes_acknowledge(dispatch.take_pending_acks());
        dispatch.flush();
    }
}
