//! Output to the client. Packets that promise durability wait until the store has committed the corresponding changes.
//!
//! ```text
//!  turn ─▶ record(change) ─▶ commit n      out: ... PUBACK
//!                             │                    │ waits for n
//!  store: fdatasync ─▶ n ─────┴──▶ wake ─▶ socket ◀┘
//! ```
//!
//! The output of a turn (one poll of the connection) waits until the changes that it acknowledges are committed, and
//! later output waits behind it. PINGRESP and QoS 0 messages promise nothing and may overtake waiting output, but
//! messages never overtake earlier ones with the same topic. In a cluster, acknowledgements also wait until other nodes
//! have confirmed the client's messages and subscriptions.

pub(crate) mod pending;
pub(crate) mod sender;
pub(crate) mod socket;
mod unsent;

use std::rc::Weak;
use std::task::Waker;

use dunlin_codec::Version;
use dunlin_net::ReadinessSource;
use dunlin_router::PreviousConnection;
use dunlin_router::ports::Durability;
use dunlin_session::{Delivery, SendOutcome, Server};
use dunlin_time::{Monotonic, WallTime};

use crate::client::Client;
use crate::close_reason::CloseReason;
use crate::listener::ListenerContext;
use crate::worker::Worker;
use crate::worker::large_payloads::{
    MIN_LARGE_PAYLOAD_BYTES, MIN_UNCOPIED_TLS_WEBSOCKET_QUIC_PAYLOAD_BYTES,
};
use crate::worker::turn::Turn;
use crate::worker::write_batch::BatchWriter;
use pending::PendingOutput;
use sender::Sender;
use socket::Socket;

/// Capacity to which a larger output buffer is reduced after use.
const MAX_BUFFER_BYTES: usize = 1024 * 1024;

/// Outgoing bytes of a connection. Some wait until the store or other nodes have confirmed what they acknowledge.
#[derive(Default)]
pub(crate) struct Output {
    /// Output that waits until the store or other nodes have confirmed what it acknowledges.
    pending: Option<Box<PendingOutput>>,
    /// Output that may be sent, but isn't in the socket yet.
    pub sender: Sender,
}

impl Output {
    /// Sends the output of a turn, after all earlier output. Keeps packets that must wait for the store or other nodes,
    /// and bytes that the socket doesn't accept. With a `writer`, small output is left to the worker's batch.
    pub fn flush(
        &mut self,
        turn: &mut Turn<'_, '_>,
        socket: &mut Socket,
        version: Version,
        listener: &ListenerContext,
        writer: Option<Weak<dyn BatchWriter>>,
    ) -> Result<(), CloseReason> {
        if self.is_waiting(turn) {
            turn.large_payloads.insert_into(turn.out);
        }
        self.withhold_unconfirmed_and_release_confirmed_packets(turn, version, listener);
        debug_assert!(
            !turn.conditions.is_pending(),
            "output with unmet conditions must not reach the socket"
        );
        let sent = self.sender.send(turn, socket, listener, writer);
        turn.out.clear();
        turn.out.shrink_to(MAX_BUFFER_BYTES);
        sent
    }

    /// Writes unsent bytes even if the runtime hasn't reported the socket as writable. The kernel reports it only after
    /// much of the buffer is free, so a slow client may have been reading all the time.
    pub fn flush_ignoring_readiness(
        &mut self,
        turn: &mut Turn<'_, '_>,
        socket: &mut Socket,
        listener: &ListenerContext,
    ) -> Result<(), CloseReason> {
        socket.set_readiness_source(ReadinessSource::Socket);
        let outcome = self.sender.send_unsent(turn, socket, listener);
        socket.set_readiness_source(ReadinessSource::Runtime);
        outcome
    }

    /// Removes packets from the turn's output that must wait for the store or other nodes, and adds earlier ones that
    /// may be sent now.
    fn withhold_unconfirmed_and_release_confirmed_packets(
        &mut self,
        turn: &mut Turn<'_, '_>,
        version: Version,
        listener: &ListenerContext,
    ) {
        let counters = &turn.worker.counters;
        if !self.is_waiting(turn) {
            return std::mem::take(&mut turn.conditions.acked).record_latency(counters);
        }
        let durability = listener.limits.load().durability;
        let pending = self.hold(turn, version);
        let was_full = pending.is_full();
        let waker = turn.context.waker();
        pending.release(
            &turn.worker.router,
            &turn.worker.commits,
            counters,
            durability,
            waker,
            turn.out,
        );
        if was_full && !pending.is_full() {
            waker.wake_by_ref();
        }
        if pending.is_empty() {
            self.pending = None;
        }
    }

    /// Moves packets that must wait for the store or other nodes from the turn's output to the pending output.
    fn hold(&mut self, turn: &mut Turn<'_, '_>, version: Version) -> &mut PendingOutput {
        let conditions = std::mem::take(&mut turn.conditions);
        let pending = self.pending.get_or_insert_default();
        pending.hold(conditions, version, turn.out);
        pending
    }

    /// Returns whether new output may have to wait for the store, for other nodes or behind earlier output.
    pub fn is_waiting(&self, turn: &Turn<'_, '_>) -> bool {
        self.pending.is_some() || turn.conditions.is_pending()
    }

    /// Encodes a message. It gets no topic alias if it may reach the client before packets that were written earlier.
    /// `is_plain` is set if the client's socket has no TLS or WebSocket layer. For such a socket, the size from which a
    /// payload is written without a copy is lower. `now` is the time with which the message's expiry is compared.
    #[inline(always)]
    pub fn write_message(
        &self,
        mqtt: &mut Server,
        turn: &mut Turn<'_, '_>,
        delivery: Delivery,
        now: WallTime,
        is_plain: bool,
    ) -> SendOutcome {
        if self.is_waiting(turn) {
            return mqtt.deliver_without_alias(now, delivery, turn.out);
        }
        let min_large_bytes = if is_plain {
            MIN_LARGE_PAYLOAD_BYTES
        } else {
            MIN_UNCOPIED_TLS_WEBSOCKET_QUIC_PAYLOAD_BYTES
        };
        if delivery.message.payload().len() < min_large_bytes {
            return mqtt.deliver(now, delivery, turn.out);
        }
        let message = delivery.message.clone();
        let outcome = mqtt.deliver_head(now, delivery, turn.out);
        if outcome == SendOutcome::Sent {
            turn.large_payloads.push(message, turn.out);
        }
        outcome
    }

    /// Queues packets that were produced outside a poll of the connection, such as CONNACK. They are sent when the
    /// connection is next polled.
    pub fn push(&mut self, turn: &mut Turn<'_, '_>, version: Version) {
        if self.is_waiting(turn) {
            self.hold(turn, version);
        } else {
            let acked = std::mem::take(&mut turn.conditions.acked);
            acked.record_latency(&turn.worker.counters);
        }
        self.sender.unsent.push(turn.out);
        turn.out.clear();
    }

    /// Keeps the state of the client's previous connection while CONNACK waits. Call it after CONNACK was pushed.
    pub fn keep_until_connack(&mut self, previous: PreviousConnection) {
        if let Some(pending) = &mut self.pending {
            pending.previous = Some(Box::new(previous));
        }
    }

    /// Called at the end of the connection. Releases the output that the store and other nodes have confirmed, unless
    /// this node has lost its lease. Returns the rest, which must not be sent.
    pub fn release_confirmed_output(&mut self, worker: &Worker) -> Option<Box<PendingOutput>> {
        self.sender.leave_batch(&worker.write_batch);
        let mut pending = self.pending.take()?;
        let mut out = Vec::new();
        let (router, counters) = (&worker.router, &worker.counters);
        if router.may_serve(worker.now().monotonic) {
            pending.release(
                router,
                &worker.commits,
                counters,
                Durability::Full,
                Waker::noop(),
                &mut out,
            );
        }
        self.sender.unsent.push(&out);
        Some(pending)
    }

    /// Adds bytes that wait for no confirmation, such as the last ones before the connection closes.
    pub fn push_without_waiting_for_commit(&mut self, bytes: &[u8]) {
        self.sender.unsent.push(bytes);
    }

    /// Returns whether the socket has accepted all output.
    pub fn is_empty(&self) -> bool {
        self.pending.is_none() && self.sender.unsent.is_empty() && !self.sender.is_batched()
    }

    /// Returns whether so much output is waiting that the connection should stop reading.
    ///
    /// The connection of another node is still read while that node doesn't read its output. If both ends paused reading,
    /// they would wait for each other forever. Receive Maximum limits the acknowledgements that are added meanwhile.
    pub fn pauses_reading(&self, client: &Client) -> bool {
        self.sender.unsent.pauses_reading() && !client.is_node() || self.is_pending_full()
    }

    /// Returns whether new messages may be sent: the socket has accepted all earlier bytes, and not too much output
    /// waits for confirmation.
    pub fn accepts_messages(&self) -> bool {
        self.sender.unsent.is_empty() && !self.is_pending_full()
    }

    fn is_pending_full(&self) -> bool {
        self.pending
            .as_ref()
            .is_some_and(|pending| pending.is_full())
    }

    /// Returns the time at which the connection is closed because the client doesn't read.
    pub fn deadline(&self) -> Option<Monotonic> {
        self.sender.unsent.deadline()
    }

    /// Returns when to check whether a full socket accepts bytes again.
    pub fn next_probe(&self) -> Option<Monotonic> {
        self.sender.unsent.next_probe()
    }

    /// Returns whether it is time to retry writing to a socket that was full, although the runtime hasn't reported it
    /// as writable. If so, schedules the next attempt ([`Output::next_probe`]).
    pub fn take_due_write_retry(&mut self, now: Monotonic) -> bool {
        self.sender.unsent.take_due_write_retry(now)
    }

    /// Returns the number of bytes that the socket hasn't accepted yet.
    pub fn unsent_bytes(&self) -> usize {
        self.sender.unsent.len()
    }

    /// Returns the bytes that the socket hasn't accepted yet, in consecutive parts.
    pub fn unsent(&self) -> impl Iterator<Item = &[u8]> {
        self.sender.unsent.slices()
    }
}
