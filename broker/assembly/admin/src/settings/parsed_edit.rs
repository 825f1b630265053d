//! Request to change the managed settings, parsed once for all attempts and checks.

use std::path::Path;

use dunlin_api::settings::SettingsEdit;
use dunlin_catalog::Catalog;
use dunlin_catalog::objects::Objects;
use dunlin_catalog::plan::{Mode, Wanted};
use dunlin_config::Diagnostic;
use dunlin_config::managed::{ManagedSettings, SettingKey, parse_toml};
use serde_json::Value;

use super::rule_text;

/// Key with its new value, or with `None` to remove it.
pub type Edit = (SettingKey, Option<Value>);

/// [`SettingsEdit`] with valid keys and a valid file.
#[derive(Default)]
pub struct ParsedEdit {
    /// Queues, streams and rules of the file.
    pub wanted: Wanted,
    /// Version whose settings the request edits, if it names one.
    pub base_version: Option<u64>,
    only_new: bool,
    prune: bool,
    unset: Vec<SettingKey>,
    /// Keys of new entries, each with the key of its source.
    copy: Vec<(SettingKey, SettingKey)>,
    file: ManagedSettings,
    set: Vec<(SettingKey, Value)>,
}

impl ParsedEdit {
    pub fn new(request: SettingsEdit) -> Result<Self, Diagnostic> {
        // A copy from an earlier version could revive a revoked token.
        if request.base_version.is_some() && !request.copy.is_empty() {
            let text = "set either `copy` or `base_version`";
            return Err(Diagnostic::managed("", text));
        }
        let mut edit = ParsedEdit {
            base_version: request.base_version.map(u64::from),
            only_new: request.only_new,
            prune: request.prune,
            ..ParsedEdit::default()
        };
        for key in request.unset {
            edit.unset.push(key.parse()?);
        }
        for (key, source) in request.copy {
            edit.copy.push((key.parse()?, source.parse()?));
        }
        if let Some(text) = request.toml {
            let mut values = parse_toml(Path::new("toml"), &text)?;
            edit.wanted.objects = Objects::take_from(&mut values)?;
            if edit.prune {
                edit.wanted.mode = Mode::Prune;
            }
            edit.file = values.try_into()?;
        }
        for (key, value) in request.set {
            edit.set.push((key.parse()?, value));
        }
        for (key, mut rule) in request.set_rules {
            let key: SettingKey = key.parse()?;
            rule_text::read_values(&mut rule).map_err(|text| Diagnostic::managed(&key, text))?;
            edit.set.push((key, rule.into()));
        }
        Ok(edit)
    }

    /// Returns the name of an object, queue or stream that the request must add, but that exists already.
    pub fn existing_object(&self, catalog: &Catalog, stored: &ManagedSettings) -> Option<String> {
        if !self.only_new {
            return None;
        }
        let stored = stored.index();
        let mut objects = self.file.objects().into_iter();
        if let Some((key, _)) = objects.find(|(key, _)| stored.get(key).is_some()) {
            return Some(key.to_string());
        }
        let mut feeds = self.wanted.objects.feeds.keys();
        let feed = feeds.find(|id| catalog.feed_settings(id).is_some());
        feed.map(ToString::to_string)
    }

    /// Names the keys that the request changes. Leaves out the values, because an invalid one may be a misplaced secret.
    pub fn describe(&self) -> String {
        let mut parts = Vec::from_iter(self.prune.then(|| "prune".to_owned()));
        parts.extend(self.unset.iter().map(|key| format!("unset {key}")));
        parts.extend(
            self.copy
                .iter()
                .map(|(key, source)| format!("copy {source} to {key}")),
        );
        parts.extend(
            self.file
                .objects()
                .iter()
                .map(|(key, _)| format!("apply {key}")),
        );
        let lists = self.wanted.objects.lists.iter();
        parts.extend(lists.map(|list| format!("apply {list}")));
        parts.extend(self.set.iter().map(|(key, _)| format!("set {key}")));
        parts.join(", ")
    }

    /// Applies the request. The result still has the masks that the request contains.
    pub fn apply(&self, stored: &ManagedSettings) -> Result<ManagedSettings, Diagnostic> {
        let unset = self.unset.iter().map(|key| (key.clone(), None));
        let set = self.set.iter().map(|(key, value)| (key.clone(), value));
        let values = self.file.objects().into_iter().chain(set);
        let values = values.map(|(key, value)| (key, Some(value.clone())));
        let base = if self.prune {
            &ManagedSettings::default()
        } else {
            stored
        };
        base.edited(unset.chain(self.copies(stored)?).chain(values))
    }

    /// Returns the entries that the request copies, under their new keys. Copies each only when it is needed, because all
    /// together may be too large.
    pub fn copies(
        &self,
        stored: &ManagedSettings,
    ) -> Result<impl Iterator<Item = Edit>, Diagnostic> {
        let stored = stored.index();
        let mut copies = Vec::new();
        for (key, source) in &self.copy {
            // Under a key of another kind, a secret would be displayed.
            let is_similar = key.declared() == source.declared() && key.declared().ends_with("[]");
            let value = stored.get(source).filter(|_| is_similar).ok_or_else(|| {
                let text = format!("is not a managed entry of the same list as {key}");
                Diagnostic::managed(source, text)
            })?;
            copies.push((key, value));
        }
        Ok(copies
            .into_iter()
            .map(|(key, value)| (key.clone(), Some(value.clone()))))
    }
}
