//! Compares the tenants in a file of users with those of the broker.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use dunlin_topic::tenant;

use super::Sheet;

impl Sheet {
    /// Adds an error for each row whose tenant is not among the `known` ones, or is ambiguous.
    pub fn check_tenants(&mut self, known: &HashSet<String>) {
        let Some(column) = self.header.tenant else {
            return;
        };
        let has_namespaces = self.header.has_namespaces();
        for row in &self.rows {
            if (row.tenant.as_ref()).is_some_and(|name| !known.contains(name)) {
                let text = "the broker has no such tenant; check spelling and case, or add it to [[tenants]]";
                self.errors.add(row.line, column, text);
            }
            let suffix = tenant::split_user(&row.name).filter(|_| row.tenant.is_none());
            if has_namespaces && suffix.is_some_and(|(name, _)| known.contains(name)) {
                let text = "the user has no namespace, but its name ends in @TENANT and would join that tenant; \
                            rename the tenant, or move the suffix into this column";
                self.errors.add(row.line, column, text);
            }
        }
    }

    /// Removes `@TENANT` from the users of EMQX's namespaces that are in the `users` of their tenant, so that their
    /// devices can log in on all listeners. `listed_in` has the tenant of each listed name. Returns whether a name has
    /// changed.
    pub fn use_listed_names(&mut self, listed_in: &BTreeMap<String, String>) -> bool {
        let Some(column) = self.header.tenant.filter(|_| self.header.has_namespaces()) else {
            return false;
        };
        let mut has_changed = false;
        for row in &mut self.rows {
            let Some(listing) = listed_in.get(row.short_name()) else {
                continue;
            };
            if row.tenant.is_none() {
                let text = "the user has no namespace, but is in the `users` of a tenant; enter the namespace, or remove \
                            the name there";
                self.errors.add(row.line, column, text);
            } else if row.tenant.as_ref() == Some(listing) {
                row.name = row.short_name().to_owned();
                has_changed = true;
            }
        }
        if has_changed {
            // A row without a namespace that has the same name as a renamed one is an error already.
            let mut names = HashSet::new();
            self.rows.retain(|row| names.insert(row.name.clone()));
        }
        has_changed
    }

    /// Returns a warning if the devices in EMQX's namespaces can't log in on any listener with the names they have.
    pub fn warning_about_namespaces(
        &self,
        tenants_with_listener: Option<&BTreeSet<String>>,
    ) -> Option<String> {
        let mut renamed = self.rows.iter().filter(|row| {
            let has_listener = (tenants_with_listener.zip(row.tenant.as_ref()))
                .is_some_and(|(tenants, tenant)| tenants.contains(tenant));
            row.name != row.short_name() && !has_listener
        });
        let first = renamed.next().filter(|_| self.header.has_namespaces())?;
        let tenant = first.tenant.as_ref()?;
        let total = 1 + renamed.count();
        Some(format!(
            "users in namespaces ({total}) get names such as {:?}; a device that sends {:?} needs a listener with \
             tenant = {tenant:?}, or its name in the `users` of that tenant before the import",
            first.name,
            first.short_name()
        ))
    }
}
