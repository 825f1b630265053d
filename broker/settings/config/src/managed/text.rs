//! Managed settings as text, for files and the command line.

use std::path::Path;

use dunlin_auth::describe_invisible;
use serde_json::Value as Json;
use toml_parser::Source;
use toml_parser::lexer::TokenKind;

use super::key::SettingKey;
use super::scope::kind_of;
use super::settings::{ManagedSettings, too_large};
use crate::schema::diagnostic::Diagnostic;
use crate::schema::json;
use crate::schema::tree::{Node, Origin, Value};
use crate::{file, print};

/// Parses a TOML document. `name` identifies it in errors.
///
/// # Errors
/// The document is too large for managed settings, or the first syntax error or oversized integer, with its line.
pub fn parse_toml(name: &Path, text: &str) -> Result<Json, Diagnostic> {
    check_size(text)?;
    let root = file::parse(&name.into(), text).map_err(|mut error| {
        if let Origin::Line { line, .. } = error.origin
            && let Some(hint) = text
                .lines()
                .nth(line as usize - 1)
                .and_then(describe_invisible)
        {
            error.text += &format!("; {hint}");
        }
        error
    })?;
    check_integers(&root)?;
    Ok(json::from_value(&root.value))
}

/// Parses a value from the command line. It has TOML's syntax, but texts need no quotes, and lists of texts no brackets.
///
/// # Errors
/// The value starts like a list or table, but has a syntax error.
pub fn parse_value(key: &SettingKey, text: &str) -> Result<Json, Diagnostic> {
    let kind = kind_of(&key.declared());
    let parsed = parse_toml(Path::new(""), &format!("value = {text}"))
        .map(|mut table| table["value"].take());
    let is_text = matches!(kind, "text" | "a path");
    if !is_text && text.starts_with(['[', '{']) {
        return parsed.or_else(|error| {
            serde_json::from_str(text).map_err(|_| {
                Diagnostic::managed(
                    key,
                    format!(
                        "{}; write lists and tables as in TOML, and put texts in quotes",
                        error.text
                    ),
                )
            })
        });
    }
    if kind.starts_with("a list") {
        return Ok(text
            .split(',')
            .map(str::trim)
            .filter(|entry| !entry.is_empty())
            .collect());
    }
    let is_text = is_text || kind.starts_with("a secret");
    Ok(match parsed {
        Ok(quoted @ Json::String(_)) if text.ends_with(['"', '\'']) => quoted,
        // TOML would read the password `12#34` as a number and a comment.
        Ok(value @ (Json::Number(_) | Json::Bool(_))) if !is_text && !text.contains('#') => value,
        _ => text.into(),
    })
}

/// Formats a table as a TOML document.
pub fn format_toml(table: &Json) -> String {
    let mut text = String::new();
    if let Value::Table(entries) = for_display(table) {
        print::table(&entries, "", &mut text);
    }
    text
}

/// Formats a value as one line of TOML.
pub fn format_value(value: &Json) -> String {
    print::inline(&for_display(value))
}

/// Refuses a document that is far too large, before the parser takes up to a kilobyte of memory for each of its tokens.
fn check_size(text: &str) -> Result<(), Diagnostic> {
    /// Tokens of a value in a line of its own: indentation, value, comma and line break.
    const TOKENS_PER_VALUE: usize = 4;
    let mut tokens = 0;
    let mut tables = 0;
    for token in Source::new(text).lex() {
        tokens += 1;
        if let TokenKind::Dot | TokenKind::LeftCurlyBracket | TokenKind::LeftSquareBracket =
            token.kind()
        {
            tables += 1;
        }
    }
    if tokens > TOKENS_PER_VALUE * ManagedSettings::MAX_VALUES
        || tables > ManagedSettings::MAX_TABLES
    {
        return Err(too_large());
    }
    Ok(())
}

/// Refuses an integer that would be stored as a rounded float.
fn check_integers(node: &Node) -> Result<(), Diagnostic> {
    match &node.value {
        Value::List(nodes) => nodes.iter().try_for_each(check_integers),
        Value::Table(entries) => entries
            .iter()
            .try_for_each(|(_, node)| check_integers(node)),
        Value::Literal(text) => {
            let digits = text.trim_start_matches(['+', '-']);
            if digits.bytes().all(|byte| byte.is_ascii_digit()) && text.parse::<u64>().is_err() {
                let text = "the number has too many digits to be stored exactly; put it in quotes";
                return Err(Diagnostic::at(node.origin.clone(), text));
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

fn for_display(value: &Json) -> Value {
    let mut value = json::to_node(value, &Origin::Managed).value;
    put_names_first(&mut value);
    value
}

fn put_names_first(value: &mut Value) {
    match value {
        Value::List(nodes) => nodes
            .iter_mut()
            .for_each(|node| put_names_first(&mut node.value)),
        Value::Table(entries) => {
            entries.sort_by_key(|(key, _)| key != "name");
            entries
                .iter_mut()
                .for_each(|(_, node)| put_names_first(&mut node.value));
        }
        _ => {}
    }
}
