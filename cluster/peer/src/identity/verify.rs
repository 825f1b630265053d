//! Verifies that a CA of the cluster has issued the certificate of another node.

use dunlin_meta::NodeId;
use rustls::SignatureScheme;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::parse_x509_certificate;

use crate::ClusterId;
use crate::identity::certificate::parse_name;
use crate::identity::trust::MAX_CERTIFICATES;

/// Signature algorithms accepted in certificates and TLS handshakes.
pub(crate) static SIGNATURE_ALGORITHMS: WebPkiSupportedAlgorithms = WebPkiSupportedAlgorithms {
    // Ed25519 is only used by CAs that are derived from a secret.
    all: &[webpki::ring::ECDSA_P256_SHA256, webpki::ring::ED25519],
    mapping: &[(
        SignatureScheme::ECDSA_NISTP256_SHA256,
        &[webpki::ring::ECDSA_P256_SHA256],
    )],
};

/// Node to which a CA of the cluster has issued a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CertifiedNode {
    pub node: NodeId,
    /// Whether the certificate has expired. The node can then only request a new certificate.
    pub is_expired: bool,
}

/// Reason for refusing the certificate of another node. `Display` says what to do about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CertificateRefusal {
    /// The certificate cannot be parsed.
    #[error("peer's certificate cannot be parsed")]
    Malformed,
    /// A CA of another cluster issued the certificate.
    #[error("peer belongs to another cluster")]
    OtherCluster,
    /// The certificate names this cluster, but no CA that the local node trusts has issued it. One of the two nodes was
    /// down while the CA was replaced.
    #[error("{OTHER_AUTHORITY}")]
    OtherAuthority,
    /// The CA was replaced after the join token of the local node was created.
    #[error(
        "the join token is older than the cluster's CA: create a new one with `dunlin cluster token`, or use \
         the cluster.secret of the other nodes"
    )]
    OutdatedToken,
    /// The certificate has expired.
    #[error(
        "peer's certificate has expired; the peer renews it automatically once it reaches a voter"
    )]
    Expired,
    /// The member that this node has asked for a certificate has an expired certificate itself.
    #[error(
        "peer's certificate has expired by the clock of this node, so that peer cannot be trusted to issue a \
         certificate: check this node's clock; if it is right, add the address of a voter to cluster.join on this \
         node, because voters renew their own certificates"
    )]
    ExpiredIssuer,
    /// The node was removed from the cluster.
    #[error("peer was removed from the cluster")]
    Removed,
    /// The cluster has no member with the ID in the certificate, as far as the local node knows.
    #[error("peer is not a member of the cluster")]
    NotAMember,
    /// The certificate belongs to another node than expected at this address.
    #[error("the address belongs to another node: found node {found} instead of node {expected}")]
    OtherNode {
        /// Node that has the certificate.
        found: NodeId,
        /// Node that should have the address.
        expected: NodeId,
    },
}

/// Message for operators about [`CertificateRefusal::OtherAuthority`].
pub(crate) const OTHER_AUTHORITY: &str = "the two nodes have certificates of different CAs of this cluster, because one \
     of them was down while the CA was replaced. Remove that node with `dunlin cluster remove`, delete the directory \
     `cluster` in its data_dir, and start it with a new token; it keeps its sessions";

/// Verifies that one of the `authorities` issued a certificate to a node of `cluster`, directly or through the
/// cross-signed CA certificates in `others`.
pub(crate) fn verify_certificate(
    authorities: &[CertificateDer<'_>],
    others: &[CertificateDer<'_>],
    cluster: ClusterId,
    certificate: &CertificateDer<'_>,
    now: UnixTime,
) -> Result<CertifiedNode, CertificateRefusal> {
    let parsed = webpki::EndEntityCert::try_from(certificate);
    let parsed = parsed.map_err(|_| CertificateRefusal::Malformed)?;
    let anchors = authorities.iter().map(webpki::anchor_from_trusted_cert);
    let anchors = anchors
        .collect::<Result<Vec<_>, _>>()
        .map_err(|_| CertificateRefusal::OtherCluster)?;
    let named = parse_name(&parsed).filter(|(named, _)| *named == cluster);
    let untrusted = match named {
        Some(_) => CertificateRefusal::OtherAuthority,
        None => CertificateRefusal::OtherCluster,
    };
    let check = |time| {
        let usage = webpki::KeyUsage::client_auth();
        parsed
            .verify_for_usage(
                SIGNATURE_ALGORITHMS.all,
                &anchors,
                others,
                time,
                usage,
                None,
                None,
            )
            .map(drop)
    };
    let mut result = check(now);
    // CAs never issue certificates in advance, so a certificate that is not valid yet only shows that a clock is or was
    // wrong. The chain is then checked at the earliest time at which all its certificates are valid.
    for _ in 0..=others.len().min(MAX_CERTIFICATES) {
        if let Err(webpki::Error::CertNotValidYet { not_before, .. }) = result {
            result = check(not_before);
        }
    }
    let is_expired = match result {
        Ok(()) => false,
        // Expiry alone is not an error here. Verify the chain again at the last moment of its validity, and report the
        // expiry to the caller.
        Err(webpki::Error::CertExpired { not_after, .. }) => {
            check(not_after).map_err(|_| untrusted)?;
            true
        }
        Err(_) => return Err(untrusted),
    };
    match named {
        Some((_, Some(node))) => Ok(CertifiedNode { node, is_expired }),
        _ => Err(CertificateRefusal::OtherCluster),
    }
}

/// Returns whether one of the `authorities` has signed a certificate. A valid signature shows that the certificate is
/// undamaged.
pub(crate) fn is_signed_by_any(
    certificate: &CertificateDer<'_>,
    authorities: &[CertificateDer<'_>],
) -> bool {
    let has_signed = |authority: &CertificateDer<'_>| {
        let (_, parsed) = parse_x509_certificate(certificate).ok()?;
        let signed: &[u8] = parsed.tbs_certificate.as_ref();
        let signature: &[u8] = &parsed.signature_value.data;
        webpki::EndEntityCert::try_from(certificate).ok()?;
        let authority = webpki::EndEntityCert::try_from(authority).ok()?;
        let mut algorithms = SIGNATURE_ALGORITHMS.all.iter();
        algorithms.find_map(|algorithm| {
            authority
                .verify_signature(*algorithm, signed, signature)
                .ok()
        })
    };
    authorities
        .iter()
        .any(|authority| has_signed(authority).is_some())
}
