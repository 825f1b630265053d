//! Record of the tenants that have managed users. If the configuration is lost, this record still shows that `ada@acme` is a
//! user of the tenant `acme`, and not an ordinary name. `tenant/NAME` marks a tenant, and `tenant-user/USER` has the tenant
//! of a user whose name doesn't show it.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_auth::Tenancy;
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, TENANT, TENANT_USER};

/// Maximum number of tenant names and user names in a [`TenantRecord`]. Each change of a user reads all of them.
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

impl Catalog {
    pub fn tenants(&self) -> TenantRecord {
        let names = self.entries.within(TENANT).map(|(name, _)| name.into());
        let users = self.entries.within(TENANT_USER);
        TenantRecord {
            names: names.collect(),
            users: users
                .map(|(user, name)| (user.into(), name.into()))
                .collect(),
        }
    }

    /// Returns the recorded tenant of a user that is listed in a tenant's `users` setting.
    pub fn listed_tenant(&self, user: &str) -> Option<&str> {
        self.entries.get(&format!("{TENANT_USER}{user}"))
    }

    pub fn set_tenants(&mut self, record: TenantRecord) {
        let TenantRecord { names, users } = record.truncated_to_limit();
        self.replace_within(
            TENANT,
            names.into_iter().map(|name| (name, "{}".into())).collect(),
        );
        self.replace_within(TENANT_USER, users);
    }

    /// Updates the recorded tenants after the users have changed since `base`.
    pub(crate) fn record_tenants_of_changed_users(&mut self, base: &Catalog, configured: &Tenancy) {
        let changed = self.clone();
        let users = changed.users_changed_since(base);
        let users = users.map(|user| (user, changed.has_user(user)));
        self.record_tenants(users, BTreeSet::new(), configured);
    }

    /// Updates the recorded tenants after the configuration has changed.
    pub(crate) fn record_all_tenants(&mut self, configured: &Tenancy) {
        let all = self.clone();
        let users = all.user_names().map(|user| (user, true));
        self.record_tenants(users, configured.tenants.clone(), configured);
    }

    /// Updates the record for these users, each with whether it exists. Tenants in `doubtful` stay only if they have a
    /// user. Afterwards, the record contains:
    ///
    /// - Each `configured` tenant that has a user.
    /// - Each tenant that is no longer configured, until its last user is deleted.
    /// - Each tenant without users that a restore has added, until it is configured.
    fn record_tenants<'u>(
        &mut self,
        users: impl Iterator<Item = (&'u str, bool)>,
        mut doubtful: BTreeSet<String>,
        configured: &Tenancy,
    ) {
        let mut users = users.peekable();
        if users.peek().is_none() && doubtful.is_empty() {
            return;
        }
        let mut record = self.tenants();
        for (user, exists) in users {
            let earlier = record.users.remove(user);
            doubtful.extend(earlier.clone());
            let earlier = earlier.filter(|name| !configured.tenants.contains(name));
            let implied = configured.of_user(user);
            if !exists {
                doubtful.extend(implied.map(String::from));
            } else if let Some(name) = configured.users.get(user).cloned().or(earlier) {
                doubtful.remove(&name);
                record.names.insert(name.clone());
                record.users.insert(user.into(), name);
            } else if let Some(name) = implied
                && configured.tenants.contains(name)
                && !record.names.contains(name)
            {
                record.names.insert(name.into());
            }
        }
        doubtful.retain(|name| record.names.contains(name));
        for user in self.user_names() {
            if doubtful.is_empty() {
                break;
            }
            let listed = record.users.get(user).map(String::as_str);
            if let Some(name) = listed.or_else(|| configured.of_user(user)) {
                doubtful.remove(name);
            }
        }
        record.names.retain(|name| !doubtful.contains(name));
        self.set_tenants(record);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(base: &Catalog, configured: &Tenancy, added: &[&str], removed: &[&str]) -> Catalog {
        let mut next = base.next();
        next.set_users(&Vec::from_iter(added.iter().map(|name| (*name, "HASH"))));
        next.remove_users(&removed.iter().map(|name| (*name).into()).collect());
        next.record_tenants_of_changed_users(base, configured);
        next
    }

    fn names(catalog: &Catalog) -> Vec<String> {
        Vec::from_iter(catalog.tenants().names)
    }

    #[test]
    fn a_tenant_is_recorded_until_its_last_user_is_deleted() {
        let configured = Tenancy {
            tenants: ["acme".into(), "zenith".into(), "idle".into()].into(),
            users: [("bob".into(), "zenith".into())].into(),
            ..Tenancy::default()
        };
        let users = ["ada@acme", "eve@acme", "bob", "pi@home"];
        let full = change(&Catalog::default(), &configured, &users, &[]);
        assert_eq!(names(&full), ["acme", "zenith"]);
        assert_eq!(full.listed_tenant("bob"), Some("zenith"));

        let mut later = change(&Catalog::default(), &Tenancy::default(), &users, &[]);
        assert!(later.tenants().names.is_empty());
        later.record_all_tenants(&configured);
        assert_eq!(later, full);

        let lost = Tenancy::default();
        later.record_all_tenants(&lost);
        assert_eq!(later, full);
        later = change(&later, &lost, &[], &["ada@acme", "bob"]);
        assert_eq!(names(&later), ["acme"]);
        assert_eq!(later.listed_tenant("bob"), None);
        assert!(
            change(&later, &lost, &[], &["eve@acme"])
                .tenants()
                .names
                .is_empty()
        );
    }
}
