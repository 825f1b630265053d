//! Return of a relayed client to the node that it has connected to.
//!
//! Only the node with a session can check that a client may replace it. That node then ends the session and sends the
//! client back, because a relay would last as long as the connection. See decision 065.

use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::ReasonCode;
use dunlin_router::ports::PendingAcks;
use dunlin_router::{AttachError, Claimant, DetachRequest, Session};
use dunlin_session::{Failure, Negotiated};
use tokio::time::timeout;

use crate::ConnectionLimits;
use crate::connect::authenticate::Authenticated;
use crate::connect::claimant::ClientClaimant;
use crate::connect::connecting::{ConnectingClient, Refusal};
use crate::output::socket::close;

/// Timeout for other nodes to confirm the will and the last messages of an ended session.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(1);

impl ConnectingClient {
    /// Closes the relay without a CONNACK, so that the relaying node looks for the session again. The client doesn't
    /// notice that, so it is not a refusal.
    pub async fn send_back(self) {
        close(self.stream, self.peer.protocol, std::iter::empty::<&[u8]>()).await;
    }

    /// Returns whether this node has a session with the client's ID that the client doesn't resume.
    pub fn replaces_session(&self, negotiated: &Negotiated) -> bool {
        let session = self.worker.router.session(&negotiated.client_id);
        session.is_some_and(|session| is_replaced(&session, negotiated.clean_start))
    }

    /// Ends the session that a relayed client replaces, and sends the client back. Refuses the client if the session
    /// belongs to another one.
    pub async fn end_session_and_send_back(
        self,
        authenticated: Authenticated,
        limits: &ConnectionLimits,
    ) {
        let Authenticated {
            mut negotiated,
            principal,
            grant,
            claim,
            ..
        } = authenticated;
        let claimant = ReplacingClaimant {
            client: ClientClaimant::new(&self, limits, &grant, principal.tenant()),
            clean_start: negotiated.clean_start,
        };
        // An ordinary takeover by an empty session checks the owner, and can't end a newer connection.
        negotiated.clean_start = true;
        negotiated.session_expiry = 0;
        negotiated.will = None;
        let taken = self.take_session(limits, &negotiated, &principal, &grant, &claimant);
        let attached = match taken.await {
            Ok(attached) => attached,
            Err(failure) => {
                drop(claim);
                return self.refuse(Refusal::new(&negotiated, failure)).await;
            }
        };
        if let Some(acks) = self.end_empty_session(&attached.session) {
            // A node that doesn't confirm in time must not block the client's new connection.
            let _ = timeout(CONFIRMATION_TIMEOUT, acks.wait()).await;
        }
        // This releases the client ID, unless an unfinished will or queued messages keep it on this node.
        drop(claim);
        // The end of a stored session must be on disk before CONNACK, or the session could reappear after a crash.
        let committed = self.worker.router.wait_for_commit(attached.commit);
        if timeout(limits.connect_timeout, committed).await.is_err() {
            let message = "the disk did not record the end of the previous session in time";
            let failure = Failure::new(ReasonCode::ServerUnavailable, message);
            return self.refuse(Refusal::new(&negotiated, failure)).await;
        }
        self.send_back().await;
    }

    /// Ends a session that was just attached without expiry. Returns the acknowledgements that other nodes still owe.
    fn end_empty_session(&self, session: &Arc<Session>) -> Option<Arc<PendingAcks>> {
        let router = &self.worker.router;
        let request = DetachRequest::default();
        let mut dispatch = self.worker.dispatch.borrow_mut();
        router.detach(session, request, router.now(), &mut dispatch);
        let acks = dispatch.request_all_acks();
        dispatch.flush();
        acks
    }
}

/// Client that takes a session only to end it.
struct ReplacingClaimant<'a> {
    client: ClientClaimant<'a>,
    /// Clean Start in the client's CONNECT.
    clean_start: bool,
}

impl Claimant for ReplacingClaimant<'_> {
    fn check(&self, session: &Session) -> Result<(), AttachError> {
        self.client.check(session)?;
        if is_replaced(session, self.clean_start) {
            Ok(())
        } else {
            // Another connection has created a persistent session since the search.
            Err(AttachError::Superseded)
        }
    }

    fn assign(&self, session: &Session) {
        self.client.assign(session);
    }
}

/// Returns whether a client with this value of Clean Start gets a new session instead of `session`.
fn is_replaced(session: &Session, clean_start: bool) -> bool {
    clean_start || !(session.is_stored() || session.is_persistent())
}
