//! Turns a JSON file of users into a table, with a column for each field.

use std::collections::BTreeSet;

use dunlin_catalog::edit::MAX_USERS;
use serde_json::{Map, Value};

use super::header::{Header, NO_LINE};
use super::pruned_json::{self, MAX_FIELDS};
use super::rows::too_many_rows;
use crate::commands::users::csv::{Cell, Record};
use crate::commands::users::problems::Places;
use crate::error::{Result, bail, format_err};

type Object = Map<String, Value>;

/// Users of a JSON file.
pub struct Table {
    pub header: Header,
    /// Rows, which are created one at a time to save memory.
    pub records: Box<dyn Iterator<Item = Result<Record>>>,
    /// Meaning of the line numbers in `records`.
    pub places: Places,
}

/// Returns whether a text begins like a JSON array of objects or like an object, and not like the title of a table.
pub fn is_json(text: &str) -> bool {
    // Comments and the fences of Markdown aren't JSON, but the error of the JSON parser is the one that names them.
    let is_remark = |line: &&str| {
        ["//", "#", "```"]
            .iter()
            .any(|start| line.starts_with(start))
    };
    let lines = text.lines().filter(|line| !is_remark(line));
    let mut characters = lines
        .flat_map(str::chars)
        .filter(|character| !character.is_whitespace());
    matches!(
        (characters.next(), characters.next()),
        (Some('['), Some('{' | '[' | ']' | '"' | '/') | None) | (Some('{'), _)
    )
}

/// Parses an array of users as EMQX writes it, `{"users": [...]}` as `dunlin users export --json` writes it, or one
/// object after another.
///
/// # Errors
/// The text is not JSON, or has other values than users.
pub fn parse(text: &str) -> Result<Table> {
    let (users, depth) = users(text)?;
    if users.len() > MAX_USERS {
        return Err(too_many_rows());
    }
    let mut fields = BTreeSet::<String>::new();
    for user in &users {
        let user: Object = serde_json::from_str(user)?;
        for (field, _) in user {
            fields.insert(field);
        }
        if fields.len() > MAX_FIELDS {
            bail!(
                "has more than {MAX_FIELDS} different fields; delete those that the import ignores"
            );
        }
    }
    let header = Header::new(Record {
        line: NO_LINE,
        cells: fields.iter().map(|field| cell(field.as_str())).collect(),
    })?;
    let mut lines = lines_of_objects(text, depth);
    let mut places = Places::Lines;
    if lines.len() != users.len() || !lines.is_sorted_by(|line, next| line < next) {
        lines = Vec::from_iter(1..=users.len());
        places = Places::Entries;
    }
    let is_used = |index: usize| header.column(index).heading.is_some();
    let used = Vec::from_iter((0..fields.len()).map(is_used));
    let flag_index = header.superuser.map(|column| column.index);
    let record = move |(line, user): (usize, String)| -> Result<Record> {
        let user: Object = serde_json::from_str(&user)?;
        let mut cells = Vec::new();
        for (index, field) in fields.iter().enumerate() {
            let is_used = used[index];
            let is_flag = flag_index == Some(index);
            cells.push(match user.get(field) {
                Some(Value::String(text)) => cell(text),
                Some(Value::Bool(flag)) if is_flag => cell(&flag.to_string()),
                // Other numbers would not keep their spelling.
                Some(Value::Number(number)) if number.is_u64() => cell(&number.to_string()),
                Some(value) if is_used && !value.is_null() => bail!(
                    "{}: the field {field:?} is not a text; put its value in quotes",
                    places.describe(&[line])
                ),
                _ => Cell::default(),
            });
        }
        Ok(Record { line, cells })
    };
    Ok(Table {
        header,
        records: Box::new(lines.into_iter().zip(users).map(record)),
        places,
    })
}

/// Returns the JSON text of each user, and the number of arrays and objects around each of them.
fn users(text: &str) -> Result<(Vec<String>, usize)> {
    let mut values = pruned_json::parse(text, MAX_USERS)?;
    let mut depth = 0;
    if let [Value::Object(wrapper)] = &mut values[..]
        && wrapper.get("users").is_some_and(Value::is_array)
    {
        values = Vec::from_iter(wrapper.remove("users"));
        depth += 1;
    }
    if let [Value::Array(entries)] = &mut values[..] {
        values = std::mem::take(entries);
        depth += 1;
    }
    if depth == 0
        && let Some(last) = values.last_mut()
    {
        pruned_json::pack(last);
    }
    let users = (1..).zip(values).map(|(number, value)| match value {
        Value::String(user) => Ok(user),
        _ => Err(format_err!(
            "entry {number} is not a user; write one array such as [{{\"user_id\": \"ada\", \"password\": \"...\"}}]"
        )),
    });
    Ok((users.collect::<Result<_>>()?, depth))
}

/// Returns the line of each object that is inside `depth` arrays and objects. `text` must be valid JSON.
fn lines_of_objects(text: &str, depth: usize) -> Vec<usize> {
    let mut lines = Vec::new();
    let mut line = 1;
    let mut open = 0;
    let mut is_in_string = false;
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            _ if is_in_string => {}
            b'\n' => line += 1,
            b'{' if open == depth => {
                lines.push(line);
                open += 1;
            }
            b'{' | b'[' => open += 1,
            b'}' | b']' => open -= 1,
            _ => {}
        }
    }
    lines
}

/// Returns a cell whose text counts as it is, like one in quotes.
fn cell(text: &str) -> Cell {
    Cell {
        text: text.into(),
        is_quoted: true,
        is_malformed: false,
    }
}
