//! The router's interface for publishers that wait for a full queue.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use dunlin_session::SessionId;
use dunlin_time::Monotonic;

use super::Router;
use crate::queues::overflow::WaitLevel;
use crate::sessions::session::Session;

/// Full queue of a subscriber that makes progress, for which messages above QoS 0 wait.
#[derive(Clone, Debug)]
pub enum FullQueue {
    /// Queue of this session.
    Local(Arc<Session>),
    /// Queue on another node, which has paused the publisher with this session.
    Remote(SessionId),
}

impl Router {
    /// Returns until when a publisher must wait for a queue, or `None` if it may continue. Call it again at that time,
    /// or when `waker` is woken. Call [`Session::cancel_wait`] if the publisher stops waiting for a local queue earlier.
    pub fn wait_for_queue(
        &self,
        queue: &FullQueue,
        level: WaitLevel,
        waker: Option<&Waker>,
    ) -> Option<Monotonic> {
        let capacity = &self.queues.capacity;
        match queue {
            FullQueue::Local(session) => {
                let limits = capacity.limits_of(session);
                capacity
                    .overflow
                    .wait_until(session, 1, &limits, level, waker)
            }
            FullQueue::Remote(publisher) => self.queues.paused.wait_until(*publisher, level, waker),
        }
    }

    /// Makes messages of `publishers` wait if they are above QoS 0 and go to other nodes, because a queue on another node
    /// has reached `level`. The pause ends after `duration`, or at once if `level` is `None`.
    pub fn pause_publishers(
        &self,
        publishers: &[SessionId],
        level: Option<WaitLevel>,
        duration: Duration,
    ) {
        let until = self.now().monotonic + duration;
        self.queues.paused.set(publishers, level, until);
    }
}
