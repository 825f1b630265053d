//! Decides which edits turn the queues, streams and rules of a catalog into the wanted ones.
//!
//! These edits are in the same change as the settings. A version of the settings records its own edits, and a rollback
//! undoes only those.

use std::collections::BTreeSet;
use std::ops::RangeBounds;

use dunlin_config::managed::format_value;
use dunlin_config::parse_feed;
use dunlin_queues::FeedId;
use serde_json::{Value, json};

use crate::catalog::Catalog;
use crate::edit::{Edit, EditError, check_rule, create_rules};
use crate::feeds::{self, FeedSettings};
use crate::objects::{ACL, FeedChange, ObjectChanges, Objects, list_of};
use crate::rules::{DEFAULT_DENY_TOPIC, RuleRecord, describe_rule};
use crate::settings::Revision;

/// Reason why a [`Plan`] can't be applied. The message names the object by its key in the settings.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// A queue or stream can't be declared or changed.
    #[error("{key}: {1}", key = key_of(.0))]
    Feed(FeedId, EditError),
    /// A new rule is invalid.
    #[error("{ACL}: {rule:?}: {1}", rule = describe_rule(.0))]
    InvalidRule(Box<RuleRecord>, EditError),
    /// A new rule exists already, or a limit for rules is reached.
    #[error("{ACL}: {0}")]
    RuleConflict(EditError),
    /// An object can't be removed.
    #[error(transparent)]
    Removal(EditError),
}

/// Objects that an operator asks for. The default changes nothing.
#[derive(Clone, Default)]
pub struct Wanted {
    pub objects: Objects,
    pub mode: Mode,
    /// Sentences about the changes that a rollback doesn't undo.
    pub warnings: Vec<String>,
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
    /// Keeps them, because the rollback concerns one key of the other settings.
    KeyRollback,
}

/// Change of the queues, streams and rules. A removed queue or stream keeps its messages.
#[derive(Default)]
pub struct Plan {
    /// All edits except the creation of rules. Removals come first, because they make room.
    pub edits: Vec<Edit>,
    /// Record for a rollback. It has the rules to create.
    pub changes: ObjectChanges,
    /// Texts of the form `key: old -> new`.
    pub differences: Vec<String>,
    /// Sentences about the changes that widen access or stop collecting messages, and need a confirmation.
    pub effects: Vec<String>,
    pub warnings: Vec<String>,
}

impl Wanted {
    /// Returns the objects of `base` without the changes of some versions of the settings. An object that is no longer as a
    /// version has left it stays as it is, and so does a queue or stream of the configuration file.
    pub fn rollback(
        base: &Catalog,
        versions: impl RangeBounds<u64>,
        is_configured: impl Fn(&FeedId) -> bool,
    ) -> Self {
        let mut wanted = Wanted {
            objects: Objects::of(base),
            mode: Mode::Rollback,
            warnings: Vec::new(),
        };
        for revision in base.settings().revisions().iter().rev() {
            if versions.contains(&revision.version) {
                wanted.undo(revision, &is_configured);
            }
        }
        wanted
    }

    fn undo(&mut self, revision: &Revision, is_configured: impl Fn(&FeedId) -> bool) {
        let version = revision.version;
        if revision.lacks_object_changes() {
            self.warnings.push(format!(
                "the changes of queues, streams and access rules in version {version} are not undone, because it has no record of them"
            ));
        }
        let mut kept = Vec::new();
        for (key, change) in &revision.objects.feeds {
            let Some(id) = feeds::parse_key(key) else {
                continue;
            };
            let is_unchanged = match (self.objects.feeds.get(&id), &change.after) {
                (Some(current), Some(after)) => feeds::is_same_feed(&id, current, after),
                (current, after) => current.is_none() && after.is_none(),
            };
            if is_configured(&id) || !is_unchanged {
                kept.push(id.to_string());
            } else if let Some(before) = &change.before {
                self.objects.feeds.insert(id, before.clone());
            } else {
                self.objects.feeds.remove(&id);
            }
        }
        for rule in &revision.objects.added_rules {
            if !self.objects.rules.remove(rule) {
                kept.push(format!("the rule {:?}", describe_rule(rule)));
            }
        }
        for rule in &revision.objects.removed_rules {
            if !self.objects.rules.insert(rule.clone()) {
                kept.push(format!("the rule {:?}", describe_rule(rule)));
            }
        }
        for object in kept {
            self.warnings.push(format!(
                "{object} was changed elsewhere after version {version}, so the change of that version is not undone"
            ));
        }
    }
}

impl Plan {
    /// `is_configured` returns whether the configuration file declares a queue or stream.
    pub fn new(base: &Catalog, wanted: &Wanted, is_configured: impl Fn(&FeedId) -> bool) -> Self {
        let mut plan = Plan {
            warnings: wanted.warnings.clone(),
            ..Plan::default()
        };
        if wanted.mode == Mode::Merge && wanted.objects.lists.is_empty() {
            return plan;
        }
        let current = Objects::of(base);
        let objects = &wanted.objects;
        let removes = |list: &str| match wanted.mode {
            Mode::Merge | Mode::KeyRollback => false,
            Mode::Prune => objects.lists.contains(list),
            Mode::Rollback => true,
        };
        for (id, settings) in &current.feeds {
            if removes(list_of(id.kind())) && !objects.feeds.contains_key(id) {
                plan.add_difference(&key_of(id), Some(&json!(settings)), None);
                plan.record_feed(id, Some(settings), None);
                plan.edits.push(Edit::UndeclareFeed(id.clone()));
                if !is_configured(id) {
                    plan.effects.push(format!(
                        "Messages are no longer collected: {id} is removed."
                    ));
                }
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
    /// An object is invalid, or a limit is reached.
    pub fn apply_to(&self, next: &mut Catalog) -> Result<(), PlanError> {
        for edit in &self.edits {
            edit.apply_to(next).map_err(|error| match edit {
                Edit::SetFeed { id, .. } => PlanError::Feed(id.clone(), error),
                _ => PlanError::Removal(error),
            })?;
        }
        // The errors of `create_rules` don't name the rule.
        for rule in &self.changes.added_rules {
            check_rule(rule).map_err(|error| {
                PlanError::InvalidRule(Box::new(rule.clone()), EditError::Invalid(error))
            })?;
        }
        create_rules(next, &self.changes.added_rules).map_err(PlanError::RuleConflict)
    }

    fn set_feed(&mut self, id: &FeedId, old: Option<&FeedSettings>, new: &FeedSettings) {
        let key = key_of(id);
        if let Some(old) = old {
            if feeds::is_same_feed(id, old, new) {
                return;
            }
            for name in BTreeSet::from_iter(old.keys().chain(new.keys())) {
                self.add_difference(&format!("{key}.{name}"), old.get(name), new.get(name));
            }
            if let (Ok(old), Ok(new)) = (parse_feed(id, old), parse_feed(id, new)) {
                for topic in old
                    .topics
                    .iter()
                    .filter(|topic| !new.topics.contains(topic))
                {
                    self.effects.push(format!(
                        "Messages are no longer collected: {id} loses the topic filter {:?}.",
                        topic.as_str()
                    ));
                }
            }
        } else {
            self.add_difference(&key, None, Some(&json!(new)));
        }
        self.record_feed(id, old, Some(new));
        self.edits.push(Edit::SetFeed {
            id: id.clone(),
            settings: new.clone(),
            may_replace: true,
        });
    }

    fn record_feed(&mut self, id: &FeedId, old: Option<&FeedSettings>, new: Option<&FeedSettings>) {
        let change = FeedChange {
            before: old.cloned(),
            after: new.cloned(),
        };
        self.changes.feeds.insert(feeds::key_of(id), change);
    }

    fn add_rule(&mut self, rule: &RuleRecord, mode: Mode) {
        let text = describe_rule(rule);
        self.differences.push(format!("{ACL}: not set -> {text}"));
        if mode == Mode::Rollback && !denies(rule) {
            self.effects
                .push(format!("Removed access returns: {text}."));
        }
        self.changes.added_rules.push(rule.clone());
    }

    fn remove_rule(&mut self, id: u32, rule: &RuleRecord) {
        let text = describe_rule(rule);
        self.differences
            .push(format!("{ACL}.{id}: {text} -> not set"));
        if denies(rule) && rule.topic != DEFAULT_DENY_TOPIC {
            self.effects.push(format!("A restriction ends: {text}."));
        }
        self.changes.removed_rules.push(rule.clone());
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
        Wanted {
            objects,
            mode,
            warnings: Vec::new(),
        }
    }

    fn plan(base: &Catalog, wanted: &Wanted) -> Plan {
        Plan::new(base, wanted, |_| false)
    }

    /// Changes objects without a version, as their own commands do.
    fn apply(base: &Catalog, wanted: &Wanted) -> Catalog {
        let mut next = base.next();
        plan(base, wanted).apply_to(&mut next).unwrap();
        next
    }

    fn apply_as_version(base: &Catalog, wanted: &Wanted) -> Catalog {
        let mut history = base.settings();
        history.push(Revision {
            version: history.version() + 1,
            objects: plan(base, wanted).changes,
            ..Revision::default()
        });
        let mut next = apply(base, wanted);
        next.set_settings(&history);
        next
    }

    fn keys(plan: &Plan) -> String {
        let differences = plan.differences.iter();
        Vec::from_iter(differences.filter_map(|line| line.split(':').next())).join(" ")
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
            (Prune, "queues = []".into(), "queues.q", 1),
            (Prune, QUEUE.replace("'a'", "'b'"), "queues.q.topics", 1),
            (
                Prune,
                QUEUE.replace("'a'", "'a', 'b'"),
                "queues.q.topics",
                0,
            ),
            (Prune, QUEUE.replace("queues", "streams"), "streams.q", 0),
            (Prune, format!("acl = [{DENY}]"), "acl.2", 0),
            (Prune, format!("acl = [{ALLOW}]"), "acl.1", 1),
            (Prune, added.clone(), "acl", 0),
            (Rollback, added, "acl", 1),
            (Rollback, String::new(), "queues.q acl.1 acl.2", 2),
        ];
        for (mode, text, expected, effects) in cases {
            let wanted = wanted(mode, &text);
            let planned = plan(&base, &wanted);
            assert_eq!(keys(&planned), expected, "{mode:?} {text}");
            assert_eq!(planned.effects.len(), effects, "{mode:?} {text}");
            let next = apply(&base, &wanted);
            assert!(next.pending_deletions().is_empty());
            assert!(plan(&next, &wanted).differences.is_empty());
        }
    }

    #[test]
    fn a_rollback_undoes_only_the_changes_of_its_versions() {
        let longer = QUEUE.replace("1h", "2h");
        let longest = QUEUE.replace("1h", "3h");
        let allow = format!("acl = [{ALLOW}]");
        let version = |text: &str| (true, wanted(Prune, text));
        let command = |text: &str| (false, wanted(Prune, text));
        // Steps, version to return to, keys of the differences, and numbers of effects and warnings.
        let cases = [
            (
                vec![version(""), command(QUEUE), command(&allow), version("")],
                1,
                "",
                0,
                0,
            ),
            (
                vec![
                    command(&allow),
                    version(""),
                    command("acl = []"),
                    version(""),
                ],
                1,
                "",
                0,
                0,
            ),
            (vec![version(QUEUE), command(&allow)], 0, "queues.q", 1, 0),
            (vec![version(QUEUE), version(&longer)], 0, "queues.q", 1, 0),
            (
                vec![version(QUEUE), version(&longer)],
                1,
                "queues.q.max_age",
                0,
                0,
            ),
            (
                vec![version(QUEUE), version(&longer), command(&longest)],
                1,
                "",
                0,
                1,
            ),
            (
                vec![version(QUEUE), version(&longer), command("queues = []")],
                1,
                "",
                0,
                1,
            ),
            (
                vec![version(QUEUE), command(&longer), version(&longest)],
                0,
                "queues.q.max_age",
                0,
                1,
            ),
            (vec![version(&allow), version("acl = []")], 1, "acl", 1, 0),
            (vec![version(&allow), version("acl = []")], 0, "", 0, 0),
            (vec![version(&allow), command("acl = []")], 0, "", 0, 1),
        ];
        for (index, (steps, to, expected, effects, warnings)) in cases.into_iter().enumerate() {
            let mut base = Catalog::default();
            for (is_version, step) in steps {
                base = if is_version {
                    apply_as_version(&base, &step)
                } else {
                    apply(&base, &step)
                };
            }
            let rollback = Wanted::rollback(&base, to + 1.., |_| false);
            let planned = plan(&base, &rollback);
            assert_eq!(keys(&planned), expected, "case {index}");
            assert_eq!(planned.effects.len(), effects, "case {index}");
            assert_eq!(planned.warnings.len(), warnings, "case {index}");
            // A second rollback undoes the first.
            let next = apply_as_version(&base, &rollback);
            let second = Wanted::rollback(&next, base.settings().version() + 1.., |_| false);
            assert_eq!(Objects::of(&apply(&next, &second)), Objects::of(&base));
        }
    }

    #[test]
    fn a_queue_can_move_into_the_configuration_file() {
        let base = apply(&Catalog::default(), &wanted(Merge, QUEUE));
        let prune = wanted(Prune, "queues = []");
        assert!(Plan::new(&base, &prune, |_| true).effects.is_empty());
        let next = apply_as_version(&base, &prune);
        let rollback = Wanted::rollback(&next, .., |_| true);
        assert!(rollback.objects.feeds.is_empty());
        assert_eq!(rollback.warnings.len(), 1);
    }
}
