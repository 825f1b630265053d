//! Verification of servers whose certificates don't name their host. Only explicit settings select it.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use super::certificate;

/// Certificates to accept.
#[derive(Debug)]
pub(super) enum Trust {
    /// Exactly these certificates, whatever their issuers, names and dates.
    Pinned(Vec<CertificateDer<'static>>),
    /// Certificates from these authorities for this name. The common name only counts in a
    /// certificate without alternative names (RFC 6125, 6.4.4).
    Name(RootCertStore, String),
}

#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) trust: Trust,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match &self.trust {
            Trust::Pinned(pinned) if pinned.iter().any(|it| it[..] == end_entity[..]) => {}
            Trust::Pinned(_) => return Err(CertificateError::ApplicationVerificationFailure.into()),
            Trust::Name(roots, name) => {
                let (parsed, algorithms) = (
                    ParsedCertificate::try_from(end_entity)?,
                    self.algorithms.all,
                );
                verify_server_cert_signed_by_trust_anchor(
                    &parsed,
                    roots,
                    intermediates,
                    now,
                    algorithms,
                )?;
                let common_name = certificate::common_name(end_entity);
                verify_name(&parsed, common_name.as_deref(), name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    // The signature functions of rustls refuse X.509 version 1 certificates, so the methods for TLS
    // 1.2 and 1.3 extract the public key themselves.
    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(certificate)?;
        let key = webpki::RawPublicKeyEntity::try_from(&key)
            .map_err(|_| CertificateError::BadEncoding)?;
        // Tries all algorithms of the signature scheme, because in TLS 1.2 it doesn't determine the
        // curve.
        let schemes = self.algorithms.mapping.iter();
        let mut candidates = schemes
            .filter(|it| it.0 == signed.scheme)
            .flat_map(|it| it.1);
        if candidates.any(|it| {
            key.verify_signature(*it, message, signed.signature())
                .is_ok()
        }) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = public_key(certificate)?;
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn verify_name(
    parsed: &ParsedCertificate<'_>,
    common_name: Option<&str>,
    name: &str,
) -> Result<(), Error> {
    // The expected name may be a common name that is no host name, such as `project:instance`.
    // Checking the reserved name `invalid` instead (RFC 6761, 6.4) fails with an error that lists
    // the certificate's alternative names.
    let host = ServerName::try_from(name).or(ServerName::try_from("invalid"));
    match verify_server_name(
        parsed,
        &host.map_err(|_| CertificateError::NotValidForName)?,
    ) {
        Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext {
            expected,
            presented,
        })) if presented.is_empty() => {
            if common_name.is_some_and(|it| it.eq_ignore_ascii_case(name)) {
                return Ok(());
            }
            let presented = Vec::from_iter(common_name.map(|it| it.escape_debug().to_string()));
            Err(CertificateError::NotValidForNameContext {
                expected,
                presented,
            }
            .into())
        }
        Ok(()) if ServerName::try_from(name).is_err() => {
            Err(CertificateError::NotValidForName.into())
        }
        result => result,
    }
}

fn public_key<'a>(
    certificate: &'a CertificateDer<'_>,
) -> Result<SubjectPublicKeyInfoDer<'a>, Error> {
    let key = certificate::public_key(certificate);
    Ok(key.ok_or(CertificateError::BadEncoding)?.into())
}
