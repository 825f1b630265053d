//! Conversion of mosquitto-go-auth's access rules into those of a grant.
//!
//! Mosquitto checks subscriptions and deliveries separately, but a grant has only one permission for receiving. That
//! permission covers the topics that pass both checks.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_sdk::{Permission, Rule, log, topic};

/// Limits for the rules of a user. The broker would count an oversized grant as a fault of the plugin.
const MAX_RULES: usize = 1024;
const MAX_RULES_BYTES: usize = 256 << 10;
const MAX_LEVELS: usize = 128;

/// Topic filters of a user for each of Mosquitto's checks. `%u` and `%c` stand for user name and client ID.
#[derive(Default)]
pub struct Filters {
    pub read: Vec<String>,
    pub write: Vec<String>,
    pub subscribe: Vec<String>,
}

impl Filters {
    pub(crate) fn to_rules(&self, username: &str) -> Result<Vec<Rule>, String> {
        let mut rules = Rules::default();
        for write in valid_filters(&self.write, username)? {
            rules.allow(write, Permission::Write)?;
        }
        let subscribe = valid_filters(&self.subscribe, username)?;
        let subscribe: BTreeSet<_> = subscribe.into_iter().map(strip_share).collect();
        for read in valid_filters(&self.read, username)? {
            if subscribe.contains(read) {
                rules.allow(read, Permission::Read)?;
                continue;
            }
            for both in subscribe
                .iter()
                .filter_map(|it| intersect(read, it, username))
            {
                rules.allow(&both, Permission::Read)?;
            }
        }
        let rule = |(filter, permission)| Rule { permission, filter };
        Ok(rules.by_filter.into_iter().map(rule).collect())
    }
}

#[derive(Default)]
struct Rules {
    by_filter: BTreeMap<String, Permission>,
    /// Total length of the filters.
    bytes: usize,
}

impl Rules {
    fn allow(&mut self, filter: &str, permission: Permission) -> Result<(), String> {
        let granted = self.by_filter.entry(filter.into()).or_insert_with(|| {
            self.bytes += filter.len();
            permission
        });
        if *granted != permission {
            *granted = Permission::ReadWrite;
        }
        if self.by_filter.len() > MAX_RULES || self.bytes > MAX_RULES_BYTES {
            return Err(too_many_rules());
        }
        Ok(())
    }
}

/// Returns the distinct filters, without those that the broker would refuse.
fn valid_filters<'f>(filters: &'f [String], username: &str) -> Result<BTreeSet<&'f str>, String> {
    let is_valid = |it: &&str| topic::is_filter(it) && it.split('/').count() <= MAX_LEVELS;
    let filters = filters.iter().map(String::as_str);
    let (valid, invalid): (BTreeSet<_>, _) = filters.partition(is_valid);
    if let Some(filter) = invalid.first() {
        log::warn(format!(
            "ignoring a rule of user {username:?}: \"{filter:.200}\" is not a topic filter"
        ));
    }
    if valid.len() > MAX_RULES {
        return Err(too_many_rules());
    }
    Ok(valid)
}

/// Removes the prefix `$share/GROUP/` from a subscribe rule, because the broker matches a client's access rules against
/// topics without that prefix.
fn strip_share(filter: &str) -> &str {
    match filter.strip_prefix("$share/") {
        Some("#") => "#",
        Some(rest) => rest.split_once('/').map_or(filter, |(_, topics)| topics),
        None => filter,
    }
}

fn too_many_rules() -> String {
    let kib = MAX_RULES_BYTES >> 10;
    format!("the user has more than {MAX_RULES} rules or {kib} KiB of them; use wildcards")
}

/// Returns a filter for the topics that match both filters, if there are any.
///
/// Placeholders are left to the broker. It knows the final client ID, and doesn't insert names with wildcards.
fn intersect(one: &str, other: &str, username: &str) -> Option<String> {
    // A placeholder never stands for the first level of the broker's own topics.
    if matches!(
        (one.chars().next(), other.chars().next()),
        (Some('$'), Some('%')) | (Some('%'), Some('$'))
    ) {
        return None;
    }
    // Returns whether the level `pattern` becomes the literal level `text` when `%u` is replaced with the user name.
    // `text` must contain no placeholder: for a user who is literally called `%c`, the pattern `%u` would otherwise
    // seem equal to the client ID placeholder `%c`.
    let expands_to = |pattern: &str, text: &str| {
        pattern.contains('%') && !text.contains('%') && pattern.replace("%u", username) == text
    };
    let (mut left, mut right) = (one.split('/'), other.split('/'));
    let mut levels = Vec::new();
    let (next, rest) = loop {
        levels.push(match (left.next(), right.next()) {
            (Some("#"), next) | (None, next @ None) => break (next, right),
            (next, Some("#")) => break (next, left),
            (Some("+"), Some(level)) | (Some(level), Some("+")) => level,
            (Some(a), Some(b)) if a == b || expands_to(a, b) || expands_to(b, a) => a,
            _ => return None,
        });
    };
    levels.extend(next.into_iter().chain(rest));
    Some(levels.join("/")).filter(|filter| topic::is_filter(filter))
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};

    use super::*;

    const FILTER: &str = "(([ab+]|%u|)/){0,2}([ab+#]|%u)";

    proptest! {
        #[test]
        fn rules_allow_what_the_separate_checks_allow(
            read in vec(FILTER, 0..6),
            write in vec(FILTER, 0..6),
            subscribe in vec(FILTER, 0..6),
            topics in vec("([abc]?/){0,3}[abc]", 30),
        ) {
            let filters = Filters { read, write, subscribe };
            let rules = filters.to_rules("a").unwrap();
            for name in topics {
                let matches = |filter: &String| topic::matches(&filter.replace("%u", "a"), &name);
                let allows = |wanted| rules.iter().any(|rule| {
                    [wanted, Permission::ReadWrite].contains(&rule.permission) && matches(&rule.filter)
                });
                let receives = filters.read.iter().any(matches) && filters.subscribe.iter().any(matches);
                prop_assert_eq!(allows(Permission::Read), receives);
                prop_assert_eq!(allows(Permission::Write), filters.write.iter().any(matches));
            }
        }
    }

    #[test]
    fn names_do_not_become_wildcards_or_placeholders() {
        assert_eq!(intersect("a/%u", "a/#", "#").unwrap(), "a/%u");
        assert_eq!(intersect("a/+", "+/%c", "bob").unwrap(), "a/%c");
        assert_eq!(intersect("a/b", "a/%u", "+"), None);
        assert_eq!(intersect("a/%c", "a/%u", "%c"), None);
    }

    #[test]
    fn names_cannot_open_reserved_topics() {
        assert_eq!(intersect("$tenant/#", "%u/#", "$tenant"), None);
        assert_eq!(intersect("%u/#", "$tenant/#", "$tenant"), None);
    }

    #[test]
    fn rules_for_shared_subscriptions_apply_to_their_topics() {
        for (subscribe, expected) in [
            ("$share/group/+/eu", &["news/eu"][..]),
            ("$share/#", &["news/#"]),
            ("$share/+/sport", &[]),
            ("$share/group/", &[]),
        ] {
            let filters = Filters {
                read: vec!["news/#".into()],
                subscribe: vec![subscribe.into()],
                ..Filters::default()
            };
            let rules = filters.to_rules("a").unwrap();
            assert_eq!(
                Vec::from_iter(rules.into_iter().map(|rule| rule.filter)),
                expected
            );
        }
    }

    #[test]
    fn filters_that_the_broker_would_refuse_are_ignored() {
        let filters = ["", "a#", &"/".repeat(MAX_LEVELS), "a/#"].map(String::from);
        assert_eq!(valid_filters(&filters, "a"), Ok(["a/#"].into()));
    }

    #[test]
    fn rules_are_limited() {
        let rules = |count: usize, width: usize| {
            let filters = Filters {
                read: (0..count).map(|n| format!("{n:width$}/+")).collect(),
                subscribe: (0..count).map(|n| format!("+/{n}")).collect(),
                ..Filters::default()
            };
            filters.to_rules("a").map(|rules| rules.len())
        };
        assert_eq!(rules(32, 1), Ok(MAX_RULES));
        assert_eq!(rules(33, 1), Err(too_many_rules()));
        assert_eq!(rules(32, 300), Err(too_many_rules()));
    }
}
