//! Writes released output to the socket: through the worker's batch, directly, or later if the socket is full.

use std::rc::Weak;
use std::task::Context;

use dunlin_metrics::WorkerCounters;
use dunlin_net::Stream;

use super::socket::{self, Socket};
use super::unsent::Unsent;
use crate::close_reason::CloseReason;
use crate::listener::ListenerContext;
use crate::worker::turn::{MAX_TURN_BYTES, Turn};
use crate::worker::write_batch::{BatchEntry, BatchWriter, WriteBatch};

/// If the large payloads from one poll of a connection exceed this size, writing them is spread over several polls.
/// That only happens with a very large message, because a poll stops adding messages at [`MAX_TURN_BYTES`], half of
/// this size.
const MAX_PAYLOAD_BYTES_AT_ONCE: usize = 2 * MAX_TURN_BYTES;

/// Output that may be sent, but isn't in the socket yet. It is either in the worker's write batch or in the
/// connection's own buffer, never in both.
#[derive(Default)]
pub(crate) struct Sender {
    batched: Option<BatchEntry>,
    pub(super) unsent: Unsent,
}

impl Sender {
    /// Returns whether the worker's batch has output of the connection.
    pub fn is_batched(&self) -> bool {
        self.batched.is_some()
    }

    /// Sends the packets from one poll of the connection (`turn`) after all earlier output. If `writer`, a handle to
    /// this connection, is given, small output goes into the worker's [`WriteBatch`] and is written later, together
    /// with that of other connections.
    pub fn send(
        &mut self,
        turn: &mut Turn<'_, '_>,
        socket: &mut Socket,
        listener: &ListenerContext,
        writer: Option<Weak<dyn BatchWriter>>,
    ) -> Result<(), CloseReason> {
        let batch = &turn.worker.write_batch;
        if let Some(writer) = writer
            && self.unsent.is_empty()
            && turn.large_payloads.is_empty()
            && batch.try_add(&mut self.batched, writer, turn.out)
        {
            return Ok(());
        }
        self.leave_batch(batch);
        if !self.unsent.is_empty() || turn.large_payloads.bytes() > MAX_PAYLOAD_BYTES_AT_ONCE {
            self.unsent
                .push_with_payloads(turn.out, &mut turn.large_payloads);
            self.send_unsent(turn, socket, listener)?;
        } else if !turn.out.is_empty() {
            self.write(turn, socket)?;
            self.update_deadline(turn, listener, true);
        }
        socket.flush_tls_and_websocket_buffers(turn.context)
    }

    /// Writes the output of a turn, and keeps the bytes that the socket doesn't accept.
    fn write(&mut self, turn: &mut Turn<'_, '_>, socket: &mut Socket) -> Result<(), CloseReason> {
        let counters = &turn.worker.counters;
        if turn.large_payloads.is_empty() {
            let written = socket.write(turn.context, counters, turn.out)?;
            self.unsent.push(&turn.out[written..]);
        } else {
            let payloads = std::mem::take(&mut turn.large_payloads);
            let slices = &mut payloads.slices(turn.out);
            for rest in socket.write_vectored(turn.context, counters, slices)? {
                self.unsent.push(rest);
            }
        }
        Ok(())
    }

    /// Writes unsent bytes until the socket is full, or other connections should have their turn.
    pub fn send_unsent(
        &mut self,
        turn: &mut Turn<'_, '_>,
        socket: &mut Socket,
        listener: &ListenerContext,
    ) -> Result<(), CloseReason> {
        self.unsent.check_failure()?;
        let counters = &turn.worker.counters;
        let written = self.write_unsent(
            |bytes| socket.write(turn.context, counters, bytes),
            MAX_TURN_BYTES,
        )?;
        if written >= MAX_TURN_BYTES {
            turn.schedule_next_poll();
        } else if self.unsent.is_empty() {
            // No messages were taken from the queue while bytes were unsent, so the connection is polled again to
            // continue.
            turn.context.waker().wake_by_ref();
        }
        self.update_deadline(turn, listener, written > 0);
        Ok(())
    }

    /// Writes unsent bytes before the connection closes, as many as the socket accepts without blocking.
    pub fn send_final(
        &mut self,
        stream: &mut Stream,
        context: &mut Context<'_>,
    ) -> Result<(), CloseReason> {
        self.write_unsent(|bytes| socket::write(stream, context, bytes), usize::MAX)
            .map(drop)
    }

    /// Passes up to `limit` unsent bytes to `write`, until `write` accepts only a part of its input. Returns the number of
    /// accepted bytes.
    fn write_unsent(
        &mut self,
        mut write: impl FnMut(&[u8]) -> Result<usize, CloseReason>,
        limit: usize,
    ) -> Result<usize, CloseReason> {
        let mut total = 0;
        while total < limit {
            let Some(bytes) = self.unsent.slices().next() else {
                break;
            };
            let offered = bytes.len().min(limit - total);
            let written = write(&bytes[..offered])?;
            self.unsent.advance(written);
            total += written;
            if written < offered {
                break;
            }
        }
        Ok(total)
    }

    fn update_deadline(
        &mut self,
        turn: &Turn<'_, '_>,
        listener: &ListenerContext,
        has_progress: bool,
    ) {
        if !self.unsent.is_empty() {
            let timeout = listener.limits.load().slow_consumer_timeout;
            self.unsent
                .update_deadline(turn.now.monotonic, timeout, has_progress);
        }
    }

    /// Moves the unsent bytes of a new connection, such as CONNACK, to the worker's batch if they fit.
    pub fn join_batch(&mut self, batch: &WriteBatch, writer: Weak<dyn BatchWriter>) {
        let all = self
            .unsent
            .slices()
            .next()
            .filter(|it| it.len() == self.unsent.len());
        if all.is_some_and(|bytes| batch.try_add(&mut self.batched, writer, bytes)) {
            self.unsent = Unsent::default();
        }
    }

    /// Moves this connection's bytes from the worker's [`WriteBatch`] into its own buffer of unsent bytes, so that they
    /// are written before any later output.
    pub fn leave_batch(&mut self, batch: &WriteBatch) {
        if let Some(entry) = self.batched.take() {
            debug_assert!(self.unsent.is_empty(), "output must keep its order");
            batch.take_back(entry, |bytes| self.unsent.push(bytes));
        }
    }

    /// Writes the connection's bytes from the worker's batch. If that isn't possible, wakes the connection, which then
    /// waits for the socket or reports the error.
    pub fn write_batched(
        &mut self,
        socket: &mut Socket,
        context: &mut Context<'_>,
        counters: &WorkerCounters,
        bytes: &[u8],
    ) {
        self.batched = None;
        let written = socket.write(context, counters, bytes);
        match written.and_then(|written| {
            socket
                .flush_tls_and_websocket_buffers(context)
                .map(|()| written)
        }) {
            Ok(written) if written == bytes.len() => return,
            Ok(written) => self.unsent.push(&bytes[written..]),
            Err(reason) => self.unsent.set_failure(reason),
        }
        context.waker().wake_by_ref();
    }
}
