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
        match parse(name, value) {
            Some(Ok(setting)) => settings.push(setting),
            Some(Err(error)) => errors.push(error),
            None => {}
        }
    }
    // Sorts the settings by path, so that list entries are added in order.
    settings.sort_by(|a, b| a.path.cmp(&b.path));
    for setting in settings {
        let Variable { path, name, value } = setting;
        let origin = Origin::Variable(name.clone());
        if let Err(error) = root.insert(&path, Node { value, origin }) {
            errors.push(variable_error(&name, describe(error)));
        }
    }
    errors
}

struct Variable {
    path: Vec<PathStep>,
    name: String,
    value: Value,
}

fn parse(name: &OsStr, value: &OsStr) -> Option<Result<Variable, Diagnostic>> {
    let shown = name.to_string_lossy();
    let keys = shown.strip_prefix(PREFIX).filter(|_| !value.is_empty())?;
    let Some(value) = value.to_str() else {
        return Some(Err(variable_error(
            &shown,
            "the value is not valid UTF-8".into(),
        )));
    };
    if keys.split("__").any(str::is_empty) {
        let text = "contains an empty key; separate keys with two underscores".into();
        return Some(Err(variable_error(&shown, text)));
    }
    let path = PathStep::parse_path(&keys.to_lowercase().replace("__", "."));
    Some(Ok(Variable {
        path,
        name: shown.into_owned(),
        value: Value::Raw(value.into()),
    }))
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

fn variable_error(name: &str, text: String) -> Diagnostic {
    Diagnostic {
        origin: Origin::Variable(name.into()),
        key: String::new(),
        text,
    }
}
