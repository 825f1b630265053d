//! Environment variables as configuration keys: `DUNLIN__LISTENERS__0__ADDRESS` sets
//! `listeners[0].address`.

use std::ffi::{OsStr, OsString};

use crate::schema::diagnostic::Diagnostic;
use crate::schema::tree::{InsertError, Node, Origin, PathStep, Value};

/// Prefix of the variables that set configuration keys.
pub const PREFIX: &str = "DUNLIN__";

/// Overrides values in the configuration tree with the variables that start with [`PREFIX`].
/// Returns errors for variables that do not fit into the tree. Unknown keys and invalid values are
/// reported later, when the tree is parsed.
///
/// Text with commas is accepted as a list. Empty variables are ignored, because container
/// configurations often set them from undefined variables (`${NAME}`).
pub fn overlay(root: &mut Node, variables: &[(OsString, OsString)]) -> Vec<Diagnostic> {
    let mut settings = Vec::new();
    let mut errors = Vec::new();
    for (name, value) in variables {
        let name = name.to_string_lossy();
        let Some(keys) = name.strip_prefix(PREFIX).filter(|_| !value.is_empty()) else {
            continue;
        };
        let origin = Origin::Variable(name.to_string());
        match parse(keys, value) {
            Ok((path, value)) => settings.push((path, Node { value, origin })),
            Err(text) => errors.push(Diagnostic::at(origin, text)),
        }
    }
    // Sorts the settings by path, so that list entries are added in order.
    settings.sort_by(|(one, _), (other, _)| one.cmp(other));
    for (path, node) in settings {
        let origin = node.origin.clone();
        if let Err(error) = root.insert(&path, node) {
            errors.push(Diagnostic::at(origin, describe(error)));
        }
    }
    errors
}

/// Parses a variable whose name has `keys` after the prefix.
fn parse(keys: &str, value: &OsStr) -> Result<(Vec<PathStep>, Value), &'static str> {
    let value = value.to_str().ok_or("the value is not valid UTF-8")?;
    if keys.split("__").any(str::is_empty) {
        return Err("contains an empty key; separate keys with two underscores");
    }
    let path = PathStep::parse_path(&keys.to_lowercase().replace("__", "."));
    Ok((path, Value::Raw(value.into())))
}

fn describe(error: InsertError) -> String {
    match error {
        InsertError::Gap(0) => "skips list entries; the first index is 0".into(),
        InsertError::Gap(count) => {
            format!("skips list entries; the next index is {count}")
        }
        InsertError::NotAList => "has an index for a value that is not a list; remove the \
                                  number"
            .into(),
        InsertError::NotATable => {
            "has a key for a value that is not a table; lists need an index first, such as \
             LISTENERS__0__NAME"
                .into()
        }
    }
}
