//! TLS configuration of a listener. All certificate and key files are loaded, checked and replaced together.

mod advice;
mod ciphers;
mod records;
mod stream;
mod verifier;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{CipherSuite, InvalidMessage, NamedGroup, RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Notify;
use webpki::EndEntityCert;

use crate::certificate::ClientCertificate;
use crate::crypto::{crypto_provider, server_crypto_provider};
use crate::pem;
use crate::revocation::{CertificateSerial, ClientAuthorities, RevocationLists, has_signed};
use crate::settings::{SettingsError, TlsSettings, TlsVersion};
use crate::validity::Validity;
pub(crate) use advice::explain;
pub(crate) use stream::TlsStream;
use verifier::ClientVerifier;

/// Certificate, key and trusted CAs of a listener.
///
/// A reload creates a new `Tls`, which cannot resume the TLS sessions of the previous one. Clients with a revoked
/// certificate are therefore refused when they reconnect.
pub struct Tls {
    loaded: LoadedTls,
    /// Lists for clients whose handshake is complete. They may be newer than those of the handshakes.
    revocation_lists: ArcSwap<RevocationLists>,
    revocation_lists_replaced: Notify,
}

struct LoadedTls {
    /// Configurations for clients that prefer X25519 or P-256.
    cheap_groups: Configs,
    /// Configurations that also have P-384, which rustls then selects whenever it can.
    all_groups: Configs,
    authorities: Arc<ClientAuthorities>,
    validities: Vec<Validity>,
}

/// Configurations that differ in how they select the cipher.
struct Configs {
    /// Selects the fastest cipher on this CPU.
    fastest: Arc<ServerConfig>,
    /// Follows the client's order of preference. Used for clients that list ChaCha20 first, which indicates that AES is
    /// slow on their CPU.
    client_order: Arc<ServerConfig>,
}

impl Tls {
    /// Loads all files of `settings` and checks that they match.
    ///
    /// # Errors
    /// A file is unreadable or invalid, or the key doesn't match the certificate. The error names the setting and the
    /// file.
    pub fn load(settings: &TlsSettings) -> Result<Self, SettingsError> {
        let (loaded, revocation_lists) = load(settings)?;
        Ok(Self {
            loaded,
            revocation_lists: ArcSwap::from_pointee(revocation_lists),
            revocation_lists_replaced: Notify::new(),
        })
    }

    /// Returns the revocation lists for clients whose handshake is complete.
    pub fn revocation_lists(&self) -> Arc<RevocationLists> {
        self.revocation_lists.load_full()
    }

    /// Replaces the result of [`revocation_lists`](Self::revocation_lists), without affecting handshakes.
    pub fn set_revocation_lists(&self, lists: Arc<RevocationLists>) {
        self.revocation_lists.store(lists);
        self.revocation_lists_replaced.notify_waiters();
    }

    /// Waits until the [`revocation_lists`](Self::revocation_lists) revoke a certificate.
    pub async fn wait_for_revocation(&self, serial: &CertificateSerial) {
        loop {
            let replaced = self.revocation_lists_replaced.notified();
            if self.revocation_lists().revokes(serial) {
                return;
            }
            replaced.await;
        }
    }

    /// Returns the dates of the server certificate, followed by those of its issuers in the chain, as far as they can
    /// be read.
    pub fn validities(&self) -> &[Validity] {
        &self.loaded.validities
    }

    /// Returns the configuration for a new QUIC connection, which always follows the client's order of preference for
    /// cipher suites. Unlike with TCP, the configuration can't be chosen by looking at the ClientHello, because quinn
    /// needs it before that message is readable.
    pub(crate) fn quic_config(&self) -> (Arc<ServerConfig>, Arc<ClientAuthorities>) {
        let loaded = &self.loaded;
        (
            loaded.cheap_groups.client_order.clone(),
            loaded.authorities.clone(),
        )
    }

    pub(crate) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> Result<(Box<TlsStream<S>>, Option<Box<ClientCertificate>>), TlsError> {
        let loaded = &self.loaded;
        let select_config = |suites: &[CipherSuite], groups: &[NamedGroup]| {
            if ciphers::prefers_p384(groups) {
                loaded.all_groups.select(suites)
            } else {
                loaded.cheap_groups.select(suites)
            }
        };
        let stream = TlsStream::accept(stream, select_config).await?;
        let chain = stream.client_certificates();
        if chain.is_empty() {
            return Ok((stream, None));
        }
        let certificate = loaded.authorities.read_client(chain);
        Ok((stream, Some(certificate.ok_or(TlsError::InvalidSubject)?)))
    }
}

impl Configs {
    fn new(mut config: ServerConfig) -> Self {
        let client_order = Arc::new(config.clone());
        config.ignore_client_order = true;
        Self {
            fastest: Arc::new(config),
            client_order,
        }
    }

    fn select(&self, suites: &[CipherSuite]) -> Arc<ServerConfig> {
        if ciphers::prefers_chacha20(suites) {
            self.client_order.clone()
        } else {
            self.fastest.clone()
        }
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tls").finish_non_exhaustive()
    }
}

fn load(settings: &TlsSettings) -> Result<(LoadedTls, RevocationLists), SettingsError> {
    let certificate = File {
        key: "tls.certificate",
        path: &settings.certificate,
    };
    let key = File {
        key: "tls.key",
        path: &settings.key,
    };
    let chain = chain(&certificate, &settings.intermediates)?;
    let private = pem::read_private_key(key.path).map_err(|problem| key.error(problem))?;
    let validities = Vec::from_iter(chain.iter().map_while(|der| Validity::of_certificate(der)));

    let provider = Arc::new(ciphers::fastest_first(server_crypto_provider()));
    let versions: &[_] = match settings.minimum_version {
        TlsVersion::Tls12 => &[&rustls::version::TLS13, &rustls::version::TLS12],
        TlsVersion::Tls13 => &[&rustls::version::TLS13],
    };
    let clients = Arc::new(client_verifier(settings, Arc::clone(&provider))?);
    let build = |provider| {
        let builder = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
            .map_err(|error| SettingsError::new("tls.minimum_version", error.to_string()))?
            .with_client_cert_verifier(clients.clone());
        let mut config = builder
            .with_single_cert(chain.clone(), private.clone_key())
            .map_err(|error| match error {
                rustls::Error::InconsistentKeys(_) => {
                    key.error(format!("is not the key of {}", certificate.path.display()))
                }
                error @ rustls::Error::InvalidCertificate(_) => certificate.error(explain(&error)),
                error => key.error(error.to_string()),
            })?;
        configure(&mut config, settings)?;
        Ok::<_, SettingsError>(config)
    };
    let cheap_groups = build(provider)?;
    let mut all_groups = build(Arc::new(ciphers::fastest_first(crypto_provider())))?;
    // A client may list the group of its last handshake first, and must still resume its session.
    all_groups.ticketer = cheap_groups.ticketer.clone();
    all_groups.session_storage = cheap_groups.session_storage.clone();
    let loaded = LoadedTls {
        cheap_groups: Configs::new(cheap_groups),
        all_groups: Configs::new(all_groups),
        authorities: clients.authorities.clone(),
        validities,
    };
    Ok((loaded, clients.lists.clone()))
}

/// Applies the settings for ALPN and session resumption.
fn configure(config: &mut ServerConfig, settings: &TlsSettings) -> Result<(), SettingsError> {
    config.alpn_protocols = settings
        .alpn
        .iter()
        .map(|name| name.clone().into_bytes())
        .collect();
    if allows_resumption(settings) {
        // With session tickets, the server doesn't have to store TLS sessions. One ticket is enough for a client with
        // one connection.
        config.ticketer = ring::Ticketer::new().map_err(|error| {
            SettingsError::new("tls", format!("cannot generate a ticket key: {error}"))
        })?;
        config.send_tls13_tickets = 1;
    } else {
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    Ok(())
}

/// Whether clients may resume TLS sessions. rustls doesn't verify the client certificate again when a session is
/// resumed. A client could therefore keep resuming with an expired certificate, or after the revocation list has
/// expired. Verifying the certificate afterwards would refuse clients that have a new certificate, but still use the
/// ticket of the old one.
fn allows_resumption(settings: &TlsSettings) -> bool {
    settings.client_ca.is_empty() || (settings.ignore_client_dates && settings.crl.is_none())
}

/// Returns the server certificate and its intermediate certificates. If the certificate file contains only one
/// certificate, the issuers are searched in `intermediates`. Otherwise the file is considered complete, as in OpenSSL.
fn chain(
    certificate: &File<'_>,
    intermediates: &[PathBuf],
) -> Result<Vec<CertificateDer<'static>>, SettingsError> {
    let mut chain: Vec<CertificateDer<'static>> = certificate.read_pem_sections("certificate")?;
    if chain.len() > 1 {
        return Ok(chain);
    }
    let key = "tls.intermediates";
    let mut authorities = Vec::new();
    for path in authority_files(key, intermediates)? {
        match (File { key, path: &path }).read_pem_sections("certificate") {
            // A file that is listed in `intermediates` must contain certificates. Unusable files in a listed directory
            // are skipped.
            Err(error) if intermediates.contains(&path) => return Err(error),
            found => authorities.extend(found.unwrap_or_default()),
        }
    }
    while let Some(issuer) = chain
        .last()
        .and_then(|last| take_issuer(last, &mut authorities))
    {
        chain.push(issuer);
    }
    Ok(chain)
}

/// Removes the issuer of a certificate from `authorities` and returns it, unless it is a root CA. Clients already have
/// the root CAs that they trust.
fn take_issuer(
    certificate: &CertificateDer<'_>,
    authorities: &mut Vec<CertificateDer<'static>>,
) -> Option<CertificateDer<'static>> {
    let parsed = EndEntityCert::try_from(certificate).ok()?;
    let issuer = parsed.issuer();
    let is_issuer = |authority: &CertificateDer<'_>| {
        EndEntityCert::try_from(authority)
            .is_ok_and(|authority| authority.subject() == issuer && authority.issuer() != issuer)
    };
    // An authority keeps its name when it renews its key. The name alone decides if no signature can be verified here,
    // because clients may support more algorithms.
    let at = authorities
        .iter()
        .position(|authority| is_issuer(authority) && has_signed(authority, certificate))
        .or_else(|| authorities.iter().position(is_issuer))?;
    Some(authorities.remove(at))
}

fn client_verifier(
    settings: &TlsSettings,
    provider: Arc<CryptoProvider>,
) -> Result<ClientVerifier, SettingsError> {
    if settings.client_ca.is_empty() {
        return Ok(ClientVerifier {
            chains: WebPkiClientVerifier::no_client_auth(),
            authorities: Arc::default(),
            lists: RevocationLists::default(),
            ignores_dates: false,
        });
    }
    let mut roots = RootCertStore::empty();
    let mut trusted: Vec<CertificateDer<'static>> = Vec::new();
    let key = "tls.client_ca";
    for path in authority_files(key, &settings.client_ca)? {
        let authorities = File { key, path: &path };
        for certificate in
            authorities.read_pem_sections::<CertificateDer<'static>>("certificate")?
        {
            roots
                .add(certificate.clone())
                .map_err(|error| authorities.error(explain(&error)))?;
            trusted.push(certificate);
        }
    }
    let authorities = ClientAuthorities::new(&trusted, roots.roots.clone());
    let mut builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
    if !settings.require_client_certificate {
        builder = builder.allow_unauthenticated();
    }
    let chains = builder.build();
    let lists = settings.crl.as_deref().map(read_revocation_lists);
    Ok(ClientVerifier {
        chains: chains.map_err(|error| SettingsError::new(key, error.to_string()))?,
        authorities: Arc::new(authorities),
        lists: lists.transpose()?.unwrap_or_default(),
        ignores_dates: settings.ignore_client_dates,
    })
}

fn read_revocation_lists(path: &Path) -> Result<RevocationLists, SettingsError> {
    let file = File {
        key: "tls.crl",
        path,
    };
    let lists: Vec<CertificateRevocationListDer<'static>> =
        file.read_pem_sections("revocation list")?;
    RevocationLists::parse(&lists).map_err(|error| file.error(error))
}

/// Returns the files that a setting refers to. Directories are replaced by the certificate files in them.
fn authority_files(key: &'static str, paths: &[PathBuf]) -> Result<Vec<PathBuf>, SettingsError> {
    let files = paths.iter().map(|path| {
        let files = pem::certificate_files(path);
        files.map_err(|problem| File { key, path }.error(problem))
    });
    Ok(files.collect::<Result<Vec<_>, _>>()?.concat())
}

/// A certificate or key file and the setting that names it, for error messages.
struct File<'a> {
    key: &'static str,
    path: &'a Path,
}

impl File<'_> {
    /// Reads all PEM sections of type `T` in the file, such as certificates. Fails if there are none.
    fn read_pem_sections<T: PemObject>(&self, kind: &'static str) -> Result<Vec<T>, SettingsError> {
        pem::read_sections(self.path, kind).map_err(|problem| self.error(problem))
    }

    fn error(&self, problem: impl ToString) -> SettingsError {
        SettingsError {
            key: self.key,
            file: Some(self.path.to_owned()),
            problem: problem.to_string(),
        }
    }
}

/// Reason for the failure of a TLS handshake.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The client doesn't use TLS.
    #[error("TLS: the client does not use TLS")]
    NotTls,
    /// One side refused the handshake, or the connection failed.
    #[error("TLS: {}", describe_handshake(.0))]
    Handshake(io::Error),
    /// The client certificate is valid, but its subject cannot be parsed.
    #[error("TLS: the client certificate's subject is malformed")]
    InvalidSubject,
}

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

impl From<io::Error> for TlsError {
    fn from(error: io::Error) -> Self {
        match tls_error(&error) {
            Some(rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType)) => Self::NotTls,
            _ => Self::Handshake(error),
        }
    }
}

fn describe_handshake(error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::UnexpectedEof {
        return "the client closed the connection during the handshake".into();
    }
    tls_error(error).map_or_else(|| error.to_string(), explain)
}
