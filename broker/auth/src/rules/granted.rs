//! Access rules granted to a client by its authentication.

use std::sync::Arc;

use dunlin_topic::TopicFilter;

use super::kind::RuleKind;
use super::rule::{AccessMode, InvalidFilter, Rule};
use super::rule_set::{RuleSet, decision, matching_rule, read_access_coverage_of_filter};
use crate::client_names::ClientNames;
use crate::{AccessRequest, Coverage, Decision};

/// Rules granted to a client by its authentication. They apply in addition to the rules of the listener.
///
/// As in an [`AclFile`](crate::AclFile), deny rules are evaluated first, and topics without a matching rule are denied.
#[derive(Clone, Debug)]
pub struct GrantedRules(Arc<GrantedRulesInner>);

#[derive(Debug)]
struct GrantedRulesInner {
    rules: RuleSet,
    /// Permissions and topic filters from which `rules` was created.
    originals: Vec<(Permission, Box<str>)>,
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
        let (mut granted, mut originals) = (Vec::new(), Vec::new());
        for (number, (permission, filter)) in (1..).zip(rules) {
            let access = match permission {
                Permission::Deny => AccessMode::DENY,
                Permission::Read => AccessMode::READ,
                Permission::Write => AccessMode::WRITE,
                Permission::ReadWrite => AccessMode::READ_WRITE,
            };
            granted.push(Rule::pattern(access, filter)?.with_line(number));
            originals.push((permission, filter.into()));
        }
        let rules = RuleSet::new(granted);
        Ok(GrantedRules(Arc::new(GrantedRulesInner {
            rules,
            originals,
        })))
    }

    /// Returns the permissions and topic filters from which the rules were created.
    pub fn iter(&self) -> impl Iterator<Item = (Permission, &str)> {
        let originals = self.0.originals.iter();
        originals.map(|(permission, filter)| (*permission, &**filter))
    }

    /// Decides whether `client` may publish to a topic or receive from it.
    pub(crate) fn authorize(&self, client: &ClientNames, request: &AccessRequest<'_>) -> Decision {
        let (group, needed) = (
            [Some(&self.0.rules)],
            RuleKind::allow_kind_for_action(request.action),
        );
        decision(matching_rule(&group, client, needed, request.topic))
    }

    /// Returns whether `client` may receive all, some or none of the topics that match `filter`.
    pub(crate) fn topic_filter_coverage(
        &self,
        client: &ClientNames,
        filter: TopicFilter<'_>,
    ) -> Coverage {
        read_access_coverage_of_filter(&[&[Some(&self.0.rules)]], client, filter)
    }
}

#[cfg(test)]
mod tests {
    use dunlin_topic::TopicName;

    use super::*;
    use crate::Action;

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
