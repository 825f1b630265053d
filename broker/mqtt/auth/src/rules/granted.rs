//! Access rules granted to a client by its authentication.

use std::sync::Arc;

use dunlin_codec::Qos;
use dunlin_topic::TopicFilter;

use super::kind::RuleKind;
use super::markers::{self, Condition, Meaning, Permission, Reader};
use super::rule::{InvalidFilter, Rule};
use super::rule_set::{RuleSet, decision, matching_rule, read_access_coverage_of_filter};
use crate::advice::can_match;
use crate::client_names::ClientNames;
use crate::{
    AccessRequest, AccessResponse, Action, Coverage, Decision, RequestedSubscription, Validity,
};

/// Attribute with which a plugin says that its rules name topics as the client does, without the mount point.
pub const RELATIVE_RULES_ATTRIBUTE: &str = "$relative-rules";

const LEVELS: [Qos; 3] = [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce];

/// Rules granted to a client by its authentication. They apply in addition to the rules of the listener.
///
/// As in an [`AclFile`](crate::AclFile), deny rules are evaluated first, and topics without a matching rule are denied.
///
/// Among ordered rules, the first match decides, and rules can depend on the QoS and the RETAIN flag. `rules/markers.rs`
/// describes their encoding.
#[derive(Clone, Debug)]
pub struct GrantedRules(Arc<GrantedRulesInner>);

#[derive(Debug)]
struct GrantedRulesInner {
    /// Groups in the order of evaluation. Unordered rules are one group.
    groups: Box<[Group]>,
    /// Rules from which `groups` was created.
    originals: Vec<Original>,
    is_ordered: bool,
    /// Whether a rule for receiving depends on the QoS of the subscription.
    has_read_conditions: bool,
    /// Whether the filters still lack the client's mount point.
    is_relative: bool,
}

/// Rule as the plugin has sent it.
#[derive(Debug)]
struct Original {
    permission: Permission,
    filter: Box<str>,
    /// `None` for a marker.
    meaning: Option<Meaning>,
}

/// Consecutive rules with the same condition.
#[derive(Debug)]
struct Group {
    rules: RuleSet,
    condition: Option<Condition>,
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
        let mut reader = Reader::default();
        let mut groups = Vec::new();
        let mut current: Vec<Rule> = Vec::new();
        let mut current_condition = None;
        let mut originals = Vec::new();
        let mut has_read_conditions = false;
        for (number, (permission, filter)) in (1..).zip(rules) {
            let meaning = reader.read(permission, filter);
            originals.push(Original {
                permission,
                filter: filter.into(),
                meaning,
            });
            let Some(Meaning { access, condition }) = meaning else {
                continue;
            };
            let rule = Rule::pattern(access, filter)?.with_line(number);
            if condition.is_some() && (rule.is(RuleKind::Read) || rule.is(RuleKind::DenyRead)) {
                has_read_conditions = true;
            }
            if let Some(last) = current.last() {
                // Denials win within a group, so an ordered denial after an allow rule starts a new one.
                let would_overtake = reader.is_ordered() && rule.denies() && !last.denies();
                if would_overtake || condition != current_condition {
                    groups.push(Group::new(std::mem::take(&mut current), current_condition));
                }
            }
            current.push(rule);
            current_condition = condition;
        }
        groups.push(Group::new(current, current_condition));
        Ok(GrantedRules(Arc::new(GrantedRulesInner {
            groups: groups.into(),
            originals,
            is_ordered: reader.is_ordered(),
            has_read_conditions,
            is_relative,
        })))
    }

    /// Returns the permissions and topic filters from which the rules were created.
    pub fn iter(&self) -> impl Iterator<Item = (Permission, &str)> {
        let originals = self.0.originals.iter();
        originals.map(|rule| (rule.permission, &*rule.filter))
    }

    /// Returns whether the order of the rules matters, because the first is a marker.
    pub fn is_ordered(&self) -> bool {
        self.0.is_ordered
    }

    /// Returns the filter of each rule that is no marker, and whether the rule denies access.
    pub(crate) fn filters(&self) -> impl Iterator<Item = (&str, bool)> {
        let originals = self.0.originals.iter();
        originals.filter_map(|rule| Some((&*rule.filter, rule.meaning?.access.denies())))
    }

    /// Returns the first denial that looks like a marker, but is unknown or not among ordered rules.
    pub(crate) fn ineffective_marker(&self) -> Option<&str> {
        let mut filters = self.filters();
        let found = filters.find(|(filter, denies)| *denies && filter.starts_with(markers::PREFIX));
        found.map(|(filter, _)| filter)
    }

    /// Returns whether the filters still lack the client's mount point.
    pub fn is_relative(&self) -> bool {
        self.0.is_relative
    }

    /// Adds a mount point to the filters of relative rules.
    ///
    /// # Errors
    /// If a filter is invalid with this prefix.
    pub(crate) fn with_mount_point(
        &self,
        prefix: &str,
        client_id: &str,
    ) -> Result<Self, InvalidFilter> {
        let mut rules = Vec::new();
        let first_level = prefix.split('/').next().unwrap_or(prefix);
        for original in &self.0.originals {
            let permission = original.permission;
            let filter = &*original.filter;
            let Some(meaning) = original.meaning else {
                rules.push((permission, filter.to_owned()));
                continue;
            };
            let denies = meaning.access.denies();
            // With the mount point in its ID, a client would turn a service's rule `CLIENT_ID/#` into one for others' topics.
            let starts_with_id =
                filter.starts_with(client_id) && client_id.len() >= first_level.len();
            // EMQX can be told to compare whole topics, so a filter may have the prefix already.
            let has_prefix = filter.starts_with(prefix) && (denies || !starts_with_id);
            // The names of queues and streams start with `$`, and have no mount point. A denial holds in both readings.
            if has_prefix || filter.starts_with('$') || denies && can_match(filter, prefix) {
                rules.push((permission, filter.to_owned()));
            }
            if has_prefix && !denies {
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

    /// Decides whether `client` may publish to a topic or receive from it. The response can be cached unless a rule for
    /// the topic has a condition.
    pub(crate) fn authorize(
        &self,
        client: &ClientNames,
        request: &AccessRequest<'_>,
    ) -> AccessResponse {
        let mut response = self.first_match(client, request);
        // Conditions for receiving refer to the subscription, whose QoS may be higher than that of the message.
        if request.action == Action::Receive
            && response.validity == Validity::Once
            && (LEVELS.into_iter().filter(|qos| *qos > request.qos))
                .any(|qos| self.allows(client, &AccessRequest { qos, ..*request }))
        {
            response.decision = Decision::Allow;
        }
        response
    }

    /// Returns whether the rules refuse a subscription. Without conditions for receiving they refuse none, because each
    /// message is checked. With them, the first rule that applies to the QoS and covers the whole filter must allow it.
    /// A rule for `feed`, the topic of the queue or stream that the filter names, covers the filter too.
    pub(crate) fn refuse_subscription(
        &self,
        client: &ClientNames,
        subscription: &RequestedSubscription<'_>,
        feed: Option<TopicFilter<'_>>,
    ) -> bool {
        if !self.0.has_read_conditions {
            return false;
        }
        let mut sets = self.sets_for_subscription(subscription.qos);
        let first = sets.find_map(|rules| {
            let decide = |filter| rules.decide_whole_filter(client, filter);
            decide(subscription.filter).or_else(|| decide(feed?))
        });
        first != Some(Decision::Allow)
    }

    /// Returns whether `client` may receive all, some or none of the topics that match `filter`, with any QoS.
    pub(crate) fn topic_filter_coverage(
        &self,
        client: &ClientNames,
        filter: TopicFilter<'_>,
    ) -> Coverage {
        if let [
            Group {
                rules,
                condition: None,
            },
        ] = &*self.0.groups
        {
            return read_access_coverage_of_filter(&[&[Some(rules)]], client, filter);
        }
        let coverage_with = |qos| {
            let sets: Vec<_> = self.sets_for_subscription(qos).map(Some).collect();
            let groups: Vec<_> = sets.chunks(1).collect();
            read_access_coverage_of_filter(&groups, client, filter)
        };
        let [lowest, higher @ ..] = LEVELS;
        let coverage = coverage_with(lowest);
        if self.0.has_read_conditions && higher.map(coverage_with) != [coverage; 2] {
            return Coverage::Mixed;
        }
        coverage
    }

    /// Describes what the rules allow on the topic of a request, such as "with QoS 0 or 1". Returns `None` if neither the
    /// QoS nor the RETAIN flag matters.
    pub(crate) fn describe_conditions(
        &self,
        client: &ClientNames,
        request: &AccessRequest<'_>,
    ) -> Option<String> {
        let [plain, retained] = [false, true].map(|retain| {
            let allows = |qos| {
                self.allows(
                    client,
                    &AccessRequest {
                        qos,
                        retain,
                        ..*request
                    },
                )
            };
            let levels = LEVELS.into_iter().filter(|qos| allows(*qos));
            Vec::from_iter(levels.map(|qos| (qos as u8).to_string()))
        });
        let with_qos = |levels: &[String]| format!("with QoS {}", levels.join(" or "));
        if plain == retained {
            return match (plain.len(), request.action) {
                (0 | 3, _) => None,
                (_, Action::Publish) => Some(with_qos(&plain)),
                (_, Action::Receive) => Some(format!("for subscriptions {}", with_qos(&plain))),
            };
        }
        let cases = [(plain, "without RETAIN"), (retained, "with RETAIN")];
        let cases = cases
            .iter()
            .filter_map(|(levels, flag)| match levels.len() {
                0 => None,
                3 => Some((*flag).to_owned()),
                _ => Some(format!("{} and {flag}", with_qos(levels))),
            });
        Some(Vec::from_iter(cases).join(", or "))
    }

    /// Returns the decision of the first rule that applies to the topic, the QoS and the RETAIN flag.
    fn first_match(&self, client: &ClientNames, request: &AccessRequest<'_>) -> AccessResponse {
        let needed = RuleKind::allow_kind_for_action(request.action);
        let mut validity = Validity::UntilEpoch;
        let rule = self.0.groups.iter().find_map(|group| {
            let rule = matching_rule(&[Some(&group.rules)], client, needed, request.topic)?;
            if group.condition.is_some() {
                validity = Validity::Once;
            }
            group
                .applies_to(request.qos, request.retain)
                .then_some(rule)
        });
        let decision = decision(rule);
        AccessResponse { decision, validity }
    }

    fn allows(&self, client: &ClientNames, request: &AccessRequest<'_>) -> bool {
        self.first_match(client, request).decision == Decision::Allow
    }

    fn sets_for_subscription(&self, qos: Qos) -> impl Iterator<Item = &RuleSet> {
        let groups = self.0.groups.iter();
        let applying = groups.filter(move |group| group.applies_to(qos, false));
        applying.map(|group| &group.rules)
    }
}

impl Group {
    fn new(rules: Vec<Rule>, condition: Option<Condition>) -> Self {
        let rules = RuleSet::new(rules);
        Group { rules, condition }
    }

    fn applies_to(&self, qos: Qos, retain: bool) -> bool {
        self.condition
            .is_none_or(|condition| condition.holds(qos, retain))
    }
}

#[cfg(test)]
mod tests;
