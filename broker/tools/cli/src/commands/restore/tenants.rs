//! Tenants of a backup, which must stay separate even if the configuration is lost.

use std::collections::BTreeSet;

use dunlin_backup::MergeSummary;
use dunlin_catalog::Catalog;
use dunlin_config::managed::SettingKey;
use dunlin_connection::tenants_of_feeds;
use dunlin_text::printable::printable;
use dunlin_topic::tenant;

/// Tenants of a backup that its managed settings don't define.
pub struct Tenants {
    pub known: BTreeSet<String>,
    /// Names that may be tenants: each appears after the `@` in a user name, but nothing else in the backup shows that
    /// it is a tenant.
    pub possible: BTreeSet<String>,
}

/// Finds the tenants of a backup, and adds those to `catalog` that a broker would not recognize by itself. `began_at` is
/// the time of the backup.
pub fn record_tenants(catalog: &mut Catalog, merged: &MergeSummary, began_at: u64) -> Tenants {
    let mut recorded = catalog.tenants();
    let mut known = tenants_of_feeds(&catalog.feeds());
    known.extend(recorded.names.iter().cloned());
    known.extend(merged.tenants.iter().cloned());
    let mut unrecorded = &merged.tenants_in_queues - &known;
    known.extend(unrecorded.iter().cloned());

    let users = catalog.user_names().filter_map(tenant::split_user);
    let endings: BTreeSet<_> = users.map(|(name, _)| name.to_owned()).collect();
    let has_tenant_rules = catalog
        .rules()
        .values()
        .any(|rule| rule.topic.starts_with(tenant::PREFIX));
    let had_tenants = !known.is_empty() || merged.has_tenant_feeds || has_tenant_rules;
    if had_tenants && recorded.names.is_empty() {
        // Treat the `NAME` of each user `USER@NAME` as a tenant, and add it to `unrecorded`, the tenants to write into
        // the catalog. These users can log in as before, because a broker with tenants only ever admitted them as
        // clients of the tenant `NAME`.
        unrecorded.extend(endings.iter().cloned());
        known.extend(endings.iter().cloned());
    }
    if !unrecorded.is_empty() && catalog.version == 0 {
        // A cluster ignores a catalog with version 0, so give it version 1. It also needs an
        // `origin`, the ID of its history of changes. Derive that from the time of the backup, so that all restored
        // nodes get the same ID.
        catalog.version = 1;
        catalog.change_head(|head| head.origin = format!("{began_at:016x}"));
    }
    recorded.names.extend(unrecorded);
    catalog.set_tenants(recorded);
    let mut possible = &endings - &known;
    let settings = catalog.settings().current();
    for names in [&mut known, &mut possible] {
        names.retain(|name| {
            settings
                .get(&SettingKey::plain("tenants").child(name))
                .is_none()
        });
    }
    Tenants { known, possible }
}

/// Returns the lines that tell the operator which tenants to configure.
pub fn tenant_advice(tenants: &Tenants) -> String {
    let list = |set: &BTreeSet<String>| Vec::from_iter(set.iter().map(String::as_str)).join(", ");
    let mut text = String::new();
    if !tenants.known.is_empty() {
        text += &format!(
            "Tenants in the backup: {}. Their clients are refused unless you start the broker with --config and a file that \
             has them in [[tenants]].\n",
            printable(&list(&tenants.known))
        );
    }
    if !tenants.possible.is_empty() {
        text += &format!(
            "User names also end with: {}. If these are tenants, add them to [[tenants]] before you start the broker, or \
             their users share all topics.\n",
            printable(&list(&tenants.possible))
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the tenants that are recorded for users from before cluster version 5.
    fn recorded(merged: &MergeSummary, rule_topic: &str) -> Vec<String> {
        let catalog = serde_json::json!({
            "version": 3,
            "head": { "origin": "1f", "requires_logins": true, "last_rule": 1 },
            "users": { "ada@acme": "HASH", "bob@example.org": "HASH" },
            "rules": { "1": { "clients": "all", "access": "read", "topic": rule_topic } },
        });
        let file = serde_json::json!({ "format": 1, "document": catalog }).to_string();
        let mut catalog = dunlin_catalog::json::read(&mut file.as_bytes()).unwrap();
        let tenants = record_tenants(&mut catalog, merged, 1);
        assert_ne!(
            tenants.known.contains("acme"),
            tenants.possible.contains("acme")
        );
        Vec::from_iter(catalog.tenants().names)
    }

    #[test]
    fn user_names_reveal_tenants_if_the_broker_had_any() {
        let mut merged = MergeSummary::default();
        assert!(recorded(&merged, "#").is_empty());
        assert_eq!(recorded(&merged, "$tenant/#"), ["acme"]);
        merged.has_tenant_feeds = true;
        assert_eq!(recorded(&merged, "#"), ["acme"]);
        merged.has_tenant_feeds = false;
        merged.tenants_in_queues.insert("zenith".into());
        assert_eq!(recorded(&merged, "#"), ["acme", "zenith"]);
        merged.tenants.insert("zenith".into());
        assert_eq!(recorded(&merged, "#"), ["acme"]);
    }
}
