//! Search for the issuers of a verified client certificate.

use std::sync::Arc;

use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert, KeyUsage, VerifiedPath};

use super::serial::{CertificateSerial, Issuer};
use super::signature::is_signed_by;
use crate::certificate::ClientCertificate;
use crate::der::certificate_fields;

/// Maximum number of authorities in `tls.client_ca` that are followed from one of them towards its root. Authorities
/// that have signed each other form a cycle.
const MAX_TRUSTED_DEPTH: usize = 8;

/// Certificate authorities of `tls.client_ca`.
#[derive(Default)]
pub(crate) struct ClientAuthorities {
    anchors: Vec<TrustAnchor<'static>>,
    /// Issuer for each element of `anchors`.
    issuers: Vec<Arc<Issuer>>,
}

/// Fields of a certificate that link it to its issuer, without their tags and lengths.
struct Fields<'a> {
    encoded: &'a [u8],
    number: &'a [u8],
    issuer: &'a [u8],
    subject: &'a [u8],
    key: &'a [u8],
}

impl ClientAuthorities {
    /// Links trusted certificates to each other, so that a root can also revoke an intermediate authority that is
    /// itself trusted. `anchors` must contain the trust anchor of each certificate, in the same order.
    pub fn new(certificates: &[CertificateDer<'_>], anchors: Vec<TrustAnchor<'static>>) -> Self {
        debug_assert_eq!(certificates.len(), anchors.len());
        let trusted: Vec<_> = certificates
            .iter()
            .filter_map(|one| Fields::read(one))
            .collect();
        let issuer = |(certificate, anchor): (&CertificateDer<'_>, &TrustAnchor<'_>)| {
            let fields = Fields::read(certificate);
            let serial = fields.and_then(|own| own.serial_among(&trusted, MAX_TRUSTED_DEPTH));
            Issuer::shared(&anchor.subject, &anchor.subject_public_key_info, serial)
        };
        let issuers = certificates.iter().zip(&anchors).map(issuer).collect();
        Self { anchors, issuers }
    }

    /// Reads the certificates that a client has sent in a successful handshake. Returns `None` if they are malformed.
    pub fn read_client(&self, chain: &[CertificateDer<'_>]) -> Option<Box<ClientCertificate>> {
        let (certificate, intermediates) = chain.split_first()?;
        let parsed = EndEntityCert::try_from(certificate).ok()?;
        let serial = CertificateSerial {
            number: parsed.serial().into(),
            issuer: self.issuer_of(&parsed, intermediates)?,
        };
        Some(Box::new(ClientCertificate {
            serial: Some(Arc::new(serial)),
            ..ClientCertificate::from_der(certificate)?
        }))
    }

    fn issuer_of(
        &self,
        certificate: &EndEntityCert<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Option<Arc<Issuer>> {
        // Usually there is only one candidate, whose signature the handshake has verified already.
        let mut named = self
            .issuers
            .iter()
            .filter(|issuer| *issuer.name == *certificate.issuer());
        if let ([], Some(only), None) = (intermediates, named.next(), named.next()) {
            return Some(only.clone());
        }
        // Otherwise the path must be verified again, because rustls doesn't return it, and a client can send any
        // certificates in any order. Dates only select the path: the handshake has checked them, if it had to.
        let mut time = UnixTime::now();
        for _ in 0..=intermediates.len() + 2 {
            let verified = certificate.verify_for_usage(
                ALL_VERIFICATION_ALGS,
                &self.anchors,
                intermediates,
                time,
                KeyUsage::client_auth(),
                None,
                None,
            );
            time = match verified {
                Ok(path) => return self.first_issuer(&path),
                Err(webpki::Error::CertExpired { not_after, .. }) => not_after,
                Err(webpki::Error::CertNotValidYet { not_before, .. }) => not_before,
                Err(_) => break,
            };
        }
        None
    }

    /// Returns the issuer of the client certificate in a verified path.
    fn first_issuer(&self, path: &VerifiedPath<'_>) -> Option<Arc<Issuer>> {
        let index = self
            .anchors
            .iter()
            .position(|anchor| anchor == path.anchor())?;
        let mut issuer = self.issuers[index].clone();
        for intermediate in path.intermediate_certificates().rev() {
            let encoded = intermediate.der();
            let fields = Fields::read(&encoded)?;
            let serial = CertificateSerial {
                number: fields.number.into(),
                issuer,
            };
            issuer = Issuer::shared(fields.subject, fields.key, Some(serial));
        }
        Some(issuer)
    }
}

impl<'a> Fields<'a> {
    fn read(encoded: &'a [u8]) -> Option<Self> {
        let mut fields = certificate_fields(encoded)?.map(|field| field.content);
        Some(Self {
            encoded,
            number: fields.next()?,
            issuer: fields.nth(1)?,
            subject: fields.nth(1)?,
            key: fields.next()?,
        })
    }

    /// Returns the serial number of this certificate, if another one of `trusted` has signed it.
    fn serial_among(&self, trusted: &[Fields<'_>], depth: usize) -> Option<CertificateSerial> {
        let depth = depth.checked_sub(1)?;
        let parent = trusted.iter().find(|other| {
            other.subject == self.issuer
                && other.key != self.key
                && is_signed_by(self.encoded, other.key)
        })?;
        Some(CertificateSerial {
            number: self.number.into(),
            issuer: Issuer::shared(
                parent.subject,
                parent.key,
                parent.serial_among(trusted, depth),
            ),
        })
    }
}
