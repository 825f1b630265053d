use std::{
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use super::*;
use dunlin_codec::{Properties, Qos};
use dunlin_topic::TopicName;

use crate::{
    Action, BoxFuture, EnhancedAuthentication, GrantedRules, Permission, PrincipalDetails,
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
        AuthOutcome::Denied(denial, _) => Err(denial),
        AuthOutcome::Continue(_) => panic!("unexpected challenge"),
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
        AuthOutcome::Denied(denial, _) => Err(denial),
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

/// Authorizer that returns constant responses and counts its calls.
#[derive(Default)]
pub(crate) struct ConstantAuthorizer {
    pub(crate) response: Option<AccessResponse>,
    pub(crate) coverage: Option<Coverage>,
    pub(crate) epoch: AtomicU64,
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

    fn coverage(&self, _: &Principal, _: TopicFilter<'_>) -> Coverage {
        self.coverage.expect("a coverage")
    }

    fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::Relaxed)
    }
}

fn topic() -> TopicName<'static> {
    TopicName::new("a/b").expect("a valid name")
}

fn filter() -> TopicFilter<'static> {
    TopicFilter::new("a/#").expect("a valid filter")
}

#[test]
fn every_authorizer_must_allow() {
    use Decision::*;
    let principal = Principal::new("c", None);
    for (decisions, expected) in [
        (&[][..], Allow),
        (&[Allow, Allow], Allow),
        (&[Allow, Deny], Deny),
        (&[Deny, Allow], Deny),
        (&[Unavailable, Deny], Deny),
        (&[Allow, Unavailable, Next, Allow], Unavailable),
        (&[Next, Allow], Allow),
        (&[Next, Next], Deny),
    ] {
        let access = decisions
            .iter()
            .fold(AccessPolicy::allow_all(), |access, &decision| {
                access.with_authorizer(Arc::new(ConstantAuthorizer {
                    response: Some(decision.into()),
                    ..Default::default()
                }))
            });
        let request = AccessRequest::new(Action::Publish, topic());
        let response = access.authorize(&principal, &request);
        assert_eq!(response.decision, expected, "{decisions:?}");
        let decision = access.subscribe(&principal, &subscription());
        assert_eq!(decision, expected, "{decisions:?}");
        assert_eq!(access.allows_every_topic(), decisions.is_empty());
    }
}

fn subscription() -> RequestedSubscription<'static> {
    RequestedSubscription {
        filter: filter(),
        share: None,
        qos: Qos::AtMostOnce,
        properties: Properties::EMPTY,
    }
}

#[test]
fn combined_response_has_shortest_validity() {
    let timed = |millis, scope: Option<&str>| Validity::For {
        duration: Duration::from_millis(millis),
        scope: scope.map(Into::into),
    };
    let principal = Principal::new("c", None);
    for (holds, expected) in [
        (vec![timed(5, Some("a/#"))], timed(5, Some("a/#"))),
        (
            vec![timed(5, Some("a/#")), timed(3, Some("a/#"))],
            timed(3, None),
        ),
        (
            vec![Validity::UntilEpoch, timed(5, Some("#"))],
            timed(5, None),
        ),
        (vec![timed(5, None), Validity::Once], Validity::Once),
        (
            vec![Validity::UntilEpoch, Validity::UntilEpoch],
            Validity::UntilEpoch,
        ),
    ] {
        let access = holds
            .iter()
            .fold(AccessPolicy::allow_all(), |access, holds| {
                access.with_authorizer(Arc::new(ConstantAuthorizer {
                    response: Some(AccessResponse {
                        decision: Decision::Allow,
                        validity: holds.clone(),
                    }),
                    ..Default::default()
                }))
            });
        let request = AccessRequest::new(Action::Publish, topic());
        assert_eq!(access.authorize(&principal, &request).validity, expected);
    }
}

#[test]
fn granted_rules_count_as_an_authorizer() {
    let rules = GrantedRules::new([(Permission::ReadWrite, "a/%c"), (Permission::Read, "b")]);
    let principal = Principal::new("c", None).with_details(PrincipalDetails {
        rules: Some(rules.expect("valid filters")),
        ..PrincipalDetails::default()
    });
    let decide = |access: &AccessPolicy, action, topic| {
        let topic = TopicName::new(topic).expect("a valid name");
        access
            .authorize(&principal, &AccessRequest::new(action, topic))
            .decision
    };
    let open = AccessPolicy::allow_all();
    assert_eq!(decide(&open, Action::Publish, "a/c"), Decision::Allow);
    assert_eq!(decide(&open, Action::Publish, "a/d"), Decision::Deny);
    assert_eq!(decide(&open, Action::Publish, "b"), Decision::Deny);
    assert_eq!(decide(&open, Action::Receive, "b"), Decision::Allow);
    assert_eq!(open.subscribe(&principal, &subscription()), Decision::Allow);
    assert_eq!(open.coverage(&principal, filter()), Coverage::Mixed);
    let elsewhere = TopicFilter::new("x/#").expect("a valid filter");
    assert_eq!(open.coverage(&principal, elsewhere), Coverage::None);

    // An authorizer that abstains doesn't override the rules granted at login, which accept every subscription.
    let indifferent = AccessPolicy::allow_all().with_authorizer(Arc::new(ConstantAuthorizer {
        response: Some(Decision::Next.into()),
        ..Default::default()
    }));
    let accepted = indifferent.subscribe(&principal, &subscription());
    assert_eq!(accepted, Decision::Allow);

    let denies = open.with_authorizer(Arc::new(ConstantAuthorizer {
        response: Some(Decision::Deny.into()),
        ..Default::default()
    }));
    assert_eq!(decide(&denies, Action::Publish, "a/c"), Decision::Deny);
    assert!(GrantedRules::new([(Permission::Read, "a/#/b")]).is_err());
}

#[test]
fn coverage_is_the_lowest_of_all_authorizers() {
    use Coverage::*;
    let principal = Principal::new("c", Option::None);
    for (coverages, expected) in [
        (&[][..], All),
        (&[All, All], All),
        (&[All, Mixed], Mixed),
        (&[Mixed, All], Mixed),
        (&[Mixed, None], None),
        (&[None, All], None),
    ] {
        let access = coverages
            .iter()
            .fold(AccessPolicy::allow_all(), |access, &coverage| {
                access.with_authorizer(Arc::new(ConstantAuthorizer {
                    coverage: Some(coverage),
                    ..Default::default()
                }))
            });
        assert_eq!(
            access.coverage(&principal, filter()),
            expected,
            "{coverages:?}"
        );
    }
}

#[test]
fn epoch_changes_with_authorizers_and_reloads() {
    let rules = [(); 2].map(|()| Arc::new(ConstantAuthorizer::default()));
    let access = |generation| {
        rules.iter().fold(
            AccessPolicy::allow_all().with_generation(generation),
            |access, rules| access.with_authorizer(Arc::<ConstantAuthorizer>::clone(rules)),
        )
    };
    let first = access(1);
    let mut seen = vec![first.epoch()];
    for rules in &rules {
        rules.epoch.fetch_add(1, Ordering::Relaxed);
        seen.push(first.epoch());
    }
    seen.extend([access(2).epoch(), access(3).epoch()]);
    let distinct: std::collections::HashSet<_> = seen.iter().collect();
    assert_eq!(distinct.len(), seen.len(), "{seen:?}");
}

#[test]
fn details_are_required_if_an_authorizer_uses_them() {
    assert!(!AccessPolicy::allow_all().wants_details());
    assert!(AccessPolicy::allow_all().with_details().wants_details());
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
