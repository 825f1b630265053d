//! End of a connection: its session is handed over, waits for the client, or ends, and its will is published.

use std::borrow::Cow;
use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use dunlin_journal::Change;
use dunlin_metrics::Counter;
use dunlin_session::{SessionState, Will};
use dunlin_time::Now;
use tokio::time::timeout;

use super::ending::clean_up_step;
use crate::ports::{PendingAcks, Urgency};
use crate::publish::dispatch::Dispatch;
use crate::router::Router;
use crate::sessions::claim::{AttachError, AttachRequest};
use crate::sessions::client_info::Revocation;
use crate::sessions::detached::DetachedSession;
use crate::sessions::directory::SessionOwner;
use crate::sessions::session::Session;

/// Maximum number of offline sessions whose expiry or delayed will is handled in one call of
/// [`Router::run_due_timers`]. After a long downtime, all sessions may be due.
const MAX_DUE_SESSIONS_PER_CALL: usize = 256;
/// Interval at which an expired session checks whether other nodes have acknowledged its published will. The session is
/// only deleted after that.
const WILL_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// State that a closing connection leaves to its session. By default it leaves nothing, and the session ends.
#[derive(Debug, Default)]
pub struct DetachRequest {
    /// Inflight messages and packet IDs.
    pub state: SessionState,
    /// Seconds that the session outlives the connection; `u32::MAX` means no expiry.
    pub session_expiry: u32,
    /// Will to publish, already checked against the access rules.
    pub will: Option<Will>,
}

impl Router {
    /// Ends a connection's ownership of its session. The session goes to a newer connection, waits for its client, or
    /// ends.
    pub fn detach(
        &self,
        session: &Arc<Session>,
        request: DetachRequest,
        now: Now,
        dispatch: &mut Dispatch,
    ) {
        self.sessions.directory.set_connected(session, false);
        self.subscriptions.update_groups(session);
        session.set_disconnected_at(now.wall);
        let DetachRequest {
            state,
            session_expiry,
            will,
        } = request;
        if will.is_none() {
            self.withdraw_will(session);
        }
        // If the cluster may have declared this node failed, a stored will isn't published until it is known which node
        // continues the session.
        let may_publish = !session.is_stored() || self.may_serve(now.monotonic);
        let is_due =
            |will: &Will| will.delay.is_zero() || session.is_stored() && session_expiry == 0;
        let (immediate, delayed) = match will {
            Some(will) if is_due(&will) && may_publish => (Some(will), None),
            other => (None, other),
        };
        if let Some(will) = &immediate {
            dispatch.publish_will(will, session);
        }
        self.sessions.memory.set_will(session, delayed.as_ref());
        if session.is_stored() {
            self.record_detach(session, session_expiry, delayed.as_ref(), now);
            if let Some(cluster) = self.cluster() {
                cluster.client_went_offline(&session.client_id);
            }
        }
        let detached = DetachedSession::new(state, session_expiry, delayed, now.wall, now);
        self.release(session, detached.into(), now, dispatch);
    }

    /// Withdraws the will that was announced to other nodes, so that they don't publish it. Does nothing for a stored
    /// session, whose will is in the store instead.
    fn withdraw_will(&self, session: &Session) {
        if let Some(cluster) = self.cluster().filter(|_| !session.is_stored()) {
            cluster.discard_will(&session.client_id);
        }
    }

    /// Records in the store that a session's connection has ended. Includes the delayed will, because access rules may
    /// have changed it since CONNECT.
    fn record_detach(&self, session: &Session, expiry: u32, will: Option<&Will>, now: Now) {
        let session = session.id;
        let at = now.wall;
        let disconnected = Change::SessionDisconnected {
            session,
            at,
            expiry,
            will: will.is_some() || self.unconfirmed_wills.contains(session),
        };
        let will = will.map(|will| Change::SessionResumed {
            session,
            expiry,
            will: Some(Cow::Borrowed(will)),
        });
        let changes: Vec<_> = will.into_iter().chain([disconnected]).collect();
        self.store.record(&changes, Urgency::Now);
    }

    /// Releases a session after its connection has ended or its timer has expired. If a newer connection of the client
    /// waits for the session, it gets the session. Otherwise, the session is kept until the client returns, or ends if
    /// it has expired.
    pub(crate) fn release(
        &self,
        session: &Arc<Session>,
        detached: Box<DetachedSession>,
        now: Now,
        dispatch: &mut Dispatch,
    ) {
        // Messages that the client has published, and its will, must be delivered before its next connection can
        // publish.
        dispatch.connection_ended(session);
        let mut shard = self.sessions.directory.lock(&session.client_id);
        let Some(mut detached) = session.hand_over(detached) else {
            return;
        };
        let is_expired = detached.is_expired(now.monotonic);
        // Ending the session would delete its unconfirmed will from the store, so an expired session is kept until the
        // confirmation. It can't be resumed meanwhile.
        let keeps_will =
            is_expired && session.is_stored() && self.unconfirmed_wills.contains(session.id);
        if session.revocation() == Some(Revocation::Session) || is_expired && !keeps_will {
            shard.remove();
            drop(shard);
            dispatch.end_with_will(session, *detached);
        } else if let Some(entry) = shard.entry() {
            let directory = &self.sessions.directory;
            if keeps_will {
                directory.schedule_at(
                    session,
                    &mut detached,
                    Some(now.monotonic + WILL_CHECK_INTERVAL),
                );
            } else {
                directory.schedule_will_or_expiry_timer(session, &mut detached);
            }
            entry.owner = SessionOwner::Detached(detached);
        }
    }

    /// Ends a client's session on this node, because the client has moved to another node or an operator deletes the
    /// session. Returns the counter of acknowledgements that other nodes still owe, or `None` if there are none or the
    /// client has no session here. Once all have arrived, these nodes have received the client's will.
    ///
    /// # Errors
    /// If the session's connection doesn't release it in time, or the store is busy, the session stays on this node;
    /// see [`AttachError`].
    pub async fn evict(
        &self,
        client_id: &Arc<str>,
        dispatch: &RefCell<Dispatch>,
    ) -> Result<Option<Arc<PendingAcks>>, AttachError> {
        let mut shard = self.sessions.directory.lock(client_id);
        let Some(number) = shard.entry().map(|entry| entry.connection_number) else {
            return Ok(None);
        };
        drop(shard);
        let request = AttachRequest {
            client_id,
            clean_start: true,
            session_expiry: 0,
            will: None,
            worker: 0,
            connection_number: number,
            claimant: None,
        };
        let attached = self.attach(request, dispatch).await?;
        let request = DetachRequest::default();
        let mut dispatch = dispatch.borrow_mut();
        self.detach(&attached.session, request, self.now(), &mut dispatch);
        let pending_acks = dispatch.request_all_acks();
        dispatch.flush();
        Ok(pending_acks)
    }

    /// Discards the delayed will of an offline session because the access of its user was revoked, or
    /// because the client has connected to another node.
    pub fn discard_will(&self, session: &Arc<Session>) {
        let mut shard = self.sessions.directory.lock(&session.client_id);
        let Some(entry) = shard.entry() else {
            return;
        };
        let SessionOwner::Detached(detached) = &mut entry.owner else {
            // The client is connected. Its connection decides about the will when the connection ends.
            return;
        };
        if !Arc::ptr_eq(&entry.session, session) || detached.will().is_none() {
            return;
        }
        detached.take_will();
        self.sessions
            .directory
            .schedule_will_or_expiry_timer(session, detached);
        // The will is withdrawn while the shard is locked. Otherwise, a new connection could announce its own will
        // first, which this call would then withdraw.
        self.withdraw_will(session);
        drop(shard);
        self.sessions.memory.set_will(session, None);
        if session.is_stored() {
            let session = session.id;
            self.store
                .record(&[Change::WillCleared { session }], Urgency::Now);
        }
    }

    /// Publishes due wills of offline sessions and ends expired sessions. Also cleans up after large sessions that have
    /// ended. Returns whether more may be due: the caller should then let other tasks run and call again. One thread
    /// calls this periodically.
    pub fn run_due_timers(&self, now: Now, dispatch: &mut Dispatch) -> bool {
        self.queues.paused.sweep(now.monotonic);
        self.queues.refused.sweep(now.monotonic);
        self.tenants().sweep(now.monotonic);
        // Called for its side effect: it removes queues that have room again from the list of refusing queues. Outside
        // a cluster, there is no other caller.
        self.queues.capacity.refused_filters();
        let has_leftovers = clean_up_step(self, now);
        if !self.may_serve(now.monotonic) {
            // No wills are published and no sessions expire now, because another node may have taken over the sessions.
            return has_leftovers;
        }
        let is_searching = self.drop_expired_step(now, dispatch);
        for _ in 0..MAX_DUE_SESSIONS_PER_CALL {
            let Some(session) = self.sessions.directory.next_due(now.monotonic) else {
                return is_searching || has_leftovers;
            };
            self.handle_due_will_and_expiry(&session, now, dispatch);
            self.ticks().note_activity();
            if dispatch.should_yield() {
                break;
            }
        }
        true
    }

    /// Waits until [`Router::run_due_timers`] should be called again: after at most `interval` while the process is busy
    /// or a timer is overdue, and otherwise at the next deadline or whole second.
    pub async fn wait_for_timers(&self, interval: Duration) {
        let ticks = self.ticks();
        let poll = ticks.next_poll(interval);
        // The usage reports of other nodes expire.
        let has_reports = self.cluster().is_some() && self.tenants().has_accounts();
        if has_reports || ticks.is_busy() {
            return ticks.next(interval).await;
        }
        let sessions = self.sessions.directory.next_wake();
        let search = self.queues.capacity.expiry_search.next_wake();
        let Some(due) = sessions.into_iter().chain(search).min() else {
            return poll.await;
        };
        let remaining = due - self.now().monotonic;
        if remaining.is_zero() {
            // Timers stay overdue while this node has no lease.
            ticks.next(interval).await;
        } else {
            let _ = timeout(remaining, poll).await;
        }
    }

    /// Drops the expired messages of some offline sessions. Returns whether more sessions remain to be searched.
    fn drop_expired_step(&self, now: Now, dispatch: &Dispatch) -> bool {
        const SESSIONS_PER_STEP: usize = 4096;
        let capacity = &self.queues.capacity;
        let search = &capacity.expiry_search;
        let mut visited = 0;
        while visited < SESSIONS_PER_STEP {
            let Some(shard) = search.next_shard(now.monotonic) else {
                return false;
            };
            let Some(sessions) = self.sessions_in_shard(shard) else {
                search.finish_search_and_schedule_next(now.monotonic, self.total_sessions());
                return false;
            };
            visited += sessions.len();
            for session in sessions
                .iter()
                .filter(|session| session.next_expiry().is_some())
            {
                search.request_expiry_search();
                // Declared queues and streams are skipped: a declared queue drops its expired messages itself, and
                // expired messages of a stream keep their offsets.
                if !session.owner().is_feed() && !session.has_client() && !session.is_moving() {
                    capacity.drop_expired(session, dispatch.counters());
                }
            }
        }
        true
    }

    fn handle_due_will_and_expiry(
        &self,
        session: &Arc<Session>,
        now: Now,
        dispatch: &mut Dispatch,
    ) {
        let mut detached = {
            let mut shard = self.sessions.directory.lock(&session.client_id);
            let Some(entry) = shard.entry() else {
                return;
            };
            if !Arc::ptr_eq(&entry.session, session) {
                return;
            }
            // The session is marked as owned by a connection, so that a client that connects now waits until it is
            // released.
            match std::mem::replace(&mut entry.owner, SessionOwner::Connection) {
                SessionOwner::Connection => return,
                SessionOwner::Detached(detached) => detached,
            }
        };
        if let Some(will) = detached.take_due_will(now.monotonic) {
            dispatch.publish_delayed_will(&will, session);
            self.sessions.memory.set_will(session, None);
        }
        let is_expired = detached.is_expired(now.monotonic);
        self.release(session, detached, now, dispatch);
        if is_expired && session.has_ended() {
            dispatch.counters().add(Counter::SessionsExpired, 1);
        }
    }
}
