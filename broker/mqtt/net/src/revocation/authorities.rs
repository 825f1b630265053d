//! Search for the issuers of a client certificate, and its verification with their revocation lists.

use std::sync::Arc;

use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use webpki::{
    ALL_VERIFICATION_ALGS, EndEntityCert, ExpirationPolicy, KeyUsage, RevocationCheckDepth,
    RevocationOptions, RevocationOptionsBuilder, UnknownStatusPolicy, VerifiedPath,
};

use super::lists::RevocationLists;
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

    /// Verifies the chain of a client certificate, and that a current list of its issuer covers it. As in Mosquitto,
    /// the authorities themselves need no list. Revoked intermediate ones are found after the handshake.
    pub fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        lists: &RevocationLists,
        time: UnixTime,
    ) -> Result<(), webpki::Error> {
        let certificate = EndEntityCert::try_from(certificate)?;
        let issuer = self.issuer_at(&certificate, intermediates, time)?;
        let lists = lists.signed_by(&issuer);
        // webpki only reads the first list whose scope includes the certificate, but each one can revoke it.
        for list in &lists {
            if list.find_serial(certificate.serial())?.is_some() {
                return Err(webpki::Error::CertRevoked);
            }
        }
        let revocation = RevocationOptionsBuilder::new(&lists)
            .map_err(|_| webpki::Error::UnknownRevocationStatus)?
            .with_depth(RevocationCheckDepth::EndEntity)
            .with_status_policy(UnknownStatusPolicy::Deny)
            .with_expiration_policy(ExpirationPolicy::Enforce)
            .build();
        self.verified_path(&certificate, intermediates, time, Some(revocation))?;
        Ok(())
    }

    /// Reads the certificates that a client has sent in a successful handshake. Returns `None` if they are malformed.
    pub fn read_client(&self, chain: &[CertificateDer<'_>]) -> Option<Box<ClientCertificate>> {
        let (certificate, intermediates) = chain.split_first()?;
        let parsed = EndEntityCert::try_from(certificate).ok()?;
        let serial = CertificateSerial {
            number: parsed.serial().into(),
            issuer: self.issuer_at_any_time(&parsed, intermediates)?,
        };
        Some(Box::new(ClientCertificate {
            serial: Some(Arc::new(serial)),
            ..ClientCertificate::from_der(certificate)?
        }))
    }

    fn issuer_at_any_time(
        &self,
        certificate: &EndEntityCert<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Option<Arc<Issuer>> {
        // Dates only select the path: the handshake has checked them, if it had to.
        let mut time = UnixTime::now();
        for _ in 0..=intermediates.len() + 2 {
            time = match self.issuer_at(certificate, intermediates, time) {
                Err(webpki::Error::CertExpired { not_after, .. }) => not_after,
                Err(webpki::Error::CertNotValidYet { not_before, .. }) => not_before,
                issuer => return issuer.ok(),
            };
        }
        None
    }

    /// Returns the issuer that a certificate has if it is valid. The caller must verify that.
    fn issuer_at(
        &self,
        certificate: &EndEntityCert<'_>,
        intermediates: &[CertificateDer<'_>],
        time: UnixTime,
    ) -> Result<Arc<Issuer>, webpki::Error> {
        // Usually there is only one candidate.
        let mut named = self
            .issuers
            .iter()
            .filter(|issuer| *issuer.name == *certificate.issuer());
        if let ([], Some(only), None) = (intermediates, named.next(), named.next()) {
            return Ok(only.clone());
        }
        // Otherwise only the signatures tell, because a client can send any certificates in any order.
        let path = self.verified_path(certificate, intermediates, time, None)?;
        self.first_issuer(&path).ok_or(webpki::Error::BadDer)
    }

    fn verified_path<'p>(
        &'p self,
        certificate: &'p EndEntityCert<'p>,
        intermediates: &'p [CertificateDer<'p>],
        time: UnixTime,
        revocation: Option<RevocationOptions<'_>>,
    ) -> Result<VerifiedPath<'p>, webpki::Error> {
        certificate.verify_for_usage(
            ALL_VERIFICATION_ALGS,
            &self.anchors,
            intermediates,
            time,
            KeyUsage::client_auth(),
            revocation,
            None,
        )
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

/// Returns whether the key of an authority has signed a certificate.
pub(crate) fn has_signed(authority: &CertificateDer<'_>, certificate: &CertificateDer<'_>) -> bool {
    Fields::read(authority).is_some_and(|authority| is_signed_by(certificate, authority.key))
}

impl<'a> Fields<'a> {
    fn read(encoded: &'a [u8]) -> Option<Self> {
        let mut fields = certificate_fields(encoded)?.map(|field| field.data);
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
