//! Full queue for which a publisher waits.

use std::sync::Arc;
use std::task::Waker;

use dunlin_session::SessionId;
use dunlin_time::Monotonic;

use super::Router;
use crate::queues::overflow::QueueFillLevel;
use crate::sessions::session::Session;

/// Full queue in which a QoS 1 or 2 message waits for space. Messages only wait while the queue's subscriber is still
/// receiving, because space will then become free.
#[derive(Clone, Debug)]
pub enum FullQueue {
    /// Queue on this node, which belongs to the contained subscriber session.
    Local(Arc<Session>),
    /// Queue on another node. That node has paused the publisher with this session ID.
    Remote(SessionId),
}

impl FullQueue {
    /// Returns until when a publisher must wait for the queue, or `None` if it may continue. Call it again at that
    /// time, or when `waker` is woken. Call [`Session::cancel_wait`] if the publisher stops waiting for a local queue
    /// earlier.
    pub fn wait_until(
        &self,
        router: &Router,
        level: QueueFillLevel,
        waker: Option<&Waker>,
    ) -> Option<Monotonic> {
        let capacity = &router.queues.capacity;
        match self {
            FullQueue::Local(session) => {
                let limits = capacity.limits_of(session);
                capacity
                    .overflow
                    .deadline_if_queue_is_full(session, 1, &limits, level, waker)
            }
            FullQueue::Remote(publisher) => router
                .queues
                .paused
                .publisher_paused_until(*publisher, level, waker),
        }
    }
}
