//! Assignment of sessions to new connections: creates, resumes or takes over a session.

use std::cell::RefCell;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use dunlin_journal::Change;
use dunlin_metrics::Counter;
use dunlin_session::SessionState;
use tokio::sync::oneshot;

use crate::ports::{Commit, StoreError};
use crate::publish::dispatch::Dispatch;
use crate::router::Router;
use crate::sessions::claim::{AttachError, AttachRequest, ClaimResult};
use crate::sessions::client_info::Revocation;
use crate::sessions::detached::{DetachedSession, PreviousConnection};
use crate::sessions::session::Session;

/// Maximum time for a client's old connection to hand over the session to the new one.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of [`HANDOVER_TIMEOUT`] periods that a new connection waits for its session while messages with very
/// many recipients are being queued, which can delay the old connection.
const MAX_HANDOVER_ROUNDS: u32 = 10;
/// Interval at which a connection that waits for the confirmation of a will checks whether a newer connection has
/// claimed its session.
const TAKEOVER_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Maximum time that a new connection waits while the store has a backlog of uncommitted changes.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);

/// Result of [`Router::attach`]: the session that the connection now owns.
#[derive(Debug)]
pub struct Attached {
    /// Session with its message queue.
    pub session: Arc<Session>,
    /// Inflight messages and packet IDs from an earlier connection; `None` for a new session.
    pub state: Option<SessionState>,
    /// Position in the store's log that must be committed before CONNACK is sent.
    pub commit: Commit,
    /// Session expiry and will that the new connection has cancelled.
    pub previous: PreviousConnection,
}

impl Router {
    /// Assigns the client's session to a new connection. The session is created, was offline, or is handed over by the
    /// client's older connection.
    ///
    /// The returned future must run to completion: dropping it early can lose the session.
    ///
    /// # Errors
    /// The connection doesn't get the session, for example because a limit is reached or a newer connection has claimed
    /// it. [`AttachError`] lists all reasons.
    pub async fn attach(
        &self,
        request: AttachRequest<'_>,
        dispatch: &RefCell<Dispatch>,
    ) -> Result<Attached, AttachError> {
        self.check_store(&request).await?;
        if self.cluster().is_some() {
            // The client's previous connection may have been to another node. This node has acknowledged that
            // connection's will and last messages, but they may still be in a mailbox between threads, so they are
            // moved into their queues now.
            self.queues
                .flush_mailboxes_from_thread(self.settings().workers);
        }
        let (session, mut detached) = match self.sessions.claim(&request, self.memory_pressure())? {
            ClaimResult::New(session) => {
                let dispatch = dispatch.borrow();
                return Ok(self.start_session(session, &request, &dispatch));
            }
            ClaimResult::Detached(session, mut detached) => {
                // The will delay or the session expiry may have passed although the timer hasn't run yet.
                if let Some(will) = detached.take_due_will(self.now().monotonic) {
                    dispatch.borrow_mut().publish_delayed_will(&will, &session);
                }
                (session, detached)
            }
            ClaimResult::Owned(session, receiver) => {
                (session, wait_for_handover(self, receiver).await?)
            }
        };
        if session.is_stored() && self.unconfirmed_wills.contains(session.id) {
            // The new connection deletes the previous connection's will from the store, so other nodes must confirm
            // that will first.
            dispatch.borrow_mut().flush();
            detached = Box::pin(self.wait_for_will(&session, detached, dispatch)).await?;
        }
        self.resume_or_replace(&request, session, detached, &mut dispatch.borrow_mut())
    }

    /// Waits until the will of the client's previous connection may be deleted from the store, and returns `detached`.
    /// Gives up the session and fails if that takes too long, or if a newer connection claims the session.
    async fn wait_for_will(
        &self,
        session: &Arc<Session>,
        mut detached: Box<DetachedSession>,
        dispatch: &RefCell<Dispatch>,
    ) -> Result<Box<DetachedSession>, AttachError> {
        let mut confirmed = pin!(self.unconfirmed_wills.wait_for(session.id));
        loop {
            // The confirmation can take longer than `HANDOVER_TIMEOUT`, so a newer connection gets the session now, and
            // waits for the will itself.
            detached = session.hand_over(detached).ok_or(AttachError::Superseded)?;
            match tokio::time::timeout(TAKEOVER_CHECK_INTERVAL, &mut confirmed).await {
                Ok(true) => return Ok(detached),
                Ok(false) => break,
                Err(_) => {}
            }
        }
        self.release(session, detached, self.now(), &mut dispatch.borrow_mut());
        Err(AttachError::UnconfirmedWill)
    }

    /// If the new connection would add changes to the store, waits up to `STORE_TIMEOUT` while the store has too many
    /// uncommitted changes. Fails at once if the store is unavailable.
    async fn check_store(&self, request: &AttachRequest<'_>) -> Result<(), AttachError> {
        let unavailable = self.store.unavailable_reason();
        if unavailable.is_none() && !self.store.is_busy() || !self.adds_to_store(request) {
            return Ok(());
        }
        if let Some(reason) = unavailable {
            return Err(AttachError::Store(reason));
        }
        let caught_up = async {
            while self.store.is_busy() {
                self.store.wait_for_commit(self.store.next_commit()).await;
            }
        };
        let message = tokio::select! {
            biased;
            () = caught_up => return Ok(()),
            () = self.wait_for_shutdown() => "the server is shutting down",
            () = tokio::time::sleep(STORE_TIMEOUT) => "the disk is too slow: the store has a backlog of changes",
        };
        Err(AttachError::Store(StoreError {
            message: message.into(),
        }))
    }

    /// Returns whether a new connection must wait for a busy store, because it would add changes. That is so in either
    /// of two cases: the client requests or has a persistent session; or it has a will and the store is overloaded (has
    /// at least twice as many uncommitted changes as a busy store).
    fn adds_to_store(&self, request: &AttachRequest<'_>) -> bool {
        let session = || self.session(request.client_id);
        request.session_expiry > 0
            || session().is_some_and(|session| session.is_stored())
            || request.will.is_some() && self.store.is_overloaded()
    }

    /// Resumes a client's existing session, or replaces it with a new one if it has expired or the client requests a
    /// clean start. Fails if a newer connection has claimed the session in the meantime.
    fn resume_or_replace(
        &self,
        request: &AttachRequest<'_>,
        session: Arc<Session>,
        detached: Box<DetachedSession>,
        dispatch: &mut Dispatch,
    ) -> Result<Attached, AttachError> {
        let mut shard = self.sessions.directory.lock(request.client_id);
        let Some(mut detached) = session.hand_over(detached) else {
            return Err(AttachError::Superseded);
        };
        let now = self.now().monotonic;
        let is_over = session.revocation() == Some(Revocation::Session) || detached.is_expired(now);
        if !request.clean_start && !is_over {
            drop(shard);
            let previous = detached.take_previous_connection(now);
            let attached = self.resume(session, detached.into_state(), request);
            return Ok(Attached {
                previous,
                ..attached
            });
        }
        let new = self.sessions.new_session(request);
        if let Some(entry) = shard.entry() {
            entry.session = new.clone();
        }
        drop(shard);
        dispatch.end_with_will(&session, *detached);
        let mut attached = self.start_session(new, request, dispatch);
        if session.is_stored() {
            attached.commit = self.store.last_recorded_log_position();
        }
        Ok(attached)
    }

    fn start_session(
        &self,
        session: Arc<Session>,
        request: &AttachRequest<'_>,
        dispatch: &Dispatch,
    ) -> Attached {
        dispatch.counters().add(Counter::SessionsCreated, 1);
        let change = Change::SessionCreated {
            session: session.id,
            client_id: session.client_id.clone(),
            expiry: request.session_expiry,
            will: None,
        };
        let commit = self.store.record_if(session.is_stored(), change);
        self.finish_attach(session, None, request, commit)
    }

    /// Resumes a session for a new connection. If this connection belongs to another worker thread, messages that are
    /// still in the old worker's mailboxes are moved to the session's queue.
    fn resume(
        &self,
        session: Arc<Session>,
        state: SessionState,
        request: &AttachRequest<'_>,
    ) -> Attached {
        let worker = session.worker();
        if worker != request.worker {
            session.set_worker(request.worker);
            self.queues.flush_mailboxes_to_worker(worker);
        }
        if session.is_stored() {
            self.unconfirmed_wills.forget(session.id);
        }
        let change = Change::SessionResumed {
            session: session.id,
            expiry: request.session_expiry,
            will: None,
        };
        // `SessionResumed` deletes the stored will until the connection records its will again. The change is skipped
        // if the session has moved here with its connected client: that client already has its CONNACK, so its will
        // must be in the store at all times.
        let is_recorded = session.is_stored() && !session.is_awaiting_client();
        let commit = self.store.record_if(is_recorded, change);
        self.finish_attach(session, Some(state), request, commit)
    }

    fn finish_attach(
        &self,
        session: Arc<Session>,
        state: Option<SessionState>,
        request: &AttachRequest<'_>,
        commit: Commit,
    ) -> Attached {
        session.set_persistent(request.session_expiry > 0);
        self.sessions.directory.set_connected(&session, true);
        self.subscriptions.update_groups(&session);
        self.sessions.memory.set_will(&session, request.will);
        Attached {
            session,
            state,
            commit,
            previous: PreviousConnection::default(),
        }
    }
}

/// Waits for the client's older connection to hand over the session.
async fn wait_for_handover(
    router: &Router,
    mut receiver: oneshot::Receiver<Box<DetachedSession>>,
) -> Result<Box<DetachedSession>, AttachError> {
    for _ in 0..MAX_HANDOVER_ROUNDS {
        // The handover can take longer during a large fan-out, because the old connection first waits until its last
        // message is in all queues.
        let may_take_longer = router.has_large_fan_outs();
        match tokio::time::timeout(HANDOVER_TIMEOUT, &mut receiver).await {
            Ok(Ok(detached)) => return Ok(detached),
            Err(_) if may_take_longer => {}
            _ => break,
        }
    }
    // After the channel is closed, the old connection can't send the session any more. If the old connection has sent
    // the session between the end of `HANDOVER_TIMEOUT` and this line, `try_recv` still gets it.
    receiver.close();
    receiver.try_recv().map_err(|_| AttachError::Busy)
}
