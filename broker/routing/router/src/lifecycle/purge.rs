//! Deletion of all messages in a queue, at the request of an operator.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::{Qos, ReasonCode};
use dunlin_journal::{Change, EntryKey};
use dunlin_metrics::Counter;
use dunlin_session::PURGE_REASON_STRING;
use tokio::time::{Instant, sleep};

use crate::publish::dispatch::Dispatch;
use crate::queues::limits::QueueLimits;
use crate::router::Router;
use crate::sessions::detached::DetachedSession;
use crate::sessions::session::{QueueOwner, Session};

/// Maximum time for the connection of a bridge, webhook or connector to release its session.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Drops all messages that wait for a session, and returns their number once this is durable. Messages that a connected
/// client has already received stay in flight. Returns `None` if the session is moving to another node.
pub async fn purge(session: &Arc<Session>, dispatch: &RefCell<Dispatch>) -> Option<usize> {
    let router = dispatch.borrow().router().clone();
    let mut held = take_session_state(&router, session).await;
    let mut purged = None;
    if let Some((queued, deferred)) = session.take_all() {
        router.queues.capacity.record_removed(session, &queued);
        let inflight = match &mut held {
            Some(detached) => drop_inflight(&router, session, detached),
            None => 0,
        };
        purged = Some(queued.len() + deferred + inflight);
    }
    {
        let dispatch = &mut *dispatch.borrow_mut();
        dispatch
            .counters()
            .add(Counter::DroppedPurged, purged.unwrap_or(0) as u64);
        if let Some(detached) = held {
            router.release(session, detached, router.now(), dispatch);
            dispatch.flush();
        }
    }
    while session.excess(&QueueLimits::UNLIMITED).messages > 0 {
        router.read_ahead(session);
        sleep(POLL_INTERVAL).await;
    }
    router.commit_now(router.last_recorded_log_position()).await;
    purged
}

/// Takes ownership of an offline session and returns its state. A bridge or webhook is disconnected first, because the
/// messages that it keeps retrying are in flight.
async fn take_session_state(
    router: &Router,
    session: &Arc<Session>,
) -> Option<Box<DetachedSession>> {
    let is_closing = if session.owner() == QueueOwner::Bridge {
        session.disconnect(ReasonCode::AdministrativeAction, PURGE_REASON_STRING)
    } else {
        false
    };
    let deadline = Instant::now() + DISCONNECT_TIMEOUT;
    loop {
        let held = router.sessions.take_ownership_if_offline(session);
        if held.is_some() || !is_closing || session.has_ended() || Instant::now() >= deadline {
            return held;
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn drop_inflight(router: &Router, session: &Session, detached: &mut DetachedSession) -> usize {
    let dropped = detached.remove_deliveries(|_| true);
    for (packet_id, delivery) in dropped.iter().filter(|(_, delivery)| delivery.stored) {
        let session = session.id;
        let packet_id = *packet_id;
        let change = match delivery.qos {
            // The client may have the message, so its packet ID must still be released.
            Qos::ExactlyOnce => Change::PubrecReceived { session, packet_id },
            _ => Change::Dequeued {
                session,
                entry: EntryKey::from_delivery(delivery),
            },
        };
        router.store.record_if(true, change);
    }
    dropped.len()
}
