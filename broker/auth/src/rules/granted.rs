//! Access rules granted to a client by its authentication.

use std::sync::Arc;

use dunlin_topic::TopicFilter;

use super::kind::RuleKind;
use super::rule::{AccessMode, InvalidFilter, Rule};
use super::rule_set::{RuleSet, decision, matching_rule, read_access_coverage_of_filter};
use crate::advice::can_match;
use crate::client_names::ClientNames;
use crate::{AccessRequest, Coverage, Decision};

/// Filters of the deny rules that start a section of ordered rules, and what the denials of each section deny.
const SECTIONS: [(&str, AccessMode); 2] = [
    ("$ordered/read", AccessMode::DENY_READ),
    ("$ordered/write", AccessMode::DENY_WRITE),
];

/// Rules granted to a client by its authentication. They apply in addition to the rules of the listener.
///
/// As in an [`AclFile`](crate::AclFile), deny rules are evaluated first, and topics without a matching rule are denied.
///
/// If the first rule denies `$ordered/read` or `$ordered/write`, the rules are ordered: the first match decides, and a
/// deny rule only denies the direction named by the last such marker before it. Markers are deny rules, so that they
/// fit the formats of plugins, the store and other nodes. Version 0.3.0 ignores the order, and never allows more.
#[derive(Clone, Debug)]
pub struct GrantedRules(Arc<GrantedRulesInner>);

#[derive(Debug)]
struct GrantedRulesInner {
    /// Sets in the order of evaluation. Unordered rules are one set.
    sets: Box<[RuleSet]>,
    /// Permissions and topic filters from which `sets` was created.
    originals: Vec<(Permission, Box<str>)>,
    /// Whether the filters still lack the client's mount point.
    is_relative: bool,
}

/// Actions that a granted rule permits on matching topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Neither publishing nor receiving.
    Deny,
    /// Receiving only.
    Read,
    /// Publishing only.
    Write,
    /// Publishing and receiving.
    ReadWrite,
}

impl GrantedRules {
    /// Creates rules from permissions and topic filters. `%c` and `%u` in a filter stand for client ID and user name.
    ///
    /// # Errors
    /// Returns an error for the first invalid topic filter.
    pub fn new<'f>(
        rules: impl IntoIterator<Item = (Permission, &'f str)>,
    ) -> Result<Self, InvalidFilter> {
        Self::build(rules, false)
    }

    /// Like [`GrantedRules::new`], but for filters that name topics as the client does, without its mount point.
    ///
    /// # Errors
    /// Returns an error for the first invalid topic filter.
    pub fn new_relative<'f>(
        rules: impl IntoIterator<Item = (Permission, &'f str)>,
    ) -> Result<Self, InvalidFilter> {
        Self::build(rules, true)
    }

    fn build<'f>(
        rules: impl IntoIterator<Item = (Permission, &'f str)>,
        is_relative: bool,
    ) -> Result<Self, InvalidFilter> {
        let mut sets = Vec::new();
        let mut granted: Vec<Rule> = Vec::new();
        let mut originals = Vec::new();
        // Access of the deny rules in the current section. `None` if the rules are unordered.
        let mut section = None;
        for (number, (permission, filter)) in (1..).zip(rules) {
            originals.push((permission, filter.into()));
            if permission == Permission::Deny
                && (number == 1 || section.is_some())
                && let Some((_, access)) = SECTIONS.iter().find(|(marker, _)| *marker == filter)
            {
                section = Some(*access);
                continue;
            }
            let access = match permission {
                Permission::Deny => section.unwrap_or(AccessMode::DENY),
                Permission::Read => AccessMode::READ,
                Permission::Write => AccessMode::WRITE,
                Permission::ReadWrite => AccessMode::READ_WRITE,
            };
            let rule = Rule::pattern(access, filter)?.with_line(number);
            // Denials win within a set, so an ordered denial after an allow rule starts a new set.
            let follows_allow = granted.last().is_some_and(|last| !last.denies());
            if section.is_some() && rule.denies() && follows_allow {
                sets.push(RuleSet::new(std::mem::take(&mut granted)));
            }
            granted.push(rule);
        }
        sets.push(RuleSet::new(granted));
        Ok(GrantedRules(Arc::new(GrantedRulesInner {
            sets: sets.into(),
            originals,
            is_relative,
        })))
    }

    /// Returns the permissions and topic filters from which the rules were created.
    pub fn iter(&self) -> impl Iterator<Item = (Permission, &str)> {
        let originals = self.0.originals.iter();
        originals.map(|(permission, filter)| (*permission, &**filter))
    }

    /// Returns whether the order of the rules matters, because the first is a marker.
    pub fn is_ordered(&self) -> bool {
        self.iter().next().is_some_and(|(permission, filter)| {
            permission == Permission::Deny && SECTIONS.iter().any(|(marker, _)| *marker == filter)
        })
    }

    /// Returns whether the filters still lack the client's mount point.
    pub fn is_relative(&self) -> bool {
        self.0.is_relative
    }

    /// Adds a mount point to the filters of relative rules.
    ///
    /// # Errors
    /// If a filter is invalid with this prefix.
    pub(crate) fn with_mount_point(&self, prefix: &str) -> Result<Self, InvalidFilter> {
        let mut rules = Vec::new();
        for (permission, filter) in self.iter() {
            let denies = permission == Permission::Deny;
            let is_marker = denies && SECTIONS.iter().any(|(marker, _)| *marker == filter);
            // EMQX can be told to compare whole topics, so a filter may have the prefix already.
            let has_prefix = filter.starts_with(prefix);
            // Markers and the names of queues and streams start with `$`, and have no mount point. A denial holds in both
            // readings.
            if has_prefix || filter.starts_with('$') || denies && can_match(filter, prefix) {
                rules.push((permission, filter.to_owned()));
            }
            if is_marker || has_prefix && !denies {
                continue;
            }
            // A mount point without a final `/` becomes part of the first level, which a wildcard matches as a whole.
            let before = if filter.starts_with(['+', '#']) {
                prefix.trim_end_matches(|character| character != '/')
            } else {
                prefix
            };
            rules.push((permission, format!("{before}{filter}")));
        }
        let rules = rules.iter();
        Self::new(rules.map(|(permission, filter)| (*permission, filter.as_str())))
    }

    /// Decides whether `client` may publish to a topic or receive from it.
    pub(crate) fn authorize(&self, client: &ClientNames, request: &AccessRequest<'_>) -> Decision {
        let needed = RuleKind::allow_kind_for_action(request.action);
        let mut sets = self.0.sets.iter();
        decision(sets.find_map(|set| matching_rule(&[Some(set)], client, needed, request.topic)))
    }

    /// Returns whether `client` may receive all, some or none of the topics that match `filter`.
    pub(crate) fn topic_filter_coverage(
        &self,
        client: &ClientNames,
        filter: TopicFilter<'_>,
    ) -> Coverage {
        if let [set] = &*self.0.sets {
            return read_access_coverage_of_filter(&[&[Some(set)]], client, filter);
        }
        let sets: Vec<_> = self.0.sets.iter().map(Some).collect();
        let groups: Vec<_> = sets.chunks(1).collect();
        read_access_coverage_of_filter(&groups, client, filter)
    }
}

#[cfg(test)]
mod tests {
    use dunlin_topic::TopicName;

    use super::*;
    use crate::Action;

    #[test]
    fn rules_are_only_ordered_if_they_start_with_a_marker() {
        use Permission::*;
        let rules = [
            (Deny, "$ordered/write"),
            (Write, "a/open"),
            (Deny, "a/+"),
            (Write, "#"),
            (Deny, "$ordered/read"),
            (Deny, "b"),
            (Read, "#"),
        ];
        let client = ClientNames::new("phone".into(), None);
        let allowed = |rules: &[(Permission, &str)], action| {
            let rules = GrantedRules::new(rules.iter().copied()).expect("valid filters");
            let topics = ["a/open", "a/other", "b"].into_iter();
            Vec::from_iter(topics.filter(|topic| {
                let request = AccessRequest::new(action, TopicName::new(topic).expect("a name"));
                rules.authorize(&client, &request) == Decision::Allow
            }))
        };
        assert_eq!(allowed(&rules, Action::Publish), ["a/open", "b"]);
        assert_eq!(allowed(&rules, Action::Receive), ["a/open", "a/other"]);
        assert!(allowed(&rules[1..], Action::Publish).is_empty());
        assert!(allowed(&rules[1..], Action::Receive).is_empty());
        // The store and other nodes get the markers too.
        let granted = GrantedRules::new(rules).expect("valid filters");
        assert_eq!(Vec::from_iter(granted.iter()), rules);
    }

    #[test]
    fn granted_rules_allow_their_topics() {
        use Permission::*;
        let rules = GrantedRules::new([
            (Read, "home/#"),
            (Deny, "home/%u/diary"),
            (Write, "up/%c"),
            (ReadWrite, "chat"),
        ])
        .expect("valid filters");
        let client = ClientNames::new("phone".into(), Some("bob".into()));
        let filter = |text| TopicFilter::new(text).expect("a valid filter");
        for (topic, publish, receive) in [
            ("home/door", Decision::Deny, Decision::Allow),
            ("home/bob/diary", Decision::Deny, Decision::Deny),
            ("up/phone", Decision::Allow, Decision::Deny),
            ("up/other", Decision::Deny, Decision::Deny),
            ("chat", Decision::Allow, Decision::Allow),
        ] {
            let name = TopicName::new(topic).expect("a valid name");
            for (action, expected) in [(Action::Publish, publish), (Action::Receive, receive)] {
                let decision = rules.authorize(&client, &AccessRequest::new(action, name));
                assert_eq!(decision, expected, "{action:?} {topic}");
            }
        }
        assert_eq!(
            rules.topic_filter_coverage(&client, filter("home/#")),
            Coverage::Mixed
        );
        assert_eq!(
            rules.topic_filter_coverage(&client, filter("up/#")),
            Coverage::None
        );
    }
}
