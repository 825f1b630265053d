//! Serial numbers of client certificates, and their shared issuers.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;

/// Maximum number of issuers that clients share. Clients of further issuers keep their own copy.
const MAX_SHARED_ISSUERS: usize = 1_024;
/// Maximum number of certificates in a chain that another node describes. Verified chains have at most 7 certificates
/// below the first CA of `tls.client_ca`.
const MAX_CHAIN_LENGTH: usize = 32;

/// Issuers of the clients of this process. They outlive reloads, and are also used for relayed clients.
static ISSUERS: Mutex<BTreeSet<Arc<Issuer>>> = Mutex::new(BTreeSet::new());

/// Serial number and issuer of a verified certificate, by which revocation lists refer to it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CertificateSerial {
    pub(super) number: Box<[u8]>,
    pub(super) issuer: Arc<Issuer>,
}

/// Certificate authority that has signed a certificate.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Issuer {
    /// Content of the subject in DER encoding.
    pub(super) name: Box<[u8]>,
    /// Content of the `SubjectPublicKeyInfo` in DER encoding.
    pub(super) key: Box<[u8]>,
    /// Serial number of the authority's own certificate. `None` at the end of the chain.
    serial: Option<CertificateSerial>,
}

impl CertificateSerial {
    /// Returns the serial number, the issuer's name and the issuer's key for each certificate of the chain, starting
    /// with that of the client.
    pub fn to_parts(&self) -> Vec<[Vec<u8>; 3]> {
        let parts = |link: &Self| {
            [&link.number, &link.issuer.name, &link.issuer.key].map(|part| part.to_vec())
        };
        self.chain().map(parts).collect()
    }

    /// Reverses [`to_parts`](Self::to_parts). Returns `None` if there are no parts.
    pub fn from_parts(parts: &[[Vec<u8>; 3]]) -> Option<Self> {
        let mut serial = None;
        for [number, name, key] in parts.iter().take(MAX_CHAIN_LENGTH).rev() {
            serial = Some(Self {
                number: number[..].into(),
                issuer: Issuer::shared(name, key, serial),
            });
        }
        serial
    }

    /// Returns this serial number, followed by those of the intermediate authorities.
    pub(super) fn chain(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |link| link.issuer.serial.as_ref())
    }
}

impl Issuer {
    /// Returns an issuer, which is shared with the other clients that have it.
    pub(super) fn shared(name: &[u8], key: &[u8], serial: Option<CertificateSerial>) -> Arc<Self> {
        let issuer = Self {
            name: name.into(),
            key: key.into(),
            serial,
        };
        let mut issuers = ISSUERS.lock();
        if let Some(known) = issuers.get(&issuer) {
            return known.clone();
        }
        issuers.retain(|known| Arc::strong_count(known) > 1);
        let issuer = Arc::new(issuer);
        if issuers.len() < MAX_SHARED_ISSUERS {
            issuers.insert(issuer.clone());
        }
        issuer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_of_other_nodes_share_their_issuers() {
        let parts = |number| {
            [
                [vec![number], vec![2], vec![3]],
                [vec![4], vec![5], vec![6]],
            ]
        };
        let [first, second] =
            [0, 1].map(|number| CertificateSerial::from_parts(&parts(number)).unwrap());
        assert_eq!(second.to_parts(), parts(1));
        assert!(Arc::ptr_eq(&first.issuer, &second.issuer));
        assert_eq!(CertificateSerial::from_parts(&[]), None);
    }
}
