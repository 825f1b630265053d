//! The problem that a server certificate was not renewed in time.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use dunlin_api::alarm_kind::AlarmKind;
use dunlin_api::overview::Problem;
use dunlin_net::Validity;

use crate::context::Admin;
use crate::forecast;

/// A certificate is reported when its lifetime divided by this is left. Let's Encrypt and cert-manager renew earlier,
/// when a third or half is left.
const LIFETIME_DIVISOR: u32 = 5;
/// Remaining time above which no certificate is reported.
const MAX_NOTICE: Duration = Duration::from_hours(30 * 24);

/// Returns a problem for each file with a certificate that has expired or is overdue for renewal.
pub fn find(admin: &Admin) -> Vec<Problem> {
    check_files(admin.certificates(), SystemTime::now())
}

fn check_files(
    certificates: Vec<(String, PathBuf, Vec<Validity>)>,
    now: SystemTime,
) -> Vec<Problem> {
    let mut files = BTreeMap::<_, (Vec<Validity>, BTreeSet<String>)>::new();
    for (listener, file, chain) in certificates {
        let (_, listeners) = files.entry(file).or_insert((chain, BTreeSet::new()));
        listeners.insert(listener);
    }
    let files = files.into_iter();
    let problems = files.filter_map(|(file, (chain, listeners))| {
        check_chain(&file, &chain, &Vec::from_iter(listeners).join(", "), now)
    });
    problems.collect()
}

/// Describes the certificate that expires first among those of a chain that are overdue.
fn check_chain(
    file: &Path,
    chain: &[Validity],
    listeners: &str,
    now: SystemTime,
) -> Option<Problem> {
    let overdue = chain
        .iter()
        .enumerate()
        .filter(|(_, it)| is_overdue(it, now));
    let (position, validity) = overdue.min_by_key(|(_, it)| it.end)?;
    let file = file.display().to_string();
    let (name, remedy) = if position == 0 {
        (
            format!("Certificate {file}"),
            "Check why it was not renewed, and replace the file",
        )
    } else {
        (
            format!("An issuer of certificate {file}"),
            "Get the current chain from the certificate authority, and replace the file or those in tls.intermediates",
        )
    };
    let (kind, title, effect) = match validity.end.duration_since(now) {
        Ok(left) => (
            AlarmKind::CertificateExpiring,
            format!("{name} expires in {}", forecast::describe(left.as_secs())),
            "will then refuse",
        ),
        Err(_) => (
            AlarmKind::CertificateExpired,
            format!("{name} has expired"),
            "refuse",
        ),
    };
    let text = format!(
        "Clients that verify it {effect} to connect. Listeners: {listeners}. {remedy}. The broker needs no restart."
    );
    Some(Problem::new(kind, &file, title, text, &["settings"]))
}

fn is_overdue(validity: &Validity, now: SystemTime) -> bool {
    let lifetime = validity
        .end
        .duration_since(validity.start)
        .unwrap_or_default();
    let left = validity.end.duration_since(now).unwrap_or_default();
    left <= MAX_NOTICE.min(lifetime / LIFETIME_DIVISOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3600;
    const DAY: u64 = 24 * HOUR;

    /// Checks a file that two listeners use. Each certificate is given by its lifetime and the time since its start.
    fn check(chain: &[(u64, u64)]) -> Vec<Problem> {
        let now = SystemTime::now();
        let chain = Vec::from_iter(chain.iter().map(|&(lifetime, age)| {
            let start = now - Duration::from_secs(age);
            let end = start + Duration::from_secs(lifetime);
            Validity { start, end }
        }));
        let uses =
            ["tls", "admin"].map(|name| (name.to_owned(), PathBuf::from("a.pem"), chain.clone()));
        check_files(uses.into(), now)
    }

    #[test]
    fn a_certificate_is_reported_once_after_its_usual_renewal() {
        for (lifetime, quiet_age, age, left) in [
            (365 * DAY, 334 * DAY, 335 * DAY, "30 days"),
            (90 * DAY, 71 * DAY, 72 * DAY, "18 days"),
            (45 * DAY, 35 * DAY, 36 * DAY, "9 days"),
            (6 * DAY, 4 * DAY, 5 * DAY, "24 h"),
            (DAY, 19 * HOUR, 20 * HOUR, "4 h"),
            (600, 479, 480, "2 min"),
            (120, 95, 96, "24 s"),
        ] {
            assert!(check(&[(lifetime, quiet_age)]).is_empty(), "{lifetime}");
            let titles = Vec::from_iter(check(&[(lifetime, age)]).into_iter().map(|it| it.title));
            assert_eq!(titles, [format!("Certificate a.pem expires in {left}")]);
        }
    }

    #[test]
    fn each_certificate_of_a_chain_is_judged_by_its_own_lifetime() {
        let issuer = (1000 * DAY, 980 * DAY);
        let problems = check(&[(6 * DAY, DAY), issuer]);
        assert_eq!(
            problems[0].title,
            "An issuer of certificate a.pem expires in 20 days"
        );
        let problems = check(&[(6 * DAY, 7 * DAY), issuer]);
        assert_eq!(problems.len(), 1);
        assert_eq!(problems[0].kind.as_deref(), Some("certificate_expired"));
        assert_eq!(problems[0].subject.as_deref(), Some("a.pem"));
        assert!(problems[0].text.contains("admin, tls"));
    }
}
