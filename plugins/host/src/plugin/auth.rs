//! Auth plugins, which authenticate clients.

use std::{
    any::Any,
    hash::{BuildHasher, RandomState},
    sync::Arc,
    time::Instant,
};

use bytes::Bytes;
use dunlin_auth::{
    Authenticator, AuthenticatorOutcome, BoxFuture, ConnectRequest, Denial, Recheck, ServiceFailure,
};
use dunlin_plugin_services::{Cancellation, TokenError};
use tokio::{
    sync::Semaphore,
    task::spawn_blocking,
    time::{self, Duration},
};
use wasmtime::Store;

use crate::{
    bindings::exports::dunlin::plugin::auth,
    fault::{Fault, FaultKind},
    instance::network::NetworkGrants,
    instance::service_failure::Contact,
    instance::state::InstanceState,
    instance::world,
    plugin::auth_convert::{CheckedOutcome, RequestView, check_outcome},
    plugin::breakers::Caller,
    plugin::client_breakers::Login,
    plugin::outages::{Applicant, Evidence},
    plugin::plugin_core::{GuestError, PluginCore, PluginError, TimeLimit},
};

/// Number of times that a plugin may answer `continue` in one enhanced authentication. Plugins keep
/// no state between steps, so the host must enforce the limit.
const MAX_STEPS: u8 = 8;

/// Extra time to wait for a plugin call after its deadline. The plugin is interrupted at the
/// deadline, and its thread needs a moment to report that.
const EXTRA_WAIT_AFTER_DEADLINE: Duration = Duration::from_millis(250);

/// Plugin that authenticates clients (WIT world `auth-plugin`).
///
/// Plugin calls run on blocking threads. At most `limits.instances` run at the same time. A client
/// waits up to `limits.deadline` for an instance, and its call then has the same time again.
pub struct AuthPlugin {
    pub(crate) core: Arc<PluginCore<AuthWorld>>,
    /// Limits the number of plugin calls that run at the same time. Each call owns its permit, so
    /// the permit stays taken if the caller stops waiting.
    permits: Arc<Semaphore>,
    /// Limits the periodic rechecks of connected users to a quarter of the plugin's instances, so
    /// that the other instances stay available for logins.
    recheck_permits: Semaphore,
    /// Network destinations that the plugin may connect to. `None` if it doesn't import `tcp`.
    network: Option<Arc<NetworkGrants>>,
    /// Hashes the credentials that the detection of outages remembers.
    hasher: RandomState,
}

world!(AuthWorld, Auth, auth);

/// State of an enhanced authentication between two steps.
struct ExchangeState {
    state: Vec<u8>,
    steps: u8,
}

/// Client's response to an authentication step.
#[derive(Default)]
pub(crate) struct Reply {
    pub(crate) state: Vec<u8>,
    pub(crate) data: Bytes,
}

impl AuthPlugin {
    pub(crate) fn new(core: PluginCore<AuthWorld>, network: Option<NetworkGrants>) -> Self {
        AuthPlugin {
            permits: Arc::new(Semaphore::new(core.limits.instances)),
            recheck_permits: Semaphore::new(core.limits.instances.div_ceil(4)),
            core: Arc::new(core),
            network: network.map(Arc::new),
            hasher: RandomState::new(),
        }
    }

    async fn ask(
        &self,
        request: &ConnectRequest,
        reply: Option<Reply>,
        steps: u8,
    ) -> AuthenticatorOutcome {
        match self.answer(request.clone(), reply).await {
            Ok(CheckedOutcome::Granted(grant)) => AuthenticatorOutcome::Granted(grant),
            Ok(CheckedOutcome::Denied(denial)) => AuthenticatorOutcome::Denied(denial),
            Ok(CheckedOutcome::Next(None)) => AuthenticatorOutcome::Next,
            Ok(CheckedOutcome::Next(Some(failure))) => {
                AuthenticatorOutcome::NextAfterFailure(failure)
            }
            Ok(CheckedOutcome::Continue { .. }) if steps >= MAX_STEPS => {
                let description = format!("authentication exceeded {MAX_STEPS} steps");
                self.core.record_fault(
                    &Fault::invalid_answer(description.clone()),
                    Some(&request.client_id),
                );
                AuthenticatorOutcome::Denied(Denial::Unavailable(description.into()))
            }
            Ok(CheckedOutcome::Continue { data, state }) => AuthenticatorOutcome::Continue {
                data,
                state: Box::new(ExchangeState {
                    state,
                    steps: steps + 1,
                }),
            },
            Err(unanswered) => {
                let name = &self.core.context.name;
                AuthenticatorOutcome::Denied(Denial::Unavailable(
                    format!("plugin {name}: {unanswered}").into(),
                ))
            }
        }
    }

    async fn answer(
        &self,
        request: ConnectRequest,
        reply: Option<Reply>,
    ) -> Result<CheckedOutcome, PluginError> {
        if self.core.rejects_calls() {
            return Err(PluginError::BreakerOpen);
        }
        let deadline = self.core.limits.deadline;
        let permit = Arc::clone(&self.permits).acquire_owned();
        let Ok(Ok(permit)) = time::timeout(deadline, permit).await else {
            return Err(self
                .core
                .record_busy("all instances were busy (limits.instances)"));
        };
        // The time in the queue doesn't count for the call. Otherwise all calls would exceed their
        // deadline when many clients connect at once, and open the circuit breaker.
        let until = Instant::now() + deadline;
        let (core, network) = (Arc::clone(&self.core), self.network.clone());
        let applicant = self.applicant(&request);
        let call = spawn_blocking(move || {
            let answer = if Instant::now() < until {
                // The call counts for no tenant's circuit breaker, because an unauthenticated
                // client could claim to belong to any tenant.
                let caller = Caller {
                    client_id: Some(&request.client_id),
                    login: Login::new(request.username.as_deref(), request.peer.address),
                    tenant: None,
                };
                let result = core.call(caller, TimeLimit::Until(until), |store, guest| {
                    provide_network(store.data_mut(), network.as_deref())?;
                    let mut outcome = ask_with_cause(store, guest, &request, reply.as_ref())?;
                    if let CheckedOutcome::Granted(grant) = &mut outcome {
                        Recheck::add_plugin_name_to_recheck_attribute(grant, &core.context.name)
                            .map_err(|error| GuestError::InvalidAnswer(error.to_string()))?;
                    }
                    // Recorded on this thread, because a client may give up while the service hangs.
                    let has_service = network.is_some() || core.context.http.is_some();
                    if let Some(evidence) = evidence(&outcome, &store.data().contact, has_service) {
                        core.record_login(applicant, evidence);
                    }
                    Ok(outcome)
                });
                result.answer
            } else {
                Err(core.record_busy("no blocking thread was available"))
            };
            drop(permit);
            answer
        });
        match time::timeout_at((until + EXTRA_WAIT_AFTER_DEADLINE).into(), call).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err(self.core.record_busy("the broker is shutting down")),
            // The plugin call is still running. `PluginCore::call` counts the fault when the call
            // returns.
            Err(_) => Err(PluginError::Fault(Fault::new(
                FaultKind::Deadline,
                "an import took longer than limits.deadline",
            ))),
        }
    }

    fn applicant(&self, request: &ConnectRequest) -> Applicant {
        let address = request.peer.address.map(|address| address.ip());
        let credentials = (&request.username, &request.password, address);
        Applicant {
            id: self.hasher.hash_one(&request.client_id),
            credentials: self.hasher.hash_one(credentials),
        }
    }
}

impl Authenticator for AuthPlugin {
    fn plugin_name(&self) -> Option<&str> {
        Some(&self.core.context.name)
    }

    fn authenticate<'a>(
        &'a self,
        request: &'a ConnectRequest,
    ) -> BoxFuture<'a, AuthenticatorOutcome> {
        Box::pin(self.ask(request, None, 0))
    }

    fn has_removed_user<'a>(&'a self, request: &'a ConnectRequest) -> BoxFuture<'a, bool> {
        Box::pin(async {
            let _permit = self.recheck_permits.acquire().await;
            matches!(
                self.answer(request.clone(), Some(Reply::default())).await,
                Ok(CheckedOutcome::Denied(
                    Denial::BadCredentials | Denial::BadToken(_) | Denial::NotAuthorized
                ))
            )
        })
    }

    fn resume<'a>(
        &'a self,
        request: &'a ConnectRequest,
        state: Box<dyn Any + Send>,
        data: Bytes,
    ) -> BoxFuture<'a, AuthenticatorOutcome> {
        Box::pin(async move {
            let exchange = match state.downcast::<ExchangeState>() {
                Ok(exchange) => *exchange,
                // The state was created by another authenticator, which this plugin can't continue.
                Err(_) => return AuthenticatorOutcome::Denied(Denial::BadMethod),
            };
            let reply = Reply {
                state: exchange.state,
                data,
            };
            self.ask(request, Some(reply), exchange.steps).await
        })
    }
}

/// Gives an instance its network before its first call. Its connections stay open between calls.
fn provide_network(
    state: &mut InstanceState,
    grants: Option<&NetworkGrants>,
) -> wasmtime::Result<()> {
    if let (None, Some(grants)) = (&state.network, grants) {
        // The instance's `Network` object is only used for TCP connections, because HTTP requests
        // use the HTTP client that all instances share. Its cancellation is never triggered: only
        // the deadline ends an auth call.
        let network = grants.for_instance(0, &Cancellation::new());
        state.network = Some(network.map_err(wasmtime::Error::msg)?);
    }
    Ok(())
}

/// Calls [`ask_guest`], and adds the cause to a denial that follows a failed verification of a
/// token, or to `next` after a failed HTTP request. The answer of a plugin has no field for it.
fn ask_with_cause(
    store: &mut Store<InstanceState>,
    guest: &auth::Guest,
    request: &ConnectRequest,
    reply: Option<&Reply>,
) -> Result<CheckedOutcome, GuestError> {
    store.data_mut().token_refusal = None;
    store.data_mut().service_failure = None;
    store.data_mut().contact = Contact::Unused;
    let outcome = ask_guest(store, guest, request, reply)?;
    Ok(match (outcome, &store.data().token_refusal) {
        (CheckedOutcome::Denied(Denial::BadCredentials), Some(cause)) => {
            CheckedOutcome::Denied(Denial::BadToken(describe_refusal(cause)))
        }
        (CheckedOutcome::Next(_), _) => {
            CheckedOutcome::Next(store.data_mut().service_failure.take())
        }
        (outcome, _) => outcome,
    })
}

/// Returns what the outcome of a call shows about the availability of the plugin, if anything. `has_service` tells
/// whether the plugin may use the network.
fn evidence(outcome: &CheckedOutcome, contact: &Contact, has_service: bool) -> Option<Evidence> {
    let failure = match outcome {
        CheckedOutcome::Denied(Denial::Unavailable(cause)) => Some(&**cause),
        CheckedOutcome::Next(Some(ServiceFailure::Outage(cause))) => Some(cause.as_str()),
        _ => None,
    };
    match (failure, contact) {
        (Some(cause), Contact::Failed(error)) if !cause.contains(error.as_str()) => {
            Some(Evidence::Unreachable(format!("{cause} ({error})")))
        }
        (Some(cause), Contact::Failed(_)) => Some(Evidence::Unreachable(cause.into())),
        (Some(cause), _) => Some(Evidence::Failed(cause.into())),
        // The plugin has decided without its service, for example with an old answer.
        (None, Contact::Failed(_)) => None,
        (None, Contact::Made) => Some(Evidence::Answered),
        // A cached answer says nothing about the service, and `next` may mean that the login is for another plugin.
        (None, Contact::Unused) => {
            let has_judged = !has_service && !matches!(outcome, CheckedOutcome::Next(_));
            has_judged.then_some(Evidence::Answered)
        }
    }
}

/// Returns the cause of a refusal for operators. It contains no part of the token.
fn describe_refusal(error: &TokenError) -> &'static str {
    match error {
        TokenError::Invalid => "token malformed or not signed with an accepted key",
        TokenError::TooLarge(_) => "token too large",
        TokenError::Expired => "token expired or not valid yet",
        TokenError::Claims => "token has a wrong issuer, no `exp`, or a malformed claim",
        TokenError::Audience => "token's `aud` is not among the `audiences` of the key set",
        TokenError::Unavailable(_) => "key for the token unavailable",
    }
}

/// Passes an authentication request, or the client's `reply` to an earlier step, to a plugin
/// instance.
pub(crate) fn ask_guest(
    store: &mut Store<InstanceState>,
    guest: &auth::Guest,
    request: &ConnectRequest,
    reply: Option<&Reply>,
) -> Result<CheckedOutcome, GuestError> {
    store.data_mut().provide_certificate(request);
    let view = RequestView::new(request);
    let answer = match reply {
        None => guest.call_authenticate(store, view.request())?,
        Some(Reply { state, data }) => guest.call_resume(store, view.request(), state, data)?,
    };
    check_outcome(answer, request.authentication.is_some()).map_err(GuestError::InvalidAnswer)
}
