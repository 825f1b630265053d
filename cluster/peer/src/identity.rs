//! Identity of a node: its key, its certificate and the certificate authorities (CAs) that it trusts.

pub(crate) mod authority;
pub(crate) mod certificate;
pub(crate) mod clock;
pub(crate) mod private_file;
pub(crate) mod secret;
pub(crate) mod token;
pub(crate) mod trust;
pub(crate) mod verify;

use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use dunlin_meta::NodeId;
use rcgen::KeyPair;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, UnixTime};
use rustls::sign::CertifiedKey;

use crate::identity::authority::{
    Authority, CERTIFICATE_LIFETIME, MAX_CLOCK_SKEW, PublicKey, UNLIMITED_LIFETIME, from_pem,
    new_key, to_pem,
};
use crate::identity::certificate::{parse_name, valid_until};
use crate::identity::verify::{
    CertificateRefusal, CertifiedNode, is_signed_by_any, verify_certificate,
};
use crate::{ClusterId, TrustBundle};

/// Key and certificate of a node, with the CAs that it trusts.
#[derive(Clone)]
pub struct Identity {
    cluster: ClusterId,
    node: NodeId,
    key: Arc<KeyPair>,
    certificate: CertificateDer<'static>,
    trust: TrustBundle,
}

impl Identity {
    /// Names of the file with the identity and of its copy.
    pub const FILES: [&str; 2] = ["node.pem", "node.pem.copy"];

    /// Generates a key and has `authority` issue a certificate for it. For nodes that have the private key of the CA.
    /// Others request a certificate with [`join`](crate::join).
    pub fn generate(authority: &Authority, node: NodeId, now: SystemTime) -> io::Result<Self> {
        let key = new_key()?;
        let certificate = authority.issue(node, &PublicKey::from_key_pair(&key)?, now)?;
        Self::new(key, certificate, authority.trust().clone())
    }

    /// Generates an identity whose certificate is valid whatever time a clock shows. Its key must never be stored.
    pub(crate) fn generate_without_expiry(authority: &Authority, node: NodeId) -> io::Result<Self> {
        let key = new_key()?;
        let public = PublicKey::from_key_pair(&key)?;
        let certificate =
            authority.issue_for(node, &public, SystemTime::UNIX_EPOCH, UNLIMITED_LIFETIME)?;
        Self::new(key, certificate, authority.trust().clone())
    }

    /// Creates the identity of a node from its parts. `certificate` must have been issued for `key`.
    pub(crate) fn new(
        key: KeyPair,
        certificate: CertificateDer<'static>,
        trust: TrustBundle,
    ) -> io::Result<Self> {
        let parsed = webpki::EndEntityCert::try_from(&certificate).map_err(io::Error::other)?;
        let Some((cluster, Some(node))) = parse_name(&parsed) else {
            return Err(io::Error::other("not the certificate of a node"));
        };
        if parsed.subject_public_key_info().as_ref()
            != rcgen::PublicKeyData::subject_public_key_info(&key)
        {
            return Err(io::Error::other("the certificate doesn't match the key"));
        }
        Ok(Self {
            cluster,
            node,
            key: Arc::new(key),
            certificate,
            trust,
        })
    }

    /// ID of the node's cluster.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// ID of the node that has this identity.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Time at which the node's certificate expires.
    pub fn valid_until(&self) -> SystemTime {
        valid_until(&self.certificate).unwrap_or(SystemTime::UNIX_EPOCH)
    }

    /// The certificate authorities (CAs) whose certificates this node accepts from other nodes.
    pub fn trust(&self) -> &TrustBundle {
        &self.trust
    }

    /// Returns this identity with other trusted CAs.
    #[must_use]
    pub fn with_trust(self, trust: TrustBundle) -> Self {
        Self { trust, ..self }
    }

    /// Returns whether the newest trusted CA issued the node's certificate.
    pub fn is_signed_by_newest(&self) -> bool {
        let newest = std::slice::from_ref(self.trust.newest());
        is_signed_by_any(&self.certificate, newest)
    }

    /// Returns whether the node's certificate is valid at this time.
    pub fn is_valid_at(&self, time: SystemTime) -> bool {
        let left = self.valid_until().duration_since(time);
        left.is_ok_and(|left| left <= CERTIFICATE_LIFETIME + MAX_CLOCK_SKEW)
    }

    /// Returns the time that the node uses to verify and issue certificates. This is normally `clock`. If the node's
    /// own certificate is not valid at that time, the clock may be wrong, so the time at which that certificate was
    /// issued is returned.
    pub fn time_for_certificate_checks(&self, clock: SystemTime) -> SystemTime {
        if self.is_valid_at(clock) {
            clock
        } else {
            self.valid_until() - CERTIFICATE_LIFETIME
        }
    }

    /// Verifies that a trusted CA has issued the certificate of another node. `others` are the other certificates that
    /// the node has sent.
    pub(crate) fn verify_peer(
        &self,
        certificate: &CertificateDer<'_>,
        others: &[CertificateDer<'_>],
        clock: SystemTime,
    ) -> Result<CertifiedNode, CertificateRefusal> {
        let now = self
            .time_for_certificate_checks(clock)
            .duration_since(SystemTime::UNIX_EPOCH);
        let now = UnixTime::since_unix_epoch(now.unwrap_or_default());
        verify_certificate(
            self.trust.certificates(),
            others,
            self.cluster,
            certificate,
            now,
        )
    }

    /// Writes the identity to its [files](Self::FILES) in a data directory.
    pub fn save(&self, directory: &Path) -> io::Result<()> {
        let write = |name| private_file::write(directory, name, &self.to_pem());
        Self::FILES.into_iter().try_for_each(write)
    }

    /// Reads the identity from a data directory. Returns `None` if the directory contains no identity.
    pub fn load(directory: &Path) -> io::Result<Option<Self>> {
        private_file::read_first_intact(directory, Self::FILES, Self::from_pem)
    }

    /// Encodes the private key and the certificates as PEM.
    pub fn to_pem(&self) -> String {
        to_pem(&self.key, &self.chain())
    }

    fn from_pem(text: &str) -> io::Result<Self> {
        let (key, mut certificates) = from_pem(text)?;
        if certificates.is_empty() {
            return Err(io::Error::other("no certificate found"));
        }
        let certificate = certificates.remove(0);
        Self::new(key, certificate, TrustBundle::new(certificates)?)
    }

    /// Returns the node's key and certificate chain for TLS.
    pub(crate) fn certified_key(&self) -> io::Result<CertifiedKey> {
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(self.key.serialized_der()));
        let key = rustls::crypto::ring::sign::any_supported_type(&key).map_err(io::Error::other)?;
        Ok(CertifiedKey::new(self.chain(), key))
    }

    /// Returns the node's certificate, followed by the certificates of the trusted CAs.
    fn chain(&self) -> Vec<CertificateDer<'static>> {
        let own = std::slice::from_ref(&self.certificate);
        [own, self.trust.certificates()].concat()
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Identity of node {} in cluster {}",
            self.node, self.cluster
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_bit_error_changes_an_identity() {
        let (authority, _) = crate::derive_authority(&[7; 32]).expect("a secret");
        let node = NodeId(std::num::NonZeroU64::MIN);
        let identity = Identity::generate(&authority, node, SystemTime::now());
        let identity = identity.expect("an identity");
        let intact = identity.to_pem();
        assert_eq!(
            Identity::from_pem(&intact).expect("intact").to_pem(),
            intact
        );
        for position in 0..intact.len() {
            let mut bytes = intact.clone().into_bytes();
            bytes[position] ^= 1;
            if let Ok(loaded) = Identity::from_pem(&String::from_utf8_lossy(&bytes)) {
                assert_eq!(loaded.to_pem(), intact, "byte {position}");
            }
        }
    }
}
