//! Record of the tenants that have managed users. If the configuration is lost, this record still shows that `ada@acme` is a
//! user of the tenant `acme`, and not an ordinary name.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_auth::Tenancy;
use serde::{Deserialize, Serialize};

/// Maximum number of tenant names and user names in a [`TenantRecord`]. Each is an entry in the metadata log, whose
/// number of entries is limited and must also suffice for users, rules, queues and streams.
const MAX_ENTRIES: usize = 5_000;

/// Tenants that are stored with the managed users, so that they stay isolated even if the configuration no longer lists
/// them. Contains each tenant that has managed users, or that has messages in a restored backup.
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

    /// Computes the list of tenants to store after the managed users have changed from `earlier_users` to `users`. It
    /// contains:
    ///
    /// - Each `configured` tenant that has one of `users`.
    /// - Each tenant in `self` that is no longer configured, until its last user is deleted.
    /// - Each tenant in `self` that had no users before, because a restore has added it, until it is configured.
    pub(super) fn recomputed_for_users<'u>(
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
                "cannot store all tenants and their `users` entries with the managed users, because there are more \
                 than the limit; if one that is not stored is removed from the configuration, its users are no longer \
                 confined to its topics: name users USER@TENANT instead of listing them in `users`"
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
