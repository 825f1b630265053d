//! Tests of failing certificate requests on loopback: each cause has its own error, on both nodes.

use std::future::pending;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use dunlin_meta::NodeId;
use quinn::{Connection, Endpoint, ServerConfig};

use crate::endpoints::close_reason::CloseReason;
use crate::endpoints::connection::REGISTRATION_CONNECTION;
use crate::endpoints::members::Members;
use crate::endpoints::{connect, tls};
use crate::registration::client::exchange;
use crate::registration::messages::{
    InvalidMessage, MAX_REQUEST_BYTES, decode_response, encode_refusal, encode_request,
    encode_response,
};
use crate::registration::server::{ServeError, TimeLimits, serve};
use crate::registration::{
    CertificateIssuer, CertificateRequest, CertificateResponse, RegistrationError, join,
};
use crate::{Authority, BoxFuture, ClusterId, Identity, IssueError, JoinToken, PublicKey};

/// Time limit of a step that has to succeed, with a large margin for busy machines.
const LONG: Duration = Duration::from_secs(30);
/// Time limit of a step that has to time out.
const SHORT: Duration = Duration::from_millis(100);

const LONG_LIMITS: TimeLimits = TimeLimits {
    receive: LONG,
    issue: LONG,
    respond: LONG,
};

/// Member of a cluster that accepts connections for certificate requests.
struct Member {
    authority: Arc<Authority>,
    endpoint: Endpoint,
    address: SocketAddr,
}

impl Member {
    fn start() -> Self {
        let now = SystemTime::now();
        let authority = Authority::generate(ClusterId(1), now).expect("an authority");
        let node = NodeId(NonZeroU64::MIN);
        let identity = Identity::generate(&authority, node, now).expect("an identity");
        let members = Arc::new(Members::new(identity).expect("a valid key"));
        let tls = tls::server_config(members).expect("a TLS configuration");
        let config = ServerConfig::with_crypto(Arc::new(tls));
        let endpoint = Endpoint::server(config, ([127, 0, 0, 1], 0).into()).expect("a free port");
        Self {
            authority: Arc::new(authority),
            address: endpoint.local_addr().expect("an address"),
            endpoint,
        }
    }

    async fn accept(&self) -> Connection {
        let incoming = self.endpoint.accept().await.expect("a caller");
        incoming.await.expect("a connection")
    }

    /// Connects to this member like a new node.
    async fn connect(&self) -> Connection {
        let caller = Endpoint::client(([127, 0, 0, 1], 0).into()).expect("a free port");
        let tls = tls::client_config(tls::REGISTRATION_ALPN, None, |_, _, _| Ok(()));
        let tls = tls.expect("a TLS configuration");
        let connection = connect(&caller, REGISTRATION_CONNECTION, 0, self.address, tls).await;
        connection.expect("a connection")
    }

    /// Returns the error with which a new node fails to join, while `respond` handles its connection.
    async fn join_error(&self, respond: impl AsyncFnOnce(Connection)) -> RegistrationError {
        let token = JoinToken::new(ClusterId(1), self.authority.fingerprint()).expect("a token");
        let seed = self.address.to_string();
        let (joined, ()) = tokio::join!(join(&seed, &token, Bytes::new()), async {
            respond(self.accept().await).await;
        });
        joined.expect_err("no usable certificate")
    }

    /// Handles a request that `call` sends on a new connection. Returns the result and what `call` returns.
    async fn serve<T>(
        &self,
        issuer: &dyn CertificateIssuer,
        limits: &TimeLimits,
        call: impl AsyncFnOnce(Connection) -> T,
    ) -> (Result<(), ServeError>, T) {
        tokio::join!(
            async {
                let connection = self.accept().await;
                serve(issuer, &connection, None, limits).await
            },
            async { call(self.connect().await).await }
        )
    }
}

/// Sends `response` to whatever request arrives, and waits until the caller has received it.
async fn respond(connection: Connection, response: Vec<u8>) {
    let (mut send, mut receive) = connection.accept_bi().await.expect("a request");
    receive.read_to_end(MAX_REQUEST_BYTES).await.expect("all");
    send.write_all(&response).await.expect("written");
    send.finish().expect("open");
    let _ = send.stopped().await;
}

/// Issues no certificates.
enum Issuer {
    Refuses,
    NeverResponds,
    /// Sends a response that is larger than the flow-control window of the requesting node.
    RespondsAtLength(Arc<Authority>),
}

impl CertificateIssuer for Issuer {
    fn issue(
        &self,
        request: CertificateRequest,
    ) -> BoxFuture<Result<CertificateResponse, IssueError>> {
        match self {
            Self::Refuses => Box::pin(async { Err("the token has expired".into()) }),
            Self::NeverResponds => Box::pin(pending()),
            Self::RespondsAtLength(authority) => {
                let response = issue(authority, &request.key, vec![0; 1 << 20]);
                Box::pin(async { Ok(response) })
            }
        }
    }
}

fn issue(authority: &Authority, key: &PublicKey, answer: Vec<u8>) -> CertificateResponse {
    let node = NodeId(NonZeroU64::MAX);
    let certificate = authority.issue(node, key, SystemTime::now());
    CertificateResponse {
        certificate: certificate.expect("a certificate"),
        trust: authority.trust().clone(),
        answer: answer.into(),
    }
}

fn key() -> PublicKey {
    PublicKey::from_bytes(&[4; PublicKey::BYTES]).expect("65 bytes")
}

#[tokio::test]
async fn a_joining_node_reports_the_cause() {
    let member = Member::start();
    let seed = member.address.to_string();

    let refused = member
        .join_error(async |connection| respond(connection, encode_refusal("no room")).await)
        .await;
    assert_eq!(refused.to_string(), format!("{seed}: no room"));
    let expected = RegistrationError::Refused {
        member: seed.clone(),
        reason: "no room".into(),
    };
    assert_eq!(refused, expected);

    for (response, words) in [
        (vec![2], "has the unknown format 2"),
        (vec![], "is incomplete"),
        (
            encode_response(&issue(&member.authority, &other_key(), vec![])),
            "the certificate doesn't match the key",
        ),
    ] {
        let error = member
            .join_error(async |connection| respond(connection, response).await)
            .await;
        let is_invalid = matches!(error, RegistrationError::InvalidResponse { .. });
        assert!(is_invalid && error.to_string().contains(words), "{error}");
    }

    let dropped = member.join_error(async |connection| drop(connection)).await;
    let busy = member
        .join_error(async |connection| CloseReason::TooManyRequests.close(&connection))
        .await;
    for (error, words) in [
        (dropped, "peer dropped the connection"),
        (busy, "too many certificate requests at the moment"),
    ] {
        let is_lost = matches!(error, RegistrationError::Disconnected { .. });
        assert!(is_lost && error.to_string().contains(words), "{error}");
    }
}

fn other_key() -> PublicKey {
    let key = crate::identity::authority::new_key().expect("a key");
    PublicKey::from_key_pair(&key).expect("a P-256 key")
}

#[tokio::test]
async fn a_joining_node_distinguishes_members_from_other_nodes() {
    let token = |member: &Member, cluster| {
        JoinToken::new(ClusterId(cluster), member.authority.fingerprint()).expect("a token")
    };
    let (member, other) = (Member::start(), Member::start());
    let seed = member.address.to_string();
    for (cluster, words) in [
        (1, "the join token is older than the cluster's CA"),
        (2, "peer belongs to another cluster"),
    ] {
        let token = token(&other, cluster);
        let (error, _) = tokio::join!(join(&seed, &token, Bytes::new()), async {
            member.endpoint.accept().await.expect("a caller").await
        });
        let error = error.expect_err("another authority");
        let is_untrusted = matches!(error, RegistrationError::Untrusted(_));
        assert!(is_untrusted && error.to_string().contains(words), "{error}");
    }

    let unreachable = join("127.0.0.1", &token(&member, 1), Bytes::new()).await;
    let unreachable = unreachable.expect_err("the port is missing");
    assert!(
        matches!(unreachable, RegistrationError::Unreachable(_)),
        "{unreachable}"
    );
}

#[tokio::test]
async fn a_joining_node_does_not_wait_forever() {
    let member = Member::start();
    let (_connection, result) = tokio::join!(member.accept(), async {
        exchange("seed", &member.connect().await, b"", SHORT).await
    });
    let member = "seed".into();
    assert_eq!(result, Err(RegistrationError::TimedOut { member }));
}

#[tokio::test]
async fn a_member_tells_the_cause_to_the_caller() {
    let member = Member::start();
    let valid = encode_request(&[1; 16], &key(), b"");
    let mut wrong_key = valid.clone();
    wrong_key.truncate(1 + 4 + 16);
    wrong_key.extend_from_slice(b"\x00\x00\x00\x03key\x00\x00\x00\x00");
    let invalid = ServeError::InvalidRequest;
    for (request, error) in [
        (
            valid.clone(),
            ServeError::Refused("the token has expired".into()),
        ),
        (vec![2], invalid(InvalidMessage::UnknownVersion(2))),
        (vec![1], invalid(InvalidMessage::WrongFrameCount)),
        (valid[..9].to_vec(), invalid(InvalidMessage::Incomplete)),
        (wrong_key, invalid(InvalidMessage::InvalidKey)),
        (
            encode_request(b"", &key(), b""),
            invalid(InvalidMessage::NoToken),
        ),
        (
            vec![1; MAX_REQUEST_BYTES + 1],
            invalid(InvalidMessage::TooLong),
        ),
    ] {
        let call =
            async |connection: Connection| exchange("member", &connection, &request, LONG).await;
        let (served, response) = member.serve(&Issuer::Refuses, &LONG_LIMITS, call).await;
        let response = decode_response(response.expect("a response"));
        assert_eq!(response, Ok(Err(error.to_string())));
        assert!(!error.is_local());
        assert_eq!(served, Err(error));
    }
}

#[tokio::test]
async fn a_member_reports_callers_that_stop() {
    let member = Member::start();
    let request = encode_request(&[1; 16], &key(), b"");
    let (served, ()) = member
        .serve(&Issuer::Refuses, &LONG_LIMITS, async |connection| {
            let (mut send, _receive) = connection.open_bi().await.expect("open");
            send.write_all(&request[..5]).await.expect("written");
            connection.close(0u32.into(), b"");
        })
        .await;
    assert_eq!(
        served,
        Err(ServeError::RequestAborted(
            "peer dropped the connection".into()
        ))
    );

    let limits = TimeLimits {
        receive: SHORT,
        ..LONG_LIMITS
    };
    let idle = async |connection: Connection| connection.closed().await;
    let (served, _) = member.serve(&Issuer::Refuses, &limits, idle).await;
    assert_eq!(served, Err(ServeError::RequestTimedOut));

    let issuer = Issuer::RespondsAtLength(member.authority.clone());
    let limits = TimeLimits {
        respond: SHORT,
        ..LONG_LIMITS
    };
    let (served, _) = member
        .serve(&issuer, &limits, async |connection| {
            let (mut send, _receive) = connection.open_bi().await.expect("open");
            send.write_all(&request).await.expect("written");
            send.finish().expect("open");
            connection.closed().await
        })
        .await;
    assert_eq!(served, Err(ServeError::ResponseTimedOut));

    let (served, ()) = member
        .serve(&issuer, &LONG_LIMITS, async |connection| {
            let (mut send, mut receive) = connection.open_bi().await.expect("open");
            send.write_all(&request).await.expect("written");
            send.finish().expect("open");
            receive.read_exact(&mut [0; 100]).await.expect("a part");
            connection.close(0u32.into(), b"");
        })
        .await;
    assert_eq!(
        served,
        Err(ServeError::ResponseLost(
            "peer dropped the connection".into()
        ))
    );
}

#[tokio::test]
async fn a_cluster_that_cannot_decide_says_so() {
    let member = Member::start();
    let limits = TimeLimits {
        issue: SHORT,
        ..LONG_LIMITS
    };
    let request = encode_request(&[1; 16], &key(), b"");
    let call = async |connection: Connection| exchange("member", &connection, &request, LONG).await;
    let (served, response) = member.serve(&Issuer::NeverResponds, &limits, call).await;
    let error = served.expect_err("no decision");
    assert!(error.is_local() && error == ServeError::IssuerTimedOut);
    let response = decode_response(response.expect("a response"));
    assert_eq!(response, Ok(Err(error.to_string())));
}
