//! Reads the attributes and dates of a row.

use std::collections::BTreeMap;

use dunlin_catalog::profiles::ProfileChange;

use super::header::ProfileColumns;
use crate::csv::{Record, unescape_formula};
use crate::dates;
use crate::problems::{Column, Problems};

const DATE_FORMATS: &str = "2030-01-01, 2030-01-01T12:00:00Z, or milliseconds since 1970";

/// Attributes and dates of a row. A field that is `None` changes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Profile {
    /// Attributes that the row names. One without a value is removed.
    pub attributes: Option<BTreeMap<String, Option<String>>>,
    pub expires_at: Option<Option<u64>>,
    pub created_at: Option<u64>,
    pub changed_at: Option<u64>,
}

/// Reads the profile of a row, if the file has any column for it.
pub fn read(
    columns: &ProfileColumns,
    record: &Record,
    errors: &mut Problems,
    warnings: &mut Problems,
) -> Option<Box<Profile>> {
    columns.iter().next()?;
    let attributes = attributes(columns, record, errors);
    let expiry_column = columns
        .expires_at
        .filter(|column| has_cell(record, *column));
    let expires_at = expiry_column.map(|column| {
        let date = dates::parse(value(record, column)?);
        if date.is_none() {
            errors.add(
                record.line,
                column,
                format!("enter a time such as {DATE_FORMATS}"),
            );
        }
        date
    });
    // Many databases have such columns in their own formats, and access doesn't depend on them.
    let [created_at, changed_at] = [columns.created_at, columns.changed_at].map(|column| {
        let column = column?;
        let date = dates::parse(value(record, column)?);
        if date.is_none() {
            let text = format!("ignored, because it is no time such as {DATE_FORMATS}");
            warnings.add(record.line, column, text);
        }
        date
    });
    Some(Box::new(Profile {
        attributes,
        expires_at,
        created_at,
        changed_at,
    }))
}

fn attributes(
    columns: &ProfileColumns,
    record: &Record,
    errors: &mut Problems,
) -> Option<BTreeMap<String, Option<String>>> {
    let single = columns.single_attributes.values().next().copied();
    let first = columns.attributes.or(single)?;
    let mut all = BTreeMap::<String, Option<String>>::new();
    if let Some(text) = columns.attributes.and_then(|column| value(record, column)) {
        match serde_json::from_str(text) {
            Ok(object) => all = object,
            // The error of the parser could quote a misplaced password.
            Err(_) => errors.add(
                record.line,
                first,
                r#"enter a JSON object of texts, such as {"site": "north"}"#,
            ),
        }
    }
    for (name, column) in &columns.single_attributes {
        if let Some(text) = value(record, *column) {
            all.insert(name.clone(), Some(unescape_formula(text).to_owned()));
        } else if has_cell(record, *column) {
            all.entry(name.clone()).or_default();
        }
    }
    let change = ProfileChange {
        attributes: all,
        ..ProfileChange::default()
    };
    if let Err(problem) = change.check() {
        errors.add(record.line, first, problem.to_string());
    }
    Some(change.attributes)
}

/// Returns whether a row has a cell in this column, even an empty one. A JSON object can lack the field, and a CSV row
/// can end before it. Neither removes a value.
fn has_cell(record: &Record, column: Column) -> bool {
    let cell = record.cells.get(column.index);
    cell.is_some_and(|cell| !cell.is_absent)
}

/// Returns the text of a cell, unless it is empty or a marker such as `NULL`.
fn value(record: &Record, column: Column) -> Option<&str> {
    let cell = record.cells.get(column.index)?;
    (cell.is_filled() && !cell.is_null()).then(|| cell.text.trim())
}
