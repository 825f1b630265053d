//! Restore of stored sessions into the tables of this node.

use std::sync::Arc;

use dunlin_journal::{ClientIdentity, SessionRecord, SubscriptionState};
use dunlin_session::{Delivery, SessionId, SessionState, Will};
use dunlin_time::{Now, WallTime};
use dunlin_topic::SubscriptionBuf;

use crate::sessions::backlog_transfer::BacklogTransfer;
use crate::sessions::client_info::ClientInfo;
use crate::sessions::detached::DetachedSession;
use crate::sessions::directory::{DirectoryEntry, SessionOwner};
use crate::sessions::labels::Labels;
use crate::sessions::memory_limit::filter_bytes;
use crate::sessions::session::Session;
use crate::sessions::table::SessionTable;
use crate::subscriptions::delivery_group::resolve_unknown_groups;
use crate::subscriptions::subscribe::Subscriptions;
use crate::subscriptions::subscriber::{EnumLayoutNiche, SessionTarget};

/// Stored session, offline after the restart.
#[derive(Debug)]
pub struct RestoredSession {
    pub id: SessionId,
    /// Client ID, unique among the restored sessions.
    pub client_id: Arc<str>,
    /// Encoded [`ClientIdentity`] of the client's last connection. `None` if an older release has stored the session.
    pub identity: Option<Arc<str>>,
    /// Time at which the session's last connection ended.
    pub disconnected_at: WallTime,
    /// Seconds from `disconnected_at` to the end of the session; `u32::MAX` means no expiry.
    pub expiry: u32,
    /// Will to publish after its delay.
    pub will: Option<Will>,
    /// Subscriptions of the session. Each message for them is checked against the access rules, which may have changed
    /// since the client subscribed.
    pub subscriptions: Vec<(SubscriptionBuf, SubscriptionState)>,
    /// Queued messages, oldest first.
    pub queue: Vec<Delivery>,
    /// Inflight messages and packet IDs.
    pub state: SessionState,
}

impl RestoredSession {
    /// Creates the session for a stored record. If its client was connected, it counts as disconnected at `now`.
    pub fn from_record(
        id: SessionId,
        record: &SessionRecord,
        queue: Vec<Delivery>,
        state: SessionState,
        now: WallTime,
    ) -> Self {
        let subscriptions = record.subscriptions.iter();
        RestoredSession {
            id,
            client_id: record.client_id.clone(),
            identity: record.identity.clone(),
            disconnected_at: record.disconnected_at().unwrap_or(now),
            expiry: record.expiry,
            will: record.will.as_deref().cloned(),
            // No filter is skipped here, because all filters were validated when the client subscribed.
            subscriptions: subscriptions
                .filter_map(|(filter, how)| {
                    Some((SubscriptionBuf::new(filter.clone()).ok()?, *how))
                })
                .collect(),
            queue,
            state,
        }
    }

    /// Adds the session with its subscriptions to the tables of this node. `worker` is the worker thread that receives
    /// messages for the session until its client connects. `transfer` is set if the session is moving to this node.
    /// `is_counted` is set if it already counts towards the number and the memory use of sessions.
    pub(crate) fn insert_into(
        self,
        sessions: &SessionTable,
        subscriptions: &Subscriptions,
        worker: u16,
        transfer: Option<BacklogTransfer>,
        now: Now,
        is_counted: bool,
    ) -> Arc<Session> {
        let session = Arc::new(Session::new(self.id, self.client_id, worker, true));
        if transfer.is_some() {
            // The session is marked as moving before its subscriptions are added, because the mark decides whether a
            // new message stays in memory or goes into the backlog on disk. The tenant isn't charged yet, because its
            // quota already includes the session on the old node.
            session.set_moving(transfer);
        } else {
            session.charge_to(&sessions.tenants);
        }
        if let Some(identity) = self.identity.as_deref().and_then(ClientIdentity::decode) {
            let listener = sessions.restored_listeners.lock().share(&identity.listener);
            session.set_client_info(restored_client_info(&identity, listener));
            session
                .subscriptions
                .lock()
                .set_permissions_and_identity(None, self.identity);
        }
        session.set_disconnected_at(self.disconnected_at);
        subscriptions.register_if_partition(&session);
        let mut filters = self.subscriptions;
        let mut queue = self.queue;
        let mut state = self.state;
        filters.sort_by(|one, other| one.0.cmp(&other.0));
        for (subscription, state) in &filters {
            let target = SessionTarget {
                session: session.clone(),
                identifier: state.identifier,
                flags: state.flags.with_access_checks(),
                niche: EnumLayoutNiche::Value,
            };
            subscriptions.add_target(subscription, target);
        }
        // `into_iter` would reuse the larger buffer of `filters`, which the session would then keep.
        let filters = filters.iter().map(|(filter, _)| filter.clone());
        let filters: Vec<_> = filters.collect();
        if !is_counted {
            sessions.memory.add(filters.iter().map(filter_bytes).sum());
        }
        session.subscriptions.lock().filters = filters.into();
        let deliveries = queue.iter_mut().chain(state.outbound.deliveries_mut());
        resolve_unknown_groups(deliveries, || subscriptions.groups_of(&session));
        sessions.memory.set_will(&session, self.will.as_ref());
        // The messages are queued even if they exceed the limits, which may have been lowered: the broker has
        // acknowledged them.
        session.put_back(queue.into_iter());
        let left = self.disconnected_at;
        let expiry = self.expiry;
        let detached = DetachedSession::new(state, expiry, self.will, left, now);
        let mut detached = Box::new(detached);
        let mut shard = sessions.directory.lock(&session.client_id);
        sessions
            .directory
            .schedule_will_or_expiry_timer(&session, &mut detached);
        let entry = DirectoryEntry {
            session: session.clone(),
            owner: SessionOwner::Detached(detached),
            connection_number: 0,
        };
        if is_counted {
            shard.insert_counted(entry);
        } else {
            shard.insert(entry);
        }
        drop(shard);
        session
    }
}

/// Returns what a stored identity tells about a client. `listener` is the name of the identity's listener.
pub(crate) fn restored_client_info(identity: &ClientIdentity, listener: Arc<str>) -> ClientInfo {
    ClientInfo {
        user: identity.user.as_deref().map(Into::into),
        listener: Some(listener),
        login: identity.login,
        password_version: identity.password_version,
        is_local: !identity.is_remote,
        labels: Labels::decode(&identity.labels),
        ..ClientInfo::default()
    }
}
