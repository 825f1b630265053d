//! Expiry of a client's authentication, and its renewal while the client is connected (MQTT 5, section 4.12.1).

mod user_check;

use std::future::Future;
use std::pin::Pin;
use std::task::Poll;

use bytes::Bytes;
use dunlin_auth::{
    AuthExchange, AuthOutcome, Certificate, ConnectRequest, EnhancedAuthentication, Grant,
    PeerIdentity, PrincipalDetails, Recheck,
};
use dunlin_codec::ReasonCode;
use dunlin_router::ports::Urgency;
use dunlin_session::Failure;
use dunlin_time::Monotonic;

use crate::admission::Admission;
use crate::admission::bans::BanSubject;
use crate::client::Client;
use crate::client::permissions::needs_principal_details;
use crate::worker::turn::Turn;
use user_check::UserCheck;

/// Expiry and renewal of a client's authentication. Boxed, because few clients use either.
#[derive(Default)]
pub(crate) struct Reauthentication(Option<Box<State>>);

#[derive(Default)]
struct State {
    /// Time at which the client's authentication expires.
    expires_at: Option<Monotonic>,
    /// Verified certificate of a client that can re-authenticate, or whose user a plugin checks again.
    certificate: Option<Certificate>,
    /// Running check of the credentials that the client has sent for re-authentication.
    check: Option<Pin<Box<dyn Future<Output = AuthOutcome>>>>,
    /// Authentication Data that `check` verifies.
    credentials: Bytes,
    /// State of a re-authentication that waits for the client's next AUTH packet.
    exchange: Option<AuthExchange>,
    user_check: Option<UserCheck>,
}

impl Reauthentication {
    /// Creates the state of a client whose authentication expires at this time.
    pub fn new(expires_at: Option<Monotonic>, certificate: Option<Certificate>) -> Self {
        let is_needed = expires_at.is_some() || certificate.is_some();
        Reauthentication(is_needed.then(|| {
            Box::new(State {
                expires_at,
                certificate,
                ..State::default()
            })
        }))
    }

    /// Adds the periodic check of the user, if the client's plugin has asked for it.
    pub fn with_recheck(mut self, recheck: Option<Recheck>, now: Monotonic) -> Self {
        if let Some(recheck) = recheck {
            self.0.get_or_insert_default().user_check = Some(UserCheck::new(recheck, now));
        }
        self
    }

    /// Returns the earlier of two times: when the client's authentication expires, and when the broker next checks that
    /// the client's user is still valid.
    pub fn deadline(&self) -> Option<Monotonic> {
        let state = self.0.as_ref()?;
        let check_at = state.user_check.as_ref().and_then(UserCheck::deadline);
        state.expires_at.into_iter().chain(check_at).min()
    }

    /// Continues the periodic check of the user. Returns whether the plugin has reported that the user was removed.
    #[inline]
    pub fn is_user_removed(&mut self, client: &Client, turn: &mut Turn<'_, '_>) -> bool {
        let Some(State {
            user_check: Some(check),
            certificate,
            ..
        }) = self.0.as_deref_mut()
        else {
            return false;
        };
        let request = || request_of(client, certificate.clone());
        check.poll(&client.permissions.access, request, turn)
    }

    /// Fails if the client's authentication has expired.
    pub fn check_expiry(&self, now: Monotonic) -> Result<(), Failure> {
        match self.0.as_ref().and_then(|state| state.expires_at) {
            Some(at) if at <= now => Err(Failure::new(
                ReasonCode::NotAuthorized,
                "the client's authentication expired",
            )),
            _ => Ok(()),
        }
    }

    /// Starts to check the authentication data in an AUTH packet from the client.
    pub fn start(&mut self, client: &Client, data: &[u8]) {
        let access = client.permissions.access.clone();
        let data = Bytes::copy_from_slice(data);
        let state = self.0.get_or_insert_default();
        let request = ConnectRequest {
            authentication: client.mqtt.authentication_method().map(|method| {
                EnhancedAuthentication {
                    method: method.to_owned(),
                    data: data.clone(),
                }
            }),
            ..request_of(client, state.certificate.clone())
        };
        let exchange = state.exchange.take();
        state.credentials = data.clone();
        state.check = Some(Box::pin(async move {
            match exchange {
                Some(exchange) => exchange.resume(&request, data).await,
                None => access.authenticate(&request).await,
            }
        }));
    }

    /// Polls the running check of the client's new credentials, if there is one, and handles the result.
    #[inline]
    pub fn poll(
        &mut self,
        client: &mut Client,
        admission: &Admission,
        turn: &mut Turn<'_, '_>,
    ) -> Result<(), Failure> {
        match &mut self.0 {
            Some(state) => state.poll(client, admission, turn),
            None => Ok(()),
        }
    }
}

impl State {
    fn poll(
        &mut self,
        client: &mut Client,
        admission: &Admission,
        turn: &mut Turn<'_, '_>,
    ) -> Result<(), Failure> {
        let Some(check) = &mut self.check else {
            return Ok(());
        };
        let Poll::Ready(outcome) = check.as_mut().poll(turn.context) else {
            return Ok(());
        };
        self.check = None;
        let credentials = std::mem::take(&mut self.credentials);
        match outcome {
            AuthOutcome::Continue(exchange) => {
                client.mqtt.challenge(&exchange.data, turn.out)?;
                self.exchange = Some(exchange);
                Ok(())
            }
            AuthOutcome::Granted(grant)
                if grant.username.as_deref() != client.permissions.principal.username() =>
            {
                Err(Failure::new(
                    ReasonCode::NotAuthorized,
                    "re-authentication failed: the user name has changed",
                ))
            }
            AuthOutcome::Granted(grant)
                if client.permissions.access.tenancy().of_grant(&grant)
                    != Ok(client.permissions.principal.tenant()) =>
            {
                Err(Failure::new(
                    ReasonCode::NotAuthorized,
                    "re-authentication failed: the tenant has changed",
                ))
            }
            AuthOutcome::Granted(mut grant) => {
                let mount_point = &client.mqtt.options().mount_point;
                let access = &client.permissions.access;
                let client_id = client.permissions.principal.client_id();
                if let Err(cause) = access.mount_granted_rules(&mut grant, mount_point, client_id) {
                    let message = format!("re-authentication failed: {cause}");
                    return Err(Failure::new(ReasonCode::NotAuthorized, message));
                }
                let now = turn.now.monotonic;
                self.user_check = Recheck::take(&mut grant).map(|it| UserCheck::new(it, now));
                self.expires_at = grant.expires_in.map(|expires| now + expires);
                let data = grant.data.clone().unwrap_or_default();
                apply_grant(client, grant, &credentials, turn);
                check_bans(client, admission, turn)?;
                client.mqtt.accept_reauthentication(&data, turn.out)
            }
            AuthOutcome::Denied {
                denial, details, ..
            } => {
                let details = details.map(|text| format!("; {text}")).unwrap_or_default();
                let message = format!("re-authentication failed: {denial}{details}");
                Err(Failure::new(ReasonCode::NotAuthorized, message))
            }
        }
    }
}

/// Fails and discards the will if a filter bans the client with its new attributes. The session has these already, so a
/// ban that is added meanwhile finds the client.
fn check_bans(client: &Client, admission: &Admission, turn: &Turn<'_, '_>) -> Result<(), Failure> {
    let info = client.session.client_info();
    let subject = BanSubject::of_session(&client.session.client_id, &info);
    let access = &client.permissions.access;
    let Some(cause) = admission
        .bans()
        .reason_by_filter(&subject, access, turn.now.wall)
    else {
        return Ok(());
    };
    // DISCONNECT doesn't allow the reason code 0x8A (Banned).
    let reason = ReasonCode::AdministrativeAction;
    let message = "the client was banned at its re-authentication";
    dunlin_router::revoke(&turn.worker.router, &client.session, reason, message);
    Err(Failure::new(reason, cause))
}

/// Returns a request without credentials for a connected client.
fn request_of(client: &Client, certificate: Option<Certificate>) -> ConnectRequest {
    let principal = &client.permissions.principal;
    ConnectRequest {
        client_id: principal.client_id_and_user_without_tenant().0.to_owned(),
        username: principal.username().map(str::to_owned),
        password: None,
        peer: PeerIdentity {
            address: client.address(),
            is_local: false,
            is_forwarded: false,
            is_cross_origin_page: false,
            listener: client.listener.name.clone(),
            certificate,
        },
        authentication: None,
        user_properties: Vec::new(),
    }
}

/// Applies the permissions granted by a re-authentication.
fn apply_grant(client: &mut Client, grant: Grant, credentials: &[u8], turn: &mut Turn<'_, '_>) {
    // The labels are set first, because they are stored with the details.
    let earlier = client.session.client_info().labels;
    let limits = client.listener.limits.load_full();
    let public_names = &limits.event_content.attributes;
    let labels = earlier.with_attributes(&grant.attributes, public_names, &[credentials]);
    client
        .session
        .update_client_info(|info| info.labels = labels);
    let details = PrincipalDetails {
        attributes: grant.attributes,
        rules: grant.rules,
        address: client.address(),
        listener: client.listener.name.clone(),
    };
    let permissions = &client.permissions;
    let had_details = permissions.principal.details().is_some();
    let needs_details = had_details || needs_principal_details(&permissions.access, &details);
    if needs_details && let Some(change) = client.replace_details(details) {
        turn.record(change, Urgency::Now);
    }
}
