//! Compares what two authentication plugins grant to a client that both accept.

use std::collections::BTreeSet;
use std::time::Duration;

use dunlin_auth::{Grant, GrantedRules, Permission, Recheck, TENANT_ATTRIBUTE};

/// Precision of the lifetime of a grant.
const EXPIRY_PRECISION: Duration = Duration::from_secs(1);

/// Estimated memory of a granted rule without its filter.
const RULE_BYTES: usize = 128;

/// Describes both grants by what the other one lacks, or returns `None` if they are equivalent. They were computed up to
/// `delay` apart. The texts don't contain `secret_name`.
pub fn compare(
    active: &Grant,
    shadow: &Grant,
    secret_name: Option<&str>,
    delay: Duration,
) -> Option<(String, String)> {
    let active_terms = terms(active, shadow, delay);
    let shadow_terms = terms(shadow, active, delay);
    if active_terms == shadow_terms {
        return None;
    }
    let describe = |own: &BTreeSet<Term>, other: &BTreeSet<Term>| {
        let terms = Vec::from_iter(own.difference(other).map(|term| term.describe(secret_name)));
        if terms.is_empty() {
            "allow".to_owned()
        } else {
            format!("allow ({})", terms.join(", "))
        }
    };
    Some((
        describe(&active_terms, &shadow_terms),
        describe(&shadow_terms, &active_terms),
    ))
}

/// Estimates the memory of a grant.
pub fn estimate_bytes(grant: &Grant) -> usize {
    let rules = grant.rules.iter().flat_map(GrantedRules::iter);
    let rule_bytes: usize = rules.map(|(_, filter)| RULE_BYTES + 2 * filter.len()).sum();
    rule_bytes
        + pairs_bytes(&grant.attributes)
        + grant.username.as_ref().map_or(0, String::len)
        + grant.data.as_ref().map_or(0, |data| data.len())
}

/// Returns the memory of attributes or user properties.
pub fn pairs_bytes(pairs: &[(String, String)]) -> usize {
    let texts = pairs.iter().map(|(name, value)| name.len() + value.len());
    size_of_val(pairs) + texts.sum::<usize>()
}

/// Part of a grant. The variants are in the order in which they are shown.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Term {
    User(Option<String>),
    Attribute(String, String),
    ExpiresEarlier,
    Recheck(Duration),
    Unrestricted,
    Rule(&'static str, String),
    /// First rule that is in another place in the other grant, with its position from 1.
    Order(usize, Box<Term>),
}

impl Term {
    fn describe(&self, secret_name: Option<&str>) -> String {
        let mask = |text: &str| match secret_name {
            Some(name) => text.replace(name, "%u"),
            None => text.to_owned(),
        };
        match self {
            Term::User(None) => "anonymous".into(),
            Term::User(Some(name)) => format!("user {}", mask(name)),
            Term::Attribute(name, value) if name == TENANT_ATTRIBUTE => {
                format!("tenant {}", mask(value))
            }
            // The value is left out, because a plugin may pass a token on in it.
            Term::Attribute(name, _) => format!("attribute {name}"),
            Term::ExpiresEarlier => "expires earlier".into(),
            Term::Recheck(interval) => format!("recheck every {} s", interval.as_secs()),
            Term::Unrestricted => "not limited by rules".into(),
            Term::Rule(permission, filter) => format!("{permission} {}", mask(filter)),
            Term::Order(position, rule) => {
                format!("{} as rule {position}", rule.describe(secret_name))
            }
        }
    }
}

fn terms(grant: &Grant, other: &Grant, delay: Duration) -> BTreeSet<Term> {
    let mut grant = grant.clone();
    let mut terms = BTreeSet::new();
    // The attribute for rechecks contains the name of the plugin, which always differs.
    terms.extend(Recheck::take(&mut grant).map(|recheck| Term::Recheck(recheck.interval)));
    terms.extend(order_term(&grant, other));
    terms.extend(rule_terms(&grant));
    terms.insert(Term::User(grant.username));
    for (name, value) in grant.attributes {
        terms.insert(Term::Attribute(name, value));
    }
    if let Some(own) = grant.expires_in
        && other
            .expires_in
            .is_none_or(|other| own + delay + EXPIRY_PRECISION < other)
    {
        terms.insert(Term::ExpiresEarlier);
    }
    if grant.rules.is_none() {
        terms.insert(Term::Unrestricted);
    }
    terms
}

/// Compares the order of the rules that both grants have, if it matters in one of them.
fn order_term(grant: &Grant, other: &Grant) -> Option<Term> {
    if !grant
        .rules
        .iter()
        .chain(&other.rules)
        .any(GrantedRules::is_ordered)
    {
        return None;
    }
    let own_rules = BTreeSet::from_iter(rule_terms(grant));
    let other_rules = BTreeSet::from_iter(rule_terms(other));
    let mut expected = rule_terms(other).filter(|rule| own_rules.contains(rule));
    let mut shared = (1..)
        .zip(rule_terms(grant))
        .filter(|(_, rule)| other_rules.contains(rule));
    let (position, rule) = shared.find(|(_, rule)| expected.next().as_ref() != Some(rule))?;
    Some(Term::Order(position, Box::new(rule)))
}

fn rule_terms(grant: &Grant) -> impl Iterator<Item = Term> {
    let rules = grant.rules.iter().flat_map(GrantedRules::iter);
    rules.map(|(permission, filter)| {
        let permission = match permission {
            Permission::Deny => "deny",
            Permission::Read => "read",
            Permission::Write => "write",
            Permission::ReadWrite => "read-write",
        };
        Term::Rule(permission, filter.into())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(seconds: u64, attribute: (&str, &str), filters: [&str; 2]) -> Grant {
        Grant {
            expires_in: Some(Duration::from_secs(seconds)),
            attributes: vec![(attribute.0.into(), attribute.1.into())],
            rules: GrantedRules::new(filters.map(|filter| (Permission::Read, filter))).ok(),
            ..Grant::default()
        }
    }

    #[test]
    fn order_delay_and_plugin_name_are_no_difference() {
        let active = grant(60, ("$recheck", "5 auth"), ["a", "b"]);
        let shadow = grant(57, ("$recheck", "5 auth-shadow"), ["b", "a"]);
        assert_eq!(
            compare(&active, &shadow, None, Duration::from_secs(2)),
            None
        );
    }

    #[test]
    fn the_order_of_ordered_rules_is_a_difference() {
        let write = (Permission::Deny, "$ordered/write");
        let read = (Permission::Deny, "$ordered/read");
        let deny = (Permission::Deny, "a/hunter2");
        let allow = (Permission::ReadWrite, "a/#");
        let differences = |active: &[(Permission, &str)], shadow: &[(Permission, &str)]| {
            let [active, shadow] = [active.to_vec(), shadow.to_vec()].map(|rules| Grant {
                rules: Some(GrantedRules::new(rules).unwrap()),
                ..Grant::default()
            });
            let texts = compare(&active, &shadow, Some("hunter2"), Duration::ZERO);
            texts.map_or(String::new(), |(active, shadow)| {
                format!("{active} | {shadow}")
            })
        };
        let active = [write, deny, allow];
        assert_eq!(differences(&active, &active), "");
        assert_eq!(
            differences(&active, &[write, allow, deny]),
            "allow (deny a/%u as rule 2) | allow (read-write a/# as rule 2)"
        );
        // A marker only counts if the rules begin with one.
        assert_eq!(
            differences(&active, &[deny, write, allow]),
            "allow (deny $ordered/write as rule 1) | allow (deny a/%u as rule 1)"
        );
        // Both have the same rules, but only one has the denial in both sections.
        assert_eq!(
            differences(&[write, deny, read], &[write, deny, read, deny]),
            "allow | allow (deny a/%u as rule 4)"
        );
        // A missing rule doesn't change the order of the others.
        assert_eq!(
            differences(&active, &[write, allow]),
            "allow (deny a/%u) | allow"
        );
    }

    #[test]
    fn differences_contain_no_secrets() {
        let active = grant(60, ("token", "one"), ["a", "b"]);
        let shadow = grant(30, ("token", "two"), ["a", "c/hunter2"]);
        let texts = compare(&active, &shadow, Some("hunter2"), Duration::ZERO).unwrap();
        assert_eq!(texts.0, "allow (attribute token, read b)");
        assert_eq!(
            texts.1,
            "allow (attribute token, expires earlier, read c/%u)"
        );
    }
}
