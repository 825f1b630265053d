//! Interface for authenticators.

use std::{any::Any, borrow::Cow, future::Future, pin::Pin, time::Duration};

use bytes::Bytes;

use crate::{ConnectRequest, GrantedRules, Login, PasswordVersion};

/// Future returned by an [`Authenticator`].
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Verifies the identity of a client, or leaves the decision to the next authenticator.
///
/// Futures returned by an authenticator may be dropped at any point, for example if the client disconnects or the
/// connect timeout expires.
pub trait Authenticator: Send + Sync {
    /// Handles a CONNECT, or an AUTH that starts a re-authentication.
    fn authenticate<'a>(
        &'a self,
        request: &'a ConnectRequest,
    ) -> BoxFuture<'a, AuthenticatorOutcome>;

    /// Returns whether a client that was accepted as `username` may still be known to this authenticator. `None` is an
    /// anonymous client. Authenticators that can't decide by user name return `true`.
    fn may_know_user(&self, username: Option<&str>) -> bool {
        let _ = username;
        true
    }

    /// Returns whether the user of a connected client has certainly been deleted. Called periodically, and only for
    /// clients whose grant requests a [`Recheck`](crate::Recheck). The request has no credentials.
    fn has_removed_user<'a>(&'a self, request: &'a ConnectRequest) -> BoxFuture<'a, bool> {
        let _ = request;
        Box::pin(async { false })
    }

    /// Returns whether the authenticator counts as having users. An empty password file doesn't, except if a reload
    /// found it empty after it had users, because it may then have been truncated by accident.
    fn has_users(&self) -> bool {
        true
    }

    /// Returns the name of the plugin for logs, or `None` if the authenticator is not a plugin.
    fn plugin_name(&self) -> Option<&str> {
        None
    }

    /// Returns whether all user names may appear in logs. With some authenticators the user name can be a credential,
    /// such as a token: see [`AccessPolicy::may_log_username`](crate::AccessPolicy::may_log_username).
    fn may_log_usernames(&self) -> bool {
        false
    }

    /// Handles the client's response to an [`AuthenticatorOutcome::Continue`]. `state` is the value from that outcome.
    ///
    /// Authenticators that never return `Continue` don't need to implement this.
    fn resume<'a>(
        &'a self,
        request: &'a ConnectRequest,
        state: Box<dyn Any + Send>,
        data: Bytes,
    ) -> BoxFuture<'a, AuthenticatorOutcome> {
        let _ = (request, state, data);
        Box::pin(async { AuthenticatorOutcome::Denied(Denial::BadMethod) })
    }
}

/// Result of authenticating a client with one [`Authenticator`].
pub enum AuthenticatorOutcome {
    /// The client is authenticated.
    Granted(Grant),
    /// The client is refused. No further authenticator is called.
    Denied(Denial),
    /// The authenticator needs more data. The caller sends `data` in an AUTH packet with reason code 0x18 (MQTT 5,
    /// 4.12).
    Continue {
        /// Authentication data to send to the client.
        data: Bytes,
        /// State to pass to [`Authenticator::resume`].
        state: Box<dyn Any + Send>,
    },
    /// This authenticator is not responsible for the client. The next one is called.
    Next,
    /// The authenticator's service has not judged the client. The next authenticator is called. If none decides, the
    /// refusal names this failure, and doesn't count as a wrong password.
    NextAfterFailure(ServiceFailure),
}

/// Reason why a login service has not judged a client. The texts are for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServiceFailure {
    /// The request has not reached the service, or the service has not handled it.
    Outage(String),
    /// The response may also mean that the service doesn't know the user.
    OutageOrUnknownUser(String),
}

/// Identity and permissions of an authenticated client.
#[derive(Clone, Debug, Default)]
pub struct Grant {
    /// Authenticated user name, or `None` for an anonymous client.
    pub username: Option<String>,
    /// Time until the client must authenticate again. `None` means that the grant is valid as long as the connection.
    pub expires_in: Option<Duration>,
    /// Additional attributes of the client for authorizers and plugins.
    pub attributes: Vec<(String, String)>,
    /// Rules that restrict the client in addition to the rules of its listener.
    pub rules: Option<GrantedRules>,
    /// Authentication data for the CONNACK or the final AUTH packet (MQTT 5, 3.2.2.3.18).
    pub data: Option<Bytes>,
    /// How the client was authenticated, for example by password file or certificate. The
    /// [`AccessPolicy`](crate::AccessPolicy) sets this if the authenticator doesn't.
    pub login: Login,
    /// Version of the password, if the password file or the managed users have accepted the client.
    pub password_version: Option<PasswordVersion>,
}

impl Grant {
    /// Creates a grant for `username` that doesn't expire.
    pub fn for_user(username: Option<String>) -> Self {
        Self {
            username,
            ..Self::default()
        }
    }

    /// Returns the first value of an attribute.
    pub fn attribute(&self, name: &str) -> Option<&str> {
        let found = self.attributes.iter().find(|(key, _)| key == name);
        found.map(|(_, value)| value.as_str())
    }
}

/// Reason for refusing a client. The caller maps each one to a reason code.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Denial {
    /// Unknown user, wrong password, or a certificate without a usable name. The client doesn't learn which of them
    /// (reason code 0x86).
    #[error("bad user name or password")]
    BadCredentials,
    /// Nobody has judged the credentials, but the user may be unknown. The client gets the same answer as for a wrong
    /// password, so that it doesn't learn which users exist (reason code 0x86).
    #[error("bad user name or password")]
    Unverified,
    /// The client has an earlier password of a managed user, whose overlap has ended. It gets the same answer as for a
    /// wrong password, but is not guessing (reason code 0x86).
    #[error("bad user name or password")]
    EndedPassword,
    /// The client has the right password of a managed user that has expired (reason code 0x87).
    #[error("the user has expired")]
    UserExpired,
    /// A token has failed its verification. The text names the cause for operators, and an
    /// [`AccessPolicy`](crate::AccessPolicy) refuses the client with [`Denial::BadCredentials`].
    #[error("{0}")]
    BadToken(&'static str),
    /// An authenticator knows the client but doesn't let it connect (reason code 0x87).
    #[error("not authorized")]
    NotAuthorized,
    /// The client didn't authenticate, and anonymous access is not allowed from its address (reason code 0x87).
    #[error(
        "the client has no valid password: create a user with `dunlin users add`, or in access.password_file with \
         `dunlin passwd`, or set access.allow_anonymous = true"
    )]
    AnonymousDenied,
    /// The client is a web page from another origin. Anonymous access is limited to this machine, and any website could
    /// open such a page in a local browser (reason code 0x87).
    #[error(
        "the client is a web page from another origin, not a program on this machine: add its origin, such as \
         \"http://localhost:8000\", to the listener's websocket.origins"
    )]
    CrossOriginPage,
    /// The client didn't authenticate, and an HTTP proxy on this machine forwards its request, so it isn't a local
    /// client (reason code 0x87).
    #[error(
        "only clients on this machine may connect without a password, and this client does not count as one because \
         it connects through an HTTP proxy: give it a password with `dunlin users add` or `dunlin passwd`, or set \
         access.allow_anonymous = true"
    )]
    ForwardedByProxy,
    /// No authenticator supports the authentication method (reason code 0x8C).
    #[error("authentication method not supported")]
    BadMethod,
    /// Authentication is temporarily unavailable. The text names the cause (reason code 0x88).
    #[error("authentication unavailable: {0}")]
    Unavailable(Cow<'static, str>),
}
