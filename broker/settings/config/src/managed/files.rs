//! Finds the files that settings refer to.

use std::collections::BTreeSet;

use serde_json::Value as Json;

use super::scope::{is_list_of_tables, key_in, kind_of};
use super::settings::ManagedSettings;
use crate::schema::digest::Sha256Digest;
use crate::schema::scalar::Scalar;

/// Beginning of a path that names an uploaded file by its digest.
pub const UPLOAD_PREFIX: &str = "sha256:";

impl ManagedSettings {
    /// Returns the digests of the uploaded files that the settings name.
    pub fn uploads(&self) -> BTreeSet<Sha256Digest> {
        let mut digests = BTreeSet::new();
        for_each_file("", &mut self.values().clone(), |_, path| {
            digests.extend(upload_digest(path))
        });
        digests
    }
}

/// Calls `visit` with the key and text of each path in `value`. Keys have their form in the reference, like `declared`,
/// which is the key of `value` itself.
pub fn for_each_file(declared: &str, value: &mut Json, mut visit: impl FnMut(&str, &mut String)) {
    for_each_text(declared, value, &mut |key, text| {
        if is_file_key(key) {
            visit(key, text);
        }
    });
}

/// Like [`for_each_file`], but visits all texts.
pub(super) fn for_each_text(
    declared: &str,
    value: &mut Json,
    visit: &mut impl FnMut(&str, &mut String),
) {
    match value {
        Json::String(text) => visit(declared, text),
        Json::Array(entries) => {
            let brackets = if is_list_of_tables(declared) {
                "[]"
            } else {
                ""
            };
            for entry in entries {
                for_each_text(&format!("{declared}{brackets}"), entry, visit);
            }
        }
        Json::Object(table) => {
            for (key, value) in table {
                for_each_text(&key_in(declared, key), value, visit);
            }
        }
        _ => {}
    }
}

pub(super) fn is_file_key(declared: &str) -> bool {
    kind_of(declared).contains("a path") || declared.ends_with(".from_file")
}

/// Returns whether a key names a file whose content is a value of the configuration, such as a password.
pub(crate) fn is_value_in_file(declared: &str) -> bool {
    declared.ends_with("_file")
}

pub(super) fn upload_digest(path: &str) -> Option<Sha256Digest> {
    Sha256Digest::from_text(path.strip_prefix(UPLOAD_PREFIX)?)
}
