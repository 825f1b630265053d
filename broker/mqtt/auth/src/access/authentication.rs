//! Decides whether an access policy lets a client connect.

use std::{any::Any, sync::Arc};

use bytes::Bytes;

use super::{AccessPolicy, AllowAnonymous, CertificateUsername};
use crate::{
    Authenticator, AuthenticatorOutcome, Certificate, ConnectRequest, Denial, Grant, Login,
    ServiceFailure,
};

/// Maximum length of a refused client's user name that may be logged if an authenticator accepts tokens as user names.
/// JSON Web Tokens are longer, so they never appear in the log.
const MAX_LOGGED_USERNAME_BYTES: usize = 64;

/// Result of authenticating a client with an [`AccessPolicy`].
pub enum AuthOutcome {
    /// The client is accepted.
    Granted(Grant),
    /// The client is refused.
    Denied {
        /// Reason that the client may learn.
        denial: Denial,
        /// Details for operators, such as "unknown user" or "refused by plugin jwt".
        details: Option<String>,
        /// Name of the plugin that has refused the client or failed to check it.
        plugin: Option<String>,
    },
    /// The client must send more authentication data.
    Continue(AuthExchange),
}

/// Enhanced authentication in progress (MQTT 5, 4.12).
///
/// Continues with the authenticator that started it, even after a configuration reload. The authenticator limits the
/// number of rounds, and the caller limits the duration.
pub struct AuthExchange {
    /// Authentication data to send to the client in an AUTH packet with reason code 0x18.
    pub data: Bytes,
    state: Box<dyn Any + Send>,
    authenticator: Arc<dyn Authenticator>,
}

impl AccessPolicy {
    /// Decides whether a client may connect, and with which user name.
    pub async fn authenticate(&self, request: &ConnectRequest) -> AuthOutcome {
        if let Some(part) = self.certificate_username {
            let certificate = request.peer.certificate.as_ref();
            return certificate_outcome(part, certificate, self.tenancy.is_enabled());
        }
        let mut first_failure = None;
        for authenticator in &self.authenticators {
            match authenticator.authenticate(request).await {
                AuthenticatorOutcome::Next => {}
                AuthenticatorOutcome::NextAfterFailure(failure) => {
                    first_failure.get_or_insert((failure, authenticator));
                }
                AuthenticatorOutcome::Denied(Denial::BadCredentials)
                    if self.has_user_of(request) =>
                {
                    let cause = match request.password {
                        Some(_) => "wrong password",
                        None => "no password",
                    };
                    let details = Some(cause.into());
                    return AuthOutcome::denied_by(
                        &**authenticator,
                        Denial::BadCredentials,
                        details,
                    );
                }
                outcome => return AuthOutcome::from_authenticator(outcome, authenticator, request),
            }
        }
        match (self.authenticate_anonymous(request), first_failure) {
            (Ok(grant), _) => AuthOutcome::Granted(grant),
            (Err(denial), Some((failure, authenticator))) => {
                AuthOutcome::from_failure(failure, &**authenticator, denial)
            }
            (Err(denial), None) => {
                let is_unknown = denial == Denial::BadCredentials && self.has_passwords();
                let cause = match (is_unknown, self.formatted_auth_plugin_names()) {
                    (true, Some(names)) => Some(format!("unknown user, not accepted by {names}")),
                    (true, None) => Some("unknown user".into()),
                    (false, names) => names.map(|names| format!("not accepted by {names}")),
                };
                AuthOutcome::Denied {
                    denial,
                    details: cause,
                    plugin: None,
                }
            }
        }
    }

    /// Returns the authentication plugin with this name.
    pub fn auth_plugin(&self, name: &str) -> Option<Arc<dyn Authenticator>> {
        let mut authenticators = self.authenticators.iter();
        authenticators
            .find(|it| it.plugin_name() == Some(name))
            .cloned()
    }

    /// Returns which clients may connect without authentication.
    pub fn anonymous(&self) -> AllowAnonymous {
        self.anonymous
    }

    /// Returns whether clients can authenticate, with a certificate, a password or a plugin.
    pub fn supports_login(&self) -> bool {
        let mut authenticators = self.authenticators.iter();
        self.certificate_username.is_some() || authenticators.any(|one| one.has_users())
    }

    /// Returns whether the user name of a refused client may appear in logs. Plugins may accept a token as user name, so
    /// with plugins the name is only logged if it is short and the client has sent other credentials.
    pub fn may_log_username(&self, username: &str, has_credentials: bool) -> bool {
        let mut authenticators = self.authenticators.iter();
        has_credentials && username.len() <= MAX_LOGGED_USERNAME_BYTES
            || authenticators.all(|authenticator| authenticator.may_log_usernames())
    }

    /// Returns whether the request is a password login of a user who is in the password file or managed through the
    /// admin API.
    fn has_user_of(&self, request: &ConnectRequest) -> bool {
        let user = request.username.as_deref();
        request.authentication.is_none() && user.is_some_and(|it| self.has_user(it))
    }

    /// Applies [`AllowAnonymous`] to a client that no authenticator has accepted or refused.
    fn authenticate_anonymous(&self, request: &ConnectRequest) -> Result<Grant, Denial> {
        if request.authentication.is_some() {
            return Err(Denial::BadMethod);
        }
        if request.username.is_some() && !self.authenticators.is_empty() {
            return Err(Denial::BadCredentials);
        }
        if self.admits_unverified(request.username.as_deref(), request.peer.is_local) {
            return Ok(Grant {
                login: Login::Anonymous,
                ..Grant::for_user(request.username.clone())
            });
        }
        let local_only = self.anonymous == AllowAnonymous::LoopbackOnly;
        Err(if local_only && request.peer.is_forwarded {
            Denial::ForwardedByProxy
        } else if local_only && request.peer.is_cross_origin_page {
            Denial::CrossOriginPage
        } else {
            Denial::AnonymousDenied
        })
    }
}

impl AuthExchange {
    /// Passes the client's response to the authenticator that has requested it.
    pub async fn resume(self, request: &ConnectRequest, data: Bytes) -> AuthOutcome {
        let outcome = self.authenticator.resume(request, self.state, data).await;
        AuthOutcome::from_authenticator(outcome, &self.authenticator, request)
    }
}

impl AuthOutcome {
    fn from_authenticator(
        outcome: AuthenticatorOutcome,
        authenticator: &Arc<dyn Authenticator>,
        request: &ConnectRequest,
    ) -> Self {
        let plugin = || {
            authenticator
                .plugin_name()
                .map(|name| format!("refused by plugin {name}"))
        };
        let denied = |denial, details| Self::denied_by(&**authenticator, denial, details);
        match outcome {
            AuthenticatorOutcome::Granted(mut grant) => {
                let is_password =
                    request.authentication.is_none() && grant.username == request.username;
                grant.login = match grant.login {
                    Login::Unknown if is_password => Login::ExternalPassword,
                    Login::Unknown => Login::ExternalToken,
                    login => login,
                };
                Self::Granted(grant)
            }
            AuthenticatorOutcome::Denied(Denial::Unavailable(cause))
                if authenticator.plugin_name().is_some() =>
            {
                // The `Denial` is sent to the client. A plugin's error text may name internal servers, so only
                // operators get it.
                denied(
                    try_again_later(),
                    plugin().map(|it| format!("{it}: {cause}")),
                )
            }
            AuthenticatorOutcome::Denied(Denial::BadToken(cause)) => {
                let details =
                    plugin().map_or_else(|| cause.into(), |refusal| format!("{refusal}: {cause}"));
                denied(Denial::BadCredentials, Some(details))
            }
            AuthenticatorOutcome::Denied(Denial::EndedPassword) => {
                let details = "old password, whose overlap has ended";
                denied(Denial::EndedPassword, Some(details.into()))
            }
            AuthenticatorOutcome::Denied(denial) => denied(denial, plugin()),
            AuthenticatorOutcome::Continue { data, state } => Self::Continue(AuthExchange {
                data,
                state,
                authenticator: Arc::clone(authenticator),
            }),
            // An authenticator returned `Next` in the middle of an enhanced authentication, which no other
            // authenticator can continue.
            AuthenticatorOutcome::Next => denied(Denial::BadMethod, plugin()),
            AuthenticatorOutcome::NextAfterFailure(failure) => {
                Self::from_failure(failure, &**authenticator, Denial::BadMethod)
            }
        }
    }

    /// Refuses a client about which no authenticator has decided. `unknown` is the denial for an unknown client.
    fn from_failure(
        failure: ServiceFailure,
        authenticator: &dyn Authenticator,
        unknown: Denial,
    ) -> Self {
        let (denial, cause) = match (failure, unknown) {
            (ServiceFailure::Outage(cause), _) => (try_again_later(), cause),
            (ServiceFailure::OutageOrUnknownUser(cause), Denial::BadCredentials) => {
                (Denial::Unverified, cause)
            }
            (ServiceFailure::OutageOrUnknownUser(cause), unknown) => (unknown, cause),
        };
        let details = match authenticator.plugin_name() {
            Some(name) => format!("plugin {name} could not check the login: {cause}"),
            None => cause,
        };
        Self::denied_by(authenticator, denial, Some(details))
    }

    fn denied_by(
        authenticator: &dyn Authenticator,
        denial: Denial,
        details: Option<String>,
    ) -> Self {
        Self::Denied {
            denial,
            details,
            plugin: authenticator.plugin_name().map(str::to_owned),
        }
    }
}

fn try_again_later() -> Denial {
    Denial::Unavailable("try again later".into())
}

fn certificate_outcome(
    part: CertificateUsername,
    certificate: Option<&Certificate>,
    has_tenants: bool,
) -> AuthOutcome {
    let name = match certificate {
        Some(certificate) => part.find(certificate, has_tenants),
        None => Err("the client has no certificate".into()),
    };
    match name {
        Ok(name) => AuthOutcome::Granted(Grant {
            login: Login::Certificate,
            ..Grant::for_user(Some(name.to_owned()))
        }),
        Err(cause) => AuthOutcome::Denied {
            denial: Denial::BadCredentials,
            details: Some(cause),
            plugin: None,
        },
    }
}
