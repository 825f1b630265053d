//! Computes the managed settings that a request asks for.

use std::cell::Cell;

use dunlin_api::settings::{SettingsChanged, SettingsEdit, SettingsRollback};
use dunlin_audit::notes;
use dunlin_catalog::Catalog;
use dunlin_catalog::objects::LISTS;
use dunlin_catalog::plan::{Mode, Wanted};
use dunlin_catalog::settings::SettingsHistory;
use dunlin_config::Diagnostic;
use dunlin_config::managed::{ManagedSettings, SettingKey};

use super::change::{change, check_values};
use super::check::{expect_writable, refusal};
use super::parsed_edit::{Edit, ParsedEdit};
use crate::call::Call;
use crate::http::reply::{self, Answer};

pub async fn edit(call: &Call, request: SettingsEdit) -> Answer<SettingsChanged> {
    expect_writable(&call.admin)?;
    let edit = ParsedEdit::new(request).map_err(|error| {
        notes::add("a key or the file is invalid".into());
        refusal(error)
    })?;
    change(call, |_, history| {
        let stored = history.current();
        let next = edit.apply(&stored).and_then(|next| next.unmasked(&stored));
        let next = next.map_err(refusal)?;
        // A copy has the secrets of its source, which are meant for the hosts of the source.
        let copies = edit.copies(&stored).map_err(refusal)?;
        let before = stored.edited(copies).unwrap_or_else(|_| stored.clone());
        check_new_hosts(call, &stored, &before, &next, |base| edit.apply(base))?;
        Ok((next, edit.wanted.clone()))
    })
    .await
    .inspect_err(|_| notes::add(format!("requested: {}", edit.describe())))
}

pub async fn roll_back(call: &Call, rollback: SettingsRollback) -> Answer<SettingsChanged> {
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
        let edit = [earlier_value(history, &rollback)?];
        let earlier = stored.edited(edit.clone()).map_err(refusal)?;
        let next = earlier.without_revoked_access(&stored).map_err(refusal)?;
        has_revoked_tokens.set(next != earlier);
        check_new_hosts(call, &stored, &stored, &next, |base| base.edited(edit))?;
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
        let wanted = Wanted::rollback(catalog, to, |id| call.admin.feeds.is_configured(id));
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
    apply: impl FnOnce(&ManagedSettings) -> Result<ManagedSettings, Diagnostic>,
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
    let earlier = earlier.ok_or_else(|| {
        reply::not_found("no such earlier version is stored; see `dunlin config history`")
    })?;
    let value = earlier.get(&key).cloned();
    Ok((key, value))
}
