//! Limits the entries of a budget per period. Repeated and excess requests are counted, and become entries at its end.

use dunlin_api::audit::AuditEntry;

/// Maximum number of different requests of all callers in a period.
const MAX_REQUESTS: usize = 600;
/// Number of requests of each caller or tenant that are admitted beyond [`MAX_REQUESTS`].
const GUARANTEED_REQUESTS: usize = 20;
/// Value of `request` in an entry that counts excess requests.
const OTHER_REQUESTS: &str = "(other requests)";

/// Requests of the current period. `count` is the number of occurrences that have no entry yet, `at` the time of the last.
#[derive(Default)]
pub struct Repeats {
    requests: Vec<AuditEntry>,
    /// One item for each caller, kind and status. The numbers of tokens and sign-ins bound it.
    excess: Vec<AuditEntry>,
}

impl Repeats {
    /// Returns whether a request gets its own entry. Counts it otherwise. The callers of a tenant share one limit.
    pub fn admit(&mut self, entry: &AuditEntry, max_per_caller: usize) -> bool {
        if count_repeat(&mut self.requests, entry) {
            return false;
        }
        let shares_limit = |known: &&AuditEntry| {
            known.tenant == entry.tenant && (entry.tenant.is_some() || known.caller == entry.caller)
        };
        let used = self.requests.iter().filter(shares_limit).count();
        let has_room = self.requests.len() < MAX_REQUESTS || used < GUARANTEED_REQUESTS;
        if has_room && used < max_per_caller {
            self.requests.push(AuditEntry {
                count: 0,
                ..entry.clone()
            });
            return true;
        }
        let summary = AuditEntry {
            request: OTHER_REQUESTS.into(),
            address: None,
            details: None,
            ..entry.clone()
        };
        if !count_repeat(&mut self.excess, &summary) {
            self.excess.push(summary);
        }
        false
    }

    /// Returns the entries for the counted requests, and begins the next period.
    pub fn end_period(&mut self) -> Vec<AuditEntry> {
        // Repeated requests stay known, so that polling causes one entry per period instead of two.
        self.requests.retain(|known| known.count > 0);
        let mut entries = self.requests.clone();
        entries.append(&mut self.excess);
        for known in &mut self.requests {
            known.count = 0;
        }
        entries
    }
}

fn has_same_caller(one: &AuditEntry, other: &AuditEntry) -> bool {
    one.caller == other.caller && one.tenant == other.tenant && one.role == other.role
}

/// Counts `entry` if it repeats one of `requests`, and returns whether it does.
fn count_repeat(requests: &mut [AuditEntry], entry: &AuditEntry) -> bool {
    let found = requests.iter_mut().find(|known| {
        known.request == entry.request
            && known.details == entry.details
            && known.status == entry.status
            && known.kind == entry.kind
            && known.address == entry.address
            && has_same_caller(known, entry)
    });
    let Some(known) = found else {
        return false;
    };
    known.count += 1;
    known.at = entry.at;
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(caller: &str, request: usize) -> AuditEntry {
        AuditEntry {
            caller: Some(caller.into()),
            request: request.to_string(),
            count: 1,
            ..AuditEntry::default()
        }
    }

    #[test]
    fn tenants_cannot_use_up_the_room_of_others() {
        let mut repeats = Repeats::default();
        for (tenant, expected) in [("a", 300), ("b", 300), ("c", GUARANTEED_REQUESTS)] {
            let entries = (0..400).map(|number| AuditEntry {
                tenant: Some(tenant.into()),
                ..entry(["ada", "eve"][number % 2], number)
            });
            assert_eq!(
                entries.filter(|entry| repeats.admit(entry, 300)).count(),
                expected
            );
        }
    }

    #[test]
    fn a_flood_is_counted_and_does_not_hide_other_callers() {
        let mut repeats = Repeats::default();
        let admitted = (0..100).filter(|number| repeats.admit(&entry("eve", number % 10), 2));
        assert_eq!(admitted.count(), 2);
        assert!(repeats.admit(&entry("ada", 0), 2));
        let entries = repeats.end_period();
        let counts = Vec::from_iter(
            entries
                .iter()
                .map(|entry| (entry.request.as_str(), entry.count)),
        );
        assert_eq!(counts, [("0", 9), ("1", 9), (OTHER_REQUESTS, 80)]);
        assert!(repeats.end_period().is_empty());
        assert!(repeats.admit(&entry("eve", 0), 2));
    }
}
