//! Access rules. `rule/ID` has a [`RuleRecord`].

use std::collections::BTreeMap;

pub use dunlin_api::access::RuleRecord;
use dunlin_auth::{AclRule, RuleAccess, RuleClients};

use crate::catalog::{Catalog, RULE, to_json};
use crate::error::RuleError;

/// Topic of a placeholder rule, which keeps all topics denied that no other rule allows. No client needs this topic.
pub const DEFAULT_DENY_TOPIC: &str = "$default-deny";

impl Catalog {
    pub fn rule_count(&self) -> usize {
        self.entries.positions_within(RULE).len()
    }

    pub fn rule(&self, id: u32) -> Option<RuleRecord> {
        self.read(&key_of(id))
    }

    /// Returns the highest ID that a rule has or had. A rule that was added to `access.json` by hand can be ahead of the head.
    pub fn last_rule_id(&self) -> u32 {
        // Keys are sorted as text, so the last one need not have the highest ID.
        let rules = self.entries.within(RULE);
        let ids = rules.filter_map(|(id, _)| id.parse::<u32>().ok());
        ids.fold(self.head().last_rule, u32::max)
    }

    /// Returns all rules by ID.
    pub fn rules(&self) -> BTreeMap<u32, RuleRecord> {
        let rules = self.read_all(RULE);
        rules
            .filter_map(|(id, rule)| Some((id.parse().ok()?, rule)))
            .collect()
    }

    /// Returns the IDs of the rules for this user.
    pub fn rules_of(&self, user: &str) -> Vec<u32> {
        // Searching the text is much faster than parsing each rule.
        let quoted = to_json(&user);
        let candidates = self
            .entries
            .within(RULE)
            .filter(|(_, text)| text.contains(&quoted));
        let mut ids = Vec::from_iter(candidates.filter_map(|(id, _)| id.parse().ok()));
        ids.retain(|id| {
            self.rule(*id)
                .is_some_and(|rule| rule.user.as_deref() == Some(user))
        });
        ids.sort_unstable();
        ids
    }

    pub(crate) fn set_rule(&mut self, id: u32, rule: &RuleRecord) {
        self.write(&key_of(id), rule);
    }

    /// Removes a rule, even an invalid one. Returns whether it existed.
    pub(crate) fn remove_rule(&mut self, id: u32) -> bool {
        let key = key_of(id);
        let exists = self.entries.get(&key).is_some();
        self.entries.set(&key, "");
        exists
    }
}

/// Converts a stored rule, or one from the API, into the form that access policies use.
///
/// # Errors
/// A field is invalid. The error starts with its name.
pub fn parse_rule(record: &RuleRecord) -> Result<AclRule, RuleError> {
    let clients = match (record.clients.as_str(), &record.user) {
        ("user", Some(name)) => RuleClients::User(name.clone()),
        ("anonymous", None) => RuleClients::Anonymous,
        ("all", None) => RuleClients::All,
        ("user", None) => return Err(RuleError::MissingUser),
        ("anonymous" | "all", Some(_)) => {
            return Err(RuleError::UnexpectedUser);
        }
        _ => return Err(RuleError::Clients),
    };
    let access = RuleAccess::from_word(&record.access);
    let rule = AclRule {
        clients,
        access: access.ok_or(RuleError::Access)?,
        topic: record.topic.clone(),
    };
    rule.check()?;
    Ok(rule)
}

/// Returns a rule in the form in which it is stored, and which the API uses.
pub fn rule_record(rule: AclRule) -> RuleRecord {
    let (clients, user) = match rule.clients {
        RuleClients::All => ("all", None),
        RuleClients::Anonymous => ("anonymous", None),
        RuleClients::User(name) => ("user", Some(name)),
    };
    RuleRecord {
        clients: clients.into(),
        user,
        access: rule.access.as_str().into(),
        topic: rule.topic,
    }
}

/// Describes a rule, as in `read plant/# for user ada`.
pub fn describe_rule(rule: &RuleRecord) -> String {
    let clients = match &rule.user {
        Some(user) => format!("user {user}"),
        None => format!("{} clients", rule.clients),
    };
    format!("{} {} for {clients}", rule.access, rule.topic)
}

fn key_of(id: u32) -> String {
    format!("{RULE}{id}")
}
