//! Mutual TLS 1.3 between nodes, with certificate verifiers that check cluster membership.
//!
//! Session resumption is disabled, because it would skip the membership check.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::{CryptoProvider, ring, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::endpoints::members::Members;
use crate::identity::verify::{CertificateRefusal, SIGNATURE_ALGORITHMS};

/// Application protocol (ALPN, RFC 7301) of the connections of a link.
pub(crate) const LINK_ALPN: &[u8] = b"dunlin-link";
/// Application protocol (ALPN, RFC 7301) of certificate requests.
pub(crate) const REGISTRATION_ALPN: &[u8] = b"dunlin-register";

/// Server name in the handshake. It is always the same, because certificates identify nodes, not host names.
pub(crate) const SERVER_NAME: &str = "node.dunlin";

fn provider() -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        // AES comes first, because it is the fastest on CPUs with AES instructions.
        cipher_suites: vec![
            ring::cipher_suite::TLS13_AES_128_GCM_SHA256,
            ring::cipher_suite::TLS13_CHACHA20_POLY1305_SHA256,
        ],
        ..dunlin_net::server_crypto_provider()
    })
}

/// Creates the TLS configuration for incoming connections. It accepts members, even with expired certificates, and
/// callers without a certificate. `accept.rs` decides what each caller may do.
pub(crate) fn server_config(members: Arc<Members>) -> Result<QuicServerConfig, Error> {
    let verifier = {
        let members = members.clone();
        PeerVerifier(Box::new(move |certificate, others, now| {
            let admitted = members.admit(certificate, others, now);
            admitted.map(drop).map_err(tls_error)
        }))
    };
    let mut config = rustls::ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(Arc::new(LocalCertificate(members)));
    config.alpn_protocols = vec![LINK_ALPN.into(), REGISTRATION_ALPN.into()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    QuicServerConfig::try_from(config).map_err(|error| Error::General(error.to_string()))
}

/// Returns the TLS error whose alert tells the peer why its certificate was refused. `close_reason.rs` explains the
/// alerts on the other side, so they must not change.
fn tls_error(refusal: CertificateRefusal) -> Error {
    Error::from(match refusal {
        CertificateRefusal::Malformed => CertificateError::BadEncoding,
        CertificateRefusal::OtherCluster => CertificateError::UnknownIssuer,
        CertificateRefusal::OtherAuthority => CertificateError::BadSignature,
        CertificateRefusal::Expired | CertificateRefusal::ExpiredIssuer => {
            CertificateError::Expired
        }
        CertificateRefusal::Removed => CertificateError::Revoked,
        CertificateRefusal::NotAMember
        | CertificateRefusal::OtherNode { .. }
        | CertificateRefusal::OutdatedToken => CertificateError::ApplicationVerificationFailure,
    })
}

/// TLS configuration for outgoing connections.
#[derive(Clone)]
pub(crate) struct ClientTls {
    pub config: Arc<QuicClientConfig>,
    /// Reason why the peer's certificate was refused.
    pub refusal: Arc<Mutex<Option<CertificateRefusal>>>,
}

/// Creates the TLS configuration for an outgoing connection. `check` verifies the peer's certificates. `members`
/// provides the local certificate, if the node has one.
pub(crate) fn client_config(
    protocol: &[u8],
    members: Option<Arc<Members>>,
    check: impl Fn(
        &CertificateDer<'_>,
        &[CertificateDer<'_>],
        UnixTime,
    ) -> Result<(), CertificateRefusal>
    + Send
    + Sync
    + 'static,
) -> Result<ClientTls, Error> {
    let refusal = Arc::new(Mutex::new(None));
    let verifier = {
        let refusal = refusal.clone();
        PeerVerifier(Box::new(move |certificate, others, now| {
            check(certificate, others, now).map_err(|reason| {
                *refusal.lock() = Some(reason);
                CertificateError::ApplicationVerificationFailure.into()
            })
        }))
    };
    let config = rustls::ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match members {
        Some(members) => config.with_client_cert_resolver(Arc::new(LocalCertificate(members))),
        None => config.with_no_client_auth(),
    };
    config.alpn_protocols = vec![protocol.into()];
    config.resumption = Resumption::disabled();
    let config = QuicClientConfig::try_from(config);
    let config = config.map_err(|error| Error::General(error.to_string()))?;
    Ok(ClientTls {
        config: Arc::new(config),
        refusal,
    })
}

/// Presents the current certificate of the local node.
struct LocalCertificate(Arc<Members>);

impl ResolvesServerCert for LocalCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.certified_key())
    }
}

impl ResolvesClientCert for LocalCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.0.certified_key())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl fmt::Debug for LocalCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LocalCertificate")
    }
}

/// Verifies the certificates of the peer, for incoming and outgoing connections.
struct PeerVerifier(Box<Check>);

type Check =
    dyn Fn(&CertificateDer<'_>, &[CertificateDer<'_>], UnixTime) -> Result<(), Error> + Send + Sync;

/// Methods that are the same for the verifiers of client and server certificates.
macro_rules! signature_methods {
    () => {
        fn verify_tls12_signature(
            &self,
            _: &[u8],
            _: &CertificateDer<'_>,
            _: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            Err(Error::General("TLS 1.2 is not supported".into()))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signature, &SIGNATURE_ALGORITHMS)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            SIGNATURE_ALGORITHMS.supported_schemes()
        }
    };
}

impl ClientCertVerifier for PeerVerifier {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        (self.0)(certificate, others, now)?;
        Ok(ClientCertVerified::assertion())
    }

    signature_methods!();
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        (self.0)(certificate, others, now)?;
        Ok(ServerCertVerified::assertion())
    }

    signature_methods!();
}

impl fmt::Debug for PeerVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PeerVerifier")
    }
}
