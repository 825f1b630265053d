//! Conversion of entries, of which the first match decides, into the rules of a grant.
//!
//! A grant denies the topics that it doesn't allow, so a denial only matters before an overlapping allow rule. Most
//! lists therefore become plain allow rules. The others become ordered rules, with one section for each direction.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_sdk::{Permission, Rule};

use super::entry::{Applies, Entry, check_size};
use super::placeholders::{Topic, count_names};

/// Filters of the deny rules that start a section of ordered rules. See `GrantedRules` in the crate `dunlin-auth`.
const WRITE_SECTION: &str = "$ordered/write";
const READ_SECTION: &str = "$ordered/read";

/// Returns rules that allow nothing that the entries deny.
pub(super) fn to_rules(entries: &[Entry]) -> Result<Vec<Rule>, String> {
    let write = section(entries, Permission::Write)?;
    let read = section(entries, Permission::Read)?;
    let mut both = write.iter().chain(&read);
    let rules = if both.any(|rule| rule.permission == Permission::Deny) {
        let start = |section: &str| vec![deny(section.into())];
        [start(WRITE_SECTION), write, start(READ_SECTION), read].concat()
    } else {
        merge(write.into_iter().chain(read))
    };
    check_size(rules.iter().map(|rule| &rule.filter))?;
    Ok(rules)
}

/// Returns the ordered rules for one direction, which is given by the `permission` that allows it.
fn section(entries: &[Entry], permission: Permission) -> Result<Vec<Rule>, String> {
    let mut rules = Vec::new();
    let mut earlier_denials = Vec::new();
    let mut denied_filters = BTreeSet::new();
    for entry in entries {
        let Entry { effect, topic, .. } = entry;
        let applies = match permission {
            Permission::Write if topic.is_exact_subscription => Applies::Never,
            Permission::Write => effect.publish,
            _ => effect.subscribe,
        };
        if applies == Applies::Never {
            continue;
        }
        if !effect.allows {
            // No later rule can match, not even for topics that start with `$`.
            if applies == Applies::Always && topic.filter == "#" && !topic.is_exact_subscription {
                break;
            }
            earlier_denials.push((entry, applies));
            continue;
        }
        check_unconditional(entry, applies)?;
        for &(denial, applies) in &earlier_denials {
            if topic.is_exact_subscription && may_match_subscription(&denial.topic, &topic.filter) {
                return Err(format!(
                    "{} allows a subscription that {} can deny: remove one of them, or swap them",
                    entry.name, denial.name
                ));
            }
            // A denial of one exact subscription protects no topic, because other filters match the same messages.
            if denial.topic.is_exact_subscription
                || !may_overlap(&denial.topic.filter, &topic.filter)
            {
                continue;
            }
            check_unconditional(denial, applies)?;
            let filter = extend_to_reserved_topics(&denial.topic.filter, &topic.filter);
            if [WRITE_SECTION, READ_SECTION].contains(&filter.as_str()) {
                return Err(format!(
                    "{} results in `{filter}`, which Dunlin reserves: change the topic or the inserted value",
                    denial.name
                ));
            }
            if denied_filters.insert(filter.clone()) {
                rules.push(deny(filter));
                check_size(rules.iter().map(|rule| &rule.filter))?;
            }
        }
        let filter = topic.filter.clone();
        rules.push(Rule { permission, filter });
    }
    Ok(rules)
}

fn check_unconditional(entry: &Entry, applies: Applies) -> Result<(), String> {
    match applies {
        Applies::DependingOn(field) => Err(format!(
            "{} depends on `{field}`, but Dunlin's rules apply to all messages of a topic: remove `{field}`",
            entry.name
        )),
        Applies::Never | Applies::Always => Ok(()),
    }
}

/// Returns whether a topic can match both filters, for any client ID and user name.
fn may_overlap(denied: &str, allowed: &str) -> bool {
    let mut denied = denied.split('/');
    let mut allowed = allowed.split('/');
    loop {
        match (denied.next(), allowed.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            // In a deny rule, a name with `/` stands for several levels.
            (Some(level), Some(_)) if count_names(level) > 0 => return true,
            (Some("+"), Some(_)) | (Some(_), Some("+")) => {}
            (Some(level), Some(other)) if level == other || count_names(other) > 0 => {}
            _ => return false,
        }
    }
}

/// Returns whether EMQX can apply a rule to a subscription. It treats the wildcards of the subscription as text.
fn may_match_subscription(rule: &Topic, subscription: &str) -> bool {
    if rule.is_exact_subscription {
        return rule.filter == subscription;
    }
    let mut levels = rule.filter.split('/');
    let mut texts = subscription.split('/');
    loop {
        match (levels.next(), texts.next()) {
            (Some("#"), _) | (None, None) => return true,
            (Some(level), Some(text)) if level == "+" || level == text => {}
            (Some(level), Some(text)) if count_names(level) > 0 && !matches!(text, "+" | "#") => {}
            _ => return false,
        }
    }
}

/// Replaces a leading `+` of `denied` with the first level of `allowed`, if that starts with `$`. In EMQX's rules, a
/// leading wildcard also matches such topics.
fn extend_to_reserved_topics(denied: &str, allowed: &str) -> String {
    let first = allowed.split_once('/').map_or(allowed, |(first, _)| first);
    match denied.strip_prefix('+') {
        Some(rest) if first.starts_with('$') => format!("{first}{rest}"),
        _ => denied.into(),
    }
}

/// Combines allow rules for the same filter.
fn merge(rules: impl Iterator<Item = Rule>) -> Vec<Rule> {
    let mut by_filter = BTreeMap::new();
    for Rule { permission, filter } in rules {
        let merged = by_filter.entry(filter).or_insert(permission);
        if *merged != permission {
            *merged = Permission::ReadWrite;
        }
    }
    let rule = |(filter, permission)| Rule { permission, filter };
    by_filter.into_iter().map(rule).collect()
}

fn deny(filter: String) -> Rule {
    let permission = Permission::Deny;
    Rule { permission, filter }
}
