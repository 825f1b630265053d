//! Rules that are evaluated together.

use dunlin_topic::{TopicFilter, TopicName};

use super::index::RuleIndex;
use super::kind::RuleKind;
use super::rule::Rule;
use crate::client_names::ClientNames;
use crate::{Coverage, Decision};

/// Minimum number of rules for which an index is faster than trying each rule.
const MIN_INDEXED_RULES: usize = 16;

/// Deny and allow rules for the same clients, for example for one user.
#[derive(Debug, Default)]
pub(crate) struct RuleSet {
    /// Deny rules, followed by allow rules.
    rules: Box<[Rule]>,
    deny_count: usize,
    index: Option<Box<RuleIndex>>,
}

impl RuleSet {
    /// Creates a set from rules in the order in which they were written.
    pub(crate) fn new(mut rules: Vec<Rule>) -> Self {
        rules.sort_by_key(|rule| !rule.denies());
        RuleSet {
            deny_count: rules.partition_point(Rule::denies),
            index: (rules.len() >= MIN_INDEXED_RULES).then(|| Box::new(RuleIndex::new(&rules))),
            rules: rules.into(),
        }
    }

    /// Returns all rules, in the order of evaluation.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Rule> {
        self.rules.iter()
    }

    /// Returns the first rule of this kind that matches `topic`.
    #[inline]
    pub(crate) fn first_match(
        &self,
        kind: RuleKind,
        client: &ClientNames,
        topic: TopicName<'_>,
    ) -> Option<&Rule> {
        let section = self.deny_or_allow_rules(kind);
        match &self.index {
            Some(index) if !section.is_empty() => {
                index.first_match(&self.rules, kind, client, topic)
            }
            _ => section
                .iter()
                .find(|rule| rule.is(kind) && rule.matches(client, topic)),
        }
    }

    /// Returns the first rule of this kind that would match `topic` if a client ID or user name with `/`, `+` or `#`
    /// could replace its placeholder ([`Rule::is_excluded_by_name`]).
    pub(crate) fn first_rule_matching_with_raw_client_name(
        &self,
        kind: RuleKind,
        client: &ClientNames,
        topic: TopicName<'_>,
    ) -> Option<&Rule> {
        match &self.index {
            Some(index) => {
                index.first_rule_matching_with_raw_client_name(&self.rules, kind, client, topic)
            }
            None => self
                .iter()
                .find(|rule| rule.is(kind) && rule.is_excluded_by_name(client, topic)),
        }
    }

    /// Returns the decision of the rule for receiving that covers all topics of `filter`, or `None` if there is none.
    pub(super) fn decide_whole_filter(
        &self,
        client: &ClientNames,
        filter: TopicFilter<'_>,
    ) -> Option<Decision> {
        if self.deny_coverage(client, filter) == Coverage::All {
            return Some(Decision::Deny);
        }
        let allowed = self.coverage_of_filter_by_rule_kind(RuleKind::Read, client, filter);
        (allowed == Coverage::All).then_some(Decision::Allow)
    }

    /// Returns the first deny pattern of this kind that matches `topic` if a client ID or user name with `/` is
    /// inserted as several topic levels.
    #[inline]
    fn first_deny_pattern_matching_multi_level_name(
        &self,
        kind: RuleKind,
        client: &ClientNames,
        topic: TopicName<'_>,
    ) -> Option<&Rule> {
        if !client.has_separator() || self.deny_count == 0 {
            return None;
        }
        self.first_rule_matching_with_raw_client_name(kind, client, topic)
    }

    /// Returns whether deny rules match all, some or none of the topics of `filter`. Includes patterns in which a
    /// client ID or user name with `/` is inserted as several topic levels.
    fn deny_coverage(&self, client: &ClientNames, filter: TopicFilter<'_>) -> Coverage {
        let kind = RuleKind::DenyRead;
        let spanning = match TopicName::new(filter.as_str()) {
            _ if !client.has_separator() || self.deny_count == 0 => Coverage::None,
            Ok(topic)
                if self
                    .first_deny_pattern_matching_multi_level_name(kind, client, topic)
                    .is_some() =>
            {
                Coverage::All
            }
            Ok(_) => Coverage::None,
            Err(_) => Coverage::Mixed,
        };
        widest_coverage(
            [
                spanning,
                self.coverage_of_filter_by_rule_kind(kind, client, filter),
            ]
            .into_iter(),
        )
    }

    fn coverage_of_filter_by_rule_kind(
        &self,
        kind: RuleKind,
        client: &ClientNames,
        filter: TopicFilter<'_>,
    ) -> Coverage {
        match &self.index {
            Some(index) => index.topic_filter_coverage(&self.rules, kind, client, filter),
            None => {
                let rules = self
                    .deny_or_allow_rules(kind)
                    .iter()
                    .filter(|rule| rule.is(kind));
                widest_coverage(rules.map(|rule| rule.topic_filter_coverage(client, filter)))
            }
        }
    }

    /// Returns all deny rules if `kind` denies access, and otherwise all allow rules.
    #[inline]
    fn deny_or_allow_rules(&self, kind: RuleKind) -> &[Rule] {
        let (deny, allow) = self.rules.split_at(self.deny_count);
        if kind.denies() { deny } else { allow }
    }
}

/// Returns the rule that decides a request, or `None` if no rule matches. The sets of `group` are evaluated as if they
/// were one set. `needed` is the kind of rule that allows the request.
#[inline]
pub(crate) fn matching_rule<'r>(
    group: &[Option<&'r RuleSet>],
    client: &ClientNames,
    needed: RuleKind,
    topic: TopicName<'_>,
) -> Option<&'r Rule> {
    let first = |kind| {
        let mut sets = group.iter().flatten();
        sets.find_map(|rules| rules.first_match(kind, client, topic))
    };
    let spanning = || {
        let mut sets = group.iter().flatten();
        sets.find_map(|rules| {
            rules.first_deny_pattern_matching_multi_level_name(needed.to_deny_kind(), client, topic)
        })
    };
    first(needed.to_deny_kind())
        .or_else(spanning)
        .or_else(|| first(needed))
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
pub(crate) fn read_access_coverage_of_filter(
    groups: &[&[Option<&RuleSet>]],
    client: &ClientNames,
    filter: TopicFilter<'_>,
) -> Coverage {
    let (mut some_denied, mut some_allowed) = (false, false);
    for group in groups {
        let sets = || group.iter().flatten();
        match widest_coverage(sets().map(|rules| rules.deny_coverage(client, filter))) {
            Coverage::All if some_allowed => return Coverage::Mixed,
            Coverage::All => return Coverage::None,
            Coverage::Mixed => some_denied = true,
            Coverage::None => {}
        }
        match widest_coverage(
            sets()
                .map(|rules| rules.coverage_of_filter_by_rule_kind(RuleKind::Read, client, filter)),
        ) {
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

/// Returns the widest of the coverages of single rules, in the order `None`, `Mixed`, `All`. If only several rules
/// together match all topics, the result is `Mixed`.
fn widest_coverage(coverages: impl Iterator<Item = Coverage>) -> Coverage {
    let mut total = Coverage::None;
    for topic_filter_coverage in coverages {
        match topic_filter_coverage {
            Coverage::All => return Coverage::All,
            Coverage::Mixed => total = Coverage::Mixed,
            Coverage::None => {}
        }
    }
    total
}
