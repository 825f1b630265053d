//! The certificate authority (CA) of a cluster.

use std::fmt;
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

use dunlin_meta::NodeId;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use crate::identity::certificate::{authority_name, node_name, parse_name};
use crate::identity::private_file;
use crate::identity::token::sha256;
use crate::identity::verify::is_signed_by_any;
use crate::{ClusterId, TrustBundle};

/// How long a node certificate is valid. Renew a certificate when a third of this time is left.
pub const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(90 * 86_400);
/// How long the certificate of a CA is valid. The certificate of a CA that is derived from a secret doesn't expire.
pub const AUTHORITY_LIFETIME: Duration = Duration::from_secs(3_652 * 86_400);
/// Certificates are backdated by this much, for nodes whose clocks are slow.
pub const MAX_CLOCK_SKEW: Duration = Duration::from_secs(86_400);
/// Time from 1970 to about the year 9000. Certificates cannot contain years after 9999.
pub(crate) const UNLIMITED_LIFETIME: Duration = Duration::from_secs(7_000 * 365 * 86_400);

/// Certificate authority of a cluster, with its private key. Anyone with the key can add members to the cluster, so
/// keep it secret.
pub struct Authority {
    cluster: ClusterId,
    /// Certificate of this CA, followed by cross-signed certificates and those of the replaced CAs that are still
    /// trusted.
    trust: TrustBundle,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Names of the file with the CA and of its copy.
    pub const FILES: [&str; 2] = ["authority.pem", "authority.pem.copy"];

    /// Generates the CA of a new cluster.
    pub fn generate(cluster: ClusterId, now: SystemTime) -> io::Result<Self> {
        Self::new(parameters(cluster, now)?, cluster, new_key()?)
    }

    /// Generates a new CA that replaces this one. Nodes trust both CAs for the duration of `overlap`.
    ///
    /// # Errors
    /// Too many replaced CAs are still trusted.
    pub fn rotate(&self, now: SystemTime, overlap: Duration) -> io::Result<Self> {
        self.rotate_to(Self::generate(self.cluster, now)?, now, overlap)
    }

    /// Replaces this CA by `next`, such as one derived from a [secret](crate::derive_authority). Nodes trust both CAs
    /// for the duration of `overlap`.
    ///
    /// # Errors
    /// Too many replaced CAs are still trusted.
    pub fn rotate_to(&self, next: Self, now: SystemTime, overlap: Duration) -> io::Result<Self> {
        let mut parameters = parameters(next.cluster, now)?;
        set_validity(&mut parameters, now, overlap);
        // The length of the certificate chain is not limited, because `next` may itself be replaced before the overlap
        // ends.
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let link = parameters.signed_by(next.issuer.key(), &self.issuer);
        let link = link.map_err(io::Error::other)?.der().clone();
        let trust = self.trust.without_expired(now);
        Ok(Self {
            trust: trust.with_new_authority(next.certificate().clone(), link)?,
            cluster: self.cluster,
            ..next
        })
    }

    /// Returns this CA with another cluster ID. Needed when a CA that was derived from a secret, and therefore has its
    /// own cluster ID, replaces the CA of an existing cluster.
    #[must_use]
    pub fn with_cluster(self, cluster: ClusterId) -> Self {
        Self { cluster, ..self }
    }

    /// Creates a CA from an existing key. The certificate of this CA doesn't expire.
    pub(crate) fn from_key(cluster: ClusterId, key: KeyPair) -> io::Result<Self> {
        let mut parameters = parameters(cluster, SystemTime::UNIX_EPOCH)?;
        parameters.not_after = rcgen::date_time_ymd(9999, 12, 31);
        Self::new(parameters, cluster, key)
    }

    fn new(parameters: CertificateParams, cluster: ClusterId, key: KeyPair) -> io::Result<Self> {
        let certificate = parameters.self_signed(&key).map_err(io::Error::other)?;
        Ok(Self {
            cluster,
            trust: TrustBundle::new(vec![certificate.der().clone()])?,
            issuer: Issuer::new(parameters, key),
        })
    }

    /// Issues a certificate for `node` and its public key.
    pub fn issue(
        &self,
        node: NodeId,
        key: &PublicKey,
        now: SystemTime,
    ) -> io::Result<CertificateDer<'static>> {
        self.issue_for(node, key, now, CERTIFICATE_LIFETIME)
    }

    /// Issues a certificate that is valid from `now` for `lifetime`.
    pub(crate) fn issue_for(
        &self,
        node: NodeId,
        key: &PublicKey,
        now: SystemTime,
        lifetime: Duration,
    ) -> io::Result<CertificateDer<'static>> {
        let name = node_name(self.cluster, node);
        let mut parameters = CertificateParams::new([name]).map_err(io::Error::other)?;
        parameters.distinguished_name = common_name(format!("Dunlin node {node}"));
        set_validity(&mut parameters, now, lifetime);
        parameters.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        parameters.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        let certificate = parameters.signed_by(key, &self.issuer);
        Ok(certificate.map_err(io::Error::other)?.der().clone())
    }

    /// ID of the cluster that this CA belongs to.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// The CA certificate, which all members trust.
    pub fn certificate(&self) -> &CertificateDer<'static> {
        self.trust.newest()
    }

    /// This CA's certificate and those of the replaced CAs that are still trusted.
    pub fn trust(&self) -> &TrustBundle {
        &self.trust
    }

    /// SHA-256 of the CA certificate, as used in join tokens.
    pub fn fingerprint(&self) -> [u8; 32] {
        sha256(self.certificate())
    }

    /// Encodes the private key and the certificates as PEM, for another voter or for [`Authority::from_pem`].
    pub fn to_pem(&self) -> String {
        to_pem(self.issuer.key(), self.trust.certificates())
    }

    /// Decodes a CA that was encoded by [`Authority::to_pem`].
    pub fn from_pem(text: &str) -> io::Result<Self> {
        let (key, certificates) = from_pem(text)?;
        let trust = TrustBundle::new(certificates)?;
        let (cluster, _) = webpki::EndEntityCert::try_from(trust.newest())
            .ok()
            .and_then(|certificate| parse_name(&certificate))
            .ok_or_else(|| io::Error::other("not the CA certificate of a cluster"))?;
        Ok(Self {
            cluster,
            trust,
            // Issuing needs only the CA's name and key usages, so the validity period doesn't matter here.
            issuer: Issuer::new(parameters(cluster, SystemTime::UNIX_EPOCH)?, key),
        })
    }

    /// Writes the CA to its [files](Self::FILES) in a data directory.
    pub fn save(&self, directory: &Path) -> io::Result<()> {
        let write = |name| private_file::write(directory, name, &self.to_pem());
        Self::FILES.into_iter().try_for_each(write)
    }

    /// Reads the CA from a data directory. Returns `None` if the directory contains no CA.
    pub fn load(directory: &Path) -> io::Result<Option<Self>> {
        private_file::read_first_intact(directory, Self::FILES, Self::from_pem)
    }
}

impl fmt::Debug for Authority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Authority of cluster {}", self.cluster)
    }
}

/// Public key of a node: an uncompressed point on P-256 (SEC 1, 2.3.3).
///
/// A certificate request doesn't prove possession of the private key: the certificate is useless without it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey([u8; Self::BYTES]);

impl PublicKey {
    /// Length of an encoded public key in bytes.
    pub const BYTES: usize = 65;

    pub(crate) fn from_key_pair(key: &KeyPair) -> io::Result<Self> {
        Self::from_bytes(key.public_key_raw()).ok_or_else(|| io::Error::other("not a P-256 key"))
    }

    /// Decodes a public key encoded by [`PublicKey::as_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }

    /// The encoded public key.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl PublicKeyData for PublicKey {
    fn der_bytes(&self) -> &[u8] {
        &self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

pub(crate) fn new_key() -> io::Result<KeyPair> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(io::Error::other)
}

pub(crate) fn to_pem<'c>(
    key: &KeyPair,
    certificates: impl IntoIterator<Item = &'c CertificateDer<'static>>,
) -> String {
    let encoding = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    let certificates = certificates.into_iter().map(|certificate| {
        let certificate = pem::Pem::new("CERTIFICATE", certificate.to_vec());
        pem::encode_config(&certificate, encoding)
    });
    key.serialize_pem() + &certificates.collect::<String>()
}

/// Decodes and verifies a private key and certificates that were encoded by [`to_pem`].
pub(crate) fn from_pem(text: &str) -> io::Result<(KeyPair, Vec<CertificateDer<'static>>)> {
    let key = KeyPair::from_pem(text).map_err(|_| io::Error::other("invalid key"))?;
    let certificates =
        CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    let certificates = certificates.map_err(|_| io::Error::other("incomplete certificate"))?;
    let is_signed = |certificate: &CertificateDer<'_>| is_signed_by_any(certificate, &certificates);
    if !certificates.iter().all(is_signed) {
        return Err(io::Error::other("invalid signature"));
    }
    let has_key = |certificate: &CertificateDer<'_>| {
        let parsed = webpki::EndEntityCert::try_from(certificate);
        parsed.is_ok_and(|parsed| {
            parsed.subject_public_key_info().as_ref() == key.subject_public_key_info()
        })
    };
    if !certificates.first().is_some_and(has_key) {
        return Err(io::Error::other("no certificate for the key"));
    }
    Ok((key, certificates))
}

fn parameters(cluster: ClusterId, now: SystemTime) -> io::Result<CertificateParams> {
    let name = authority_name(cluster);
    let mut parameters = CertificateParams::new([name]).map_err(io::Error::other)?;
    parameters.distinguished_name = common_name(format!("Dunlin cluster {cluster}"));
    set_validity(&mut parameters, now, AUTHORITY_LIFETIME);
    parameters.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    parameters.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok(parameters)
}

fn common_name(name: String) -> rcgen::DistinguishedName {
    let mut subject = rcgen::DistinguishedName::new();
    subject.push(DnType::CommonName, name);
    subject
}

fn set_validity(parameters: &mut CertificateParams, now: SystemTime, lifetime: Duration) {
    let since_1970 = now
        .duration_since(SystemTime::UNIX_EPOCH)
        .unwrap_or_default();
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    parameters.not_before = epoch + since_1970.saturating_sub(MAX_CLOCK_SKEW);
    parameters.not_after = epoch + since_1970 + lifetime;
}
