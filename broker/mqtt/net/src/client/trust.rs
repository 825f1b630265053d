//! TLS configuration of clients: trusted CAs and client certificate.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use super::error::TlsConfigError;
use crate::crypto::crypto_provider;
use crate::pem;

/// TLS settings of an outgoing connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsSettings {
    /// PEM files of trusted CAs, or directories with `.pem` and `.crt` files. If empty, the system's CAs are trusted.
    pub authorities: Vec<PathBuf>,
    /// PEM file with the client certificate and its intermediate certificates.
    pub certificate: Option<PathBuf>,
    /// PEM file with the unencrypted private key of the client certificate.
    pub key: Option<PathBuf>,
    /// Application protocols (ALPN), such as `mqtt` or `x-amzn-mqtt-ca` for AWS IoT.
    pub alpn: Vec<String>,
    /// Accept server certificates that were issued for other host names. Their chain, validity period and purpose are
    /// still verified.
    pub insecure: bool,
    /// Refuse TLS 1.2.
    pub only_tls13: bool,
}

/// Certificate chain and private key of a client.
pub type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Creates the TLS configuration of a client, and reads the certificate and key files in `settings`.
///
/// # Errors
/// A file is unreadable or invalid, there are no CA certificates, or the client certificate and its key don't match or
/// are not both configured.
pub fn tls_config(settings: &TlsSettings) -> Result<Arc<ClientConfig>, TlsConfigError> {
    config_with_pins(settings, Vec::new())
}

/// Creates the TLS configuration of a client that trusts the certificates in `file`: as CAs, and as the certificate of the
/// server itself. Names and dates of such a pinned certificate don't matter, but the server must have its key.
///
/// # Errors
/// The file is unreadable or invalid.
pub fn pinning_tls_config(file: &Path) -> Result<Arc<ClientConfig>, TlsConfigError> {
    let settings = TlsSettings {
        authorities: vec![file.into()],
        ..TlsSettings::default()
    };
    config_with_pins(&settings, load_ca_certificates(&settings.authorities)?)
}

/// Creates the TLS configuration of a client that accepts the servers that `verifier` accepts.
///
/// # Errors
/// The key of `identity` is unsupported, or doesn't belong to its certificate.
pub fn config_with_verifier(
    verifier: Arc<dyn ServerCertVerifier>,
    identity: Option<Identity>,
    only_tls13: bool,
) -> Result<ClientConfig, Error> {
    let versions: &[_] = if only_tls13 {
        &[&rustls::version::TLS13]
    } else {
        &[&rustls::version::TLS13, &rustls::version::TLS12]
    };
    let builder = ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
        .with_protocol_versions(versions)
        .expect("the provider supports both versions")
        // rustls considers any verifier dangerous that it hasn't chosen itself.
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    match identity {
        None => Ok(builder.with_no_client_auth()),
        Some((chain, key)) => builder.with_client_auth_cert(chain, key),
    }
}

fn config_with_pins(
    settings: &TlsSettings,
    pinned: Vec<CertificateDer<'static>>,
) -> Result<Arc<ClientConfig>, TlsConfigError> {
    let roots = Arc::new(roots(&settings.authorities)?);
    let standard = WebPkiServerVerifier::builder_with_provider(roots, Arc::new(crypto_provider()))
        .build()
        .map_err(TlsConfigError::Verifier)?;
    let verifier = Arc::new(Verifier {
        standard,
        ignores_name: settings.insecure,
        pinned,
    });
    let identity = match (&settings.certificate, &settings.key) {
        (None, None) => None,
        (Some(certificate), Some(key)) => {
            let chain = certificates(certificate)?;
            let private = pem::read_private_key(key)
                .map_err(|problem| TlsConfigError::KeyFile(key.clone(), problem))?;
            Some((chain, private))
        }
        _ => return Err(TlsConfigError::IncompleteIdentity),
    };
    let config = config_with_verifier(verifier, identity, settings.only_tls13);
    let mut config = config.map_err(|error| {
        // Only an identity can be refused, so both paths are set.
        let certificate = settings.certificate.clone().unwrap_or_default();
        let key = settings.key.clone().unwrap_or_default();
        match error {
            Error::InconsistentKeys(_) => TlsConfigError::KeyMismatch { key, certificate },
            error => TlsConfigError::Certificate(certificate, error),
        }
    })?;
    let names = settings.alpn.iter();
    config.alpn_protocols = names.map(|name| name.clone().into_bytes()).collect();
    Ok(Arc::new(config))
}

fn roots(paths: &[PathBuf]) -> Result<RootCertStore, TlsConfigError> {
    let mut store = RootCertStore::empty();
    // The system's CAs may include unsupported certificates, which are skipped. `load_ca_certificates` has already
    // checked that configured CA certificates are supported.
    store.add_parsable_certificates(load_ca_certificates(paths)?);
    Ok(store)
}

/// Reads the CA certificates in these files and directories. If `paths` is empty, returns the CA certificates trusted
/// by the system, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR` if set.
///
/// # Errors
/// A file is unreadable or invalid, or doesn't contain a CA certificate. Without `paths`: the system has no readable CA
/// certificates.
pub fn load_ca_certificates(
    paths: &[PathBuf],
) -> Result<Vec<CertificateDer<'static>>, TlsConfigError> {
    if paths.is_empty() {
        let found = rustls_native_certs::load_native_certs();
        return match (found.certs.is_empty(), found.errors.into_iter().next()) {
            (false, _) => Ok(found.certs),
            (true, Some(error)) => Err(TlsConfigError::SystemAuthorities(error)),
            (true, None) => Err(TlsConfigError::NoSystemAuthorities),
        };
    }
    let mut all = Vec::new();
    for path in paths {
        let files = pem::certificate_files(path);
        for file in files.map_err(|problem| TlsConfigError::AuthorityFile(path.clone(), problem))? {
            for certificate in certificates(&file)? {
                RootCertStore::empty()
                    .add(certificate.clone())
                    .map_err(|error| TlsConfigError::Authority(file.clone(), error))?;
                all.push(certificate);
            }
        }
    }
    Ok(all)
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsConfigError> {
    pem::read_sections(path, "certificate")
        .map_err(|problem| TlsConfigError::CertificateFile(path.into(), problem))
}

/// Server certificate verifier that wraps the one of rustls. It can also accept pinned certificates and ignore the host
/// name.
#[derive(Debug)]
struct Verifier {
    standard: Arc<WebPkiServerVerifier>,
    /// Whether to accept certificates that were issued for other host names.
    ignores_name: bool,
    /// Server certificates that are accepted as they are.
    pinned: Vec<CertificateDer<'static>>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.pinned.contains(end_entity) {
            return Ok(ServerCertVerified::assertion());
        }
        let verified = self.standard.verify_server_cert(
            end_entity,
            intermediates,
            server_name,
            ocsp_response,
            now,
        );
        match verified {
            // rustls verifies the name last, so if only this check fails, the chain, validity period and purpose are valid.
            Err(Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if self.ignores_name => Ok(ServerCertVerified::assertion()),
            other => other,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.standard.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.standard.supported_verify_schemes()
    }
}
