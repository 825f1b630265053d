//! Handover of the messages that a thread has published to other workers, other nodes and the store.

use std::sync::Arc;
use std::task::{Context, Poll};

use super::Dispatch;
use crate::ports::PendingAcks;
use crate::sessions::session::Session;

impl Dispatch {
    /// Requests acknowledgements from other nodes for all messages published so far, and returns the counter of those
    /// that are still missing.
    pub fn request_all_acks(&mut self) -> Option<Arc<PendingAcks>> {
        self.request_acks_for_all_forwarded_messages();
        self.take_pending_acks()
    }

    /// Requests acknowledgements from other nodes for all messages published so far. The next
    /// [`Dispatch::take_pending_acks`] returns their counter.
    pub fn request_acks_for_all_forwarded_messages(&mut self) {
        if let Some(forwarder) = &mut self.fan_out.forwarder {
            forwarder.request_all_acks();
        }
    }

    /// Returns the counter of acknowledgements that other nodes still owe for messages published since the last call.
    pub fn take_pending_acks(&mut self) -> Option<Arc<PendingAcks>> {
        self.fan_out.forwarder.as_mut()?.take_pending_acks()
    }

    /// Flushes the messages that a session's connection has published on this thread, so that they are delivered before
    /// those of the client's next connection.
    pub(crate) fn connection_ended(&mut self, session: &Session) {
        self.flush_mailboxes();
        if let Some(forwarder) = &mut self.fan_out.forwarder {
            forwarder.connection_ended(&session.client_id, session.id);
        }
    }

    /// Moves messages that this thread has put into mailboxes of other threads into the sessions' queues immediately,
    /// and sends messages to other nodes.
    pub(crate) fn flush_mailboxes(&mut self) {
        self.router
            .queues
            .flush_mailboxes_from_thread(self.fan_out.outbox.thread);
        if let Some(forwarder) = &mut self.fan_out.forwarder {
            forwarder.flush();
        }
    }

    /// Wakes the workers for whose sessions this thread has new deliveries. Call it at the end of each poll of a
    /// connection.
    ///
    /// On a worker thread, sending the published messages to other nodes and starting their commit is left to
    /// [`Dispatch::poll_mailboxes`], which runs after all ready connections, so that their messages share one batch.
    /// Other threads send and commit immediately.
    pub fn flush(&mut self) {
        self.router.ticks().note_activity();
        self.flush_without_activity();
    }

    /// Like [`Dispatch::flush`], but leaves the process [idle](crate::Ticks). For periodic tasks.
    #[inline]
    pub fn flush_without_activity(&mut self) {
        let queues = &self.router.queues;
        self.acceptor.clear_cached_time();
        self.fan_out.scanned = 0;
        self.fan_out.plugin_time.reset();
        self.fan_out.outbox.wake_workers(queues);
        let thread = self.fan_out.outbox.thread;
        if thread == self.router.settings().workers {
            self.flush_forwarder_and_commit();
        } else if self.fan_out.pace.urgent.is_some()
            || self
                .fan_out
                .forwarder
                .as_ref()
                .is_some_and(|forwarder| forwarder.has_unsent())
        {
            queues.wake(thread);
        }
    }

    /// Sends the collected messages to other nodes, and starts their commit if a publisher needs it at once.
    fn flush_forwarder_and_commit(&mut self) {
        if let Some(forwarder) = &mut self.fan_out.forwarder {
            forwarder.flush();
        }
        if let Some(commit) = self.fan_out.pace.urgent.take() {
            self.router.store.expedite(commit);
        }
    }

    /// Moves deliveries from other threads into the queues of this worker's sessions, and sends messages to other
    /// nodes. Returns `Ready` if there was something to do; then poll again.
    pub fn poll_mailboxes(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let queues = &self.router.queues;
        let outbox = &self.fan_out.outbox;
        let woken = queues.poll_worker_wakeup(outbox.thread, context.waker());
        if woken.is_ready() {
            queues.flush_mailboxes_to_worker(outbox.thread);
            self.flush_forwarder_and_commit();
        }
        woken
    }
}
