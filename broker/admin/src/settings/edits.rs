//! Computes the managed settings that a request asks for.

use std::cell::Cell;
use std::path::Path;

use dunlin_api::settings::{SettingsChanged, SettingsEdit, SettingsRollback};
use dunlin_config::Diagnostic;
use dunlin_config::managed::{ManagedSettings, SettingKey, parse_toml};
use dunlin_subsystems::managed_access::settings::SettingsHistory;

use super::change::change;
use super::check::refusal;
use crate::call::Call;
use crate::http::reply::{self, Answer};

pub async fn edit(call: &Call, edit: SettingsEdit) -> Answer<SettingsChanged> {
    change(call, |history| {
        edited(&history.current(), &edit).map_err(refusal)
    })
    .await
}

pub async fn roll_back(call: &Call, rollback: SettingsRollback) -> Answer<SettingsChanged> {
    let has_revoked_tokens = Cell::new(false);
    let first_version = Cell::new(None);
    let edit = |history: &SettingsHistory| {
        // A second attempt would undo the change that came first, which the operator has not seen.
        if first_version
            .replace(Some(history.version()))
            .is_some_and(|version| version != history.version())
        {
            return Err(reply::conflict(
                "the managed settings have just been changed, so nothing was rolled back: check their history",
            ));
        }
        let earlier = earlier_settings(history, &rollback)?;
        let next = earlier
            .without_revoked_access(&history.current())
            .map_err(refusal)?;
        has_revoked_tokens.set(next != earlier);
        Ok(next)
    };
    let mut changed = change(call, edit).await?;
    if has_revoked_tokens.get() {
        changed.warnings.push("admin tokens that were removed or replaced stay invalid, and the other changes of `admin.tokens` and `admin.oidc` were not undone, unless that removes access; undo them with `dunlin config set`".into());
    }
    Ok(changed)
}

fn edited(stored: &ManagedSettings, edit: &SettingsEdit) -> Result<ManagedSettings, Diagnostic> {
    let mut edits: Vec<(SettingKey, _)> = Vec::new();
    for key in &edit.unset {
        edits.push((key.parse()?, None));
    }
    for (key, source) in &edit.copy {
        let key: SettingKey = key.parse()?;
        let source: SettingKey = source.parse()?;
        // Under a key of another kind, a secret would be displayed.
        let is_similar = key.declared() == source.declared() && key.declared().ends_with("[]");
        let value = stored.get(&source).filter(|_| is_similar);
        let value = value.ok_or_else(|| {
            Diagnostic::managed(
                &source,
                format!("is not a managed entry of the same list as {key}"),
            )
        })?;
        edits.push((key, Some(value.clone())));
    }
    if let Some(text) = &edit.toml {
        let given = ManagedSettings::try_from(parse_toml(Path::new("toml"), text)?)?;
        edits.extend(
            given
                .objects()
                .into_iter()
                .map(|(key, value)| (key, Some(value.clone()))),
        );
    }
    for (key, value) in &edit.set {
        edits.push((key.parse()?, Some(value.clone())));
    }
    let base = if edit.prune {
        &ManagedSettings::default()
    } else {
        stored
    };
    base.edited(edits)?.unmasked(stored)
}

fn earlier_settings(
    history: &SettingsHistory,
    rollback: &SettingsRollback,
) -> Answer<ManagedSettings> {
    let key: Option<SettingKey> = rollback
        .key
        .as_deref()
        .map(str::parse)
        .transpose()
        .map_err(refusal)?;
    let key = key.unwrap_or_default();
    let earlier = match rollback.to {
        Some(version) => history.get(version.into()),
        None => history.before_last_change(&key),
    };
    let earlier = earlier.ok_or_else(|| {
        reply::not_found("no such earlier version is stored; see `dunlin config history`")
    })?;
    let value = earlier.get(&key).cloned();
    history.current().edited([(key, value)]).map_err(refusal)
}
