//! Full queue for which a publisher waits.

use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use dunlin_session::SessionId;
use dunlin_time::Monotonic;

use super::Router;
use crate::ports::PendingAcks;
use crate::queues::overflow::QueueFillLevel;
use crate::sessions::session::Session;

/// Longest wait for a node that takes nothing from its queue. A link waits as long for a confirmation.
const MAX_CREDIT_TIMEOUT: Duration = Duration::from_secs(2);

/// Full queue in which a QoS 1 or 2 message waits for space. Messages only wait while the queue's subscriber is still
/// receiving, because space will then become free.
#[derive(Clone, Debug)]
pub enum FullQueue {
    /// Queue on this node, which belongs to the contained subscriber session.
    Local(Arc<Session>),
    /// Queue on another node. That node has paused the publisher with this session ID.
    Remote(SessionId),
    /// Queue for another node, which is far from its limits but must stay short. The publisher waits for its turn.
    ForNode(Arc<Session>, Arc<PendingAcks>),
}

impl Router {
    /// Returns how long a publisher waits for credit from a node that takes nothing from its queue.
    pub(crate) fn credit_timeout(&self, level: QueueFillLevel) -> Duration {
        let timeout = self.settings().back_pressure_timeout;
        match level {
            QueueFillLevel::Full => timeout.min(MAX_CREDIT_TIMEOUT),
            // The node may be waiting for this client's acknowledgements, which are stuck behind the message. The wait
            // must end long before the client counts as stalled.
            QueueFillLevel::Overflowing => (timeout / 8).min(MAX_CREDIT_TIMEOUT),
        }
    }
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
            FullQueue::ForNode(queue, turn) => {
                let must_wait = match waker {
                    Some(waker) => turn.wake_on_complete(waker),
                    None => !turn.is_complete(),
                };
                if !must_wait {
                    return None;
                }
                queue.credit_deadline(router.credit_timeout(level), capacity.clock)
            }
        }
    }
}
