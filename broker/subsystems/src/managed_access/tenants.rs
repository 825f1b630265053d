//! Record of the tenants that have managed users. If the configuration is lost, this record still shows that `ada@acme` is a
//! user of the tenant `acme`, and not an ordinary name.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_auth::Tenancy;
use serde::{Deserialize, Serialize};

/// Maximum number of recorded names. Users, rules, queues and streams can take the other entries of the metadata log.
const MAX_ENTRIES: usize = 5_000;

/// Stored list of the tenants that have managed users, or whose data was found in the queues of a restored backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct TenantRecord {
    pub names: BTreeSet<String>,
    /// Tenant of each managed user that is listed in a tenant's `users` setting, by user name.
    pub users: BTreeMap<String, String>,
}

impl TenantRecord {
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Adds tenants whose data was found in a restored backup.
    pub fn add(&mut self, names: BTreeSet<String>) {
        self.names.extend(names);
        *self = std::mem::take(self).truncated_to_limit();
    }

    /// Returns the record for these managed users. A tenant that is no longer `configured` stays in the record until its
    /// last user is gone. A recorded tenant that has no user in `earlier_users` was added by a restore, and stays until it
    /// is configured.
    pub(super) fn updated<'u>(
        &self,
        users: impl Iterator<Item = &'u String>,
        earlier_users: impl Iterator<Item = &'u String>,
        configured: &Tenancy,
    ) -> Self {
        let mut next = TenantRecord {
            names: &self.names - &configured.tenants,
            users: BTreeMap::new(),
        };
        for user in earlier_users {
            let listed = self.users.get(user).map(String::as_str);
            if let Some(name) = listed.or_else(|| configured.of_user(user)) {
                next.names.remove(name);
            }
        }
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
        next.truncated_to_limit()
    }

    fn truncated_to_limit(mut self) -> Self {
        if self.names.len() + self.users.len() > MAX_ENTRIES {
            tracing::warn!(
                limit = MAX_ENTRIES,
                "too many tenants and `users` entries to record; the unrecorded ones stay isolated only while the configuration lists them: name users USER@TENANT instead"
            );
            self.names = self.names.into_iter().take(MAX_ENTRIES).collect();
            self.users = self
                .users
                .into_iter()
                .take(MAX_ENTRIES - self.names.len())
                .collect();
        }
        self
    }
}
