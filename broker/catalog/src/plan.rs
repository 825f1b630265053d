//! Decides which edits turn the queues, streams and rules of a catalog into the wanted ones.

use std::collections::BTreeSet;

use dunlin_config::managed::format_value;
use dunlin_config::parse_feed;
use dunlin_queues::FeedId;
use serde_json::{Value, json};

use crate::catalog::Catalog;
use crate::edit::{Edit, check_rule, create_rules};
use crate::feeds::FeedSettings;
use crate::objects::{ACL, Objects, list_of};
use crate::rules::{DEFAULT_DENY_TOPIC, RuleRecord, describe_rule};

/// Objects that an operator asks for. The default changes nothing.
#[derive(Clone, Default)]
pub struct Wanted {
    pub objects: Objects,
    pub mode: Mode,
}

/// Treatment of the existing objects that are not wanted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// Keeps them.
    #[default]
    Merge,
    /// Removes them from the lists that are present. A file with only settings removes none.
    Prune,
    /// Removes them. The operator has not written the wanted rules, so those that allow something need a confirmation.
    Rollback,
}

/// Change of the queues, streams and rules. A removed queue or stream keeps its messages.
#[derive(Default)]
pub struct Plan {
    /// All edits except the creation of rules. Removals come first, because they make room.
    pub edits: Vec<Edit>,
    pub new_rules: Vec<RuleRecord>,
    /// Texts of the form `key: old -> new`.
    pub differences: Vec<String>,
    /// Sentences about the changes of single rules that widen access, and need a confirmation.
    pub effects: Vec<String>,
    pub warnings: Vec<String>,
}

impl Plan {
    pub fn new(base: &Catalog, wanted: &Wanted) -> Self {
        let mut plan = Plan::default();
        if wanted.mode == Mode::Merge && wanted.objects.lists.is_empty() {
            return plan;
        }
        let current = Objects::of(base);
        let objects = &wanted.objects;
        let removes = |list: &str| match wanted.mode {
            Mode::Merge => false,
            Mode::Prune => objects.lists.contains(list),
            Mode::Rollback => true,
        };
        for (id, settings) in &current.feeds {
            if removes(list_of(id.kind())) && !objects.feeds.contains_key(id) {
                plan.add_difference(&key_of(id), Some(&json!(settings)), None);
                plan.edits.push(Edit::UndeclareFeed(id.clone()));
            }
        }
        for (id, rule) in base.rules() {
            if removes(ACL) && !objects.rules.contains(&rule) {
                plan.remove_rule(id, &rule);
            }
        }
        for (id, settings) in &objects.feeds {
            plan.set_feed(id, current.feeds.get(id), settings);
        }
        for rule in objects.rules.difference(&current.rules) {
            plan.add_rule(rule, wanted.mode);
        }
        if wanted.mode == Mode::Prune {
            for list in current.lists.difference(&objects.lists) {
                plan.warnings.push(format!(
                    "the file has no `{list}`, so the managed entries of that list stay; to remove all, write `{list} = []`"
                ));
            }
        }
        plan
    }

    /// Adds the change to a version that is being prepared.
    ///
    /// # Errors
    /// An object is invalid, or a limit is reached. The text is for the operator.
    pub fn apply_to(&self, next: &mut Catalog) -> Result<(), String> {
        for edit in &self.edits {
            edit.apply_to(next).map_err(|error| match edit {
                Edit::SetFeed { id, .. } => format!("{}: {error}", key_of(id)),
                _ => error.to_string(),
            })?;
        }
        // The errors of `create_rules` don't name the rule.
        for rule in &self.new_rules {
            check_rule(rule)
                .map_err(|error| format!("{ACL}: {:?}: {error}", describe_rule(rule)))?;
        }
        create_rules(next, &self.new_rules).map_err(|error| format!("{ACL}: {error}"))
    }

    fn set_feed(&mut self, id: &FeedId, old: Option<&FeedSettings>, new: &FeedSettings) {
        let key = key_of(id);
        if let Some(old) = old {
            let is_same = parse_feed(id, old).is_ok_and(|feed| parse_feed(id, new) == Ok(feed));
            if is_same || old == new {
                return;
            }
            for name in BTreeSet::from_iter(old.keys().chain(new.keys())) {
                self.add_difference(&format!("{key}.{name}"), old.get(name), new.get(name));
            }
        } else {
            self.add_difference(&key, None, Some(&json!(new)));
        }
        self.edits.push(Edit::SetFeed {
            id: id.clone(),
            settings: new.clone(),
            may_replace: true,
        });
    }

    fn add_rule(&mut self, rule: &RuleRecord, mode: Mode) {
        let text = describe_rule(rule);
        self.differences.push(format!("{ACL}: not set -> {text}"));
        if mode == Mode::Rollback && !denies(rule) {
            self.effects
                .push(format!("Removed access returns: {text}."));
        }
        self.new_rules.push(rule.clone());
    }

    fn remove_rule(&mut self, id: u32, rule: &RuleRecord) {
        let text = describe_rule(rule);
        self.differences
            .push(format!("{ACL}.{id}: {text} -> not set"));
        if denies(rule) && rule.topic != DEFAULT_DENY_TOPIC {
            self.effects.push(format!("A restriction ends: {text}."));
        }
        self.edits.push(Edit::DeleteRule(id));
    }

    fn add_difference(&mut self, key: &str, old: Option<&Value>, new: Option<&Value>) {
        if old != new {
            let [old, new] = [old, new].map(|value| value.map_or("not set".into(), format_value));
            self.differences.push(format!("{key}: {old} -> {new}"));
        }
    }
}

/// Returns whether a rule may deny something, as an invalid one does.
fn denies(rule: &RuleRecord) -> bool {
    !matches!(rule.access.as_str(), "read" | "write" | "readwrite")
}

fn key_of(id: &FeedId) -> String {
    format!("{}.{}", list_of(id.kind()), id.name())
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use dunlin_config::managed::parse_toml;

    use super::Mode::{Merge, Prune, Rollback};
    use super::*;

    const QUEUE: &str = "queues = [{ name = 'q', topics = ['a'], max_age = '1h' }]";
    const ALLOW: &str = "{ user = 'ada', access = 'read', topic = 'a' }";
    const DENY: &str = "{ clients = 'all', access = 'deny', topic = 'b' }";

    fn wanted(mode: Mode, text: &str) -> Wanted {
        let mut document = parse_toml(Path::new("test"), text).unwrap();
        let objects = Objects::take_from(&mut document).unwrap();
        Wanted { objects, mode }
    }

    fn apply(base: &Catalog, wanted: &Wanted) -> Catalog {
        let mut next = base.next();
        Plan::new(base, wanted).apply_to(&mut next).unwrap();
        next
    }

    #[test]
    fn each_mode_removes_and_asks_only_what_it_should() {
        let all = format!("{QUEUE}\nacl = [{ALLOW}, {DENY}]");
        let base = apply(&Catalog::default(), &wanted(Merge, &all));
        let added = all.replace(
            "[{ user",
            "[{ user = 'bob', access = 'read', topic = 'a' }, { user",
        );
        // Mode, file, keys of the differences, and number of effects to confirm.
        let cases = [
            (Rollback, all.clone(), "", 0),
            (Prune, all.replace("1h", "60m"), "", 0),
            (Merge, all.replace("1h", "2h"), "queues.q.max_age", 0),
            (Merge, "queues = []\nacl = []".into(), "", 0),
            (Prune, "limits.connections = 5".into(), "", 0),
            (Prune, "queues = []".into(), "queues.q", 0),
            (Prune, QUEUE.replace("queues", "streams"), "streams.q", 0),
            (Prune, format!("acl = [{DENY}]"), "acl.2", 0),
            (Prune, format!("acl = [{ALLOW}]"), "acl.1", 1),
            (Prune, added.clone(), "acl", 0),
            (Rollback, added, "acl", 1),
            (Rollback, String::new(), "queues.q acl.1 acl.2", 1),
        ];
        for (mode, text, keys, effects) in cases {
            let wanted = wanted(mode, &text);
            let plan = Plan::new(&base, &wanted);
            let differences = plan.differences.iter();
            let found = Vec::from_iter(differences.filter_map(|line| line.split(':').next()));
            assert_eq!(found.join(" "), keys, "{mode:?} {text}");
            assert_eq!(plan.effects.len(), effects, "{mode:?} {text}");
            let next = apply(&base, &wanted);
            assert!(next.pending_deletions().is_empty());
            assert!(Plan::new(&next, &wanted).differences.is_empty());
        }
    }
}
