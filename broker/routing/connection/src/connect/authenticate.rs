//! Authentication of a connecting client, and search for the cluster node that has the client's session.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dunlin_auth::{
    AccessPolicy, AuthOutcome, Certificate, ConnectRequest, Denial, Grant, LoginStatus, Principal,
    PrincipalDetails, Recheck,
};
use dunlin_codec::ReasonCode;
use dunlin_metrics::{Counter, DenialReason, Timing};
use dunlin_router::{EventDetails, Labels, NODE_CLIENT_ID_PREFIX};
use dunlin_session::{Failure, Negotiated};
use dunlin_topic::tenant;
use tokio::time::{Instant, sleep, timeout_at};

use crate::ConnectionLimits;
use crate::admission::bans::FailedLogin;
use crate::client::permissions::needs_principal_details;
use crate::connect::connecting::{ConnectingClient, Refusal};
use crate::connect::deadline::Deadline;
use crate::connect::relay::{Continuation, ReachedSession, Relay};
use crate::connect::tenants;
use crate::connect::verification::verify;
use crate::listener::{BRIDGE_CLIENT_ID_PREFIX, CERTIFICATE_REVOKED, is_reserved_client_id};

/// Location of the session of a client that was authenticated.
pub(crate) enum ConnectOutcome {
    Local(Box<Authenticated>),
    /// Another cluster node has the session. This node relays the client's bytes to it.
    Remote(Relay, Box<AcceptedLogin>),
    /// The client is relayed to this node, but the relaying node must look for its session again.
    SendBack,
    /// The client is relayed to this node, and replaces a session here. The relaying node creates the new one.
    EndAndSendBack(Box<Authenticated>),
}

/// Result of a successful authentication.
pub(crate) struct AcceptedLogin {
    pub negotiated: Negotiated,
    pub grant: Grant,
    pub certificate: Option<Certificate>,
}

/// Authenticated client before it is attached to a session.
pub(crate) struct Authenticated {
    pub negotiated: Negotiated,
    pub principal: Principal,
    pub grant: Grant,
    pub recheck: Option<Recheck>,
    /// Verified certificate of a client that can re-authenticate, or whose user a plugin checks again.
    pub certificate: Option<Certificate>,
    /// Claim for the client ID in the cluster: newer connections with the same ID wait until the claim is dropped. It
    /// is held until the client has its session.
    pub claim: Option<Box<dyn Send>>,
    /// Set if another node has accepted the client, and the session has moved from there to this node.
    pub continuation: Option<Box<Continuation>>,
}

impl ConnectingClient {
    /// Reads CONNECT, authenticates the client and finds its session.
    pub async fn authenticate(
        &mut self,
        limits: &ConnectionLimits,
        deadline: &Deadline,
    ) -> Result<ConnectOutcome, Refusal> {
        let (mut negotiated, mut request) = self.read_connect(limits).await?;
        let connect_at = Instant::now();
        request.peer.listener = self.listener.name.clone();
        assign_client_id(limits, &mut negotiated, &mut request)?;
        self.check_address(&negotiated)?;
        // The handshake checks neither intermediate authorities nor lists that were loaded after it began.
        self.check_certificate(&negotiated)?;
        // Refuse the tenant prefix before authentication, so that plugins don't mistake the client for a client of a tenant.
        if negotiated.client_id.starts_with(tenant::PREFIX) {
            return Err(Refusal::new(&negotiated, reserved_client_id_failure()));
        }
        let access = self.listener.access.load_full();
        tenants::append_listener_tenant_to_user_name(&access, &mut request);
        self.check_bans_before_login(&access, &negotiated, request.username.as_deref())?;
        if !limits.is_bridge {
            self.check_memory_pressure(&negotiated, request.username.as_deref())?;
        }

        let relayed_tenant = self
            .pre_authenticated
            .as_ref()
            .map(|relayed| relayed.tenant.clone());
        let mut grant = self
            .log_in(
                limits,
                &access,
                &negotiated,
                &mut request,
                connect_at,
                deadline,
            )
            .await?;
        self.labels = labels_of(limits, &grant, &request, self.event_properties.as_ref());
        if limits.client_id_from_username {
            use_username_as_client_id(&mut negotiated, grant.username.as_deref())?;
        }
        tenants::assign(&self.worker, &access, &grant, &mut negotiated)?;
        if let Some(tenant) = relayed_tenant {
            check_relayed_tenant(&negotiated, tenant.as_deref())?;
        }
        self.check_grant(limits, &negotiated, &grant)?;
        mount_granted_rules(&access, &negotiated, &request, &mut grant)?;

        self.find_slot(&negotiated).await?;
        let certificate = request.peer.certificate.take();
        let is_needed_later = request.authentication.is_some() || Recheck::is_requested(&grant);
        let certificate = certificate.filter(|_| is_needed_later);
        let reached = self.locate_session_or_relay_connect(
            &negotiated,
            &grant,
            certificate.as_ref(),
            connect_at,
            deadline.get(),
        );
        let reached = reached.await?;
        // The user may have been deleted or got a new password during the search for the session, which takes long if
        // this node is cut off from its cluster.
        if self.has_lost_access(&access, &grant) {
            let failure = denial_failure(&Denial::NotAuthorized);
            return Err(Refusal::new(&negotiated, failure));
        }
        self.check_certificate(&negotiated)?;
        // The search also waits until this node has the bans that it has missed.
        self.check_bans(&negotiated, &grant)?;
        let login = AcceptedLogin {
            negotiated,
            grant,
            certificate,
        };
        Ok(match reached {
            ReachedSession::Local(claim) => {
                ConnectOutcome::Local(Box::new(self.identify(login, claim)))
            }
            ReachedSession::Remote(relay) => ConnectOutcome::Remote(relay, Box::new(login)),
            ReachedSession::SendBack => ConnectOutcome::SendBack,
            ReachedSession::EndAndSendBack(claim) => {
                ConnectOutcome::EndAndSendBack(Box::new(self.identify(login, claim)))
            }
        })
    }

    /// Creates the identity of a client whose session is on this node.
    pub fn identify(&self, login: AcceptedLogin, claim: Option<Box<dyn Send>>) -> Authenticated {
        let AcceptedLogin {
            negotiated,
            mut grant,
            certificate,
        } = login;
        let username: Option<Arc<str>> = grant.username.as_deref().map(Arc::from);
        let mut principal = Principal::new(&*negotiated.client_id, username);
        let recheck = Recheck::take(&mut grant);
        let details = PrincipalDetails {
            attributes: std::mem::take(&mut grant.attributes),
            rules: grant.rules.take(),
            address: self.peer.address,
            listener: self.listener.name.clone(),
        };
        if needs_principal_details(&self.listener.access.load(), &details) {
            principal = principal.with_client_details(details);
        }
        Authenticated {
            negotiated,
            principal,
            grant,
            recheck,
            certificate,
            claim,
            continuation: None,
        }
    }

    /// Verifies the client's credentials, with as many AUTH packets as its method needs. A relayed client keeps the grant
    /// of the node that relays it.
    async fn log_in(
        &mut self,
        limits: &ConnectionLimits,
        access: &AccessPolicy,
        negotiated: &Negotiated,
        request: &mut ConnectRequest,
        connect_at: Instant,
        deadline: &Deadline,
    ) -> Result<Grant, Refusal> {
        if let Some(relayed) = self.pre_authenticated.take() {
            let mut grant = relayed.grant;
            grant.login =
                access.localize_login_from_other_node(grant.login, grant.username.as_deref());
            if let (
                dunlin_auth::Login::PasswordFile(_) | dunlin_auth::Login::Managed(_),
                Some(user),
            ) = (grant.login, &grant.username)
            {
                grant.password_version =
                    access.localize_password_version(user, grant.password_version);
            }
            request.peer.certificate = relayed.certificate;
            return Ok(grant);
        }
        let limit = limits.authentication_timeout;
        let mut verdict = {
            // Without `pin!`, the future of each connecting client would reserve space for two copies of the large
            // `verify` future.
            let verification = pin!(verify(self, access, request, negotiated, connect_at, limit));
            deadline
                .run_with_deadline_suspended(connect_at, verification)
                .await?
        };
        loop {
            match verdict {
                AuthOutcome::Granted(grant) => {
                    self.record_grant(access, &grant);
                    return Ok(grant);
                }
                AuthOutcome::Denied {
                    denial,
                    details,
                    plugin,
                } => {
                    let delay = self.record_denial(
                        access,
                        negotiated,
                        request,
                        &denial,
                        plugin.as_deref(),
                    )?;
                    if let Some(delay) = delay {
                        sleep(delay).await;
                    }
                    return Err(Refusal {
                        details,
                        ..Refusal::new(negotiated, denial_failure(&denial))
                    });
                }
                AuthOutcome::Continue(exchange) => {
                    let challenge = self.challenge(negotiated, &exchange.data);
                    let data = timeout_at(deadline.get(), challenge).await;
                    let data = data.map_err(|_| self.auth_timeout(negotiated))??;
                    let response = exchange.resume(request, data);
                    verdict = self.worker.measure(Timing::Authentication, response).await;
                }
            }
        }
    }

    /// Tells the automatic bans about a login that has proved the password of the user name in CONNECT.
    fn record_grant(&self, access: &AccessPolicy, grant: &Grant) {
        use dunlin_auth::Login::{ExternalPassword, Managed, PasswordFile};

        // If a plugin chooses the tenant, users of several tenants may send the same name.
        if matches!(grant.login, PasswordFile(_) | Managed(_) | ExternalPassword)
            && let (Some(from), Some(user)) = (self.peer.address, &grant.username)
            && !access.plugin_may_choose_tenant(user)
        {
            let bans = self.admission.bans();
            bans.login_succeeded(from.ip(), &self.listener.name, user);
        }
    }

    /// Counts a denied login, also for automatic bans. Returns the time for which the refusal should be delayed.
    ///
    /// # Errors
    /// The client is banned, and must not learn the reason of the denial.
    fn record_denial(
        &self,
        access: &AccessPolicy,
        negotiated: &Negotiated,
        request: &ConnectRequest,
        denial: &Denial,
        plugin: Option<&str>,
    ) -> Result<Option<Duration>, Refusal> {
        let user = request.username.as_deref();
        // After a ban, wrong passwords must get the same answer as the right one.
        self.check_bans_before_login(access, negotiated, user)?;
        let reason = denial_reason(denial, plugin.is_some());
        self.worker.counters.record_denial(reason, plugin);
        let mut delay = None;
        if matches!(denial, Denial::BadCredentials | Denial::Unverified)
            && let Some(from) = self.peer.address
        {
            // An assigned ID would make each guess look like another device.
            let client_id = if negotiated.has_assigned_client_id() {
                ""
            } else {
                &request.client_id
            };
            let login = FailedLogin {
                listener: &self.listener.name,
                client_id,
                user,
                password: request.password.as_deref(),
                is_unverified: *denial == Denial::Unverified,
            };
            let bans = self.admission.bans();
            delay = bans.login_failed(from.ip(), login, self.worker.now());
        }
        // If a plugin may choose the tenant, a user's ban is only checked after a successful login. Check it after a
        // failed login too, or the different refusals would reveal the right password.
        if let Some(user) = user
            && access.plugin_may_choose_tenant(user)
            && !matches!(denial, Denial::Unavailable(_))
        {
            self.check_bans_of(negotiated, "", Some(user))?;
        }
        if !matches!(denial, Denial::Unavailable(_)) {
            self.check_filters_after_denial(access, negotiated, user)?;
        }
        Ok(delay)
    }

    /// Refuses an authenticated client that has a reserved client ID, is banned, or cannot receive its CONNACK.
    fn check_grant(
        &self,
        limits: &ConnectionLimits,
        negotiated: &Negotiated,
        grant: &Grant,
    ) -> Result<(), Refusal> {
        if is_reserved_client_id(&negotiated.client_id) && !limits.is_bridge {
            return Err(Refusal::new(negotiated, reserved_client_id_failure()));
        }
        self.check_bans(negotiated, grant)?;
        negotiated
            .check_connack_size(grant.data.as_deref())
            .map_err(|failure| Refusal::new(negotiated, failure))
    }

    /// Refuses a client whose certificate is revoked.
    fn check_certificate(&self, negotiated: &Negotiated) -> Result<(), Refusal> {
        if !self.listener.is_revoked(self.certificate_serial.as_deref()) {
            return Ok(());
        }
        let counters = &self.worker.counters;
        counters.record_denial(DenialReason::NotAuthorized, None);
        let failure = Failure::new(ReasonCode::NotAuthorized, CERTIFICATE_REVOKED);
        Err(Refusal::new(negotiated, failure))
    }

    /// Returns whether a login that the policy `earlier` has accepted is no longer valid.
    fn has_lost_access(&self, earlier: &Arc<AccessPolicy>, grant: &Grant) -> bool {
        let (current, user) = (self.listener.access.load(), grant.username.as_deref());
        !Arc::ptr_eq(&current, earlier)
            && (current.login_status(grant.login, user, self.peer.is_loopback)
                != LoginStatus::Valid
                || current.has_changed_password(user, grant.password_version))
    }

    /// Refuses a client that has not answered a challenge in time.
    fn auth_timeout(&self, negotiated: &Negotiated) -> Refusal {
        self.worker.counters.add(Counter::ConnectTimeouts, 1);
        let cause = "no response to AUTH within limits.connect_timeout";
        Refusal {
            client_id: negotiated.client_id.to_string(),
            ..Refusal::without_connack(ReasonCode::KeepAliveTimeout, cause)
        }
    }

    /// Sends an AUTH packet with a challenge, and returns the data of the client's response.
    async fn challenge(&mut self, negotiated: &Negotiated, data: &[u8]) -> Result<Bytes, Refusal> {
        let mut out = Vec::new();
        negotiated
            .challenge(data, &mut out)
            .map_err(|failure| Refusal::new(negotiated, failure))?;
        self.write(&out).await?;
        self.receive(negotiated.version, negotiated.options(), |packet, _| {
            negotiated
                .auth_data_from_response(&packet)
                .map(Bytes::copy_from_slice)
                .map_err(|failure| Refusal::without_connack(failure.reason, failure.message))
        })
        .await
    }
}

/// Returns the labels of a client that has logged in. A relayed client gets the same ones on both nodes, because the
/// relaying node passes on its CONNECT and its grant.
fn labels_of(
    limits: &ConnectionLimits,
    grant: &Grant,
    request: &ConnectRequest,
    properties: Option<&EventDetails>,
) -> Labels {
    let password = request.password.as_deref();
    let data = request.authentication.as_ref().map(|it| &*it.data);
    let credentials = [password, data].map(Option::unwrap_or_default);
    let names = &limits.event_content;
    Labels::of_login(
        &grant.attributes,
        &names.attributes,
        &credentials,
        properties,
        &names.properties,
    )
}

/// Gives a client a random client ID, if it has sent none or the listener assigns all of them.
fn assign_client_id(
    limits: &ConnectionLimits,
    negotiated: &mut Negotiated,
    request: &mut ConnectRequest,
) -> Result<(), Refusal> {
    if negotiated.client_id.is_empty() || limits.always_assign_client_id {
        let client_id = random_client_id(&limits.client_id_prefix)
            .map_err(|failure| Refusal::new(negotiated, failure))?;
        negotiated.assign_client_id(&client_id);
        request.client_id = client_id;
    }
    Ok(())
}

/// Refuses a relayed client if this node has put it into another tenant than the relaying node.
fn check_relayed_tenant(negotiated: &Negotiated, relayed: Option<&str>) -> Result<(), Refusal> {
    if relayed == negotiated.options().mount_point.tenant() {
        return Ok(());
    }
    let cause = "the nodes of the cluster have different [[tenants]]";
    let failure = Failure::new(ReasonCode::ServerUnavailable, cause);
    Err(Refusal::new(negotiated, failure))
}

/// Fits the rules of a grant to the client's mount point, or refuses the client.
fn mount_granted_rules(
    access: &AccessPolicy,
    negotiated: &Negotiated,
    request: &ConnectRequest,
    grant: &mut Grant,
) -> Result<(), Refusal> {
    let mount_point = &negotiated.options().mount_point;
    let mounted = access.mount_granted_rules(grant, mount_point, &request.client_id);
    mounted.map_err(|error| Refusal {
        details: Some(error.to_string()),
        ..Refusal::new(negotiated, denial_failure(&Denial::NotAuthorized))
    })
}

/// Replaces the client ID with the user name, so that users can't occupy each other's client IDs.
fn use_username_as_client_id(
    negotiated: &mut Negotiated,
    username: Option<&str>,
) -> Result<(), Refusal> {
    let Some(username) = username.filter(|name| !name.is_empty()) else {
        let message =
            "the listener has access.use_username_as_clientid, but the client sent no user name";
        let failure = Failure::new(ReasonCode::NotAuthorized, message);
        return Err(Refusal::new(negotiated, failure));
    };
    negotiated.client_id = username.into();
    Ok(())
}

fn reserved_client_id_failure() -> Failure {
    Failure::new(
        ReasonCode::ClientIdentifierNotValid,
        format!(
            "client IDs that begin with {BRIDGE_CLIENT_ID_PREFIX}, {NODE_CLIENT_ID_PREFIX}, $queue., $dead., $stream. or $tenant/ are \
             reserved for bridges, nodes, queues, streams and tenants of this broker"
        ),
    )
}

fn random_client_id(prefix: &str) -> Result<String, Failure> {
    let number = getrandom::u64().map_err(|error| {
        Failure::new(
            ReasonCode::ServerUnavailable,
            format!("cannot generate a client ID: {error}"),
        )
    })?;
    Ok(format!("{prefix}{number:016x}"))
}

/// Returns the reason under which the metrics count a denial.
fn denial_reason(denial: &Denial, is_from_plugin: bool) -> DenialReason {
    match denial {
        Denial::BadCredentials | Denial::BadToken(_) | Denial::EndedPassword => {
            DenialReason::BadCredentials
        }
        Denial::Unverified => DenialReason::Unverified,
        Denial::BadMethod => DenialReason::BadMethod,
        Denial::Unavailable(_) if is_from_plugin => DenialReason::Unavailable,
        Denial::Unavailable(_) => DenialReason::Busy,
        _ => DenialReason::NotAuthorized,
    }
}

fn denial_failure(denial: &Denial) -> Failure {
    let reason = match denial {
        Denial::BadCredentials | Denial::Unverified | Denial::EndedPassword => {
            ReasonCode::BadUserNameOrPassword
        }
        Denial::NotAuthorized
        | Denial::UserExpired
        | Denial::AnonymousDenied
        | Denial::CrossOriginPage
        | Denial::ForwardedByProxy => ReasonCode::NotAuthorized,
        Denial::BadMethod => ReasonCode::BadAuthenticationMethod,
        // `Denial::Unavailable`: the broker currently can't authenticate clients.
        _ => ReasonCode::ServerUnavailable,
    };
    Failure::new(reason, denial.to_string())
}
