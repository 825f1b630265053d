//! Certificate revocation lists, for clients whose handshake is complete.

use std::collections::HashSet;
use std::sync::Arc;

use parking_lot::Mutex;
use webpki::{BorrowedCertRevocationList, CertRevocationList};

use super::serial::{CertificateSerial, Issuer};
use super::signature::is_signed_by;

/// Maximum number of keys for which a list remembers whether they have signed it. There are only several if authorities
/// have the same name.
const MAX_CHECKED_KEYS: usize = 16;

/// Certificate revocation lists of a listener. Clones share the lists.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct RevocationLists(Vec<Arc<List>>);

struct List {
    encoded: Box<[u8]>,
    issuer_name: Box<[u8]>,
    revoked: HashSet<Box<[u8]>>,
    /// Keys of issuers, and whether each has signed the list. The signature can't be checked when the list is loaded,
    /// because only clients may have the certificate of an intermediate authority.
    checked_keys: Mutex<Vec<(Box<[u8]>, bool)>>,
}

impl RevocationLists {
    /// Parses lists in DER encoding.
    pub(crate) fn parse(lists: &[impl AsRef<[u8]>]) -> Result<Self, webpki::Error> {
        let lists = lists
            .iter()
            .map(|list| List::parse(list.as_ref()).map(Arc::new));
        lists.collect::<Result<_, _>>().map(Self)
    }

    /// Returns whether there are no lists.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the lists of another listener.
    pub fn add(&mut self, other: &Self) {
        self.0.extend_from_slice(&other.0);
    }

    /// Returns whether a certificate, or that of one of its intermediate authorities, is in a list that its issuer has
    /// signed. Dates are ignored: an expired list still revokes the certificates in it, but no others.
    pub fn revokes(&self, serial: &CertificateSerial) -> bool {
        let is_revoked = |link| self.0.iter().any(|list| list.revokes(link));
        serial.chain().any(is_revoked)
    }
}

impl List {
    fn parse(encoded: &[u8]) -> Result<Self, webpki::Error> {
        let list = BorrowedCertRevocationList::from_der(encoded)?;
        let mut revoked = HashSet::new();
        for entry in &list {
            revoked.insert(entry?.serial_number.into());
        }
        Ok(Self {
            encoded: encoded.into(),
            issuer_name: CertRevocationList::from(list).issuer().into(),
            revoked,
            checked_keys: Mutex::default(),
        })
    }

    fn revokes(&self, serial: &CertificateSerial) -> bool {
        self.issuer_name == serial.issuer.name
            && self.revoked.contains(&serial.number)
            && self.is_signed_by(&serial.issuer)
    }

    fn is_signed_by(&self, issuer: &Issuer) -> bool {
        let is_its_key = |(key, _): &&(Box<[u8]>, bool)| *key == issuer.key;
        if let Some((_, is_signed)) = self.checked_keys.lock().iter().find(is_its_key) {
            return *is_signed;
        }
        // The lock isn't held here, so that other threads don't wait while a long list is hashed.
        let is_signed = is_signed_by(&self.encoded, &issuer.key);
        let mut checked = self.checked_keys.lock();
        if checked.len() < MAX_CHECKED_KEYS {
            checked.push((issuer.key.clone(), is_signed));
        }
        is_signed
    }
}

impl PartialEq for List {
    fn eq(&self, other: &Self) -> bool {
        self.encoded == other.encoded
    }
}

impl Eq for List {}
