//! Changes of managed users, rules, queues and streams, and their validation.

use std::collections::{BTreeMap, BTreeSet};

use dunlin_api::feeds::Patch;
use dunlin_auth::PasswordHash;
use dunlin_config::parse_feed;
use dunlin_queues::FeedId;
use dunlin_topic::tenant;

use super::document::{Document, RuleRecord, parse_rule};
use super::feeds::{FeedSettings, key_of};
use super::superusers::Superusers;

/// Maximum number of managed users. Each change rewrites the file with all of them, and each user takes two of the
/// 65,536 entries that the metadata log allows.
pub const MAX_USERS: usize = 25_000;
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

/// Topic of a placeholder rule, which is added if deleting a user would remove the last managed rule. No client needs this
/// topic.
pub const DEFAULT_DENY_TOPIC: &str = "$default-deny";

/// Change that an operator requests.
pub enum Edit {
    CreateUser {
        name: String,
        hash: String,
    },
    SetPassword {
        name: String,
        hash: String,
    },
    DeleteUser {
        name: String,
        rules: RuleRemoval,
    },
    DeleteTenant {
        name: String,
        /// Managed users of the tenant.
        users: BTreeSet<String>,
        rules: RuleRemoval,
    },
    ImportUsers {
        /// Password hashes by user name.
        users: BTreeMap<String, String>,
        /// Whether existing users may get another hash.
        may_replace: bool,
        superusers: Superusers,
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
    DeleteFeed {
        id: FeedId,
        /// Whether to record a [pending deletion](super::deletions), which is retried until the stored messages of the
        /// queue or stream are deleted too.
        is_recorded: bool,
    },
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
#[derive(Debug, PartialEq, Eq)]
pub enum EditError {
    /// A value is invalid.
    Invalid(String),
    /// The user, rule, queue or stream doesn't exist.
    NotFound(String),
    /// The user, rule, queue or stream exists already, or a limit is reached.
    Conflict(String),
}

impl Edit {
    /// Returns the next version of `base`, with this change.
    ///
    /// # Errors
    /// The change is invalid, or not possible in this document.
    pub fn apply(&self, base: &Document) -> Result<Document, EditError> {
        let mut next = base.clone();
        next.version += 1;
        let no_user = |name| EditError::NotFound(format!("no managed user is named {name:?}"));
        match self {
            Edit::CreateUser { name, hash } => create_user(&mut next, name, hash)?,
            Edit::SetPassword { name, hash } => {
                let stored = next.users.get_mut(name).ok_or_else(|| no_user(name))?;
                stored.clone_from(hash);
            }
            Edit::DeleteUser { name, rules } => {
                next.users.remove(name).ok_or_else(|| no_user(name))?;
                next.generations.remove(name);
                rules.apply(&mut next)?;
            }
            Edit::DeleteTenant { name, users, rules } => {
                next.users.retain(|user, _| !users.contains(user));
                next.generations.retain(|user, _| !users.contains(user));
                next.tenants.names.remove(name);
                next.tenants.users.retain(|_, tenant| tenant != name);
                rules.apply(&mut next)?;
            }
            Edit::ImportUsers {
                users,
                may_replace,
                superusers,
            } => {
                for (name, hash) in users {
                    match next.users.get_mut(name) {
                        Some(stored) if *may_replace || stored == hash => stored.clone_from(hash),
                        _ => create_user(&mut next, name, hash)?,
                    }
                }
                for rule in superusers.missing_rules(base) {
                    create_rule(&mut next, &rule)?;
                }
            }
            Edit::CreateRule(rule) => create_rule(&mut next, rule)?,
            Edit::DeleteRule(id) => {
                let no_rule = || EditError::NotFound(format!("no managed rule has the ID {id}"));
                next.rules.remove(id).ok_or_else(no_rule)?;
            }
            Edit::SetFeed {
                id,
                settings,
                may_replace,
            } => set_feed(&mut next, id, settings, *may_replace)?,
            Edit::PatchFeed { id, patch } => {
                set_feed(&mut next, id, &patched_settings(base, id, patch)?, true)?;
            }
            Edit::DeleteFeed { id, is_recorded } => {
                let no_feed = || EditError::NotFound(format!("{id} is not declared"));
                next.feeds.remove(id).ok_or_else(no_feed)?;
                if *is_recorded {
                    next.deleted_feeds.insert(key_of(id), next.version);
                }
            }
        }
        Ok(next)
    }
}

impl RuleRemoval {
    /// Removes the rules of the deleted users and tenant from `document`. If `needs_a_rule` is set and no rule is left,
    /// adds a placeholder rule, so that clients don't gain access to all topics.
    ///
    /// # Errors
    /// The placeholder rule cannot be added, because all rule IDs are used up.
    pub fn apply(&self, document: &mut Document) -> Result<(), EditError> {
        let had_rules = !document.rules.is_empty();
        document.rules.retain(|_, rule| !self.contains(rule));
        if !(self.needs_a_rule && had_rules && document.rules.is_empty()) {
            return Ok(());
        }
        let rule = RuleRecord {
            clients: "all".into(),
            user: None,
            access: "deny".into(),
            topic: DEFAULT_DENY_TOPIC.into(),
        };
        create_rule(document, &rule)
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
/// The name is invalid. The error text continues a sentence that starts with "the name".
pub fn check_user_name(name: &str) -> Result<(), String> {
    check_name(name)?;
    if name.trim() != name {
        return Err("must not begin or end with a space".into());
    }
    // Browsers remove these segments from the path of a request, so the dashboard could not delete such a user.
    if matches!(name, "." | "..") {
        return Err("must not be . or ..".into());
    }
    Ok(())
}

/// Checks the password hash of a user.
///
/// # Errors
/// The hash is invalid. The error contains no part of it.
pub fn check_hash(hash: &str) -> Result<(), String> {
    if hash.len() > MAX_HASH_BYTES {
        return Err(format!("must be a text of at most {MAX_HASH_BYTES} bytes"));
    }
    PasswordHash::parse(hash).map(drop).map_err(|problem| {
        // Drop the part of the error after the semicolon, because its advice only applies to password files.
        let problem = problem.to_string();
        problem.split(';').next().unwrap_or_default().into()
    })
}

fn create_user(document: &mut Document, name: &str, hash: &str) -> Result<(), EditError> {
    check_user_name(name).map_err(|problem| EditError::Invalid(format!("name: {problem}")))?;
    if document.users.contains_key(name) {
        return Err(EditError::Conflict(format!("user {name:?} exists already")));
    }
    if document.users.len() >= MAX_USERS {
        return Err(EditError::Conflict(format!(
            "limit of {MAX_USERS} managed users reached: delete some, or use access.password_file"
        )));
    }
    document.users.insert(name.into(), hash.into());
    document.generations.insert(name.into(), document.version);
    document.head.requires_logins = true;
    Ok(())
}

fn create_rule(document: &mut Document, rule: &RuleRecord) -> Result<(), EditError> {
    check_rule(rule).map_err(EditError::Invalid)?;
    let rules = &document.rules;
    if let Some((id, _)) = rules.iter().find(|(_, other)| *other == rule) {
        return Err(EditError::Conflict(format!(
            "the same rule exists already with the ID {id}"
        )));
    }
    let is_in_group =
        |other: &&RuleRecord| other.clients == rule.clients && other.user == rule.user;
    if rules.values().filter(is_in_group).count() >= MAX_RULES_PER_GROUP {
        return Err(EditError::Conflict(format!(
            "limit of {MAX_RULES_PER_GROUP} managed rules for the same clients reached: combine some with wildcards"
        )));
    }
    let id = document.head.last_rule.checked_add(1);
    let Some(id) = id.filter(|_| rules.len() < MAX_RULES) else {
        return Err(EditError::Conflict(format!(
            "limit of {MAX_RULES} managed rules reached: delete some, or use access.acl_file"
        )));
    };
    document.head.last_rule = id;
    document.rules.insert(id, rule.clone());
    Ok(())
}

fn set_feed(
    document: &mut Document,
    id: &FeedId,
    settings: &FeedSettings,
    may_replace: bool,
) -> Result<(), EditError> {
    let definition = parse_feed(id, settings).map_err(|it| EditError::Invalid(it.to_string()))?;
    if (definition.topics.iter()).any(|it| it.as_str().len() > MAX_TOPIC_BYTES) {
        let problem = format!("`topics`: each must have at most {MAX_TOPIC_BYTES} bytes");
        return Err(EditError::Invalid(problem));
    }
    match document.feeds.get(id) {
        Some(before) if !may_replace && parse_feed(id, before) != Ok(definition) => {
            let kind = id.kind().as_str();
            let name = id.name();
            return Err(EditError::Conflict(format!(
                "{id} exists already with other settings: change them with `dunlin {kind}s set {name}` or PATCH, which keep \
                 the settings that you don't name (--replace and replace=true reset those, which can delete messages)"
            )));
        }
        None if document.pending_deletion(id).is_some() => {
            return Err(EditError::Conflict(format!(
                "{id} was deleted, but the node with its old messages is unavailable: declare it again when that node or \
                 its failover instance is up, or choose another name"
            )));
        }
        None if document.feeds.len() + document.deleted_feeds.len() >= MAX_FEEDS => {
            return Err(EditError::Conflict(format!(
                "limit of {MAX_FEEDS} managed queues and streams reached: delete some, or combine their topics"
            )));
        }
        _ => document.feeds.insert(id, settings.clone()),
    }
    Ok(())
}

/// Returns the settings that a queue or stream has after a patch.
fn patched_settings(
    base: &Document,
    id: &FeedId,
    patch: &Patch<FeedSettings>,
) -> Result<FeedSettings, EditError> {
    let Some(mut settings) = base.feeds.get(id).cloned() else {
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
fn check_rule(rule: &RuleRecord) -> Result<(), String> {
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

fn check_name(name: &str) -> Result<(), String> {
    if name.is_empty() || name.len() > MAX_NAME_BYTES {
        Err(format!("must have 1 to {MAX_NAME_BYTES} bytes"))
    } else if name.contains(char::is_control) {
        Err("must not contain control characters".into())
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

    fn expect_conflict(edit: Edit, document: &Document, expected: &str) {
        match edit.apply(document).err() {
            Some(EditError::Conflict(text)) => assert!(text.contains(expected), "{text}"),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn the_numbers_of_users_and_rules_are_bounded() {
        let mut document = Document::default();
        let users = (0..MAX_USERS).map(|number| (number.to_string(), String::new()));
        document.users.extend(users);
        let (name, hash) = ("ada".into(), String::new());
        expect_conflict(Edit::CreateUser { name, hash }, &document, "25000 managed");
        let rules = |count| (1..=count).map(|id: u32| (id, rule("ada", &id.to_string())));
        document.rules.extend(rules(1_000));
        let create = |user| Edit::CreateRule(rule(user, "new"));
        expect_conflict(create("ada"), &document, "for the same clients");
        assert!(create("bob").apply(&document).is_ok());
        document.rules.extend(rules(10_000));
        expect_conflict(create("bob"), &document, "10000 managed rules");
    }

    #[test]
    fn the_number_of_queues_and_streams_is_bounded() {
        let declare = |number: usize| Edit::SetFeed {
            id: FeedId::new(dunlin_queues::FeedKind::Queue, &number.to_string()).expect("a name"),
            settings: serde_json::from_str(r#"{"topics":["a"]}"#).expect("valid JSON"),
            may_replace: true,
        };
        let mut document = Document::default();
        for number in (0..MAX_FEEDS).chain([0]) {
            document = declare(number).apply(&document).expect("a valid change");
        }
        expect_conflict(declare(MAX_FEEDS), &document, "256 managed");
    }

    #[test]
    fn rule_ids_are_not_reused() {
        let create = || Edit::CreateRule(rule("ada", "a"));
        let mut document = Document::default();
        for edit in [create(), Edit::DeleteRule(1), create()] {
            document = edit.apply(&document).expect("a valid change");
        }
        assert_eq!(document.version, 3);
        assert_eq!(document.rules.keys().collect::<Vec<_>>(), [&2]);
        expect_conflict(create(), &document, "the ID 2");
    }
}
