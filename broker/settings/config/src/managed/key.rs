//! Names of values in the managed settings.

use std::fmt;
use std::str::FromStr;

use serde_json::{Value as Json, json};

use super::scope::{NAMED_LISTS, is_list_of_tables, key_in, kind_of};
use crate::print::key_text;
use crate::schema::collection::check_entry_count;
use crate::schema::diagnostic::Diagnostic;

/// Maximum number of steps in a key.
const MAX_STEPS: usize = 32;

/// Path of a value, such as `tenants.acme.max_connections`. A step into a list is the `name` of an entry, or its index if
/// the configuration declares no names for the list. A step that contains a dot is written in double quotes.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SettingKey(Vec<String>);

impl SettingKey {
    /// Creates a key from steps that need no quotes.
    pub fn plain(dotted: &str) -> Self {
        SettingKey(dotted.split('.').map(Into::into).collect())
    }

    /// Returns the key of a value inside this one.
    #[must_use]
    pub fn child(&self, step: impl Into<String>) -> Self {
        let mut child = self.clone();
        child.0.push(step.into());
        child
    }

    /// Returns the last step.
    pub fn name(&self) -> &str {
        self.0.last().map_or("", String::as_str)
    }

    /// Returns whether this key is `other`, or names a value inside it.
    pub fn is_within(&self, other: &SettingKey) -> bool {
        self.0.starts_with(&other.0)
    }

    /// Returns the form of the key in the configuration reference, such as `tenants[].max_connections`.
    pub fn declared(&self) -> String {
        self.0
            .iter()
            .fold(String::new(), |declared, step| enter(&declared, step))
    }

    /// Returns the value of this key.
    pub fn find<'j>(&self, root: &'j Json) -> Option<&'j Json> {
        let mut value = root;
        let mut declared = String::new();
        for step in &self.0 {
            value = match value {
                Json::Array(entries) => &entries[position(entries, &declared, step)?],
                table => table.get(step)?,
            };
            declared = enter(&declared, step);
        }
        Some(value)
    }

    /// Sets the value of this key, and creates the tables and entries around it.
    ///
    /// # Errors
    /// A step leads into a text or number, or beyond the end of a list.
    pub fn set(&self, root: &mut Json, value: Json) -> Result<(), Diagnostic> {
        let target = self.find_or_create(root)?;
        *target = value;
        if target.is_object() && self.declared().strip_suffix("[]").is_some_and(has_names) {
            target["name"] = self.name().into();
        }
        Ok(())
    }

    /// Like [`set`](Self::set) for an object that `root` doesn't have yet, so that its list needn't be searched.
    pub(super) fn add(&self, root: &mut Json, mut value: Json) -> Result<(), Diagnostic> {
        let Some(list) = self.named_list() else {
            return self.set(root, value);
        };
        value["name"] = self.name().into();
        match list.find_or_create(root)? {
            Json::Array(entries) => entries.push(value),
            missing => *missing = Json::Array(vec![value]),
        }
        Ok(())
    }

    /// Returns the key of the list, if this key names an object that is an entry of one.
    pub(super) fn named_list(&self) -> Option<SettingKey> {
        let (_, list) = self.0.split_last()?;
        let is_list = |name: &&str| name.split('.').eq(list.iter().map(String::as_str));
        NAMED_LISTS
            .iter()
            .any(is_list)
            .then(|| SettingKey(list.to_vec()))
    }

    /// Removes the value of this key, and returns whether there was one.
    pub(super) fn remove(&self, root: &mut Json) -> bool {
        let Some((last, around)) = self.find(root).and(self.0.split_last()) else {
            return false;
        };
        let around = SettingKey(around.to_vec());
        match around.find_or_create(root) {
            Ok(Json::Object(table)) => table.remove(last).is_some(),
            Ok(Json::Array(entries)) => position(entries, &around.declared(), last)
                .map(|index| entries.remove(index))
                .is_some(),
            _ => false,
        }
    }

    fn find_or_create<'j>(&self, root: &'j mut Json) -> Result<&'j mut Json, Diagnostic> {
        let mut value = root;
        let mut declared = String::new();
        for step in &self.0 {
            if value.is_null() {
                // Only the settings of a plugin have lists that are not declared.
                *value = if is_list_of_tables(&declared)
                    || step == "0" && declared.contains("[].config.")
                {
                    json!([])
                } else {
                    json!({})
                };
            }
            value = match value {
                Json::Object(table) => table.entry(step).or_insert(Json::Null),
                Json::Array(entries) => self.find_or_append(entries, &declared, step)?,
                _ => {
                    return Err(Diagnostic::managed(
                        self,
                        format!("the value before {step:?} is no table or list"),
                    ));
                }
            };
            declared = enter(&declared, step);
        }
        Ok(value)
    }

    fn find_or_append<'j>(
        &self,
        entries: &'j mut Vec<Json>,
        list: &str,
        step: &str,
    ) -> Result<&'j mut Json, Diagnostic> {
        // Only the settings of a plugin may have longer lists, and those are not searched.
        if has_names(list) {
            check_entry_count(entries.len()).map_err(|text| Diagnostic::managed(list, text))?;
        }
        if let Some(index) = position(entries, list, step) {
            return Ok(&mut entries[index]);
        }
        let end = entries.len();
        if has_names(list) {
            entries.push(json!({ "name": step }));
        } else if step.parse() == Ok(end) {
            entries.push(Json::Null);
        } else {
            return Err(Diagnostic::managed(
                self,
                format!("{step:?} must be an index from 0 to {end}"),
            ));
        }
        Ok(&mut entries[end])
    }
}

impl FromStr for SettingKey {
    type Err = Diagnostic;

    fn from_str(text: &str) -> Result<Self, Diagnostic> {
        let mut steps = Vec::new();
        let mut step = String::new();
        let mut is_quoted = false;
        let mut has_stray_character = false;
        for character in text.chars() {
            match character {
                '"' => is_quoted = !is_quoted,
                '.' if !is_quoted => steps.push(std::mem::take(&mut step)),
                '[' | ']' | ' ' if !is_quoted => has_stray_character = true,
                _ => step.push(character),
            }
        }
        steps.push(step);
        if is_quoted
            || has_stray_character
            || steps.len() > MAX_STEPS
            || steps.iter().any(String::is_empty)
        {
            return Err(Diagnostic::managed(
                "",
                format!(
                    "{text:?} is not a key; separate names and indices with dots, as in tenants.acme.max_connections"
                ),
            ));
        }
        Ok(SettingKey(steps))
    }
}

impl fmt::Display for SettingKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&Vec::from_iter(self.0.iter().map(|step| key_text(step))).join("."))
    }
}

/// Returns the step that leads to an entry of the list with the form `list` in the reference.
pub(super) fn step_to_entry(list: &str, index: usize, entry: &Json) -> String {
    let name = entry["name"].as_str().filter(|_| has_names(list));
    name.map_or_else(|| index.to_string(), Into::into)
}

fn enter(declared: &str, step: &str) -> String {
    if is_list_of_tables(declared) {
        format!("{declared}[]")
    } else {
        key_in(declared, step)
    }
}

fn has_names(list: &str) -> bool {
    !kind_of(&format!("{list}[].name")).is_empty()
}

fn position(entries: &[Json], list: &str, step: &str) -> Option<usize> {
    if has_names(list) {
        entries.iter().position(|entry| entry["name"] == step)
    } else {
        step.parse().ok().filter(|index| *index < entries.len())
    }
}
