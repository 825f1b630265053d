//! Reads node names and expiry dates from certificates.
//!
//! Each certificate has a single DNS name, which is never resolved: `NODE.CLUSTER.dunlin` for a node,
//! `authority.CLUSTER.dunlin` for a CA.

use std::fmt;
use std::num::NonZeroU64;
use std::time::{Duration, SystemTime};

use dunlin_meta::NodeId;
use rustls::pki_types::CertificateDer;
use x509_parser::parse_x509_certificate;

/// ID of a cluster: a random number generated when the cluster is bootstrapped, or derived from the cluster's secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClusterId(pub u128);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

pub(crate) fn node_name(cluster: ClusterId, node: NodeId) -> String {
    format!("{node}.{cluster}.dunlin")
}

pub(crate) fn authority_name(cluster: ClusterId) -> String {
    format!("authority.{cluster}.dunlin")
}

/// Returns the cluster that a certificate names, and the node unless it is a CA certificate.
pub(crate) fn parse_name(certificate: &webpki::Cert<'_>) -> Option<(ClusterId, Option<NodeId>)> {
    let name = certificate.valid_dns_names().next()?;
    let (subject, cluster) = name.strip_suffix(".dunlin")?.split_once('.')?;
    let cluster = ClusterId(u128::from_str_radix(cluster, 16).ok()?);
    let node = u64::from_str_radix(subject, 16)
        .ok()
        .and_then(NonZeroU64::new);
    Some((cluster, node.map(NodeId)))
}

/// Returns the cluster that a certificate names.
pub(crate) fn cluster_of(certificate: &CertificateDer<'_>) -> Option<ClusterId> {
    let certificate = webpki::EndEntityCert::try_from(certificate).ok()?;
    Some(parse_name(&certificate)?.0)
}

/// Returns the last second in which a certificate is valid (RFC 5280, 4.1.2.5), or `None` if it cannot be parsed.
pub fn valid_until(certificate: &CertificateDer<'_>) -> Option<SystemTime> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    let seconds = parsed.validity().not_after.timestamp().try_into().ok()?;
    Some(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiry_dates_are_parsed() {
        for (year, month, day, unix_days) in [
            (1970, 1, 1, 0),
            (2024, 2, 29, 19_782),
            (2049, 12, 31, 29_219),
            (2050, 1, 1, 29_220),
            (2100, 3, 1, 47_541),
        ] {
            let mut parameters = rcgen::CertificateParams::default();
            parameters.not_after = rcgen::date_time_ymd(year, month, day);
            let key = rcgen::KeyPair::generate().expect("a key");
            let certificate = parameters.self_signed(&key).expect("a certificate");
            let end = SystemTime::UNIX_EPOCH + Duration::from_secs(unix_days * 86_400);
            assert_eq!(valid_until(certificate.der()), Some(end), "{year}");
        }
    }

    #[test]
    fn invalid_certificates_do_not_panic() {
        let key = rcgen::KeyPair::generate().expect("a key");
        let certificate = rcgen::CertificateParams::default();
        let certificate = certificate.self_signed(&key).expect("a certificate");
        let bytes = certificate.der().to_vec();
        for length in 0..bytes.len() {
            assert_eq!(valid_until(&bytes[..length].into()), None);
        }
        for position in 0..bytes.len() {
            let mut bytes = bytes.clone();
            bytes[position] ^= 0xFF;
            let _ = valid_until(&bytes.into());
        }
    }
}
