//! Rules for the superusers of an import. The broker has no superusers of its own, so they become users with rules for
//! all topics.

use std::collections::{BTreeMap, BTreeSet};

use crate::catalog::Catalog;
use crate::rules::RuleRecord;

/// Access and topic filter of each rule of a superuser. For a tenant's user, they apply within the tenant.
const RULES: [(&str, &str); 2] = [("readwrite", "#"), ("read", "$SYS/#")];

/// Users of an import that may use all topics.
#[derive(Clone, Default)]
pub struct Superusers {
    pub names: BTreeSet<String>,
    /// Whether the first managed rule would restrict other clients, because there is no ACL file.
    pub first_rule_restricts: bool,
}

impl Superusers {
    /// Returns whether the superusers get no rules, because these would take all topics away from other clients.
    pub fn are_left_without_rules(&self, base: &Catalog) -> bool {
        self.first_rule_restricts && base.rule_count() == 0
    }

    /// Returns the rules that the import adds to `base`.
    pub fn missing_rules(&self, base: &Catalog) -> Vec<RuleRecord> {
        if self.names.is_empty() || self.are_left_without_rules(base) {
            return Vec::new();
        }
        let rules = base.rules();
        let existing: BTreeSet<_> = (rules.values())
            .filter_map(|rule| Some((rule.user.as_deref()?, &*rule.access, &*rule.topic)))
            .collect();
        let wanted = (self.names.iter())
            .flat_map(|name| RULES.map(|(access, topic)| (name.as_str(), access, topic)));
        let missing = wanted.filter(|rule| !existing.contains(rule));
        let record = |(name, access, topic): (&str, &str, &str)| RuleRecord {
            clients: "user".into(),
            user: Some(name.into()),
            access: access.into(),
            topic: topic.into(),
        };
        missing.map(record).collect()
    }

    /// Returns the other managed users that have all rules of a superuser in `base`, with the IDs of these rules.
    pub fn others_with_rules(&self, base: &Catalog) -> Vec<(String, [u32; 2])> {
        let rules = base.rules();
        let [first, second] = RULES.map(|wanted| {
            let rules = rules.iter();
            let matching = rules.filter(|(_, rule)| (&*rule.access, &*rule.topic) == wanted);
            BTreeMap::from_iter(
                matching.filter_map(|(id, rule)| Some((rule.user.as_deref()?, *id))),
            )
        });
        let others = (first.into_iter())
            .filter(|(name, _)| base.has_user(name) && !self.names.contains(*name));
        let with_both =
            others.filter_map(|(name, id)| Some((name.into(), [id, *second.get(name)?])));
        with_both.collect()
    }
}
