//! Changes of managed users, rules, queues and streams, and their validation.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dunlin_api::feeds::Patch;
pub use dunlin_api::user_transfer::{MAX_USERS, MAX_USERS_PER_IMPORT};
use dunlin_auth::{InvalidHash, PasswordHash};
use dunlin_config::parse_feed;
use dunlin_queues::FeedId;
use dunlin_topic::tenant;

use crate::catalog::{Catalog, to_json};
use crate::feeds::{FeedSettings, is_same_feed};
use crate::profiles::ProfileChange;
use crate::rules::{DEFAULT_DENY_TOPIC, RuleRecord, parse_rule};
use crate::superusers::Superusers;
use crate::user_changes::{UserChange, UserChanges};

pub const MAX_PASSWORD_BYTES: usize = 1_024;
pub const MAX_HASH_BYTES: usize = 512;
/// Maximum number of managed rules.
pub const MAX_RULES: usize = 10_000;
/// Maximum number of managed rules for one user, for anonymous clients, or for all clients. The rules of such a group
/// are checked one by one for each message.
const MAX_RULES_PER_GROUP: usize = 1_000;
/// Maximum number of managed queues and streams. It is limited because every node keeps state for forwarding messages
/// to each of them.
pub const MAX_FEEDS: usize = 256;
const MAX_NAME_BYTES: usize = 256;
const MAX_TOPIC_BYTES: usize = 1_024;
/// Maximum size of the settings of a queue or stream. They are stored as written, and numbers can be padded.
const MAX_FEED_BYTES: usize = 128 << 10;

/// Change that an operator requests. `now_ms` is its date by the system clock, in milliseconds since 1970.
///
/// Until [all nodes can read profiles](crate::CatalogStore::supports_version_7), the store leaves out the dates of users,
/// and refuses attributes, expiries and overlaps with [`CommitError::Unavailable`](crate::CommitError::Unavailable).
pub enum Edit {
    CreateUser {
        name: String,
        hash: String,
        profile: ProfileChange,
        now_ms: u64,
    },
    SetPassword {
        name: String,
        hash: String,
        /// Time for which the replaced password and the one that is in use keep working. No earlier password works
        /// longer. `None` and zero end them all.
        keep_old: Option<Duration>,
        now_ms: u64,
    },
    ChangeUser {
        name: String,
        profile: ProfileChange,
        /// Whether all earlier passwords stop working.
        ends_overlap: bool,
        now_ms: u64,
    },
    DeleteUser {
        name: String,
        rules: RuleRemoval,
    },
    /// Deletes those of the users that exist.
    DeleteUsers {
        names: BTreeSet<String>,
        rules: RuleRemoval,
    },
    DeleteTenant {
        name: String,
        /// Managed users of the tenant.
        users: BTreeSet<String>,
        rules: RuleRemoval,
    },
    ImportUsers {
        /// Password hashes by user name. A user without one must exist, and keeps its passwords.
        users: BTreeMap<String, Option<String>>,
        /// Changes of the profiles of some of these users.
        profiles: BTreeMap<String, ProfileChange>,
        /// Whether existing users may get another hash or profile. Users that have both already stay as they are.
        may_replace: bool,
        /// As in [`Edit::SetPassword`], for each user that gets another hash.
        keep_old: Option<Duration>,
        superusers: Superusers,
        now_ms: u64,
    },
    CreateRule(RuleRecord),
    DeleteRule(u32),
    SetFeed {
        id: FeedId,
        settings: FeedSettings,
        may_replace: bool,
    },
    PatchFeed {
        id: FeedId,
        patch: Patch<FeedSettings>,
    },
    /// Deletes a definition, and records a [pending deletion](Catalog::pending_deletion) of its messages.
    DeleteFeed(FeedId),
    /// Removes a definition, and keeps its messages.
    UndeclareFeed(FeedId),
}

/// Part of an [`Edit`] that deletes users or a tenant: selects the managed rules that are deleted with them.
pub struct RuleRemoval {
    pub users: BTreeSet<String>,
    /// Deleted tenant. The rules for its topics are removed too.
    pub tenant: Option<String>,
    /// Whether one rule must remain, because a listener without any would allow all topics to all clients.
    pub needs_a_rule: bool,
}

/// Reason why a change is not possible.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum EditError {
    /// A value is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The user, rule, queue or stream doesn't exist.
    #[error("{0}")]
    NotFound(String),
    /// The user, rule, queue or stream exists already, or a limit is reached.
    #[error("{0}")]
    Conflict(String),
}

/// Reason why a text is not the name of a user. The message continues a sentence that starts with "the name".
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    #[error("must have 1 to {MAX_NAME_BYTES} bytes")]
    Length,
    #[error("must not contain control characters")]
    ControlCharacter,
    #[error("must not begin or end with a space")]
    OuterSpace,
    #[error("must not be . or ..")]
    DotSegment,
}

/// Reason why a text is not the password hash of a managed user. Contains no part of the text.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UserHashError {
    #[error("must be a text of at most {MAX_HASH_BYTES} bytes")]
    TooLong,
    /// The message leaves out the advice, which only applies to password files.
    #[error("{}", .0.problem())]
    Malformed(InvalidHash),
}

impl Edit {
    /// Returns the next version of `base`, with this change.
    ///
    /// # Errors
    /// The change is invalid, or not possible in this catalog.
    pub fn apply(&self, base: &Catalog) -> Result<Catalog, EditError> {
        let mut next = base.next();
        self.apply_to(&mut next)?;
        Ok(next)
    }

    /// Adds this change to a version that is being prepared. After an error, `next` may have a part of it.
    ///
    /// # Errors
    /// The change is invalid, or not possible in this catalog.
    pub fn apply_to(&self, next: &mut Catalog) -> Result<(), EditError> {
        match self {
            Edit::SetPassword { name, .. }
            | Edit::ChangeUser { name, .. }
            | Edit::DeleteUser { name, .. }
                if !next.has_user(name) =>
            {
                return Err(EditError::NotFound(format!(
                    "no managed user is named {name:?}"
                )));
            }
            Edit::CreateUser {
                name,
                hash,
                profile,
                now_ms,
            } => {
                check_new_user(next, name)?;
                let change = UserChange {
                    hash: Some(hash),
                    profile: Some(profile),
                    ..UserChange::of(name)
                };
                change_users(next, &[change], *now_ms)?;
            }
            Edit::SetPassword {
                name,
                hash,
                keep_old,
                now_ms,
            } => {
                let change = UserChange {
                    hash: Some(hash),
                    keep_old: *keep_old,
                    ..UserChange::of(name)
                };
                change_users(next, &[change], *now_ms)?;
            }
            Edit::ChangeUser {
                name,
                profile,
                ends_overlap,
                now_ms,
            } => {
                let change = UserChange {
                    profile: Some(profile),
                    ends_overlap: *ends_overlap,
                    ..UserChange::of(name)
                };
                change_users(next, &[change], *now_ms)?;
            }
            Edit::DeleteUsers { names, rules } => {
                next.remove_users(names);
                rules.apply(next)?;
            }
            Edit::DeleteUser { name, rules } => {
                next.remove_users(&[name.clone()].into());
                rules.apply(next)?;
            }
            Edit::DeleteTenant { name, users, rules } => {
                next.remove_users(users);
                let mut tenants = next.tenants();
                tenants.names.remove(name);
                tenants.users.retain(|_, tenant| tenant != name);
                next.set_tenants(tenants);
                rules.apply(next)?;
            }
            Edit::ImportUsers {
                users,
                profiles,
                may_replace,
                keep_old,
                superusers,
                now_ms,
            } => {
                let mut changes = Vec::new();
                for (name, hash) in users {
                    let change = UserChange {
                        hash: hash.as_deref(),
                        keep_old: *keep_old,
                        profile: profiles.get(name),
                        ..UserChange::of(name)
                    };
                    changes.extend(imported_change(next, change, *may_replace)?);
                }
                change_users(next, &changes, *now_ms)?;
                let rules = superusers.missing_rules(next);
                create_rules(next, &rules)?;
            }
            Edit::CreateRule(rule) => create_rules(next, std::slice::from_ref(rule))?,
            Edit::DeleteRule(id) => {
                if !next.remove_rule(*id) {
                    return Err(EditError::NotFound(format!(
                        "no managed rule has the ID {id}"
                    )));
                }
            }
            Edit::SetFeed {
                id,
                settings,
                may_replace,
            } => set_feed(next, id, settings, *may_replace)?,
            Edit::PatchFeed { id, patch } => {
                let settings = patched_settings(next, id, patch)?;
                set_feed(next, id, &settings, true)?;
            }
            Edit::UndeclareFeed(id) => next.undeclare_feed(id),
            Edit::DeleteFeed(id) if next.has_feed(id) => next.delete_feed(id),
            Edit::DeleteFeed(id) => {
                return Err(EditError::NotFound(format!("{id} is not declared")));
            }
        }
        Ok(())
    }
}

impl RuleRemoval {
    /// Removes the rules of the deleted users and tenant. If `needs_a_rule` is set and no rule is left, adds a
    /// placeholder rule, so that clients don't gain access to all topics.
    ///
    /// # Errors
    /// The placeholder rule cannot be added, because all rule IDs are used up.
    pub fn apply(&self, next: &mut Catalog) -> Result<(), EditError> {
        let had_rules = next.rule_count() > 0;
        for (id, _) in next.rules().iter().filter(|(_, rule)| self.contains(rule)) {
            next.remove_rule(*id);
        }
        if !(self.needs_a_rule && had_rules && next.rule_count() == 0) {
            return Ok(());
        }
        let rule = RuleRecord {
            clients: "all".into(),
            user: None,
            access: "deny".into(),
            topic: DEFAULT_DENY_TOPIC.into(),
        };
        create_rules(next, &[rule])
    }

    /// Returns whether a rule is one of those to remove.
    pub fn contains(&self, rule: &RuleRecord) -> bool {
        let is_for_user = rule.user.as_ref().is_some_and(|it| self.users.contains(it));
        let is_for_tenant =
            self.tenant.is_some() && tenant::of(&rule.topic) == self.tenant.as_deref();
        is_for_user || is_for_tenant
    }
}

/// Checks the name of a new user.
///
/// # Errors
/// The name is invalid.
pub fn check_user_name(name: &str) -> Result<(), NameError> {
    check_name(name)?;
    if name.trim() != name {
        return Err(NameError::OuterSpace);
    }
    // Browsers remove these segments from the path of a request, so the dashboard could not delete such a user.
    if matches!(name, "." | "..") {
        return Err(NameError::DotSegment);
    }
    Ok(())
}

/// Checks the password hash of a user.
///
/// # Errors
/// The hash is invalid.
pub fn check_hash(hash: &str) -> Result<(), UserHashError> {
    if hash.len() > MAX_HASH_BYTES {
        return Err(UserHashError::TooLong);
    }
    PasswordHash::parse(hash).map_err(UserHashError::Malformed)?;
    Ok(())
}

fn check_new_user(catalog: &Catalog, name: &str) -> Result<(), EditError> {
    check_user_name(name).map_err(|problem| EditError::Invalid(format!("name: {problem}")))?;
    if catalog.has_user(name) {
        return Err(EditError::Conflict(format!("user {name:?} exists already")));
    }
    Ok(())
}

/// Returns the part of an imported user that `base` lacks, if there is any.
fn imported_change<'a>(
    base: &Catalog,
    mut change: UserChange<'a>,
    may_replace: bool,
) -> Result<Option<UserChange<'a>>, EditError> {
    let name = change.name;
    let stored = base.password_hash(name);
    if stored.is_none() && change.hash.is_none() {
        return Err(EditError::Invalid(format!(
            "password_hash: set either this or `generate` for the new user {name:?}"
        )));
    }
    // A repeated import neither ends nor extends an overlap.
    if change.hash.is_none() || stored == change.hash {
        change.hash = None;
        let is_kept = |profile: &ProfileChange| profile.keeps(&base.profile(name));
        if change.profile.is_none_or(is_kept) {
            return Ok(None);
        }
    }
    if stored.is_none() || !may_replace {
        check_new_user(base, name)?;
    }
    Ok(Some(change))
}

fn change_users(
    next: &mut Catalog,
    changes: &[UserChange<'_>],
    now_ms: u64,
) -> Result<(), EditError> {
    let mut prepared = UserChanges::default();
    for change in changes {
        prepared.add(next, change, now_ms).map_err(|problem| {
            EditError::Invalid(format!("attributes of user {:?}: {problem}", change.name))
        })?;
    }
    let before = next.user_count();
    prepared.apply_to(next);
    if next.user_count() > MAX_USERS.max(before) {
        return Err(EditError::Conflict(format!(
            "limit of {MAX_USERS} managed users reached: delete some, or use a plugin for logins"
        )));
    }
    Ok(())
}

/// Adds rules with the next IDs.
///
/// # Errors
/// A rule is invalid or exists already, or a limit is reached.
pub fn create_rules(next: &mut Catalog, added: &[RuleRecord]) -> Result<(), EditError> {
    if added.is_empty() {
        return Ok(());
    }
    let existing = next.rules();
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (id, rule) in &existing {
        groups
            .entry((&rule.clients, &rule.user))
            .or_default()
            .push((*id, rule));
    }
    let mut last_id = next.last_rule_id();
    for rule in added {
        check_rule(rule).map_err(EditError::Invalid)?;
        let group = groups.entry((&rule.clients, &rule.user)).or_default();
        if let Some((id, _)) = group.iter().find(|(_, other)| *other == rule) {
            return Err(EditError::Conflict(format!(
                "the same rule exists already with the ID {id}"
            )));
        }
        if group.len() >= MAX_RULES_PER_GROUP {
            return Err(EditError::Conflict(format!(
                "limit of {MAX_RULES_PER_GROUP} managed rules for the same clients reached: combine some with wildcards"
            )));
        }
        let id = last_id.checked_add(1);
        let Some(id) = id.filter(|_| next.rule_count() < MAX_RULES) else {
            return Err(EditError::Conflict(format!(
                "limit of {MAX_RULES} managed rules reached: delete some, or use access.acl_file"
            )));
        };
        group.push((id, rule));
        last_id = id;
        next.change_head(|head| head.last_rule = id);
        next.set_rule(id, rule);
    }
    Ok(())
}

fn set_feed(
    next: &mut Catalog,
    id: &FeedId,
    settings: &FeedSettings,
    may_replace: bool,
) -> Result<(), EditError> {
    let definition = parse_feed(id, settings).map_err(|it| EditError::Invalid(it.to_string()))?;
    if (definition.topics.iter()).any(|it| it.as_str().len() > MAX_TOPIC_BYTES) {
        let problem = format!("`topics`: each must have at most {MAX_TOPIC_BYTES} bytes");
        return Err(EditError::Invalid(problem));
    }
    if to_json(settings).len() > MAX_FEED_BYTES {
        let problem = format!("the settings must have at most {MAX_FEED_BYTES} bytes");
        return Err(EditError::Invalid(problem));
    }
    // The command that has declared a stream without a size in 0.5.0 may be repeated, and leaves it the size that it has.
    let stored = next.stored_feed_settings(id);
    if !may_replace && stored.is_some_and(|stored| is_same_feed(id, &stored, settings)) {
        return Ok(());
    }
    match next.feed_settings(id) {
        Some(before) if !may_replace && parse_feed(id, &before) != Ok(definition) => {
            let kind = id.kind().as_str();
            let name = id.name();
            return Err(EditError::Conflict(format!(
                "{id} exists already with other settings: change them with `dunlin {kind}s set {name}` or PATCH, which keep \
                 the settings that you don't name (--replace and replace=true reset those, which can delete messages)"
            )));
        }
        None if next.pending_deletion(id).is_some() => {
            return Err(EditError::Conflict(format!(
                "{id} was deleted, but the node with its old messages is unavailable: declare it again when that node or \
                 its failover instance is up, or choose another name"
            )));
        }
        None if next.feed_ids().count() + next.pending_deletions().len() >= MAX_FEEDS => {
            return Err(EditError::Conflict(format!(
                "limit of {MAX_FEEDS} managed queues and streams reached: delete some, or combine their topics"
            )));
        }
        _ => next.set_feed(id, settings),
    }
    Ok(())
}

/// Returns the settings that a queue or stream has after a patch.
fn patched_settings(
    base: &Catalog,
    id: &FeedId,
    patch: &Patch<FeedSettings>,
) -> Result<FeedSettings, EditError> {
    let Some(mut settings) = base.feed_settings(id) else {
        let kind = id.kind().as_str();
        return Err(EditError::NotFound(format!(
            "{id} is not declared: declare it with `dunlin {kind}s add` or PUT"
        )));
    };
    settings.retain(|name, _| !patch.unset.contains(name));
    settings.extend(patch.settings.clone());
    // The `topics` setting can be written in several forms. Parse the settings to get a list, to which the patch can
    // add topics and from which it can remove them.
    let definition =
        parse_feed(id, &settings).map_err(|error| EditError::Invalid(error.to_string()))?;
    let mut topics = Vec::from_iter(definition.topics.iter().map(|topic| topic.as_str()));
    for removed in &patch.remove_topics {
        if !topics.contains(&removed.as_str()) {
            return Err(EditError::Conflict(format!(
                "{id} has no topic filter {removed:?}, only {topics:?}"
            )));
        }
        topics.retain(|topic| *topic != removed.as_str());
    }
    topics.extend(patch.add_topics.iter().map(String::as_str));
    let mut seen = BTreeSet::new();
    topics.retain(|topic| seen.insert(*topic));
    settings.insert("topics".into(), topics.into());
    Ok(settings)
}

/// Checks a new rule. Also refuses rules that are valid in an ACL file but would not do what they seem to.
pub(crate) fn check_rule(rule: &RuleRecord) -> Result<(), String> {
    let topic = &rule.topic;
    if topic.len() > MAX_TOPIC_BYTES {
        return Err(format!("topic: must have at most {MAX_TOPIC_BYTES} bytes"));
    }
    parse_rule(rule).map_err(|error| error.to_string())?;
    if let Some(user) = &rule.user {
        check_name(user).map_err(|problem| format!("user: {problem}"))?;
    }
    let problem = if topic.contains(char::is_control) {
        "must not contain control characters"
    } else if topic.trim() != topic {
        "must not begin or end with a space"
    } else if topic.starts_with("$share/") {
        "leave out $share/GROUP/, because rules apply to the topics of messages"
    } else if rule.clients != "all" && (topic.contains("%u") || topic.contains("%c")) {
        "%u and %c are only replaced in rules for all clients"
    } else {
        return Ok(());
    };
    Err(format!("topic: {problem}"))
}

fn check_name(name: &str) -> Result<(), NameError> {
    if name.is_empty() || name.len() > MAX_NAME_BYTES {
        Err(NameError::Length)
    } else if name.contains(char::is_control) {
        Err(NameError::ControlCharacter)
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rule(user: &str, topic: &str) -> RuleRecord {
        RuleRecord {
            clients: "user".into(),
            user: Some(user.into()),
            access: "read".into(),
            topic: topic.into(),
        }
    }

    fn expect_conflict(edit: Edit, catalog: &Catalog, expected: &str) {
        match edit.apply(catalog).err() {
            Some(EditError::Conflict(text)) => assert!(text.contains(expected), "{text}"),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_new_rule_never_replaces_one_that_was_added_by_hand() {
        let mut catalog = Catalog::default();
        catalog.change_head(|head| head.last_rule = 1);
        catalog.set_rule(2, &rule("ada", "a"));
        catalog.set_rule(10, &rule("ada", "b"));
        create_rules(&mut catalog, &[rule("ada", "c"), rule("ada", "d")]).unwrap();
        assert_eq!(Vec::from_iter(catalog.rules().into_keys()), [2, 10, 11, 12]);
        catalog.remove_rule(12);
        assert_eq!(catalog.last_rule_id(), 12);
    }

    #[test]
    fn deleting_a_user_that_was_added_by_hand_still_requires_logins() {
        let mut catalog = Catalog::default();
        catalog.entries.set("user/ada", "HASH");
        catalog.remove_users(&["bob".into()].into());
        assert!(!catalog.head().requires_logins);
        catalog.remove_users(&["ada".into()].into());
        assert!(catalog.head().requires_logins);
    }

    #[test]
    fn the_numbers_of_users_and_rules_are_bounded() {
        let mut catalog = Catalog::default();
        let users = (0..MAX_USERS).map(|number| (format!("user/{number:07}"), "HASH"));
        catalog.entries.extend(users);
        let ada = Edit::CreateUser {
            name: "ada".into(),
            hash: "HASH".into(),
            profile: ProfileChange::default(),
            now_ms: 1,
        };
        expect_conflict(ada, &catalog, "2000000 managed");
        let rules = |count| {
            let ids = 1..=count;
            ids.map(|id: u32| (format!("rule/{id}"), to_json(&rule("ada", &id.to_string()))))
        };
        catalog.entries.extend(rules(1_000));
        catalog.change_head(|head| head.last_rule = 10_000);
        let create = |user| Edit::CreateRule(rule(user, "new"));
        expect_conflict(create("ada"), &catalog, "for the same clients");
        assert!(create("bob").apply(&catalog).is_ok());
        catalog.entries.extend(rules(10_000));
        expect_conflict(create("bob"), &catalog, "10000 managed rules");
    }

    #[test]
    fn the_number_of_queues_and_streams_is_bounded() {
        let declare = |number: usize| Edit::SetFeed {
            id: FeedId::new(dunlin_queues::FeedKind::Queue, &number.to_string()).expect("a name"),
            settings: serde_json::from_str(r#"{"topics":["a"]}"#).expect("valid JSON"),
            may_replace: true,
        };
        let mut catalog = Catalog::default();
        for number in (0..MAX_FEEDS).chain([0]) {
            catalog = declare(number).apply(&catalog).expect("a valid change");
        }
        expect_conflict(declare(MAX_FEEDS), &catalog, "256 managed");
    }

    #[test]
    fn the_settings_of_a_queue_are_bounded() {
        let declare = |padding: usize| {
            let zeros = "0".repeat(padding);
            let text = format!(r#"{{"topics":["a"],"max_bytes":"{zeros}1 GiB"}}"#);
            let edit = Edit::SetFeed {
                id: FeedId::new(dunlin_queues::FeedKind::Queue, "jobs").expect("a name"),
                settings: serde_json::from_str(&text).expect("valid JSON"),
                may_replace: true,
            };
            edit.apply(&Catalog::default())
        };
        assert!(declare(0).is_ok());
        assert!(matches!(
            declare(MAX_FEED_BYTES),
            Err(EditError::Invalid(_))
        ));
    }

    #[test]
    fn a_stream_of_0_5_0_keeps_its_size_and_a_new_one_has_none_in_both_releases() {
        const STORED: &str = r#"{"topics":["a"]}"#;
        let id = FeedId::new(dunlin_queues::FeedKind::Stream, "log").expect("a name");
        let declare = |may_replace| Edit::SetFeed {
            id: id.clone(),
            settings: serde_json::from_str(STORED).expect("valid JSON"),
            may_replace,
        };
        let size = |catalog: &Catalog| match catalog.feed(&id).map(|feed| feed.settings) {
            Some(dunlin_queues::Settings::Stream(retention)) => retention.max_bytes,
            other => panic!("{other:?}"),
        };
        let mut old = Catalog::default();
        old.entries.set("stream/log", STORED);
        let repeated = declare(false).apply(&old).expect("a valid change");
        assert_eq!([size(&old), size(&repeated)], [1 << 30; 2]);

        let new = declare(true).apply(&old).expect("a valid change");
        assert_eq!(size(&new), usize::MAX);
        let stored = new.stored_feed_settings(&id).expect("a stream");
        assert_eq!(stored["max_bytes"], "unlimited");
    }

    #[test]
    fn rule_ids_are_not_reused() {
        let create = || Edit::CreateRule(rule("ada", "a"));
        let mut catalog = Catalog::default();
        for edit in [create(), Edit::DeleteRule(1), create()] {
            catalog = edit.apply(&catalog).expect("a valid change");
        }
        assert_eq!(catalog.version, 3);
        assert_eq!(Vec::from_iter(catalog.rules().into_keys()), [2]);
        expect_conflict(create(), &catalog, "the ID 2");
    }
}
