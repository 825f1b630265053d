//! Compares the outcomes of two authentication plugins.

use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use dunlin_auth::{
    AccessPolicy, Authenticator, AuthenticatorOutcome, BoxFuture, Certificate, ConnectRequest,
    Denial,
};

use super::grants;
use super::queue::ComparisonQueue;
use super::results::Difference;

/// Active authentication plugin whose logins are also queued for a shadow plugin.
pub struct ShadowedAuthenticator {
    pub active: Arc<dyn Authenticator>,
    pub shadow: Arc<dyn Authenticator>,
    pub queue: Arc<ComparisonQueue>,
}

// A default method would replace that of the active plugin.
#[deny(clippy::missing_trait_methods)]
impl Authenticator for ShadowedAuthenticator {
    fn authenticate<'a>(
        &'a self,
        request: &'a ConnectRequest,
    ) -> BoxFuture<'a, AuthenticatorOutcome> {
        Box::pin(async move {
            let asked_at = Instant::now();
            let outcome = self.active.authenticate(request).await;
            self.offer(request, &outcome, asked_at);
            outcome
        })
    }

    fn resume<'a>(
        &'a self,
        request: &'a ConnectRequest,
        state: Box<dyn Any + Send>,
        data: Bytes,
    ) -> BoxFuture<'a, AuthenticatorOutcome> {
        self.active.resume(request, state, data)
    }

    fn has_removed_user<'a>(&'a self, request: &'a ConnectRequest) -> BoxFuture<'a, bool> {
        self.active.has_removed_user(request)
    }

    fn may_know_user(&self, username: Option<&str>) -> bool {
        self.active.may_know_user(username)
    }

    fn has_users(&self) -> bool {
        self.active.has_users()
    }

    fn plugin_name(&self) -> Option<&str> {
        self.active.plugin_name()
    }

    fn may_log_usernames(&self) -> bool {
        self.active.may_log_usernames()
    }
}

impl ShadowedAuthenticator {
    fn offer(&self, request: &ConnectRequest, outcome: &AuthenticatorOutcome, asked_at: Instant) {
        let mut bytes = request_bytes(request);
        let active = match outcome {
            AuthenticatorOutcome::Granted(grant) => {
                bytes += grants::estimate_bytes(grant);
                AuthenticatorOutcome::Granted(grant.clone())
            }
            AuthenticatorOutcome::Denied(denial) => AuthenticatorOutcome::Denied(denial.clone()),
            AuthenticatorOutcome::Next | AuthenticatorOutcome::NextAfterFailure(_) => {
                AuthenticatorOutcome::Next
            }
            // The client only answers the challenge of the active plugin.
            AuthenticatorOutcome::Continue { .. } => return self.queue.results().skip(),
        };
        self.queue.offer(bytes, || {
            let plugin = self.shadow.clone();
            let request = request.clone();
            Box::pin(async move {
                let shadow = plugin.authenticate(&request).await;
                let secret_name = secret_name(&request, plugin);
                compare(&request, secret_name, &active, &shadow, asked_at.elapsed())
            })
        });
    }
}

/// Returns the user name of a request if it may be a token, by the rule that applies to the log.
fn secret_name(request: &ConnectRequest, plugin: Arc<dyn Authenticator>) -> Option<&str> {
    let policy = AccessPolicy::allow_all().with_authenticator(plugin);
    let has_password = request
        .password
        .as_ref()
        .is_some_and(|password| !password.is_empty());
    let has_credentials = has_password || request.authentication.is_some();
    let name = request.username.as_deref();
    name.filter(|name| !name.is_empty() && !policy.may_log_username(name, has_credentials))
}

/// Compares two outcomes that were computed up to `delay` apart.
fn compare(
    request: &ConnectRequest,
    secret_name: Option<&str>,
    active: &AuthenticatorOutcome,
    shadow: &AuthenticatorOutcome,
    delay: Duration,
) -> Option<Difference> {
    use AuthenticatorOutcome::Granted;

    let (active_text, shadow_text) = match (active, shadow) {
        (Granted(active), Granted(shadow)) => grants::compare(active, shadow, secret_name, delay)?,
        _ if describe(active) == describe(shadow) => return None,
        _ => (describe(active).into(), describe(shadow).into()),
    };
    let user = match (active, shadow) {
        (Granted(grant), _) | (_, Granted(grant)) => &grant.username,
        _ => &request.username,
    };
    Some(Difference {
        client_id: request.client_id.clone(),
        user: user
            .clone()
            .filter(|name| Some(name.as_str()) != secret_name),
        action: "connect",
        topic: None,
        active: active_text,
        shadow: shadow_text,
    })
}

/// Describes an outcome. Leaves out the plugin's error text, which may quote credentials.
fn describe(outcome: &AuthenticatorOutcome) -> &'static str {
    match outcome {
        AuthenticatorOutcome::Granted(_) => "allow",
        AuthenticatorOutcome::Denied(Denial::Unavailable(_)) => "failure",
        AuthenticatorOutcome::Denied(_) => "deny",
        AuthenticatorOutcome::Continue { .. } => "challenge",
        AuthenticatorOutcome::Next | AuthenticatorOutcome::NextAfterFailure(_) => "no decision",
    }
}

fn request_bytes(request: &ConnectRequest) -> usize {
    let enhanced = request.authentication.as_ref();
    request.client_id.len()
        + request.username.as_ref().map_or(0, String::len)
        + request.password.as_ref().map_or(0, Bytes::len)
        + enhanced.map_or(0, |enhanced| enhanced.method.len() + enhanced.data.len())
        + grants::pairs_bytes(&request.user_properties)
        + request
            .peer
            .certificate
            .as_ref()
            .map_or(0, certificate_bytes)
}

fn certificate_bytes(certificate: &Certificate) -> usize {
    let details = certificate.details.iter();
    let names =
        details.flat_map(|details| [&details.dns, &details.email, &details.uri, &details.ip]);
    let name_bytes = |name: &String| size_of::<String>() + name.len();
    certificate.subject.len() + names.flatten().map(name_bytes).sum::<usize>()
}
