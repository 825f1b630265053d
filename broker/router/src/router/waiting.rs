//! Full queue for which a publisher waits.

use std::sync::Arc;
use std::task::Waker;

use dunlin_session::SessionId;
use dunlin_time::Monotonic;

use super::Router;
use crate::queues::overflow::WaitLevel;
use crate::sessions::session::Session;

/// Full queue for which messages above QoS 0 wait, because its subscriber makes progress.
#[derive(Clone, Debug)]
pub enum FullQueue {
    /// Queue of this session.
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
        level: WaitLevel,
        waker: Option<&Waker>,
    ) -> Option<Monotonic> {
        let capacity = &router.queues.capacity;
        match self {
            FullQueue::Local(session) => {
                let limits = capacity.limits_of(session);
                capacity
                    .overflow
                    .wait_until(session, 1, &limits, level, waker)
            }
            FullQueue::Remote(publisher) => {
                router.queues.paused.wait_until(*publisher, level, waker)
            }
        }
    }
}
