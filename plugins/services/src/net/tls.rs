//! TLS configuration of clients: trusted authorities and client certificate.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dunlin_http_client::{Error, Tls};
use dunlin_net::client::{Host, Identity, config_with_verifier};
use dunlin_net::pem::parse_sections;
use dunlin_text::decode::decode;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore};

use super::error::TcpError;
use super::tls_error::explain;
use super::verifier::{Trust, Verifier};
use crate::error::SettingsError;

/// Maximum size of a PEM file.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// PEM files and server name for the TLS connections of a plugin.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// Certificate authorities to trust instead of those of the system.
    pub authorities: Option<PathBuf>,
    /// Client certificate, followed by its intermediate certificates. Needs `key`.
    pub certificate: Option<PathBuf>,
    /// Private key of the client certificate.
    pub key: Option<PathBuf>,
    /// The only certificates that servers may have. Replaces the check of issuer, name and dates.
    pub pinned_certificates: Option<PathBuf>,
    /// Name to send and to verify instead of the host.
    pub server_name: Option<String>,
}

/// TLS configuration of a client. Clones share the sessions that can be resumed. The default trusts no server.
#[derive(Clone, Debug, Default)]
pub struct ClientTls {
    /// `None` if there are no trusted root certificates.
    config: Option<Arc<ClientConfig>>,
    /// Server name to send in the TLS handshake (SNI) instead of the host.
    server_name: Option<ServerName<'static>>,
    /// Whether error messages may suggest changing a `tls` setting, which only some clients have.
    has_settings: bool,
}

impl ClientTls {
    /// Reads the authorities and the client certificate.
    ///
    /// # Errors
    /// If a file cannot be read or is invalid, or the key doesn't belong to the certificate.
    pub fn load(files: &TlsFiles) -> Result<Self, SettingsError> {
        let roots = match &files.authorities {
            None => system_roots(),
            Some(path) => parse_file(path, |pem| {
                let mut roots = RootCertStore::empty();
                add_roots(&mut roots, pem).map(|()| roots)
            })?,
        };
        let identity = match (&files.certificate, &files.key) {
            (None, None) => None,
            (Some(certificate), Some(key)) => Some((
                parse_file(certificate, certificate_chain)?,
                parse_file(key, private_key)?,
            )),
            _ => return Err(SettingsError::IncompleteIdentity),
        };
        let trust = match (&files.pinned_certificates, &files.server_name) {
            (Some(path), _) => Some(Trust::Pinned(parse_file(path, certificate_chain)?)),
            (None, Some(name)) => Some(Trust::Name(roots.clone(), name.clone())),
            (None, None) => None,
        };
        let server_name = files.server_name.clone();
        Ok(Self {
            config: client_config(&roots, trust, identity)?,
            // Sends the configured name (SNI) only if it is a valid server name. It may instead be
            // a certificate's common name, which can be any text.
            server_name: server_name.and_then(|name| name.try_into().ok()),
            has_settings: true,
        })
    }

    /// Trusts the authorities of the system, and those in the PEM texts `roots`.
    ///
    /// # Errors
    /// If a text is invalid.
    pub fn with_more_roots(roots: &[String]) -> Result<Self, SettingsError> {
        let mut trusted = system_roots();
        for pem in roots {
            add_roots(&mut trusted, pem).map_err(SettingsError::Root)?;
        }
        Ok(Self {
            config: client_config(&trusted, None, None)?,
            ..Self::default()
        })
    }

    /// Like [`with_more_roots`](Self::with_more_roots), but reads the additional authorities from a file.
    ///
    /// # Errors
    /// If the file cannot be read or is invalid.
    pub fn with_more_roots_in(file: Option<&Path>) -> Result<Self, SettingsError> {
        let pem = file.map(|file| parse_file(file, |pem| Ok(pem.to_owned())));
        Self::with_more_roots(pem.transpose()?.as_slice())
    }

    /// Replaces an error of rustls with a text for operators. Returns other errors unchanged.
    pub(crate) fn explain(&self, error: io::Error) -> io::Error {
        let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
        match inner.map(explain) {
            Some((cause, Some(fix))) if self.has_settings => {
                io::Error::other(format!("{cause}; {fix}"))
            }
            Some((cause, _)) => io::Error::other(cause),
            None => error,
        }
    }

    /// Returns the settings for an HTTP client, or `None` if no server is trusted.
    pub(crate) fn for_http(&self) -> Option<Tls> {
        Some(Tls {
            config: self.config.clone()?,
            server_name: self.server_name.clone(),
        })
    }

    /// Starts a TLS session that only accepts a certificate for `host`, unless the settings name another one.
    pub(crate) fn session(&self, host: &Host) -> Result<ClientConnection, TcpError> {
        let config = self.config.clone().ok_or(Error::NoTls)?;
        let name = match (&self.server_name, host) {
            (Some(name), _) => name.clone(),
            (None, Host::Address(address)) => ServerName::from(*address),
            (None, Host::Name(name)) => {
                ServerName::try_from(name.clone()).map_err(TcpError::failed)?
            }
        };
        ClientConnection::new(config, name).map_err(TcpError::failed)
    }
}

/// Loads the root certificates of the system, or those in `SSL_CERT_FILE` and `SSL_CERT_DIR` if set.
///
/// Uses the certificates of the system instead of a compiled-in list. Operators can then add or
/// remove authorities for the whole machine, and updates don't need a new broker version.
fn system_roots() -> RootCertStore {
    let mut roots = RootCertStore::empty();
    let loaded = rustls_native_certs::load_native_certs();
    for error in &loaded.errors {
        tracing::warn!(%error, "cannot read one of the system's root certificates, ignoring it");
    }
    roots.add_parsable_certificates(loaded.certs);
    roots
}

/// Adds the certificates of a PEM text, which must contain at least one.
fn add_roots(roots: &mut RootCertStore, pem: &str) -> Result<(), String> {
    for certificate in certificate_chain(pem)? {
        roots
            .add(certificate)
            .map_err(|error| format!("not a root certificate: {error}"))?;
    }
    Ok(())
}

/// Creates the rustls configuration, or returns `None` if there are neither root nor pinned certificates. If `trust` is
/// set, it replaces the standard verification of the server's certificate, for example with pinned certificates.
/// Otherwise, the certificate must be issued by one of `roots` and be valid for the host.
fn client_config(
    roots: &RootCertStore,
    trust: Option<Trust>,
    identity: Option<Identity>,
) -> Result<Option<Arc<ClientConfig>>, SettingsError> {
    if roots.is_empty() && !matches!(trust, Some(Trust::Pinned(_))) {
        return Ok(None);
    }
    let provider = Arc::new(dunlin_net::crypto_provider());
    let algorithms = provider.signature_verification_algorithms;
    let verifier: Arc<dyn ServerCertVerifier> = match trust {
        Some(trust) => Arc::new(Verifier { trust, algorithms }),
        None => WebPkiServerVerifier::builder_with_provider(Arc::new(roots.clone()), provider)
            .build()
            .map_err(|error| SettingsError::Root(error.to_string()))?,
    };
    let config = config_with_verifier(verifier, identity, false);
    Ok(Some(Arc::new(config.map_err(SettingsError::Identity)?)))
}

fn parse_file<T>(
    path: &Path,
    parse: impl FnOnce(&str) -> Result<T, String>,
) -> Result<T, SettingsError> {
    let mut pem = Vec::new();
    let read =
        File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut pem));
    let parsed = match read {
        Err(error) => Err(format!("cannot read file: {error}")),
        Ok(bytes) if bytes as u64 > MAX_FILE_BYTES => {
            Err(format!("larger than {} MiB", MAX_FILE_BYTES >> 20))
        }
        Ok(_) => decode(&pem)
            .map_err(|error| error.to_string())
            .and_then(|text| parse(&text)),
    };
    parsed.map_err(|error| SettingsError::File(path.into(), error))
}

fn certificate_chain(pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    match parse_sections::<CertificateDer<'static>>(pem.as_bytes()) {
        Ok(chain) if chain.is_empty() => Err("the file contains no certificate".to_owned()),
        Ok(chain) => Ok(chain),
        Err(error) => Err(format!("the file {error}")),
    }
}

fn private_key(pem: &str) -> Result<PrivateKeyDer<'static>, String> {
    // The error omits the details, because they may contain parts of the key.
    let keys: Vec<PrivateKeyDer<'static>> = parse_sections(pem.as_bytes()).unwrap_or_default();
    let first = keys.into_iter().next();
    first.ok_or_else(|| "the file contains no unencrypted private key in PEM format".to_owned())
}
