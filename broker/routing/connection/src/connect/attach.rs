//! Assignment of a session to an authenticated client.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use dunlin_auth::{Grant, Login, LoginStatus, Principal};
use dunlin_codec::ReasonCode;
use dunlin_metrics::{Counter, Incident};
use dunlin_router::{
    AttachError, AttachRequest, Attached, Claimant, ClientInfo, NODE_ISOLATED, Presence,
    Revocation, Router, ServiceState, Session,
};
use dunlin_session::{Failure, Negotiated};

use crate::ConnectionLimits;
use crate::connect::authenticate::Authenticated;
use crate::connect::claimant::ClientClaimant;
use crate::connect::connecting::{ConnectingClient, Refusal};
use crate::connect::{presence, tenants};
use crate::connection::Connection;
use crate::connection::finish::close_without_handling_packets;
use crate::listener::{CERTIFICATE_REVOKED, is_reserved_client_id};
use crate::read_access::record_identity;

/// Maximum length of a user name in the log message about a session takeover, in bytes.
const MAX_USER_NAME_BYTES: usize = 256;

impl ConnectingClient {
    /// Creates or resumes the session of an authenticated client and accepts the connection. Returns `None` if the
    /// client was refused.
    pub async fn attach(
        self,
        mut authenticated: Authenticated,
        limits: &ConnectionLimits,
    ) -> Option<Connection> {
        let _claimed = authenticated.claim.take();
        let Authenticated {
            negotiated,
            principal,
            grant,
            continuation,
            ..
        } = &mut authenticated;
        // A client whose connection continues from another node has already received CONNACK, so it gets no second one.
        let refusal = |negotiated: &Negotiated, failure| Refusal {
            version: continuation.is_none().then_some(negotiated.version),
            ..Refusal::new(negotiated, failure)
        };
        let options = negotiated.options().clone();
        if let Some(will) = &mut negotiated.will {
            will.topic = options.mount_point.add_prefix(&will.topic).into();
        }
        let mut slot = None;
        if let Some(name) = principal.tenant() {
            let is_moving = continuation.is_some();
            let admitted = Box::pin(tenants::admit(
                &self.worker,
                limits,
                name,
                negotiated,
                is_moving,
            ));
            match admitted.await {
                Ok(admitted) => slot = Some(admitted),
                Err(failure) => {
                    Box::pin(self.refuse(refusal(negotiated, failure))).await;
                    return None;
                }
            }
        }
        let claimant = ClientClaimant::new(&self, limits, grant, principal.tenant());
        let taken = self.take_session(limits, negotiated, principal, grant, &claimant);
        let mut attached = match taken.await {
            Ok(attached) => attached,
            Err(failure) => {
                Box::pin(self.refuse(refusal(negotiated, failure))).await;
                return None;
            }
        };
        self.record_client(&mut attached, negotiated, principal, grant);
        let session = &attached.session;
        // A connection that has moved here wasn't placed, so other nodes wouldn't find a new session of it.
        if continuation.is_some() && attached.state.is_none() {
            let router = &self.worker.router;
            let reason = ReasonCode::UnspecifiedError;
            let message = "the session has ended while it moved to another node";
            dunlin_router::revoke_if(router, session, reason, message, |_| {
                Some(Revocation::Session)
            });
        }
        self.close_if_no_longer_admitted(session, negotiated, principal, grant);
        let may_acknowledge = self
            .report_presence(
                limits,
                session,
                negotiated,
                principal,
                continuation.is_some(),
            )
            .await;
        let connection =
            self.into_connection(authenticated, attached, limits, slot, may_acknowledge);
        if !may_acknowledge {
            // The connection must close before its connect event was published. Close it without handling the packets
            // that the client has sent ahead of CONNACK, because their messages would appear before that event.
            Box::pin(close_without_handling_packets(connection)).await;
            return None;
        }
        Some(connection)
    }

    /// Takes the client's session over from an earlier connection, or creates it.
    pub(super) async fn take_session(
        &self,
        limits: &ConnectionLimits,
        negotiated: &Negotiated,
        principal: &Principal,
        grant: &Grant,
        claimant: &dyn Claimant,
    ) -> Result<Attached, Failure> {
        let worker = &self.worker;
        // If this node's lease in the cluster has expired, its claim of the client ID may be outdated. Bridges and other
        // nodes have no claim.
        if !limits.is_bridge && !worker.router.may_serve(worker.router.now().monotonic) {
            return Err(Failure::new(ReasonCode::ServerUnavailable, NODE_ISOLATED));
        }
        let tenant = principal.tenant();
        let request = AttachRequest {
            client_id: principal.shared_client_id(),
            clean_start: negotiated.clean_start,
            session_expiry: negotiated.session_expiry,
            will: negotiated.will.as_ref(),
            worker: worker.number,
            connection_number: self.number,
            claimant: Some(claimant),
        };
        let previous = worker.router.session(&negotiated.client_id);
        // With several mount points, the same client ID and user name on another listener may belong to an unrelated client.
        let is_same_listener = |session: &Session| {
            session.client_info().listener.as_ref() == Some(&self.listener.name)
        };
        if let Some(session) = &previous
            && (tenant.is_some()
                || !limits
                    .mount_points
                    .other_listener_has_different_mount_point()
                || is_same_listener(session))
        {
            end_session_of_deleted_user(&worker.router, session, principal, grant.login);
        }
        let previous = previous.map(|session| session.client_info());
        let attached = worker.router.attach(request, &worker.dispatch).await;
        let attached = attached.map_err(|error| self.count_attach_error(&error))?;
        worker.dispatch.borrow_mut().flush();
        if let Some(previous) = previous {
            self.report_takeover(&previous, principal);
        }
        Ok(attached)
    }

    /// Counts the reason why the client doesn't get its session, and returns the failure for its CONNACK.
    pub(super) fn count_attach_error(&self, error: &AttachError) -> Failure {
        let counters = &self.worker.counters;
        match error {
            AttachError::Busy => counters.add(Counter::ConnectsUnavailable, 1),
            AttachError::TooManySessions | AttachError::SessionBytesExceeded => {
                counters.add(Counter::SessionsOverLimit, 1);
            }
            AttachError::ShortOfMemory => counters.add(Counter::ConnectionsShortOfMemory, 1),
            AttachError::OtherUser => counters.add(Counter::ConnectsToForeignSessions, 1),
            _ => {}
        }
        attach_failure(error)
    }

    /// Stores the identity and the address of the client in its session.
    fn record_client(
        &self,
        attached: &mut Attached,
        negotiated: &Negotiated,
        principal: &Principal,
        grant: &Grant,
    ) {
        let client_info = self.client_info(negotiated, principal, grant);
        // A delayed will counts as that of the session's last user, so a ban of an earlier user would miss it.
        if attached.previous.will.is_some()
            && attached.session.client_info().user != client_info.user
        {
            attached.previous.will = None;
        }
        record_identity(
            &self.worker.router,
            attached,
            &client_info,
            principal,
            &self.listener,
        );
        attached.session.set_client_info(client_info);
    }

    /// Tells a new connection to close if the broker began to shut down, the node lost its lease, or the client was banned
    /// or lost access, while the client was connecting.
    fn close_if_no_longer_admitted(
        &self,
        session: &Arc<Session>,
        negotiated: &Negotiated,
        principal: &Principal,
        grant: &Grant,
    ) {
        let router = &self.worker.router;
        // A shutdown tells only established connections to close, so a new connection must check for a shutdown itself.
        if router.is_shutting_down() {
            let message = "the server is shutting down";
            session.disconnect(ReasonCode::ServerShuttingDown, message);
        }
        // The same applies to the end of the lease. Once the node is marked as down, no node confirms the backup of a
        // presence record, so the connection would wait for that forever, and keep its client ID.
        if router.service_state(router.now().monotonic) == ServiceState::Expired {
            session.disconnect(ReasonCode::UseAnotherServer, NODE_ISOLATED);
        }
        let user = principal.username();
        if self.check_bans(negotiated, grant).is_err() {
            let message = "the client was banned while it connected";
            dunlin_router::revoke(router, session, ReasonCode::AdministrativeAction, message);
        }
        if self.listener.is_revoked(self.certificate_serial.as_deref()) {
            dunlin_router::revoke(
                router,
                session,
                ReasonCode::NotAuthorized,
                CERTIFICATE_REVOKED,
            );
        }
        // A configuration reload may have revoked the user's access during authentication. A relayed client was
        // authenticated by another node, which may have had an older configuration.
        let access = self.listener.access.load();
        if access.login_status(grant.login, user, self.peer.is_loopback) != LoginStatus::Valid
            || access.has_changed_password(user, grant.password_version)
            || !access
                .tenancy()
                .still_admits(principal.client_id(), grant.login, user)
        {
            let message = "the user has lost access";
            dunlin_router::revoke(router, session, ReasonCode::NotAuthorized, message);
        }
    }

    /// Waits for the client's earlier connections, and then publishes its connect event if presence events are enabled.
    /// Returns whether CONNACK may be sent. If `is_moving` is set, the connection continues from another node, which may
    /// already have published the event.
    async fn report_presence(
        &self,
        limits: &ConnectionLimits,
        session: &Arc<Session>,
        negotiated: &Negotiated,
        principal: &Principal,
        is_moving: bool,
    ) -> bool {
        let worker = &self.worker;
        let is_reported =
            is_moving && Presence(&worker.router).track_connection_again_if_online(session);
        let presence = limits.presence.as_ref().filter(|_| !is_reported);
        let Some(source) = presence else {
            pending_acks_of_earlier_connections(&worker.router, session).await;
            return true;
        };
        worker
            .dispatch
            .borrow_mut()
            .report_offline_if_connection_node_failed(&session.client_id, true);
        Box::pin(presence::report_connect(
            self,
            source,
            &limits.event_content,
            negotiated,
            principal,
            session,
        ))
        .await
    }

    /// Logs a session takeover if the previous client with this client ID had another user name.
    fn report_takeover(&self, previous: &ClientInfo, principal: &Principal) {
        // The previous user is unknown if the session was restored from a store without identities.
        let is_known = previous.listener.is_some();
        let client_id = principal.client_id();
        let (previous_user, user) = (previous.user.as_deref(), principal.username());
        if !is_known || previous_user == user || is_reserved_client_id(client_id) {
            return;
        }
        let address = self.peer.address.map(|address| address.ip());
        let incidents = self.worker.counters.incidents();
        incidents.record(client_id, (previous_user, user), || Incident {
            event: "session taken over by another user",
            client_id: Some(client_id.into()),
            user: user.map(Into::into),
            address,
            listener: Some(self.listener.name.to_string()),
            relay_listener: self.relay_listener.clone(),
            topic: None,
            cause: match previous_user {
                Some(name) => {
                    let name = &name[..name.floor_char_boundary(MAX_USER_NAME_BYTES)];
                    format!("the user {name:?} had the same client ID")
                }
                None => "a client without a user name had the same client ID".into(),
            },
            ..Incident::default()
        });
    }

    fn client_info(
        &self,
        negotiated: &Negotiated,
        principal: &Principal,
        grant: &Grant,
    ) -> ClientInfo {
        let address = self.peer.address;
        ClientInfo {
            user: principal.shared_username().cloned(),
            listener: Some(self.listener.name.clone()),
            relay_listener: self.relay_listener.clone(),
            since: self.worker.now().wall,
            version: Some(negotiated.version),
            is_relayed: self.is_relayed,
            is_local: self.peer.is_loopback,
            address: address.map(|address| (address.ip(), address.port())),
            login: grant.login.encode(),
            password_version: grant.password_version.map(|version| version.0),
            certificate_serial: self.certificate_serial.clone().map(|serial| serial as _),
            revocation: None,
            labels: self.labels.clone(),
        }
    }
}

/// Ends a session that was left by a deleted user with the same user name as the client. The check of all sessions that
/// follows a deletion may not have reached this session yet, or may have found no listener for it.
fn end_session_of_deleted_user(
    router: &Router,
    session: &Arc<Session>,
    client: &Principal,
    login: Login,
) {
    let message = "the user was deleted";
    dunlin_router::revoke_if(
        router,
        session,
        ReasonCode::NotAuthorized,
        message,
        |previous| {
            let is_predecessor = previous.user.as_deref() == client.username()
                && login.supersedes(Login::decode(previous.login));
            is_predecessor.then_some(Revocation::Session)
        },
    );
}

/// Waits until the cluster has the wills and messages of the client's earlier connections, so that the packets that follow
/// CONNECT don't overtake them. A control message ends the wait, because the connection may have to close.
async fn pending_acks_of_earlier_connections(router: &Router, session: &Session) {
    let cluster = router.cluster();
    let Some(earlier) =
        cluster.and_then(|it| it.pending_acks_of_earlier_connections(&session.client_id))
    else {
        return;
    };
    poll_fn(|context| {
        let has_control = || {
            session
                .take(0, 0, &mut VecDeque::new(), context.waker())
                .has_control
        };
        if earlier.wake_on_complete(context.waker()) && !has_control() {
            Poll::Pending
        } else {
            Poll::Ready(())
        }
    })
    .await;
}

fn attach_failure(error: &AttachError) -> Failure {
    let reason = match error {
        // Server busy (0x89) replaces reason code 0x8E (Session taken over), which isn't allowed in CONNACK.
        AttachError::Superseded | AttachError::Busy => ReasonCode::ServerBusy,
        AttachError::TooManySessions
        | AttachError::SessionBytesExceeded
        | AttachError::ShortOfMemory => ReasonCode::QuotaExceeded,
        AttachError::OtherMountPoint => ReasonCode::ClientIdentifierNotValid,
        AttachError::OtherUser => ReasonCode::NotAuthorized,
        AttachError::Store(_) | AttachError::UnconfirmedWill => ReasonCode::ServerUnavailable,
    };
    Failure {
        is_public: matches!(error, AttachError::OtherUser),
        ..Failure::new(reason, error.to_string())
    }
}
