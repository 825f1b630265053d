mod authorizers;
mod tenant_boundary;

use std::{
    any::Any,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use super::*;
use bytes::Bytes;
use dunlin_codec::{Properties, Qos};
use dunlin_topic::TopicName;

use crate::{
    Action, AuthOutcome, AuthenticatorOutcome, BoxFuture, Certificate, ConnectRequest, Denial,
    EnhancedAuthentication, Grant, GrantedRules, PeerIdentity, Permission, PrincipalDetails,
    ServiceFailure,
};

/// Authenticator that decides by user name and records that it was called.
struct FixedAuthenticator(&'static str, Arc<Mutex<Vec<&'static str>>>);

impl Authenticator for FixedAuthenticator {
    fn authenticate<'a>(
        &'a self,
        request: &'a ConnectRequest,
    ) -> BoxFuture<'a, AuthenticatorOutcome> {
        self.1.lock().unwrap().push(self.0);
        Box::pin(async move {
            match request.username.as_deref() {
                Some("good") => AuthenticatorOutcome::Granted(Grant::for_user(Some(self.0.into()))),
                Some("bad") => AuthenticatorOutcome::Denied(Denial::BadCredentials),
                _ => AuthenticatorOutcome::Next,
            }
        })
    }
}

/// Authenticator that asks the client to send the length of its initial data, and then accepts or refuses it.
struct ChallengeAuthenticator;

impl Authenticator for ChallengeAuthenticator {
    fn authenticate<'a>(
        &'a self,
        request: &'a ConnectRequest,
    ) -> BoxFuture<'a, AuthenticatorOutcome> {
        let Some(authentication) = &request.authentication else {
            return Box::pin(async { AuthenticatorOutcome::Next });
        };
        let state: Box<dyn Any + Send> = Box::new(authentication.data.len());
        Box::pin(async {
            AuthenticatorOutcome::Continue {
                data: Bytes::from_static(b"length?"),
                state,
            }
        })
    }

    fn resume<'a>(
        &'a self,
        _: &'a ConnectRequest,
        state: Box<dyn Any + Send>,
        data: Bytes,
    ) -> BoxFuture<'a, AuthenticatorOutcome> {
        let expected = *state.downcast::<usize>().expect("ours");
        Box::pin(async move {
            match data[..] {
                [length] if usize::from(length) == expected => {
                    AuthenticatorOutcome::Granted(Grant::default())
                }
                [] => AuthenticatorOutcome::Next,
                _ => AuthenticatorOutcome::Denied(Denial::NotAuthorized),
            }
        })
    }
}

/// Authorizer that returns constant responses and counts its calls.
#[derive(Default)]
pub(crate) struct ConstantAuthorizer {
    pub(crate) response: Option<AccessResponse>,
    pub(crate) topic_filter_coverage: Option<Coverage>,
    pub(crate) decision_cache_epoch: AtomicU64,
    pub(crate) calls: AtomicU64,
}

impl Authorizer for ConstantAuthorizer {
    fn authorize(&self, _: &Principal, _: &AccessRequest<'_>) -> AccessResponse {
        self.calls.fetch_add(1, Ordering::Relaxed);
        self.response.clone().expect("an answer")
    }

    fn subscribe(&self, _: &Principal, _: &RequestedSubscription<'_>) -> Decision {
        self.response.as_ref().expect("an answer").decision
    }

    fn topic_filter_coverage(&self, _: &Principal, _: TopicFilter<'_>) -> Coverage {
        self.topic_filter_coverage
            .expect("a result for topic filters")
    }

    fn decision_cache_epoch(&self) -> u64 {
        self.decision_cache_epoch.load(Ordering::Relaxed)
    }
}

fn user(name: &str) -> ConnectRequest {
    ConnectRequest {
        username: Some(name.into()),
        ..Default::default()
    }
}

fn local(request: ConnectRequest) -> ConnectRequest {
    let peer = PeerIdentity {
        is_local: true,
        ..request.peer
    };
    ConnectRequest { peer, ..request }
}

async fn judge(access: &AccessPolicy, request: &ConnectRequest) -> Result<Option<String>, Denial> {
    match access.authenticate(request).await {
        AuthOutcome::Granted(grant) => Ok(grant.username),
        AuthOutcome::Denied { denial, .. } => Err(denial),
        AuthOutcome::Continue(_) => panic!("unexpected challenge"),
    }
}

#[tokio::test]
async fn a_login_that_nobody_has_judged_is_no_wrong_password() {
    struct Failing(ServiceFailure);
    impl Authenticator for Failing {
        fn authenticate<'a>(
            &'a self,
            _: &'a ConnectRequest,
        ) -> BoxFuture<'a, AuthenticatorOutcome> {
            Box::pin(async { AuthenticatorOutcome::NextAfterFailure(self.0.clone()) })
        }
    }
    for (failure, expected) in [
        (
            ServiceFailure::Outage("429".into()),
            Denial::Unavailable("try again later".into()),
        ),
        (
            ServiceFailure::OutageOrUnknownUser("404".into()),
            Denial::Unverified,
        ),
    ] {
        let access = AccessPolicy::allow_all()
            .with_authenticator(Arc::new(Failing(failure)))
            .with_authenticator(Arc::new(FixedAuthenticator("next", Arc::default())));
        assert_eq!(judge(&access, &user("other")).await, Err(expected));
        assert_eq!(judge(&access, &user("good")).await, Ok(Some("next".into())));
        assert_eq!(
            judge(&access, &user("bad")).await,
            Err(Denial::BadCredentials)
        );
        assert_eq!(judge(&access, &ConnectRequest::default()).await, Ok(None));
    }
}

#[tokio::test]
async fn foreign_origin_denial_names_the_setting() {
    let peer = PeerIdentity {
        is_cross_origin_page: true,
        ..PeerIdentity::default()
    };
    let page = ConnectRequest {
        peer,
        ..ConnectRequest::default()
    };
    for (rule, expected) in [
        (AllowAnonymous::LoopbackOnly, Err(Denial::CrossOriginPage)),
        (AllowAnonymous::Yes, Ok(None)),
        (AllowAnonymous::No, Err(Denial::AnonymousDenied)),
    ] {
        assert_eq!(judge(&AccessPolicy::new(rule), &page).await, expected);
    }
}

#[tokio::test]
async fn forwarded_client_is_not_local() {
    let peer = PeerIdentity {
        is_forwarded: true,
        ..PeerIdentity::default()
    };
    let client = ConnectRequest {
        peer,
        ..ConnectRequest::default()
    };
    for (rule, expected) in [
        (AllowAnonymous::LoopbackOnly, Err(Denial::ForwardedByProxy)),
        (AllowAnonymous::Yes, Ok(None)),
        (AllowAnonymous::No, Err(Denial::AnonymousDenied)),
    ] {
        assert_eq!(judge(&AccessPolicy::new(rule), &client).await, expected);
    }
}

#[tokio::test]
async fn anonymous_clients_are_loopback_only_by_default() {
    let nameless = ConnectRequest::default();
    for (rule, from_here, from_elsewhere) in [
        (
            AllowAnonymous::default(),
            Ok(None),
            Err(Denial::AnonymousDenied),
        ),
        (AllowAnonymous::Yes, Ok(None), Ok(None)),
        (
            AllowAnonymous::No,
            Err(Denial::AnonymousDenied),
            Err(Denial::AnonymousDenied),
        ),
    ] {
        let access = AccessPolicy::new(rule);
        assert_eq!(
            judge(&access, &local(nameless.clone())).await,
            from_here,
            "{rule:?}"
        );
        assert_eq!(judge(&access, &nameless).await, from_elsewhere, "{rule:?}");
    }
}

#[tokio::test]
async fn username_is_unverified_without_authenticators() {
    assert_eq!(
        judge(&AccessPolicy::allow_all(), &user("ann")).await,
        Ok(Some("ann".into()))
    );
    let closed = AccessPolicy::new(AllowAnonymous::No);
    assert_eq!(
        judge(&closed, &user("ann")).await,
        Err(Denial::AnonymousDenied)
    );
}

#[tokio::test]
async fn authenticators_run_in_order_until_one_decides() {
    let calls = Arc::default();
    let fixed = |name| Arc::new(FixedAuthenticator(name, Arc::clone(&calls)));
    let access = AccessPolicy::allow_all()
        .with_authenticator(fixed("first"))
        .with_authenticator(fixed("second"));
    let calls = || std::mem::take(&mut *calls.lock().unwrap());

    assert_eq!(
        judge(&access, &user("good")).await,
        Ok(Some("first".into()))
    );
    assert_eq!(calls(), ["first"]);
    assert_eq!(
        judge(&access, &user("bad")).await,
        Err(Denial::BadCredentials)
    );
    assert_eq!(calls(), ["first"]);
    // An unknown user name is refused even if anonymous clients are allowed.
    assert_eq!(
        judge(&access, &user("other")).await,
        Err(Denial::BadCredentials)
    );
    assert_eq!(calls(), ["first", "second"]);
    assert_eq!(judge(&access, &ConnectRequest::default()).await, Ok(None));
}

fn challenged(data: &'static [u8]) -> ConnectRequest {
    let authentication = EnhancedAuthentication {
        method: "LENGTH".into(),
        data: data.into(),
    };
    ConnectRequest {
        authentication: Some(authentication),
        ..Default::default()
    }
}

async fn exchange(response: &'static [u8]) -> Result<Option<String>, Denial> {
    let access = AccessPolicy::allow_all().with_authenticator(Arc::new(ChallengeAuthenticator));
    let request = challenged(b"12345");
    let AuthOutcome::Continue(exchange) = access.authenticate(&request).await else {
        panic!("expected a challenge");
    };
    assert_eq!(exchange.data, "length?");
    // Drops the policy, as a configuration reload does. The enhanced authentication must still continue.
    drop(access);
    match exchange.resume(&request, response.into()).await {
        AuthOutcome::Granted(grant) => Ok(grant.username),
        AuthOutcome::Denied { denial, .. } => Err(denial),
        AuthOutcome::Continue(_) => panic!("unexpected second challenge"),
    }
}

#[tokio::test]
async fn exchange_continues_with_same_authenticator() {
    assert_eq!(exchange(&[5]).await, Ok(None));
    assert_eq!(exchange(&[6]).await, Err(Denial::NotAuthorized));
    assert_eq!(exchange(&[]).await, Err(Denial::BadMethod));
}

#[tokio::test]
async fn unknown_method_is_denied_even_if_anonymous_is_allowed() {
    assert_eq!(
        judge(&AccessPolicy::allow_all(), &challenged(b"")).await,
        Err(Denial::BadMethod)
    );
}

#[tokio::test]
async fn resume_fails_without_exchange_support() {
    let fixed = FixedAuthenticator("", Arc::default());
    let outcome = fixed
        .resume(&user("good"), Box::new(()), Bytes::new())
        .await;
    assert!(matches!(
        outcome,
        AuthenticatorOutcome::Denied(Denial::BadMethod)
    ));
}

#[tokio::test]
async fn certificate_username_overrides_password_login() {
    let certificate = |common_name: Option<&str>, subject: &str| {
        let certificate = Certificate {
            common_name: common_name.map(Into::into),
            subject: subject.into(),
            details: None,
        };
        let mut request = user("good");
        request.peer.certificate = Some(certificate);
        request
    };
    let access = |part| {
        AccessPolicy::allow_all()
            .with_certificate_username(part)
            .with_authenticator(Arc::new(FixedAuthenticator("asked", Arc::default())))
    };
    let denied = || Err(Denial::BadCredentials);
    for (part, request, expected) in [
        (
            CertificateUsername::CommonName,
            certificate(Some("pump"), "CN=pump,O=x"),
            Ok(Some("pump".into())),
        ),
        (
            CertificateUsername::Subject,
            certificate(None, "CN=pump,O=x"),
            Ok(Some("CN=pump,O=x".into())),
        ),
        (
            CertificateUsername::CommonName,
            certificate(None, "O=x"),
            denied(),
        ),
        (
            CertificateUsername::CommonName,
            certificate(Some(""), "CN="),
            denied(),
        ),
        (
            CertificateUsername::CommonName,
            certificate(Some("a\0b"), "CN=a\0b"),
            denied(),
        ),
        (
            CertificateUsername::Subject,
            certificate(None, ""),
            denied(),
        ),
        (CertificateUsername::CommonName, user("good"), denied()),
    ] {
        let shown = format!("{part:?} {:?}", request.peer.certificate);
        assert_eq!(judge(&access(part), &request).await, expected, "{shown}");
    }
}

#[test]
fn still_admits_clients_that_could_reconnect() {
    let keeps = |anonymous| {
        let access = AccessPolicy::new(anonymous);
        [true, false].map(|is_local| access.still_admits(None, is_local))
    };
    assert_eq!(keeps(AllowAnonymous::Yes), [true, true]);
    assert_eq!(keeps(AllowAnonymous::LoopbackOnly), [true, false]);
    assert_eq!(keeps(AllowAnonymous::No), [false, false]);
    // After a reload, clients stay connected if an authenticator can't decide by user name alone.
    let access =
        AccessPolicy::new(AllowAnonymous::No).with_authenticator(Arc::new(ChallengeAuthenticator));
    assert!(access.still_admits(None, false) && access.still_admits(Some("ann"), false));
}
