//! Interface to the part of a node that decides about certificate requests.

use std::error::Error;

use bytes::Bytes;
use dunlin_meta::NodeId;
use rustls::pki_types::CertificateDer;

use crate::identity::authority::PublicKey;
use crate::identity::trust::TrustBundle;
use crate::transport::BoxFuture;

/// Reason why an issuer refuses a request. Only its message reaches the requesting node.
pub type IssueError = Box<dyn Error + Send + Sync>;

/// Issues certificates to nodes that request them.
pub trait CertificateIssuer: Send + Sync + 'static {
    /// Handles a certificate request. Errors are shown to the operator of the requesting node, so they should say what
    /// to do.
    fn issue(
        &self,
        request: CertificateRequest,
    ) -> BoxFuture<Result<CertificateResponse, IssueError>>;
}

/// Request for a node certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateRequest {
    /// Node that requests the certificate.
    pub applicant: Applicant,
    /// Public key to be certified.
    pub key: PublicKey,
    /// Additional data that the requesting node passed to [`join`](crate::join) or [`renew`](crate::renew).
    pub details: Bytes,
}

/// Node that requests a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Applicant {
    /// Node that sent the secret of a join token with this hash ([`JoinToken::hash`](crate::JoinToken::hash)). The
    /// [`CertificateIssuer`] must check that the cluster accepts this token.
    New([u8; 32]),
    /// Member, authenticated by its current certificate.
    Member(NodeId),
}

/// Response to a successful certificate request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateResponse {
    /// Certificate for the requesting node, issued by [`Authority::issue`](crate::Authority::issue).
    pub certificate: CertificateDer<'static>,
    /// The certificate authorities (CAs) that the requesting node has to trust.
    pub trust: TrustBundle,
    /// Additional data, which [`join`](crate::join) or [`renew`](crate::renew) returns on the requesting node. The
    /// whole response is limited to 4 MiB.
    pub answer: Bytes,
}
