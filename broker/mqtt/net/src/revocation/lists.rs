//! Certificate revocation lists, and their selection by issuer.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use webpki::{CertRevocationList, OwnedCertRevocationList};
use x509_parser::asn1_rs::{Any, FromDer, ToDer};
use x509_parser::time::ASN1Time;

use super::serial::{CertificateSerial, Issuer};
use super::signature::is_signed_by;
use crate::der::signed_fields;

/// Maximum number of keys for which a list remembers whether they have signed it. There are only several if authorities
/// have the same name.
const MAX_CHECKED_KEYS: usize = 16;

/// Certificate revocation lists of a listener. Clones share the lists.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct RevocationLists(Vec<Arc<List>>);

/// Reason why a list cannot be used. The message continues a sentence that begins with the file's name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ListError {
    #[error(
        "contains a revocation list of version 1 or without extensions, which is not supported; create it again, for \
         openssl ca -gencrl with `crlnumber` in the authority's configuration"
    )]
    NoExtensions,
    #[error("contains a revocation list that is malformed or not supported: {0}")]
    Invalid(webpki::Error),
}

struct List {
    encoded: Box<[u8]>,
    parsed: CertRevocationList<'static>,
    /// End of the validity in seconds since 1970.
    next_update: i64,
    /// Keys of issuers, and whether each has signed the list. The signature can't be checked when the list is loaded,
    /// because only clients may have the certificate of an intermediate authority.
    checked_keys: Mutex<BTreeMap<Box<[u8]>, bool>>,
}

impl RevocationLists {
    /// Parses lists in DER encoding.
    pub(crate) fn parse(lists: &[impl AsRef<[u8]>]) -> Result<Self, ListError> {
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

    /// Returns the lists that an issuer has signed, starting with the one that expires last.
    pub(super) fn signed_by(&self, issuer: &Issuer) -> Vec<&CertRevocationList<'static>> {
        let mut lists = Vec::from_iter(self.0.iter().filter(|list| list.is_signed_by(issuer)));
        lists.sort_by_key(|&list| Reverse(list.next_update));
        lists.into_iter().map(|list| &list.parsed).collect()
    }
}

impl List {
    fn parse(encoded: &[u8]) -> Result<Self, ListError> {
        let malformed = || ListError::Invalid(webpki::Error::BadDer);
        let fields = Vec::from_iter(signed_fields(encoded).ok_or_else(malformed)?);
        // Version 1 has no extensions either. webpki would only report a malformed list.
        if !fields.iter().any(|field| field.header.is_contextspecific()) {
            return Err(ListError::NoExtensions);
        }
        let parsed = OwnedCertRevocationList::from_der(encoded).map_err(ListError::Invalid)?;
        // `nextUpdate` follows the version, algorithm, issuer and `thisUpdate` (RFC 5280, 5.1).
        let next_update = fields.get(4).and_then(unix_seconds);
        Ok(Self {
            encoded: encoded.into(),
            parsed: parsed.into(),
            next_update: next_update.ok_or_else(malformed)?,
            checked_keys: Mutex::default(),
        })
    }

    fn revokes(&self, serial: &CertificateSerial) -> bool {
        let is_absent = matches!(self.parsed.find_serial(&serial.number), Ok(None));
        !is_absent && self.is_signed_by(&serial.issuer)
    }

    fn is_signed_by(&self, issuer: &Issuer) -> bool {
        if *self.parsed.issuer() != *issuer.name {
            return false;
        }
        if let Some(is_signed) = self.checked_keys.lock().get(&issuer.key) {
            return *is_signed;
        }
        // The lock isn't held here, so that other threads don't wait while a long list is hashed.
        let is_signed = is_signed_by(&self.encoded, &issuer.key);
        let mut checked = self.checked_keys.lock();
        if checked.len() < MAX_CHECKED_KEYS {
            checked.insert(issuer.key.clone(), is_signed);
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

/// Returns a time in seconds since 1970, or `None` if the field is no time.
fn unix_seconds(field: &Any<'_>) -> Option<i64> {
    let (_, time) = ASN1Time::from_der(&field.to_der_vec().ok()?).ok()?;
    Some(time.timestamp())
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    /// Output of `openssl ca -gencrl` with neither `crlnumber` nor `crl_extensions`.
    const VERSION_1: &str = "MIGAMDQwBQYDK2VwMA0xCzAJBgNVBAMMAkNBFw0yNzAxMDMxMzQ2NTFaFw0yNzAy\
                             MDIxMzQ2NTFaMAUGAytlcANBAMJJseqHFY3tAnljJcfIMymzqlhm6fLVAxgBWABY\
                             G8wtS0GMzsq/Nanuu1cggjKSkCbGvkMjchJUFjrjiuzCmw4=";
    /// Output of `openssl ca -gencrl` with an empty section for `crl_extensions`.
    const NO_EXTENSIONS: &str = "MIGDMDcCAQEwBQYDK2VwMA0xCzAJBgNVBAMMAkNBFw0yNzAxMDMxMzQ2NTFaFw0y\
                                 NzAyMDIxMzQ2NTFaMAUGAytlcANBADwyIJ+R8+ajEDHVtcZKOuoQSq4vnUMvzTgE\
                                 Xm+gxKEuMFVAvh2xCBGFxU+idWSlzvO3mfguQz1WJaxWF0ZBEAk=";
    /// Output of `openssl ca -gencrl` with `crlnumber`.
    const NUMBERED: &str = "MIGTMEcCAQEwBQYDK2VwMA0xCzAJBgNVBAMMAkNBFw0yNzAxMDMxMzQ2NTFaFw0y\
                            NzAyMDIxMzQ2NTFaoA4wDDAKBgNVHRQEAwIBATAFBgMrZXADQQAfe8Ie0alZXmJl\
                            oIu7Clqi7Cu169rYlCd3G0SiCbvELs6uvuxaqI3Y1ES0LRIJwxslTLzewZK4pnOF\
                            VzfQLrsB";

    #[test]
    fn lists_without_extensions_are_refused_with_advice_that_works() {
        let parse = |list: &str| List::parse(&STANDARD.decode(list).unwrap());
        for list in [VERSION_1, NO_EXTENSIONS] {
            assert!(matches!(parse(list), Err(ListError::NoExtensions)));
        }
        // 2027-02-02 13:46:51
        assert_eq!(parse(NUMBERED).unwrap().next_update, 1_801_576_011);
        assert!(matches!(parse(&NUMBERED[..64]), Err(ListError::Invalid(_))));
    }
}
