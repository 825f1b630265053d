//! Steps that all changes of managed users, rules, queues and streams share: the check of the version, the commit and
//! the audit log.

use std::collections::BTreeMap;
use std::time::Duration;

use dunlin_api::ErrorCode;
use dunlin_api::access::{Access, AccessChanged, RuleRecord, STATUS, VERSION};
use dunlin_audit::notes;
use dunlin_catalog::edit::{Edit, EditError};
use dunlin_catalog::profiles::{Expiry, ProfileChange};
use dunlin_catalog::rules::describe_rule;
use dunlin_catalog::{Catalog, CommitError};
use dunlin_managed::catalog::leftovers;
use dunlin_queues::FeedId;
use dunlin_text::durations::format_millis;
use dunlin_text::timestamps::format_utc;
use serde_json::{Value, json};

use crate::call::Call;
use crate::context::Admin;
use crate::http::reply::{self, Reply};
use crate::peers::request::NodeRequest;

/// Number of imported user names per audit log entry. One entry per user would overflow the log's queue.
const USER_NAMES_PER_AUDIT_ENTRY: usize = 25;

/// Returns the current catalog of managed users, rules, queues and streams, for checks before a change is committed.
///
/// # Errors
/// An error response, if `obstacle` gives a reason why no change is possible, or the request names another version.
pub async fn catalog_to_change(call: &Call, obstacle: Option<&str>) -> Result<Catalog, Reply> {
    if let Some(obstacle) = obstacle {
        return Err(reply::error(ErrorCode::Forbidden, obstacle));
    }
    let store = &call.admin.catalog;
    let Some(version) = requested_version(call) else {
        return Ok(store.current());
    };
    // The caller may have got the version from a node that is ahead of this one.
    store.wait_for(version).await;
    let catalog = store.current();
    if catalog.has_access_of_version(version) {
        return Ok(catalog);
    }
    let what = format!(
        "users and rules have version {}, not {version}, so the change was not applied: check them and try again",
        catalog.version
    );
    Err(reply::conflict(&what))
}

/// Returns the catalog that results from applying `edit` to `base`, without committing it.
///
/// # Errors
/// An error response, if the change is invalid or not possible.
pub fn prepare(base: &Catalog, edit: &Edit) -> Result<Catalog, Reply> {
    edit.apply(base).map_err(|error| match error {
        EditError::Invalid(what) => reply::bad_request(&what),
        EditError::NotFound(what) => reply::not_found(&what),
        EditError::Conflict(what) => reply::conflict(&what),
    })
}

/// Commits `edit` if `check` accepts the current catalog, and waits until the change is in effect on all reachable
/// nodes. Returns the catalog from before the change, and the body of the response.
///
/// # Errors
/// An error response, if the change is not possible or cannot be stored.
pub async fn commit(
    call: &Call,
    edit: &Edit,
    check: impl Fn(&Catalog) -> Result<(), Reply>,
) -> Result<(Catalog, AccessChanged), Reply> {
    let checked = |base: &Catalog| -> Result<Catalog, Reply> {
        // The token may have been revoked while the change waited for its turn.
        call.admin.tokens.check(&call.caller)?;
        let next = prepare(base, edit)?;
        check(base)?;
        Ok(next)
    };
    let store = &call.admin.catalog;
    let (base, outcome) = store.change(requested_version(call), checked).await?;
    let version = base.version + 1;
    if matches!(outcome, Ok(()) | Err(CommitError::Unconfirmed)) {
        audit(call, &base, edit, outcome.is_ok());
    }
    outcome.map_err(commit_failure)?;
    let review = call.admin.listeners.borrow().access_change_completion();
    review.wait().await;
    let missing = wait_for_other_nodes(&call.admin, version).await;
    Ok((base, AccessChanged { version, missing }))
}

/// Waits until the other nodes have applied a version of the catalog. Returns those that have not confirmed it.
pub async fn wait_for_other_nodes(admin: &Admin, version: u64) -> Vec<String> {
    let request = NodeRequest::from_this_node(STATUS.request().with("version", version));
    let (replies, mut missing) = request.send_to_all(&admin.cluster).await;
    let behind = replies.into_iter();
    let behind = behind.filter(|reply| reply.parse().is_none_or(|it: Access| it.version < version));
    missing.extend(behind.map(|reply| reply.node));
    missing
}

/// Returns the response for a change that could not be committed.
pub fn commit_failure(error: CommitError) -> Reply {
    let code = match error {
        CommitError::Conflict => ErrorCode::Conflict,
        CommitError::Unavailable(_) => ErrorCode::Unavailable,
        CommitError::Storage(_) => ErrorCode::StorageFailed,
        CommitError::Unconfirmed => ErrorCode::Unconfirmed,
    };
    reply::error(code, &error.to_string())
}

/// Returns the value of the parameter `version`.
pub fn requested_version(call: &Call) -> Option<u64> {
    call.text(VERSION.name)?.parse().ok()
}

/// Writes the audit log entry for applying `edit` to `base`. The entry never contains a password or its hash.
pub fn audit(call: &Call, base: &Catalog, edit: &Edit, is_confirmed: bool) {
    let deleted_rule;
    let (change, user, rule) = match edit {
        Edit::CreateUser { name, .. } => ("create user", Some(name), None),
        Edit::SetPassword { name, .. } => ("set password", Some(name), None),
        Edit::ChangeUser { name, .. } => ("change user", Some(name), None),
        Edit::DeleteUser { name, .. } => ("delete user", Some(name), None),
        Edit::DeleteUsers { .. } => ("delete users", None, None),
        Edit::DeleteTenant { .. } => ("delete tenant", None, None),
        Edit::ImportUsers { .. } => ("import users", None, None),
        Edit::CreateRule(rule) => ("create rule", None, Some((base.last_rule_id() + 1, rule))),
        Edit::DeleteRule(id) => {
            deleted_rule = base.rule(*id);
            (
                "delete rule",
                None,
                deleted_rule.as_ref().map(|rule| (*id, rule)),
            )
        }
        Edit::SetFeed { id, settings, .. } => {
            return audit_feed(call, id, "declare", Some(json!(settings)), is_confirmed);
        }
        Edit::PatchFeed { id, patch } => {
            return audit_feed(call, id, "change", Some(json!(patch)), is_confirmed);
        }
        Edit::DeleteFeed(id) => return audit_feed(call, id, "delete", None, is_confirmed),
        Edit::UndeclareFeed(id) => return audit_feed(call, id, "undeclare", None, is_confirmed),
    };
    notes::add(match (user, rule) {
        (Some(user), _) => format!("{change} {user}"),
        (None, Some((id, rule))) => format!("{change} {id}: {}", describe_rule(rule)),
        (None, None) => change.to_owned(),
    });
    let details = details_of(edit);
    if let Some(details) = &details {
        notes::add(details.clone());
    }
    let (id, rule) = rule.unzip();
    tracing::info!(
        target: "audit",
        caller = call.caller.name,
        address = call.caller.address.map(tracing::field::display),
        change,
        user = user.or(rule.and_then(|rule| rule.user.as_ref())),
        rule = id,
        clients = rule.map(|rule| &rule.clients),
        access = rule.map(|rule| &rule.access),
        topic = rule.map(|rule| &rule.topic),
        details,
        version = base.version + 1,
        confirmed = is_confirmed,
        "users and rules changed"
    );
    match edit {
        Edit::DeleteUser { rules, .. } => leftovers::log_removed_rules(base, rules),
        Edit::DeleteUsers { names, rules } => {
            let deleted = Vec::from_iter(names.iter().filter(|name| base.has_user(name)));
            note_users("delete user", &deleted);
            for users in deleted.chunks(USER_NAMES_PER_AUDIT_ENTRY) {
                tracing::info!(target: "audit", version = base.version + 1, ?users, "users deleted");
            }
            leftovers::log_removed_rules(base, rules);
        }
        Edit::DeleteTenant { name, users, rules } => {
            let version = base.version + 1;
            note_users("delete user", &Vec::from_iter(users));
            for users in Vec::from_iter(users).chunks(USER_NAMES_PER_AUDIT_ENTRY) {
                tracing::info!(target: "audit", tenant = name, version, ?users, "users of a deleted tenant removed");
            }
            leftovers::log_removed_rules(base, rules);
        }
        Edit::ImportUsers {
            users,
            profiles,
            superusers,
            ..
        } => {
            audit_imported(base, users, profiles);
            audit_superusers(base, &superusers.missing_rules(base));
        }
        _ => {}
    }
}

/// Describes what a change does to attributes, expiries and old passwords. Leaves out the values of attributes.
fn details_of(edit: &Edit) -> Option<String> {
    let parts = match edit {
        Edit::CreateUser { profile, .. } => describe_profile(profile),
        Edit::ChangeUser {
            profile,
            ends_overlap,
            ..
        } => {
            let mut parts = describe_profile(profile);
            parts.extend(ends_overlap.then(|| "end the old password".to_owned()));
            parts
        }
        Edit::SetPassword { keep_old, .. } | Edit::ImportUsers { keep_old, .. } => {
            Vec::from_iter(keep_old.map(describe_overlap))
        }
        _ => Vec::new(),
    };
    (!parts.is_empty()).then(|| parts.join(", "))
}

fn describe_profile(profile: &ProfileChange) -> Vec<String> {
    let attributes = profile.attributes.iter().map(|(name, value)| match value {
        Some(_) => format!("set attribute {name}"),
        None => format!("remove attribute {name}"),
    });
    let expiry = match profile.expiry {
        Expiry::Unchanged => None,
        Expiry::Never => Some("never expires".to_owned()),
        Expiry::At(date) => Some(format!("expires at {} UTC", format_utc(date))),
    };
    attributes.chain(expiry).collect()
}

fn describe_overlap(time: Duration) -> String {
    let time = format_millis(time.as_secs().saturating_mul(1_000));
    format!("keep the old password for {time}")
}

/// Writes the names of the users that an import creates or changes to the audit log.
fn audit_imported(
    base: &Catalog,
    users: &BTreeMap<String, Option<String>>,
    profiles: &BTreeMap<String, ProfileChange>,
) {
    let changed = users
        .iter()
        .filter(|(name, hash)| hash.is_some() && base.password_hash(name) != hash.as_deref())
        .map(|(name, _)| name);
    let (replaced, created): (Vec<_>, Vec<_>) = changed.partition(|name| base.has_user(name));
    let updated = profiles
        .iter()
        .filter(|(name, profile)| base.has_user(name) && !profile.keeps(&base.profile(name)));
    let updated = Vec::from_iter(updated.map(|(name, _)| name));
    let version = base.version + 1;
    for (change, names) in [
        ("create user", created),
        ("set password", replaced),
        ("change user", updated),
    ] {
        note_users(change, &names);
        for users in names.chunks(USER_NAMES_PER_AUDIT_ENTRY) {
            tracing::info!(target: "audit", change, version, ?users, "users imported");
        }
    }
}

/// Writes the names of the users that get `rules` for all topics to the audit log.
fn audit_superusers(base: &Catalog, rules: &[RuleRecord]) {
    let mut names = Vec::from_iter(rules.iter().flat_map(|rule| &rule.user));
    names.dedup();
    let change = "allow all topics";
    note_users(change, &names);
    for users in names.chunks(USER_NAMES_PER_AUDIT_ENTRY) {
        tracing::info!(target: "audit", change, version = base.version + 1, ?users, "superusers imported");
    }
}

/// Adds the number of changed users and their first names to the audit trail. The log has all names.
fn note_users(change: &str, names: &[&String]) {
    if let Some(first) = names.chunks(USER_NAMES_PER_AUDIT_ENTRY).next() {
        notes::add(format!("{change} {first:?}, {} in total", names.len()));
    }
}

/// Writes the audit log entry for a queue or stream whose definition is set to `settings`, or deleted.
fn audit_feed(call: &Call, id: &FeedId, verb: &str, settings: Option<Value>, is_confirmed: bool) {
    let change = format!("{verb} {}", id.kind().as_str());
    notes::add(format!("{change} {}", id.name()));
    if let Some(Value::Object(mut fields)) = settings.clone() {
        fields.retain(|_, value| !value.is_null());
        notes::add(Value::Object(fields).to_string());
    }
    tracing::info!(
        target: "audit",
        caller = call.caller.name,
        address = call.caller.address.map(tracing::field::display),
        change,
        name = id.name(),
        settings = settings.map(tracing::field::display),
        confirmed = is_confirmed,
        "queues and streams changed"
    );
}
