//! Steps that all changes of the managed settings share: the check, the commit and the audit log.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use dunlin_api::settings::{CATALOG_DIGEST, SettingsChanged};
use dunlin_audit::notes;
use dunlin_catalog::objects::{DIGEST_DIGITS, ObjectChanges, Objects};
use dunlin_catalog::plan::{Mode, Plan, Wanted};
use dunlin_catalog::settings::{Revision, SettingsHistory};
use dunlin_catalog::{Catalog, CommitError, Kind};
use dunlin_config::managed::ManagedSettings;
use dunlin_config::schema::tree::Origin;
use dunlin_text::timestamps::unix_millis;
use tokio::time::Instant;

use super::check::{check_on_all_nodes, expect_writable, refusal};
use super::objects::{Review, audit_plan, shorten};
use super::plugin_warnings::{self, access_plugins};
use super::status::wait_until_applied;
use super::{tenant_warnings, tokens};
use crate::access::change::{commit_failure, requested_version};
use crate::call::Call;
use crate::clients::labels;
use crate::context::Admin;
use crate::http::reply::{self, Answer};
use crate::oidc::person::roles_by_digest;

/// Time for which a change is repeated if other changes come first.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(20);

/// Makes the settings, queues, streams and rules that `edit` returns the next version, if all reachable nodes accept them.
///
/// # Errors
/// An error response, if the change is invalid, outdated or cannot be stored.
pub async fn change(
    call: &Call,
    edit: impl Fn(&Catalog, &SettingsHistory) -> Answer<(ManagedSettings, Wanted)>,
) -> Answer<SettingsChanged> {
    let admin = &call.admin;
    expect_writable(admin)?;
    let expected_digest = requested_digest(call)?;
    let deadline = Instant::now() + CONFLICT_TIMEOUT;
    let _turn = admin.config.changing.lock().await;
    while Instant::now() < deadline {
        admin.catalog.check_available().map_err(commit_failure)?;
        // Otherwise, a token that is only hashed would look like a change.
        tokens::hash_stored(admin).await;
        let catalog = admin.catalog.current();
        let base = catalog.settings();
        let version = base.version();
        if let Some(expected) = requested_version(call).filter(|expected| *expected != version) {
            return Err(reply::conflict(&format!(
                "the managed settings have version {version}, not {expected}, so nothing was changed: check them and try again"
            )));
        }
        // The commands for queues, streams and rules add no version of the settings.
        if expected_digest.is_some_and(|expected| expected != Objects::of(&catalog).digest()) {
            return Err(reply::conflict(
                "another command has changed queues, streams or access rules, so nothing was changed: check them and try again",
            ));
        }
        let (next, wanted) = edit(&catalog, &base)?;
        if let Some(changed) = try_change(call, &catalog, &base, next, &wanted).await? {
            return Ok(changed);
        }
    }
    Err(reply::conflict(
        "other changes of the managed settings came first, so nothing was changed: try again",
    ))
}

/// Returns the digest on which a change is based. A malformed one would differ from every digest, and look like a conflict.
fn requested_digest(call: &Call) -> Answer<Option<&str>> {
    let Some(digest) = call.text(CATALOG_DIGEST.name) else {
        return Ok(None);
    };
    let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    if digest.len() != DIGEST_DIGITS || !digest.bytes().all(is_digit) {
        return Err(reply::bad_request(&format!(
            "the digest in the version is incomplete or mistyped, so nothing was changed: it needs {DIGEST_DIGITS} lowercase hexadecimal digits; pass the whole version that `dunlin config diff` prints, or the whole `catalog_digest` in an API request"
        )));
    }
    Ok(Some(digest))
}

/// Returns `None` if another change came first.
async fn try_change(
    call: &Call,
    catalog: &Catalog,
    base: &SettingsHistory,
    next: ManagedSettings,
    wanted: &Wanted,
) -> Answer<Option<SettingsChanged>> {
    let admin = &call.admin;
    let stored = base.current();
    let next = tokens::to_store(call, &stored, next)?;
    let mut result = SettingsChanged {
        version: base.version(),
        warnings: check_values(admin, &stored, &next)?,
        ..SettingsChanged::default()
    };
    let dry_run = call.flag("dry_run") == Some(true);
    if dry_run && (wanted.mode == Mode::Rollback || !wanted.objects.lists.is_empty()) {
        result.catalog_digest = Some(Objects::of(catalog).digest());
    }
    let mut plan = Plan::new(catalog, wanted, |id| admin.feeds.is_configured(id));
    shorten(&mut plan.warnings);
    result.warnings.append(&mut plan.warnings);
    let mut review = Review::default();
    if next != stored || !plan.differences.is_empty() {
        let checked = check_on_all_nodes(call, &next, dry_run).await?;
        let changes = stored.changes_to(&next, [&admin.schemas_for(&stored), &checked.schemas]);
        result.changes = changes.iter().map(ToString::to_string).collect();
        result.changes.extend(plan.differences.iter().cloned());
        let before = access_plugins(admin.listeners.borrow().plugins());
        let after = &checked.access_plugins;
        let mut effects = plugin_warnings::for_removal(&before, after);
        effects.extend(effects_on_bans(admin, &next)?);
        if wanted.mode == Mode::Rollback {
            result
                .warnings
                .extend(plugin_warnings::for_rollback(after, &stored, &next));
        }
        let removals = tenant_warnings::for_removal(admin, &stored, &next).await?;
        result.warnings.extend(removals);
        review = Review::new(call, catalog, &plan, effects).await?;
        result.warnings.append(&mut review.warnings);
        result.warnings.extend(review.effects.iter().cloned());
        let mut objects = ObjectChanges::default();
        if plan.changes.bytes() > ObjectChanges::MAX_BYTES {
            let warning = "a rollback cannot undo the changes of queues, streams and access rules, because there are too many";
            result.warnings.push(warning.into());
        } else {
            objects.clone_from(&plan.changes);
        }
        if dry_run {
            result.nodes = checked.nodes;
            result.confirm = review.confirm;
            return Ok(Some(result));
        }
        review.check_confirmation(call, wanted.mode)?;
        let lacks_digest =
            requested_version(call).is_some() && call.text(CATALOG_DIGEST.name).is_none();
        if lacks_digest && !plan.differences.is_empty() {
            let warning = "the number of a version doesn't cover queues, streams and access rules; pass the whole version that `dunlin config diff` prints, or `catalog_digest` in an API request";
            result.warnings.push(warning.into());
        }
        result.version += 1;
        let revision = Revision {
            version: result.version,
            at: unix_millis(SystemTime::now()),
            by: call.caller.name.clone(),
            changes: result.changes.clone(),
            settings: next,
            objects,
        };
        if !commit(call, catalog, revision, &plan).await? {
            return Ok(None);
        }
    }
    result.nodes = wait_until_applied(admin, result.version).await;
    result.warnings.extend(review.wait_for_feeds(call).await);
    Ok(Some(result))
}

/// Finds the errors that need no files or other nodes. Returns the warnings.
pub(super) fn check_values(
    admin: &Admin,
    stored: &ManagedSettings,
    next: &ManagedSettings,
) -> Answer<Vec<String>> {
    let current = &admin.config.running().current;
    current.check_ownership(stored, next).map_err(refusal)?;
    let merged = current
        .with_managed(next, admin.uploads().directory())
        .map_err(refusal)?;
    let warnings = merged
        .warnings
        .iter()
        .filter(|warning| warning.origin == Origin::Managed);
    let mut warnings: Vec<_> = warnings.map(ToString::to_string).collect();
    let tenants = BTreeSet::from_iter(merged.config.tenants.iter().map(|tenant| &*tenant.name));
    for name in merged.config.admin.tenants() {
        if !tenants.contains(name) {
            warnings.push(format!("tokens or people are limited to the unknown tenant {name:?}, and are refused until it exists; add the tenant, or remove them from `admin`"));
        }
    }
    if admin.tokens.has_open_metrics() && !next.within("admin").is_empty() {
        warnings.push("requests for metrics require a token from now on; give Prometheus one with the role `metrics`".into());
    }
    Ok(warnings)
}

/// Returns a sentence for each kind of bans that the settings `next` would disable.
fn effects_on_bans(admin: &Admin, next: &ManagedSettings) -> Answer<Vec<String>> {
    if !admin.admissions.bans().has_filters() {
        return Ok(Vec::new());
    }
    let current = &admin.config.running().current;
    let merged = current.with_managed(next, admin.uploads().directory());
    let presence = merged.map_err(refusal)?.config.presence;
    Ok(labels::effects_on_bans(admin, &presence))
}

/// Stores the version after that of `base`, together with the edits of `plan`. Returns `false` if another change came first.
async fn commit(call: &Call, base: &Catalog, revision: Revision, plan: &Plan) -> Answer<bool> {
    // The token may have been revoked during the check.
    call.admin.tokens.check(&call.caller)?;
    let mut settings = base.settings();
    let roles = roles_after_change(&call.admin, &settings.current(), &revision.settings)?;
    // The changes of queues, streams and rules have their own entries.
    let own_changes = revision.changes.len() - plan.differences.len();
    let changes = revision.changes[..own_changes].join("; ");
    settings.push(revision);
    let prepare = |catalog: &Catalog| {
        let changed = catalog.kinds_changed_since(base);
        let has_other_objects = changed.contains(Kind::Feed) || changed.contains(Kind::Rule);
        if changed.contains(Kind::Settings) || has_other_objects && !plan.differences.is_empty() {
            return Err(CommitError::Conflict);
        }
        let mut next = catalog.next();
        // The plan was valid for `base`. The next attempt reports why it no longer is.
        plan.apply_to(&mut next)
            .map_err(|_| CommitError::Conflict)?;
        next.set_settings(&settings);
        if let Some(roles) = &roles {
            // Otherwise these sign-ins would be valid again if their role returned.
            let mut sign_ins = next.sign_ins();
            sign_ins
                .0
                .retain(|_, sign_in| roles.contains(&sign_in.claims));
            next.set_sign_ins(&sign_ins);
        }
        Ok(next)
    };
    let committed = call.admin.catalog.change(None, prepare).await;
    let (before, outcome) = committed.unwrap_or_else(|error| (base.clone(), Err(error)));
    if matches!(outcome, Ok(()) | Err(CommitError::Unconfirmed)) {
        notes::add(format!("version {}: {changes}", settings.version()));
        tracing::info!(
            target: "audit",
            caller = call.caller.name,
            address = call.caller.address.map(tracing::field::display),
            version = settings.version(),
            changes,
            confirmed = outcome.is_ok(),
            "managed settings changed"
        );
        audit_plan(call, &before, plan, outcome.is_ok());
    }
    match outcome {
        Ok(()) => Ok(true),
        Err(CommitError::Conflict) => Ok(false),
        Err(error) => Err(commit_failure(error)),
    }
}

/// Returns the digests of the roles of people under the settings `next`, or `None` if `admin.oidc` doesn't change.
fn roles_after_change(
    admin: &Admin,
    stored: &ManagedSettings,
    next: &ManagedSettings,
) -> Answer<Option<BTreeSet<String>>> {
    if stored.within("admin.oidc") == next.within("admin.oidc") {
        return Ok(None);
    }
    let current = &admin.config.running().current;
    let merged = current.with_managed(next, admin.uploads().directory());
    let oidc = merged.map_err(refusal)?.config.admin.oidc;
    let roles = oidc.iter().flat_map(roles_by_digest);
    Ok(Some(roles.map(|(digest, _)| digest).collect()))
}
