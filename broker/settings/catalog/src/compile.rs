//! Converts users, rules and tenants into the form that access policies use.

use std::sync::Arc;

use dunlin_auth::{
    AclRule, HashError, HashingPool, ManagedAccess, RecordedTenants, RuleAccess, RuleClients,
};
use dunlin_time::Clock;

use crate::catalog::{Catalog, Kind, Kinds, RULE};
use crate::rules::{DEFAULT_DENY_TOPIC, RuleRecord, parse_rule};
use crate::tenants::TenantRecord;
use crate::users::UsersAt;

impl Catalog {
    /// Returns the users, rules and tenants for access policies, as of now. Logins compute their hashes in `pool`.
    ///
    /// # Errors
    /// The operating system provides no random bytes.
    pub fn compile(&self, pool: &Arc<HashingPool>) -> Result<ManagedAccess, HashError> {
        let kinds = self.kinds_changed_since(&Catalog::default());
        let empty = ManagedAccess::new(pool.clone())?;
        Ok(self.recompile(&empty, &kinds, Clock::start().system_ms()))
    }

    /// Returns the successor of `earlier` for this date. `earlier` was compiled from a catalog that differs in `changed`.
    pub(crate) fn recompile(
        &self,
        earlier: &ManagedAccess,
        changed: &Kinds,
        date_ms: u64,
    ) -> ManagedAccess {
        let requires_logins = self.head().requires_logins || self.user_count() > 0;
        let mut managed = earlier.clone().without_users();
        if !changed.keeps_decisions() {
            managed = managed.next_revision();
        }
        if requires_logins {
            let catalog = self.clone();
            managed = managed.with_users(Arc::new(UsersAt { catalog, date_ms }));
        }
        if changed.contains(Kind::Rule) {
            let rules = self.usable_rules();
            let compiled = managed.with_rules(rules.iter().map(|(id, rule)| (*id, rule)));
            managed = compiled.expect("`parse_rule` has compiled each topic");
        }
        if changed.contains(Kind::Tenant) {
            let TenantRecord { names, users } = self.tenants();
            managed = managed.with_tenants(RecordedTenants { names, users });
        }
        managed
    }

    /// Returns the rules in the order of their IDs, with substitutes for the invalid ones.
    fn usable_rules(&self) -> Vec<(u32, AclRule)> {
        let mut rules = Vec::new();
        for (id, text) in self.entries.within(RULE) {
            let id = id.parse().unwrap_or_default();
            let record = serde_json::from_str(text).ok();
            match record.as_ref().map(parse_rule) {
                Some(Ok(rule)) => rules.push((id, rule)),
                _ => rules.extend(substitutes(record).map(|rule| (id, rule))),
            }
        }
        rules.sort_by_key(|(id, _)| *id);
        rules
    }
}

/// Returns rules that allow no more than an invalid one would. Leaving it out could allow all topics.
fn substitutes(record: Option<RuleRecord>) -> impl Iterator<Item = AclRule> {
    let only_allows = record
        .as_ref()
        .is_some_and(|rule| matches!(&*rule.access, "read" | "write" | "readwrite"));
    let clients = match record.map(|rule| (rule.clients, rule.user)) {
        Some((clients, Some(name))) if clients == "user" => RuleClients::User(name),
        Some((clients, None)) if clients == "anonymous" => RuleClients::Anonymous,
        _ => RuleClients::All,
    };
    let topics: &[&str] = if only_allows {
        &[DEFAULT_DENY_TOPIC]
    } else {
        &["#", "$SYS/#"]
    };
    topics.iter().map(move |topic| AclRule {
        clients: clients.clone(),
        access: RuleAccess::Deny,
        topic: (*topic).into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::edit::Edit;
    use crate::rules::rule_record;

    #[test]
    fn an_invalid_rule_allows_nothing_and_can_be_deleted() {
        for (text, denied) in [
            (
                r#"{"clients":"all","access":"read","topic":"a/#/b"}"#,
                "all $default-deny",
            ),
            (
                r#"{"clients":"user","user":"ada","access":"deny","topic":"a/#/b"}"#,
                "user #",
            ),
            (
                r#"{"clients":"anonymous","access":"later","topic":"a"}"#,
                "anonymous #",
            ),
            ("{", "all #"),
        ] {
            let mut catalog = Catalog::default();
            catalog.entries.set("rule/7", text);
            assert_eq!(catalog.problems().count(), 1);
            assert!(catalog.compile(&Arc::default()).is_ok());
            let rule = rule_record(catalog.usable_rules().remove(0).1);
            assert_eq!(rule.access, "deny");
            assert_eq!(format!("{} {}", rule.clients, rule.topic), denied);

            let repaired = Edit::DeleteRule(7)
                .apply(&catalog)
                .expect("the rule exists");
            assert!(repaired.usable_rules().is_empty() && repaired.problems().next().is_none());
        }
    }
}
