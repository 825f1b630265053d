//! Re-authentication of connected clients.

use std::sync::Arc;

use dunlin_auth::{
    AccessPolicy, Authenticator, AuthenticatorOutcome, BoxFuture, Certificate, CertificateUsername,
    ConnectRequest, Grant,
};
use dunlin_connection::{ConnectionLimits, EventContent, PreAuthenticated};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use crate::bans::{ban, filter};
use crate::broker::{Broker, read};
use crate::permission::{packet, run};

/// Authenticator that accepts all clients, and uses their authentication data as user name.
struct TrustingAuthenticator;

impl Authenticator for TrustingAuthenticator {
    fn authenticate<'a>(
        &'a self,
        request: &'a ConnectRequest,
    ) -> BoxFuture<'a, AuthenticatorOutcome> {
        let data = request
            .authentication
            .as_ref()
            .map(|authentication| &authentication.data);
        let name = data.map(|data| String::from_utf8_lossy(data).into_owned());
        Box::pin(async { AuthenticatorOutcome::Granted(Grant::for_user(name)) })
    }
}

/// Authenticator that derives the attributes of user "a" from one byte of authentication data.
struct LabellingAuthenticator;

impl Authenticator for LabellingAuthenticator {
    fn authenticate<'a>(
        &'a self,
        request: &'a ConnectRequest,
    ) -> BoxFuture<'a, AuthenticatorOutcome> {
        let byte = request.authentication.as_ref().unwrap().data[0];
        let mut grant = Grant::for_user(Some("a".to_owned()));
        grant.attributes = vec![
            ("code".into(), byte.to_string()),
            ("echo".into(), char::from(byte).to_string()),
        ];
        Box::pin(async { AuthenticatorOutcome::Granted(grant) })
    }
}

/// Starts a broker that keeps the attributes of [`LabellingAuthenticator`].
fn labelling_broker() -> Broker {
    let access = AccessPolicy::allow_all().with_authenticator(Arc::new(LabellingAuthenticator));
    let broker = Broker::with_access(access);
    broker.context.limits.store(Arc::new(ConnectionLimits {
        event_content: EventContent {
            attributes: vec!["code".into(), "echo".into()],
            ..EventContent::default()
        },
        ..ConnectionLimits::default()
    }));
    broker
}

#[tokio::test]
async fn a_reauthentication_replaces_the_attributes_but_reveals_no_credentials() {
    run(async {
        let broker = labelling_broker();
        let mut stream = TcpStream::connect(broker.address).await.unwrap();
        let connect = &b"\x10\x16\0\x04MQTT\x05\x02\0\0\x08\x15\0\x01m\x16\0\x01a\0\x01c"[..];
        let auth = &b"\xF0\x0A\x19\x08\x15\0\x01m\x16\0\x01b"[..];
        for (sent, code) in [(connect, "97"), (auth, "98")] {
            stream.write_all(sent).await.unwrap();
            packet(&mut stream).await;
            let labels = broker.router.session("c").unwrap().client_info().labels;
            assert_eq!(Vec::from_iter(labels.attributes()), [("code", code)]);
        }
    })
    .await;
}

#[tokio::test]
async fn a_ban_applies_to_the_attributes_of_a_reauthentication() {
    run(async {
        let broker = labelling_broker();
        ban(&broker.admissions, filter("attribute=code=98"));
        let mut stream = TcpStream::connect(broker.address).await.unwrap();
        let connect = b"\x10\x16\0\x04MQTT\x05\x02\0\0\x08\x15\0\x01m\x16\0\x01a\0\x01c";
        stream.write_all(connect).await.unwrap();
        assert_eq!(packet(&mut stream).await[3], 0);
        let auth = b"\xF0\x0A\x19\x08\x15\0\x01m\x16\0\x01b";
        stream.write_all(auth).await.unwrap();
        let disconnect = packet(&mut stream).await;
        assert_eq!((disconnect[0], disconnect[2]), (0xE0, 0x98));
    })
    .await;
}

/// Connects as user "a" with authentication method "m", then re-authenticates as `name`. Returns the broker's response
/// to that.
async fn reauthenticate_as(name: u8) -> Vec<u8> {
    let access = AccessPolicy::allow_all().with_authenticator(Arc::new(TrustingAuthenticator));
    let broker = Broker::with_access(access);
    let mut stream = TcpStream::connect(broker.address).await.unwrap();
    let connect = b"\x10\x16\0\x04MQTT\x05\x02\0\0\x08\x15\0\x01m\x16\0\x01a\0\x01c";
    stream.write_all(connect).await.unwrap();
    assert_eq!(packet(&mut stream).await[3], 0);
    let auth = [&b"\xF0\x0A\x19\x08\x15\0\x01m\x16\0\x01"[..], &[name]].concat();
    stream.write_all(&auth).await.unwrap();
    packet(&mut stream).await
}

#[tokio::test]
async fn mqtt5_4_12_1_a_reauthentication_is_answered() {
    run(async { assert_eq!(reauthenticate_as(b'a').await[..3], [0xF0, 6, 0]) }).await;
}

#[tokio::test]
async fn mqtt5_4_12_1_reauthentication_cannot_change_the_user() {
    run(async {
        let disconnect = reauthenticate_as(b'b').await;
        assert_eq!((disconnect[0], disconnect[2]), (0xE0, 0x87));
    })
    .await;
}

#[tokio::test]
async fn a_reauthentication_has_the_certificate_of_the_connection() {
    run(async {
        let part = CertificateUsername::CommonName;
        let broker = Broker::with_access(AccessPolicy::allow_all().with_certificate_username(part));
        let mut stream = broker.connect_relayed(PreAuthenticated {
            grant: Grant::for_user(Some("a".into())),
            certificate: Some(Certificate {
                common_name: Some("a".into()),
                subject: "CN=a".into(),
                details: None,
            }),
            ..PreAuthenticated::default()
        });
        let connect = b"\x10\x12\0\x04MQTT\x05\x02\0\0\x04\x15\0\x01m\0\x01c";
        stream.write_all(connect).await.unwrap();
        let length = read(&mut stream, 2).await[1];
        assert_eq!(read(&mut stream, length.into()).await[1], 0);
        stream
            .write_all(b"\xF0\x06\x19\x04\x15\0\x01m")
            .await
            .unwrap();
        assert_eq!(read(&mut stream, 3).await, [0xF0, 6, 0]);
    })
    .await;
}
