//! Computes the managed settings that a request asks for.

use std::cell::Cell;

use dunlin_api::settings::{SettingsChanged, SettingsEdit, SettingsRollback};
use dunlin_audit::notes;
use dunlin_catalog::Catalog;
use dunlin_catalog::objects::LISTS;
use dunlin_catalog::plan::{Mode, Wanted};
use dunlin_catalog::settings::SettingsHistory;
use dunlin_config::managed::{CombineError, ManagedSettings, SettingKey};

use super::change::{change, check_values};
use super::check::{expect_writable, refusal};
use super::parsed_edit::{Edit, ParsedEdit};
use crate::call::Call;
use crate::http::reply::{self, Answer, Reply};

pub async fn edit(call: &Call, request: SettingsEdit) -> Answer<SettingsChanged> {
    expect_writable(&call.admin)?;
    let edit = ParsedEdit::new(request).map_err(|error| {
        notes::add("a key or the file is invalid".into());
        refusal(error)
    })?;
    change(call, |catalog, history| {
        let stored = history.current();
        if let Some(name) = edit.existing_object(catalog, &stored) {
            return Err(reply::conflict(&format!(
                "{name} exists already, so nothing was changed: edit it, or choose another name"
            )));
        }
        let version = edit.base_version.unwrap_or(history.version());
        let base = history.get(version).ok_or_else(|| {
            reply::conflict(&format!(
                "version {version} of the managed settings is not stored, so nothing was changed: start again from the current settings"
            ))
        })?;
        let edited = edit.apply(&base).and_then(|edited| edited.unmasked(&base));
        let next = stored.with_change(&base, &edited.map_err(refusal)?);
        let next = next.map_err(|error| combination_failure(history, version, error))?;
        // A copy has the secrets of its source, which are meant for the hosts of the source.
        let copies = edit.copies(&stored).map_err(refusal)?;
        let before = stored.edited(copies).unwrap_or_else(|_| stored.clone());
        check_new_hosts(call, &stored, &before, &next, |masked| {
            let base = base.without_secrets(&call.admin.schemas_for(&stored));
            masked.with_change(&base, &edit.apply(&base).ok()?).ok()
        })?;
        Ok((next, edit.wanted.clone()))
    })
    .await
    .inspect_err(|_| notes::add(format!("requested: {}", edit.describe())))
}

pub async fn roll_back(call: &Call, rollback: SettingsRollback) -> Answer<SettingsChanged> {
    if rollback.undo.is_some() && (rollback.to.is_some() || rollback.key.is_some()) {
        return Err(reply::bad_request("`undo` excludes `to` and `key`"));
    }
    let has_revoked_tokens = Cell::new(false);
    let restored_secrets = Cell::new(Vec::new());
    let first_version = Cell::new(None);
    let edit = |catalog: &Catalog, history: &SettingsHistory| {
        // A second attempt would undo the change that came first, which the operator has not seen.
        if first_version
            .replace(Some(history.version()))
            .is_some_and(|version| version != history.version())
        {
            return Err(reply::conflict(
                "the managed settings have just been changed, so nothing was rolled back: check their history",
            ));
        }
        let stored = history.current();
        let (earlier, restored) = if let Some(version) = rollback.undo {
            without_version(history, version.into())?
        } else {
            let restored = vec![earlier_value(history, &rollback)?];
            (stored.edited(restored.clone()).map_err(refusal)?, restored)
        };
        let next = earlier.without_revoked_access(&stored).map_err(refusal)?;
        has_revoked_tokens.set(next != earlier);
        check_new_hosts(call, &stored, &stored, &next, |masked| {
            masked.edited(restored).ok()
        })?;
        let schemas = call.admin.schemas_for(&stored);
        restored_secrets.set(next.restored_secrets(&stored, &schemas));
        if rollback.key.is_some() {
            let wanted = Wanted {
                mode: Mode::KeyRollback,
                ..Wanted::default()
            };
            return Ok((next, wanted));
        }
        let previous = history.version().saturating_sub(1);
        let to = rollback.to.map_or(previous, u64::from);
        let versions = match rollback.undo.map(u64::from) {
            Some(version) => version..=version,
            None => to + 1..=history.version(),
        };
        let wanted = Wanted::rollback(catalog, versions, |id| call.admin.feeds.is_configured(id));
        Ok((next, wanted))
    };
    let mut changed = change(call, edit).await?;
    if has_revoked_tokens.get() {
        changed.warnings.push("admin tokens that were removed or replaced stay invalid, and the other changes of `admin.tokens` and `admin.oidc` were not undone, unless that removes access; undo them with `dunlin config set`".into());
    }
    let restored = restored_secrets.take();
    if !restored.is_empty() {
        changed.warnings.push(format!(
            "earlier secrets are valid again, and with them any logins that their replacement has ended; if they were \
             leaked, set new ones: {}",
            restored.join(", ")
        ));
    }
    Ok(changed)
}

/// Refuses a change that sends a stored secret to a new host. `before` has the hosts for which the secrets are meant, and
/// `apply` repeats the change on other settings.
fn check_new_hosts(
    call: &Call,
    stored: &ManagedSettings,
    before: &ManagedSettings,
    next: &ManagedSettings,
    apply: impl FnOnce(&ManagedSettings) -> Option<ManagedSettings>,
) -> Answer<()> {
    let kept = || {
        let masked = stored.without_secrets(&call.admin.schemas_for(stored));
        // If the masks hide an entry that the change names, all secrets count as kept.
        apply(&masked).unwrap_or(masked)
    };
    let Err(error) = next.check_new_hosts(before, kept) else {
        return Ok(());
    };
    // Nobody should type a secret again only to learn that the host is not allowed.
    check_values(&call.admin, stored, next)?;
    Err(refusal(error))
}

fn earlier_value(history: &SettingsHistory, rollback: &SettingsRollback) -> Answer<Edit> {
    let key: Option<SettingKey> = rollback
        .key
        .as_deref()
        .map(str::parse)
        .transpose()
        .map_err(refusal)?;
    let key = key.unwrap_or_default();
    if LISTS
        .iter()
        .any(|list| key.is_within(&SettingKey::plain(list)))
    {
        return Err(refusal(format!(
            "{key}: queues, streams and access rules can only be rolled back with a whole version; leave out the key"
        )));
    }
    let earlier = match rollback.to {
        Some(version) => history.get(version.into()),
        // The last version may have changed only queues, streams or rules.
        None if rollback.key.is_none() => {
            let previous = history.version().checked_sub(1);
            previous.and_then(|version| history.get(version))
        }
        None => history.before_last_change(&key),
    };
    let earlier = earlier.ok_or_else(no_such_version)?;
    let value = earlier.get(&key).cloned();
    Ok((key, value))
}

/// Returns the current settings without the change of one version, and the objects that are then as before that version.
/// Only those have no secrets of later versions, which may be meant for other hosts.
fn without_version(
    history: &SettingsHistory,
    version: u64,
) -> Answer<(ManagedSettings, Vec<Edit>)> {
    let before = version
        .checked_sub(1)
        .and_then(|previous| history.get(previous));
    let (before, after) = before
        .zip(history.get(version))
        .ok_or_else(no_such_version)?;
    let undone = history.current().with_change(&after, &before);
    let undone = undone.map_err(|error| combination_failure(history, version, error))?;
    let mut restored = Vec::new();
    for (key, value) in before.objects() {
        if undone.get(&key) == Some(value) {
            restored.push((key, Some(value.clone())));
        }
    }
    Ok((undone, restored))
}

fn no_such_version() -> Reply {
    reply::not_found("no such earlier version is stored; see `dunlin config history`")
}

/// Returns the response for a change of the version `base` that doesn't fit the later ones. Lists what they have done to
/// the object.
fn combination_failure(history: &SettingsHistory, base: u64, error: CombineError) -> Reply {
    let key = match error {
        CombineError::Conflict(key) => key.to_string(),
        CombineError::TooLarge(error) => return refusal(error),
    };
    let mut text = format!(
        "this change of {key} contradicts a newer one, so nothing was changed: start again from the current settings"
    );
    for revision in history
        .revisions()
        .iter()
        .filter(|revision| revision.version > base)
    {
        let author = revision.by.as_deref().unwrap_or("an operator");
        for change in &revision.changes {
            let subject = change.strip_prefix("order of ").unwrap_or(change);
            let rest = subject.strip_prefix(&key);
            if rest.is_some_and(|rest| rest.starts_with(['.', ':'])) {
                text += &format!("\nversion {} by {author}: {change}", revision.version);
            }
        }
    }
    reply::conflict(&text)
}
