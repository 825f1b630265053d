//! The certificate authorities (CAs) that the nodes of a cluster trust: usually one, and two or more while a CA is
//! being replaced.
//!
//! ```text
//!  newest CA │ newest, signed by the previous CA │ previous CA │ ...
//! ```
//!
//! A node that only knows the previous CA verifies the newest one through the cross-signed certificate between them. It
//! can therefore reconnect after it was down during the replacement. The cross-signed certificate expires after an
//! overlap, during which both CAs are trusted. From then on, no older CA is trusted.

use std::io;
use std::time::SystemTime;

use rustls::pki_types::CertificateDer;

use crate::identity::certificate::valid_until;

/// Maximum number of certificates in a [`TrustBundle`]: those of five CAs, and the four cross-signed ones between them.
/// This limits how often a CA can be replaced while older CAs are still trusted.
pub(crate) const MAX_CERTIFICATES: usize = 9;

/// Certificates of the trusted CAs, newest first. Each replaced CA's certificate is preceded by a cross-signed one,
/// which this CA has issued for its successor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrustBundle(Vec<CertificateDer<'static>>);

impl TrustBundle {
    /// Creates a bundle of CA certificates, newest first.
    ///
    /// # Errors
    /// There are no certificates, or too many.
    pub fn new(certificates: Vec<CertificateDer<'static>>) -> io::Result<Self> {
        match certificates.len() {
            1..=MAX_CERTIFICATES => Ok(TrustBundle(certificates)),
            0 => Err(io::Error::other("no CA certificate")),
            _ => Err(io::Error::other(
                "too many replaced certificate authorities are still trusted: wait until the overlap period of the oldest one has ended",
            )),
        }
    }

    /// Returns this bundle with a newer CA. `newest` is the certificate that the new CA signed itself, `link` the one
    /// that the previous CA signed for it.
    pub(crate) fn with_new_authority(
        &self,
        newest: CertificateDer<'static>,
        link: CertificateDer<'static>,
    ) -> io::Result<Self> {
        Self::new([vec![newest, link], self.0.clone()].concat())
    }

    /// Certificate of the CA that issues new certificates.
    pub fn newest(&self) -> &CertificateDer<'static> {
        &self.0[0]
    }

    /// All certificates, newest first.
    pub fn certificates(&self) -> &[CertificateDer<'static>] {
        &self.0
    }

    /// Returns when the previous CA stops being trusted, or `None` if only one CA is trusted.
    pub fn previous_authority_trusted_until(&self) -> Option<SystemTime> {
        valid_until(self.0.get(1)?)
    }

    /// Returns this bundle without the replaced CAs that are no longer trusted at `now`.
    #[must_use]
    pub fn without_expired(&self, now: SystemTime) -> Self {
        let links = (1..self.0.len()).step_by(2);
        let is_over = |link: &usize| valid_until(&self.0[*link]).is_none_or(|end| end <= now);
        let left = links.into_iter().find(is_over).unwrap_or(self.0.len());
        TrustBundle(self.0[..left].to_vec())
    }

    /// Returns whether `other` replaces this bundle, because `other` has a newer CA. If two different CAs have replaced
    /// the same CA, all nodes choose the one that expires later.
    pub fn is_superseded_by(&self, other: &TrustBundle) -> bool {
        let rank = |trust: &TrustBundle| (valid_until(trust.newest()), trust.newest().to_vec());
        let is_known = |certificate| self.0.contains(certificate);
        !is_known(other.newest())
            && (other.0.contains(self.newest())
                || other.0.iter().any(is_known) && rank(other) > rank(self))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Authority, ClusterId};

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn the_previous_ca_is_trusted_until_the_overlap_ends() {
        let now = SystemTime::now();
        let first = Authority::generate(ClusterId(1), now).expect("an authority");
        let second = first.rotate(now, 2 * HOUR).expect("a successor");
        let third = second.rotate(now, HOUR).expect("a successor");
        let all = third.trust();
        assert_eq!(all.certificates().len(), 5);
        assert_eq!(&all.without_expired(now), all);
        let alone = TrustBundle::new(vec![third.certificate().clone()]).expect("one");
        assert_eq!(all.without_expired(now + 2 * HOUR), alone);
        assert_eq!(alone.previous_authority_trusted_until(), None);
        assert!(
            all.previous_authority_trusted_until()
                < second.trust().previous_authority_trusted_until()
        );
        for (older, newer) in [(&first, &second), (&second, &third), (&first, &third)] {
            assert!(older.trust().is_superseded_by(newer.trust()));
            assert!(!newer.trust().is_superseded_by(older.trust()));
        }
        assert!(!all.is_superseded_by(&alone) && !alone.is_superseded_by(all));
    }

    #[test]
    fn the_later_of_two_replacements_wins() {
        let now = SystemTime::now();
        let first = Authority::generate(ClusterId(1), now).expect("an authority");
        let earlier = first.rotate(now, HOUR).expect("a successor");
        let later = first.rotate(now + HOUR, HOUR).expect("a successor");
        assert!(earlier.trust().is_superseded_by(later.trust()));
        assert!(!later.trust().is_superseded_by(earlier.trust()));
        let unrelated = Authority::generate(ClusterId(1), now + HOUR).expect("an authority");
        assert!(!earlier.trust().is_superseded_by(unrelated.trust()));
    }
}
