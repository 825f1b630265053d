//! Access rules of which the first match decides.
//!
//! The plugin API only has unordered [`Rule`]s, so this module encodes the order and the conditions
//! as denials below `$ordered/`. The broker decodes them in `rules/markers.rs` of `dunlin-auth`.

use crate::{Permission, Qos, Rule};

/// Start of the filters of markers, which are the denials that say what the next ones mean.
const PREFIX: &str = "$ordered/";

const ALL_LEVELS: [Qos; 3] = [Qos::AtMostOnce, Qos::AtLeastOnce, Qos::ExactlyOnce];

/// Rule for publishing or for receiving, in a list for [`ordered_rules`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrderedRule {
    /// Whether the rule allows or denies access.
    pub allows: bool,
    /// Topic filter, as in a [`Rule`].
    pub filter: String,
    /// QoS levels of the PUBLISH, will or subscription to which the rule applies.
    pub qos: Vec<Qos>,
    /// Required RETAIN flag. Only rules for publishing can have one.
    pub retain: Option<bool>,
}

impl OrderedRule {
    /// Creates an allow rule without conditions.
    pub fn allow(filter: impl Into<String>) -> Self {
        OrderedRule {
            allows: true,
            filter: filter.into(),
            qos: ALL_LEVELS.into(),
            retain: None,
        }
    }

    /// Creates a deny rule without conditions.
    pub fn deny(filter: impl Into<String>) -> Self {
        OrderedRule {
            allows: false,
            ..Self::allow(filter)
        }
    }

    /// Limits the rule to these QoS levels.
    #[must_use]
    pub fn qos(self, levels: impl Into<Vec<Qos>>) -> Self {
        let qos = levels.into();
        OrderedRule { qos, ..self }
    }

    /// Limits the rule to messages with this RETAIN flag.
    #[must_use]
    pub fn retain(self, flag: bool) -> Self {
        let retain = Some(flag);
        OrderedRule { retain, ..self }
    }

    /// Returns whether the rule allows access without a condition, as a [`Rule`] can.
    pub fn always_allows(&self) -> bool {
        self.allows && !self.has_condition()
    }

    /// Returns whether the broker would take the filter for a part of the encoding.
    pub fn is_reserved(&self) -> bool {
        !self.always_allows() && self.filter.starts_with(PREFIX)
    }

    fn has_condition(&self) -> bool {
        self.retain.is_some() || ALL_LEVELS.iter().any(|level| !self.qos.contains(level))
    }

    /// Returns the marker for the condition without its prefix, such as `allow/qos=0,1/retain=false`.
    fn condition_marker(&self) -> String {
        let effect = if self.allows { "allow" } else { "deny" };
        let levels = ALL_LEVELS.iter().filter(|level| self.qos.contains(level));
        let list = Vec::from_iter(levels.map(|level| (*level as u8).to_string())).join(",");
        match self.retain {
            Some(retain) => format!("{effect}/qos={list}/retain={retain}"),
            None => format!("{effect}/qos={list}"),
        }
    }
}

impl Rule {
    /// Returns whether the broker may take the rule for a part of the encoding of [`ordered_rules`].
    /// No value that a client chooses may result in such a rule.
    pub fn is_reserved(&self) -> bool {
        self.permission == Permission::Deny && self.filter.starts_with(PREFIX)
    }
}

/// Returns the rules of a [`Grant`](crate::Grant) in which the first match of each list decides.
/// Topics without a match are denied. Don't add other rules to the result.
///
/// # Errors
/// A filter is [reserved](OrderedRule::is_reserved), a rule has no QoS level, or a rule for
/// receiving requires a RETAIN flag.
pub fn ordered_rules(
    publish: &[OrderedRule],
    receive: &[OrderedRule],
) -> Result<Vec<Rule>, String> {
    if receive.iter().any(|rule| rule.retain.is_some()) {
        return Err("only rules for publishing can require a RETAIN flag".into());
    }
    let mut rules = section("write", Permission::Write, publish)?;
    rules.extend(section("read", Permission::Read, receive)?);
    Ok(rules)
}

/// Encodes the rules for the direction that `permission` allows.
fn section(name: &str, permission: Permission, rules: &[OrderedRule]) -> Result<Vec<Rule>, String> {
    let deny = |filter| Rule {
        permission: Permission::Deny,
        filter,
    };
    let mut encoded = vec![deny(format!("{PREFIX}{name}"))];
    let mut last_marker = name.to_owned();
    for rule in rules {
        let filter = rule.filter.clone();
        if rule.is_reserved() {
            return Err(format!("Dunlin reserves the filter `{filter:.100}`"));
        }
        if rule.qos.is_empty() {
            return Err(format!("the rule for `{filter:.100}` has no QoS level"));
        }
        if rule.always_allows() {
            encoded.push(Rule { permission, filter });
            continue;
        }
        let marker = if rule.has_condition() {
            rule.condition_marker()
        } else {
            name.to_owned()
        };
        if marker != last_marker {
            encoded.push(deny(format!("{PREFIX}{marker}")));
            last_marker = marker;
        }
        encoded.push(deny(filter));
    }
    Ok(encoded)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Permission::{Deny, Read, Write};

    #[test]
    fn order_and_conditions_are_encoded_as_denials() {
        let levels = [Qos::AtLeastOnce, Qos::AtMostOnce];
        let publish = [
            OrderedRule::allow("a").qos(levels).retain(false),
            OrderedRule::deny("b"),
            OrderedRule::allow("#"),
        ];
        let receive = [OrderedRule::deny("c"), OrderedRule::allow("#")];
        let rules = ordered_rules(&publish, &receive).unwrap();
        let pairs = rules
            .iter()
            .map(|rule| (rule.permission, rule.filter.as_str()));
        let expected = [
            (Deny, "$ordered/write"),
            (Deny, "$ordered/allow/qos=0,1/retain=false"),
            (Deny, "a"),
            (Deny, "$ordered/write"),
            (Deny, "b"),
            (Write, "#"),
            (Deny, "$ordered/read"),
            (Deny, "c"),
            (Read, "#"),
        ];
        assert_eq!(Vec::from_iter(pairs), expected);
    }

    #[test]
    fn rules_that_the_broker_would_misread_are_errors() {
        for rule in [
            OrderedRule::deny("$ordered/allow/qos=0"),
            OrderedRule::deny("a").qos(Vec::<Qos>::new()),
            OrderedRule::deny("a").retain(true),
        ] {
            assert!(ordered_rules(&[], &[rule]).is_err());
        }
    }
}
