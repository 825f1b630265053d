//! Published wills of stored sessions that other nodes have not confirmed yet.
//!
//! Such a will stays in the store. If this node fails, the next owner of the store publishes it again.

use std::collections::HashMap;
use std::sync::Arc;
use std::task::{Wake, Waker};
use std::time::Duration;

use dunlin_codec::Qos;
use dunlin_journal::Change;
use dunlin_session::SessionId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::ports::{PendingAcks, Urgency};
use crate::store_log::StoreLog;

/// Maximum wait for the confirmation of a will with QoS 0, which is never queued for an unresponsive node.
const QOS_0_WILL_CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum wait for the confirmation of a will with QoS 1. Long enough for a node to be marked as down by default.
const QOS_1_WILL_CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct UnconfirmedWills {
    store: StoreLog,
    /// Acknowledgements that other nodes still owe for each session's will. A node that is marked as down no longer
    /// owes any.
    // Locked while a will is deleted from the store, so that the will of a newer connection is recorded afterwards.
    sessions: Mutex<HashMap<SessionId, (Qos, Arc<PendingAcks>)>>,
    confirmed: Notify,
}

impl UnconfirmedWills {
    pub fn new(store: StoreLog) -> Self {
        UnconfirmedWills {
            store,
            sessions: Mutex::default(),
            confirmed: Notify::new(),
        }
    }

    /// Deletes the published will of a session from the store once `acks` are complete.
    pub fn delete_will_once_acknowledged(
        self: &Arc<Self>,
        session: SessionId,
        qos: Qos,
        acks: Arc<PendingAcks>,
    ) {
        self.sessions.lock().insert(session, (qos, acks.clone()));
        let wills = self.clone();
        let deletion = Waker::from(Arc::new(WillDeletionWaker { wills, session }));
        if !acks.wake_on_complete(&deletion) {
            deletion.wake();
        }
    }

    /// Waits a few seconds at most until a session's will has reached the other nodes or this node's queues for them.
    /// Returns whether the will may now be deleted from the store.
    pub async fn wait_for(&self, session: SessionId) -> bool {
        let qos = self.sessions.lock().get(&session).map(|(qos, _)| *qos);
        let confirmed = async {
            loop {
                let notified = self.confirmed.notified();
                if !self.contains(session) {
                    return;
                }
                notified.await;
            }
        };
        if qos == Some(Qos::AtMostOnce) {
            let _ = timeout(QOS_0_WILL_CONFIRMATION_TIMEOUT, confirmed).await;
            return true;
        }
        timeout(QOS_1_WILL_CONFIRMATION_TIMEOUT, confirmed)
            .await
            .is_ok()
    }

    /// Cancels the deletion of a session's will. Call it before a new connection records its own will.
    pub fn forget(&self, session: SessionId) {
        self.sessions.lock().remove(&session);
    }

    pub fn contains(&self, session: SessionId) -> bool {
        self.sessions.lock().contains_key(&session)
    }

    pub fn is_empty(&self) -> bool {
        self.sessions.lock().is_empty()
    }
}

struct WillDeletionWaker {
    wills: Arc<UnconfirmedWills>,
    session: SessionId,
}

impl Wake for WillDeletionWaker {
    fn wake(self: Arc<Self>) {
        let session = self.session;
        let mut sessions = self.wills.sessions.lock();
        // The entry may belong to the will of a newer connection.
        if sessions
            .get(&session)
            .is_some_and(|(_, acks)| acks.is_complete())
        {
            let cleared = Change::WillCleared { session };
            self.wills.store.record(&[cleared], Urgency::Now);
            sessions.remove(&session);
            self.wills.confirmed.notify_waiters();
        }
    }
}
