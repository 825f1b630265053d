//! Conversion of entries, of which the first match decides, into the rules of a grant.
//!
//! A grant denies the topics that it doesn't allow, so a denial only matters before an overlapping allow rule. Most
//! lists therefore become plain allow rules. The others, and those with conditions, become ordered rules, with one section
//! for each direction.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_sdk::{OrderedRule, Permission, Rule, ordered_rules};

use super::condition::Condition;
use super::entry::{Entry, check_size};
use super::placeholders::{Topic, count_names};

/// Returns rules that allow nothing that the entries deny.
pub(super) fn to_rules(entries: &[Entry]) -> Result<Vec<Rule>, String> {
    let write = section(entries, Permission::Write)?;
    let read = section(entries, Permission::Read)?;
    let rules = if write.iter().chain(&read).all(OrderedRule::always_allows) {
        merge(write, read)
    } else {
        ordered_rules(&write, &read)?
    };
    check_size(rules.iter().map(|rule| &rule.filter))?;
    Ok(rules)
}

/// Returns the ordered rules for one direction, which is given by the `permission` that allows it.
fn section(entries: &[Entry], permission: Permission) -> Result<Vec<OrderedRule>, String> {
    let mut rules = Vec::new();
    let mut earlier_denials: Vec<(&Entry, Condition)> = Vec::new();
    let mut added_denials = BTreeSet::new();
    for entry in entries {
        let Entry { effect, topic, .. } = entry;
        let condition = match permission {
            Permission::Write if topic.is_exact_subscription => Condition::NEVER,
            Permission::Write => effect.publish,
            _ => effect.subscribe,
        };
        if !condition.overlaps(Condition::ALWAYS) {
            continue;
        }
        if !effect.allows {
            // No later rule can match, not even for topics that start with `$`.
            if condition == Condition::ALWAYS && matches_everything(topic) {
                break;
            }
            earlier_denials.push((entry, condition));
            continue;
        }
        for &(denial, denied_if) in &earlier_denials {
            if !denied_if.overlaps(condition) {
                continue;
            }
            if topic.is_exact_subscription
                && !matches_everything(&denial.topic)
                && may_match_subscription(&denial.topic, &topic.filter)
            {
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
            let filter = extend_to_reserved_topics(&denial.topic.filter, &topic.filter);
            if added_denials.insert((filter.clone(), denied_if)) {
                add(&mut rules, denial, denied_if, filter)?;
            }
        }
        add(&mut rules, entry, condition, topic.filter.clone())?;
    }
    Ok(rules)
}

/// Adds a rule for an entry.
fn add(
    rules: &mut Vec<OrderedRule>,
    entry: &Entry,
    condition: Condition,
    filter: String,
) -> Result<(), String> {
    let rule = condition.to_rule(entry.effect.allows, filter);
    if rule.is_reserved() {
        return Err(format!(
            "{} results in `{:.100}`, which Dunlin reserves: change the topic or the inserted value",
            entry.name, rule.filter
        ));
    }
    let always_allows = rule.always_allows();
    rules.push(rule);
    // Allow rules without a condition may still be merged.
    if always_allows {
        return Ok(());
    }
    check_size(rules.iter().map(|rule| &rule.filter))
}

fn matches_everything(topic: &Topic) -> bool {
    topic.filter == "#" && !topic.is_exact_subscription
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

/// Replaces a leading wildcard of `denied` with the first level of `allowed`, if that starts with `$`. In EMQX's rules, a
/// leading wildcard also matches such topics.
fn extend_to_reserved_topics(denied: &str, allowed: &str) -> String {
    let first = allowed.split_once('/').map_or(allowed, |(first, _)| first);
    match denied.strip_prefix('+') {
        Some(rest) if first.starts_with('$') => format!("{first}{rest}"),
        None if first.starts_with('$') && denied == "#" => format!("{first}/#"),
        _ => denied.into(),
    }
}

/// Combines allow rules for the same filter.
fn merge(write: Vec<OrderedRule>, read: Vec<OrderedRule>) -> Vec<Rule> {
    let mut by_filter = BTreeMap::new();
    for rule in write {
        by_filter.insert(rule.filter, Permission::Write);
    }
    for rule in read {
        let merged = by_filter.entry(rule.filter).or_insert(Permission::Read);
        if *merged == Permission::Write {
            *merged = Permission::ReadWrite;
        }
    }
    let rule = |(filter, permission)| Rule { permission, filter };
    by_filter.into_iter().map(rule).collect()
}
