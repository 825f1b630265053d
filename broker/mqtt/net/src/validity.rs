//! Period in which a certificate is valid.

use std::time::{Duration, SystemTime};

use x509_parser::asn1_rs::{FromDer, Tag};
use x509_parser::time::ASN1Time;

use crate::der::{certificate_fields, content_of};

/// Period in which a certificate is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    pub start: SystemTime,
    pub end: SystemTime,
}

impl Validity {
    /// Reads the dates of a certificate in DER encoding. Returns `None` if they are malformed.
    pub(crate) fn of_certificate(certificate: &[u8]) -> Option<Self> {
        let dates = content_of(certificate_fields(certificate)?.nth(3)?, Tag::Sequence)?;
        let (rest, start) = ASN1Time::from_der(dates).ok()?;
        let (_, end) = ASN1Time::from_der(rest).ok()?;
        Some(Validity {
            start: system_time(start)?,
            end: system_time(end)?,
        })
    }
}

/// Converts a date. Those before 1970 become the start of that year.
fn system_time(date: ASN1Time) -> Option<SystemTime> {
    let seconds = u64::try_from(date.timestamp()).unwrap_or(0);
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds))
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::*;

    #[test]
    fn both_encodings_of_dates_are_read() {
        // The encoding changes in 2050.
        let start = date_time_ymd(2026, 1, 2);
        let end = date_time_ymd(2050, 3, 4);
        let mut params = CertificateParams::default();
        params.not_before = start;
        params.not_after = end;
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let expected = Validity {
            start: start.into(),
            end: end.into(),
        };
        assert_eq!(Validity::of_certificate(certificate.der()), Some(expected));
        assert_eq!(Validity::of_certificate(b"text"), None);
    }
}
