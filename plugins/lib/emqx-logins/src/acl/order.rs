//! Conversion of entries, of which the first match decides, into the rules of a grant.
//!
//! A grant denies the topics that it doesn't allow, so a denial only matters before an overlapping allow rule. Most
//! lists therefore become plain allow rules. The others, and those with conditions, become ordered rules, with one section
//! for each direction.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_sdk::{Permission, Rule};

use super::condition::Condition;
use super::entry::{Entry, check_size};
use super::placeholders::{Topic, count_names};
use crate::markers::{RULE_PREFIX, is_marker};

/// Ordered rules for one direction.
struct Section {
    /// Permission that allows the direction.
    permission: Permission,
    /// Rules after the marker that starts the section.
    rules: Vec<Rule>,
    /// Last marker, which says what the denials after it mean.
    marker: Rule,
}

/// Returns rules that allow nothing that the entries deny.
pub(super) fn to_rules(entries: &[Entry]) -> Result<Vec<Rule>, String> {
    let write = section(entries, Permission::Write)?;
    let read = section(entries, Permission::Read)?;
    let mut both = write.iter().chain(&read);
    let rules = if both.any(|rule| rule.permission == Permission::Deny) {
        let start = |permission| vec![start_of_section(permission)];
        [
            start(Permission::Write),
            write,
            start(Permission::Read),
            read,
        ]
        .concat()
    } else {
        merge(write.into_iter().chain(read))
    };
    check_size(rules.iter().map(|rule| &rule.filter))?;
    Ok(rules)
}

/// Returns the ordered rules for one direction, which is given by the `permission` that allows it.
fn section(entries: &[Entry], permission: Permission) -> Result<Vec<Rule>, String> {
    let mut section = Section {
        permission,
        rules: Vec::new(),
        marker: start_of_section(permission),
    };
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
                section.add(denial, denied_if, filter)?;
            }
        }
        section.add(entry, condition, topic.filter.clone())?;
    }
    Ok(section.rules)
}

impl Section {
    /// Adds a rule for an entry, and the marker that it needs.
    fn add(&mut self, entry: &Entry, condition: Condition, filter: String) -> Result<(), String> {
        let marker = match (entry.effect.allows, condition == Condition::ALWAYS) {
            (true, true) => {
                let permission = self.permission;
                self.rules.push(Rule { permission, filter });
                return Ok(());
            }
            (false, true) => start_of_section(self.permission),
            (true, false) => marker(&format!("allow/{}", condition.to_levels_of_marker())),
            (false, false) => marker(&format!("deny/{}", condition.to_levels_of_marker())),
        };
        let rule = deny(filter);
        if is_marker(&rule) {
            return Err(format!(
                "{} results in `{:.100}`, which Dunlin reserves: change the topic or the inserted value",
                entry.name, rule.filter
            ));
        }
        if marker != self.marker {
            self.rules.push(marker.clone());
            self.marker = marker;
        }
        self.rules.push(rule);
        check_size(self.rules.iter().map(|rule| &rule.filter))
    }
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

fn start_of_section(permission: Permission) -> Rule {
    match permission {
        Permission::Write => marker("write"),
        _ => marker("read"),
    }
}

fn marker(name: &str) -> Rule {
    deny(format!("{RULE_PREFIX}{name}"))
}

fn deny(filter: String) -> Rule {
    let permission = Permission::Deny;
    Rule { permission, filter }
}
