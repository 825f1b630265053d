//! Verification of client certificates in the handshakes of TLS and QUIC.

use std::fmt;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
    client::danger::HandshakeSignatureValid,
};

use crate::revocation::{ClientAuthorities, RevocationLists};

/// Verifier that adds revocation lists and `tls.ignore_client_certificate_dates` to that of rustls.
pub(super) struct ClientVerifier {
    /// Verifier for the same authorities, without revocation lists. It would take the first list with the issuer's
    /// name, which may be outdated or belong to another key.
    pub chains: Arc<dyn ClientCertVerifier>,
    pub authorities: Arc<ClientAuthorities>,
    /// Lists of `tls.crl`. Empty only without that setting.
    pub lists: RevocationLists,
    /// Whether to choose a time at which the whole chain was valid. The client is refused if there is no such time.
    pub ignores_dates: bool,
}

impl ClientVerifier {
    fn verify_at(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        time: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verify_chain = || {
            self.chains
                .verify_client_cert(end_entity, intermediates, time)
        };
        if self.lists.is_empty() {
            return verify_chain();
        }
        let verified = self
            .authorities
            .verify(end_entity, intermediates, &self.lists, time);
        let Err(error) = verified else {
            return Ok(ClientCertVerified::assertion());
        };
        // Faults of the chain come first. Only rustls can convert them into its errors and alerts.
        verify_chain()?;
        Err(Error::InvalidCertificate(match error {
            webpki::Error::CertRevoked => CertificateError::Revoked,
            webpki::Error::UnknownRevocationStatus => CertificateError::UnknownRevocationStatus,
            webpki::Error::CrlExpired { time, next_update } => {
                CertificateError::ExpiredRevocationListContext { time, next_update }
            }
            error => CertificateError::Other(OtherError(Arc::new(error))),
        }))
    }
}

impl fmt::Debug for ClientVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientVerifier").finish_non_exhaustive()
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        mut now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if !self.ignores_dates {
            return self.verify_at(end_entity, intermediates, now);
        }
        // Each retry moves `now` into the validity period of one more certificate. One retry per certificate is enough,
        // unless the periods don't overlap.
        for _ in 0..=intermediates.len() + 1 {
            now = match self.verify_at(end_entity, intermediates, now) {
                Err(Error::InvalidCertificate(CertificateError::ExpiredContext {
                    not_after,
                    ..
                })) => not_after,
                Err(Error::InvalidCertificate(CertificateError::NotValidYetContext {
                    not_before,
                    ..
                })) => not_before,
                outcome => return outcome,
            };
        }
        self.verify_at(end_entity, intermediates, now)
    }

    fn offer_client_auth(&self) -> bool {
        self.chains.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.chains.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chains.root_hint_subjects()
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains
            .verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains
            .verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}
