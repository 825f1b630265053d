//! Record of the tenants that have managed users. It tells `ada@acme` from an ordinary name if the configuration is lost.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_auth::Tenancy;
use serde::{Deserialize, Serialize};

/// Maximum number of recorded names. Users, rules, queues and streams can take the other entries of the metadata log.
const MAX_ENTRIES: usize = 5_000;

/// Tenants that have managed users.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct TenantRecord {
    pub names: BTreeSet<String>,
    /// Tenants of the managed users that are in a tenant's `users`.
    pub users: BTreeMap<String, String>,
}

impl TenantRecord {
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Returns the record for these managed users. A tenant that is no longer `configured` stays until its last user is gone.
    pub(super) fn updated<'u>(
        &self,
        users: impl Iterator<Item = &'u String>,
        configured: &Tenancy,
    ) -> Self {
        let mut next = TenantRecord::default();
        for user in users {
            let earlier = self.users.get(user);
            let earlier = earlier.filter(|name| !configured.tenants.contains(*name));
            if let Some(name) = configured.users.get(user).or(earlier) {
                next.names.insert(name.clone());
                next.users.insert(user.clone(), name.clone());
            } else if let Some(name) = configured.of_user(user)
                && (configured.tenants.contains(name) || self.names.contains(name))
            {
                next.names.insert(name.into());
            }
        }
        if next.names.len() + next.users.len() > MAX_ENTRIES {
            tracing::warn!(
                limit = MAX_ENTRIES,
                "cannot record all tenants and their `users`, so only the configuration separates the others; name users USER@TENANT"
            );
            next.names = next.names.into_iter().take(MAX_ENTRIES).collect();
            next.users = next
                .users
                .into_iter()
                .take(MAX_ENTRIES - next.names.len())
                .collect();
        }
        next
    }
}
