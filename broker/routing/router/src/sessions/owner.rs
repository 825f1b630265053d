//! Messages to the connection that owns a session, and the handover of the session to the next one.

use dunlin_codec::{Qos, ReasonCode};
use tokio::sync::oneshot;

use super::client_info::ConnectionDetails;
use super::control::{ANY_CONNECTION, Control};
use super::detached::DetachedSession;
use super::session::Session;

impl Session {
    /// Sends a control message to the session's connection.
    pub fn send_control(&self, control: Control) {
        let mut inbox = self.inbox.lock();
        inbox.cold_state().control.push_back(control);
        if let Some(waker) = inbox.waker.take() {
            drop(inbox);
            waker.wake();
        }
    }

    /// Wakes the session's connection, so that it applies a new configuration even if its client is idle or slow.
    pub fn wake(&self) {
        let waker = self.inbox.lock().waker.take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Closes the connection of the session. Returns `false` if no client is connected.
    pub fn disconnect(&self, reason: ReasonCode, message: &'static str) -> bool {
        let mut inbox = self.inbox.lock();
        if !inbox.is_connected {
            return false;
        }
        inbox.cold_state().control.push_back(Control::Close {
            connection: ANY_CONNECTION,
            reason,
            message: message.into(),
        });
        if let Some(waker) = inbox.waker.take() {
            drop(inbox);
            waker.wake();
        }
        true
    }

    /// Puts back a control message that the connection has taken, so that the session's next owner handles it first.
    pub fn put_back_control(&self, control: Control) {
        self.inbox.lock().cold_state().control.push_front(control);
    }

    /// Removes and returns the session's oldest control message.
    pub fn next_control(&self) -> Option<Control> {
        self.inbox.lock().next_control()
    }

    /// Hands the session's state to the connection that has waited for it longest. Returns the state if no connection
    /// waits.
    pub(crate) fn hand_over(
        &self,
        mut detached: Box<DetachedSession>,
    ) -> Option<Box<DetachedSession>> {
        while let Some(receiver) = self.pop_takeover_request() {
            match receiver.send(detached) {
                Ok(()) => return None,
                // The waiting connection has given up.
                Err(returned) => detached = returned,
            }
        }
        Some(detached)
    }

    /// Removes and returns the oldest request to take over the session. Discards control messages before it, which were
    /// meant for a connection that is closed.
    pub(crate) fn pop_takeover_request(&self) -> Option<oneshot::Sender<Box<DetachedSession>>> {
        let mut inbox = self.inbox.lock();
        while let Some(control) = inbox.next_control() {
            if let Control::TakeOver { new_owner, .. } = control {
                return Some(new_owner);
            }
        }
        None
    }

    /// Returns whether the client has received and acknowledged all queued QoS 1 messages. Returns `false` if no client
    /// is connected.
    pub async fn query_all_qos_1_messages_acknowledged(&self) -> bool {
        let has_queued = || {
            let inbox = self.inbox.lock();
            let mut queue = inbox.queue.iter();
            // The QoS of deliveries that have only reserved their space is unknown.
            inbox.reserved > 0 || queue.any(|delivery| delivery.qos == Qos::AtLeastOnce)
        };
        let has_acknowledged = |details: ConnectionDetails| details.inflight_qos_1 == 0;
        // The queue is checked twice, because a message may be between queue and connection during the first check.
        if has_queued() {
            return false;
        }
        let details = self.details().await;
        details.is_some_and(has_acknowledged) && !has_queued()
    }

    /// Requests details about the client from the session's connection. Returns `None` if no client is connected, or if
    /// the connection closes first.
    pub async fn details(&self) -> Option<ConnectionDetails> {
        if !self.is_connected() {
            return None;
        }
        let (reply, details) = oneshot::channel();
        self.send_control(Control::Describe(reply));
        details.await.ok()
    }
}
