//! Effects of the results of authenticators.

use super::*;

/// Authenticator that accepts all clients, and permits them to publish to "own/" followed by their client ID.
struct GrantingAuthenticator;

impl Authenticator for GrantingAuthenticator {
    fn authenticate<'a>(&'a self, _: &'a ConnectRequest) -> BoxFuture<'a, AuthenticatorOutcome> {
        let rules = GrantedRules::new([(Permission::Write, "own/%c")]);
        let grant = Grant {
            rules: Some(rules.unwrap()),
            ..Grant::default()
        };
        Box::pin(async { AuthenticatorOutcome::Granted(grant) })
    }
}

/// Authenticator that refuses all clients.
struct RefusingAuthenticator;

impl Authenticator for RefusingAuthenticator {
    fn authenticate<'a>(&'a self, _: &'a ConnectRequest) -> BoxFuture<'a, AuthenticatorOutcome> {
        Box::pin(async { AuthenticatorOutcome::Denied(Denial::BadCredentials) })
    }
}

#[tokio::test]
async fn a_username_that_may_be_a_token_is_not_logged() {
    run(async {
        let broker = Broker::with_access(
            AccessPolicy::allow_all().with_authenticator(Arc::new(RefusingAuthenticator)),
        );
        let mut stream = TcpStream::connect(broker.address).await.unwrap();
        // The user name in this CONNECT is `token`. It could be a secret, so the log must not contain it.
        let connect = b"\x10\x14\0\x04MQTT\x04\x82\0\0\0\x01a\0\x05token";
        stream.write_all(connect).await.unwrap();
        assert_eq!(read(&mut stream, 4).await, [0x20, 2, 0, 4]);
        let refused = broker.metrics.incidents().recent(0);
        assert_eq!(refused[0].incident.client_id.as_deref(), Some("a"));
        assert!(!format!("{refused:?}").contains("token"));
    })
    .await;
}

#[tokio::test]
async fn granted_rules_apply_to_their_client() {
    run(async {
        let access = AccessPolicy::allow_all().with_authenticator(Arc::new(GrantingAuthenticator));
        let broker = Broker::with_access(access);
        let mut stream = client(&broker, 5, b'a').await;
        assert_eq!(outcome(&mut stream, "own/a", b"").await, 0x10);
        assert_eq!(outcome(&mut stream, "own/b", b"").await, 0x87);
    })
    .await;
}

#[tokio::test]
async fn a_shared_subscription_without_readable_topics_is_refused() {
    run(async {
        let rules = GrantedRules::new([(Permission::Write, "t")]).unwrap();
        let broker = Broker::with_access(
            AccessPolicy::allow_all().with_authenticator(Arc::new(FixedRules(rules))),
        );
        let mut stream = client(&broker, 5, b'a').await;
        let subscribe = b"\x82\x10\0\x01\0\0\x0a$share/g/t\x01";
        stream.write_all(subscribe).await.unwrap();
        assert_eq!(packet(&mut stream).await, b"\x90\x04\0\x01\0\x87");
    })
    .await;
}

/// Authenticator that accepts all clients and grants them the contained access rules.
struct FixedRules(GrantedRules);

impl Authenticator for FixedRules {
    fn authenticate<'a>(&'a self, _: &'a ConnectRequest) -> BoxFuture<'a, AuthenticatorOutcome> {
        let rules = Some(self.0.clone());
        let grant = Grant {
            rules,
            ..Grant::default()
        };
        Box::pin(async { AuthenticatorOutcome::Granted(grant) })
    }
}
