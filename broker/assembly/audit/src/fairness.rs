//! Chooses the entries that a full budget deletes, so that one tenant cannot displace the entries of the others.

use std::collections::BTreeMap;

use dunlin_api::audit::AuditEntry;

/// Typical size of an entry without its request and details.
const FIXED_BYTES: usize = 200;

/// Estimated bytes of the entries of each tenant. `None` stands for the callers without a tenant.
#[derive(Clone, Default)]
pub struct Usage(BTreeMap<Option<String>, u64>);

impl Usage {
    pub fn add(&mut self, entry: &AuditEntry) {
        *self.0.entry(entry.tenant.clone()).or_default() += size_of_entry(entry);
    }

    pub fn add_all(&mut self, other: &Usage) {
        for (tenant, bytes) in &other.0 {
            *self.0.entry(tenant.clone()).or_default() += bytes;
        }
    }

    pub fn is_shared(&self) -> bool {
        self.0.len() > 1
    }

    /// Returns the entries of a budget's oldest file that must stay. `self` is the usage of the whole budget.
    pub fn spare(mut self, mut oldest: Vec<AuditEntry>) -> Vec<AuditEntry> {
        let share = self.protected_share();
        oldest.retain(|entry| match self.0.get_mut(&entry.tenant) {
            Some(bytes) if *bytes > share => {
                *bytes = bytes.saturating_sub(size_of_entry(entry));
                false
            }
            _ => true,
        });
        oldest
    }

    /// Returns the size up to which a tenant loses nothing. It protects three quarters of all entries, so that each pass
    /// over the files frees the rest.
    fn protected_share(&self) -> u64 {
        let mut sizes = Vec::from_iter(self.0.values().copied());
        sizes.sort_unstable();
        let mut left = sizes.iter().sum::<u64>() * 3 / 4;
        for (index, &size) in sizes.iter().enumerate() {
            let share = left / (sizes.len() - index) as u64;
            if size > share {
                return share;
            }
            left -= size;
        }
        0
    }
}

fn size_of_entry(entry: &AuditEntry) -> u64 {
    let details = entry.details.as_ref().map_or(0, String::len);
    (FIXED_BYTES + entry.request.len() + details) as u64
}
