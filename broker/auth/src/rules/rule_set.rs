//! Rules that are evaluated together.

use dunlin_topic::{TopicFilter, TopicName};

use super::rule::Rule;
use crate::client_names::ClientNames;
use crate::{Action, Coverage, Decision};

/// Deny and allow rules for the same clients, for example for one user.
#[derive(Clone, Debug, Default)]
pub(crate) struct RuleSet {
    deny: Vec<Rule>,
    allow: Vec<Rule>,
}

impl RuleSet {
    pub(crate) fn add(&mut self, rule: Rule, line: usize) {
        let rule = rule.with_line(line);
        if rule.denies() {
            self.deny.push(rule);
        } else {
            self.allow.push(rule);
        }
    }

    /// Returns all rules, in the order of evaluation.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Rule> {
        self.deny.iter().chain(&self.allow)
    }

    /// Returns the rules that allow an action, in the order of evaluation.
    pub(crate) fn allow(&self) -> &[Rule] {
        &self.allow
    }

    /// Returns the rule that decides whether the client may perform `action` on `topic`, or `None` if no rule matches.
    #[inline]
    pub(crate) fn matching_rule(
        &self,
        client: &ClientNames,
        action: Action,
        topic: TopicName<'_>,
    ) -> Option<&Rule> {
        let denies = |rule: &&Rule| rule.matches(client, topic);
        let allows = |rule: &&Rule| rule.grants(action) && rule.matches(client, topic);
        let denying = self.deny.iter().find(denies);
        denying.or_else(|| self.allow.iter().find(allows))
    }

    fn deny_coverage(&self, client: &ClientNames, filter: TopicFilter<'_>) -> Coverage {
        total_coverage(self.deny.iter(), client, filter)
    }

    fn read_coverage(&self, client: &ClientNames, filter: TopicFilter<'_>) -> Coverage {
        let read = self
            .allow
            .iter()
            .filter(|rule| rule.grants(Action::Receive));
        total_coverage(read, client, filter)
    }
}

/// Returns whether the rules match all, some or none of the topics that match `filter`. If only several rules together
/// match all of them, the result is `Mixed`.
fn total_coverage<'r>(
    rules: impl Iterator<Item = &'r Rule>,
    client: &ClientNames,
    filter: TopicFilter<'_>,
) -> Coverage {
    let mut total = Coverage::None;
    for rule in rules {
        match rule.coverage(client, filter) {
            Coverage::All => return Coverage::All,
            Coverage::Mixed => total = Coverage::Mixed,
            Coverage::None => {}
        }
    }
    total
}

/// Returns the decision of a matching rule. Topics without a matching rule are denied.
#[inline]
pub(crate) fn decision(matching_rule: Option<&Rule>) -> Decision {
    match matching_rule {
        Some(rule) if !rule.denies() => Decision::Allow,
        _ => Decision::Deny,
    }
}

/// Returns whether the rules let `client` receive all, some or none of the topics that match `filter`. For each
/// topic, the first group with a matching rule decides.
pub(crate) fn coverage<'r>(
    groups: impl Iterator<Item = &'r RuleSet>,
    client: &ClientNames,
    filter: TopicFilter<'_>,
) -> Coverage {
    let (mut some_denied, mut some_allowed) = (false, false);
    for rules in groups {
        match rules.deny_coverage(client, filter) {
            Coverage::All if some_allowed => return Coverage::Mixed,
            Coverage::All => return Coverage::None,
            Coverage::Mixed => some_denied = true,
            Coverage::None => {}
        }
        match rules.read_coverage(client, filter) {
            Coverage::All if some_denied => return Coverage::Mixed,
            Coverage::All => return Coverage::All,
            Coverage::Mixed => some_allowed = true,
            Coverage::None => {}
        }
    }
    if some_allowed {
        Coverage::Mixed
    } else {
        Coverage::None
    }
}
