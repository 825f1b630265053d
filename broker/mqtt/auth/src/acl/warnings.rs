//! Warnings about lines of an ACL file that are valid, but can't work as their author has intended.

use std::collections::{BTreeMap, HashSet};

use super::line::Directive;
use super::table::RuleTable;
use crate::rules::Rule;
use crate::{looks_like_all_users, mount_point_advice, placeholder_advice};

/// Maximum number of warnings of one kind. A generated file may repeat a mistake for each device.
const MAX_WARNINGS: usize = 10;

/// Problems that show in single lines.
#[derive(Debug, Default)]
pub(super) struct LineWarnings {
    /// Line numbers with advice.
    lines: Vec<(usize, String)>,
    /// Number of the first line that denies something before the first `user`.
    anonymous_denial: Option<usize>,
    /// First line of each filter that a `subscribe` line denies, and whether it is compared exactly.
    denied_subscriptions: BTreeMap<String, (usize, bool)>,
}

impl LineWarnings {
    /// Returns all warnings with their line numbers, including those that depend on the listeners. `table` has the rules
    /// of the file.
    pub fn for_listeners(
        &self,
        table: &RuleTable,
        mount_points: &[&str],
        admits_anonymous: bool,
    ) -> Vec<(usize, String)> {
        let mut warnings = self.lines.clone();
        if !admits_anonymous && let Some(line) = self.anonymous_denial {
            let advice = "lines before the first `user` only apply to clients without a user name: for all clients, \
                          write `all deny FILTER` or `all subscribe deny FILTER`";
            warnings.push((line, advice.into()));
        }
        if mount_points.iter().any(|prefix| !prefix.is_empty()) {
            warnings.extend(mount_point_warnings(table, mount_points));
            warnings.extend(self.subscription_warnings(mount_points));
        }
        warnings.sort();
        warnings
    }

    /// Checks a line. `is_anonymous` says whether it precedes the first `user`.
    pub fn check(&mut self, line: usize, directive: &Directive<'_>, is_anonymous: bool) {
        let denies_in_section = match *directive {
            Directive::Topic(access, _) | Directive::TopicPattern(access, _) => access.denies(),
            Directive::Subscribe(word, _) => word.starts_with("deny"),
            _ => false,
        };
        if denies_in_section && is_anonymous {
            self.anonymous_denial.get_or_insert(line);
        }
        if let Directive::Subscribe(word, filter) | Directive::AllSubscribe(word, filter) =
            *directive
            && matches!(word, "deny" | "deny-exact")
        {
            let denied = self.denied_subscriptions.entry(filter.into());
            denied.or_insert((line, word == "deny-exact"));
        }
        if self.lines.len() < MAX_WARNINGS {
            self.lines
                .extend(advice_for(directive).map(|advice| (line, advice)));
        }
    }

    /// Returns the `subscribe` lines that deny nothing behind a mount point.
    fn subscription_warnings(&self, mount_points: &[&str]) -> Vec<(usize, String)> {
        let denied = &self.denied_subscriptions;
        let exists = |filter: &str| denied.contains_key(filter);
        let warnings = denied.iter().filter_map(|(filter, &(line, is_exact))| {
            if !is_exact || !filter.starts_with(['+', '#']) {
                return Some((
                    line,
                    mount_point_advice(filter, true, mount_points, exists)?,
                ));
            }
            let mut mounted = mount_points
                .iter()
                .map(|prefix| format!("{prefix}{filter}"));
            let missing = mounted.find(|mounted| !exists(mounted))?;
            let advice =
                format!("`deny-exact` sees filters with their mount point: write `{missing:.200}`");
            Some((line, advice))
        });
        warnings.take(MAX_WARNINGS).collect()
    }
}

fn advice_for(directive: &Directive<'_>) -> Option<String> {
    match *directive {
        Directive::User(name) if looks_like_all_users(name) => Some(format!(
            "`{name}` is compared as a user name: for all clients, start lines with `all`, as in `all read news/#`"
        )),
        Directive::User(_) => None,
        Directive::Topic(_, filter) => placeholder_advice(filter, false),
        Directive::Pattern(_, filter)
        | Directive::TopicPattern(_, filter)
        | Directive::All(_, filter) => placeholder_advice(filter, true),
        Directive::Subscribe(word, filter) | Directive::AllSubscribe(word, filter) => {
            match word.strip_suffix("-exact") {
                Some(word) if placeholder_advice(filter, false).is_some() => Some(format!(
                    "`{word}-exact` compares its filter as text: for `%u` and `%c`, use `{word}`"
                )),
                _ => placeholder_advice(filter, true),
            }
        }
    }
}

fn mount_point_warnings(table: &RuleTable, mount_points: &[&str]) -> Vec<(usize, String)> {
    let mut warnings = Vec::new();
    for (_, rules) in table.sets() {
        let key = |rule: &Rule| (rule.denies(), rule.filter());
        let all: HashSet<_> = rules.iter().map(key).collect();
        for rule in rules.iter() {
            let exists = |filter: &str| all.contains(&(rule.denies(), filter.to_owned()));
            let advice = mount_point_advice(&rule.filter(), rule.denies(), mount_points, exists);
            warnings.extend(advice.map(|advice| (!rule.denies(), rule.line() as usize, advice)));
        }
    }
    // Denials come first, because one that doesn't work opens access.
    warnings.sort();
    warnings.truncate(MAX_WARNINGS);
    let without_kind = |(_, line, advice)| (line, advice);
    warnings.into_iter().map(without_kind).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::AclFile;

    fn warnings(text: &str, mount_points: &[&str], admits_anonymous: bool) -> Vec<String> {
        let file = AclFile::parse(Path::new("acl"), text).expect("a valid file");
        let warnings = file.warnings(mount_points, admits_anonymous);
        warnings.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn each_kind_of_line_is_checked() {
        for (line, fix) in [
            ("pattern deny home/${username}/keys", "write `%u`"),
            ("all write up/${clientid}", "write `%c`"),
            ("topic-pattern write up/${clientid}", "write `%c`"),
            ("topic deny home/%u/keys", "`topic-pattern`"),
            ("subscribe deny home/${username}/#", "write `%u`"),
            ("all subscribe deny-exact home/%u/#", "use `deny`"),
            ("all deny home/$username/keys", "write `%u`"),
            ("all deny home/%U/keys", "write `%u`"),
            ("user *", "`all read news/#`"),
        ] {
            let found = warnings(&format!("user ada\n{line}"), &[""], false);
            assert_eq!(found.len(), 1, "{line}: {found:?}");
            assert!(found[0].starts_with("acl:2: "), "{found:?}");
            assert!(found[0].contains(fix), "{found:?}");
        }
    }

    #[test]
    fn denials_that_miss_the_mount_point_get_a_form_without_a_warning() {
        for (start, filter) in [
            ("all subscribe deny-exact", "#"),
            ("subscribe deny", "cmd/#"),
            ("all deny", "%u/keys"),
        ] {
            let found = warnings(&format!("{start} {filter}"), &["site/"], true);
            assert!(found[0].ends_with(&format!("`site/{filter}`")), "{found:?}");
            let fixed = format!("{start} site/{filter}");
            assert_eq!(warnings(&fixed, &["site/"], true), [""; 0]);
        }
    }

    #[test]
    fn denials_for_anonymous_clients_need_such_clients() {
        let text = "topic read news/#\nsubscribe deny-exact #\nuser ada\ntopic deny a";
        assert_eq!(warnings(text, &[""], true), [""; 0]);
        let found = warnings(text, &[""], false);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].starts_with("acl:2: "), "{found:?}");
    }

    #[test]
    fn a_denial_without_the_mount_point_is_not_hidden_by_other_warnings() {
        let mut text = "topic write up\n".repeat(100) + "topic deny cmd/#\n";
        let found = warnings(&text, &["site/"], true);
        assert_eq!(found.len(), MAX_WARNINGS);
        assert!(
            found[MAX_WARNINGS - 1].ends_with("`site/cmd/#`"),
            "{found:?}"
        );
        text += "topic deny site/cmd/#\n";
        assert_eq!(warnings(&text, &["", "site/"], true), [""; 0]);
    }
}
