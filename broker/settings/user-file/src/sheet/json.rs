//! Turns a JSON file of users into a table, with a column for each field.

use std::collections::BTreeSet;

use serde::de::IgnoredAny;
use serde_json::{Deserializer, Map, Value};

use super::header::{Header, NO_LINE};
use super::limits::Limits;
use crate::csv::{Cell, Record, needs_escape};
use crate::error::{Error, Result, bail, format_err};
use crate::problems::Places;

/// Maximum number of different fields in a file. Each row has a cell for each of them.
const MAX_FIELDS: usize = 64;
/// Maximum size of one user. Only one is parsed at a time, because a tree can take a hundred times the size of its text.
const MAX_USER_BYTES: usize = 1 << 20;

/// Header and rows of a file of users.
pub struct Table<'a> {
    pub header: Header,
    /// Rows, which are created one at a time to save memory.
    pub records: Box<dyn Iterator<Item = Result<Record>> + 'a>,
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
pub fn parse(text: &str, limits: Limits) -> Result<Table<'_>> {
    let users = entries(text, limits)?;
    let mut fields = BTreeSet::<String>::new();
    for (number, user) in (1_usize..).zip(&users) {
        if !user.starts_with('{') {
            bail!(
                "entry {number} is not a user; write one array such as [{{\"user_id\": \"ada\", \"password\": \"...\"}}]"
            );
        }
        limits.check_size("entry", number, user.len())?;
        if user.len() > MAX_USER_BYTES {
            let limit = MAX_USER_BYTES >> 20;
            bail!(
                "entry {number} is larger than {limit} MiB; write one array of users, with only the fields to import"
            );
        }
        let user = parse_user(user).map_err(|error| format_err!("entry {number}: {error}"))?;
        for (field, _) in user {
            fields.insert(field);
        }
        if fields.len() > MAX_FIELDS {
            bail!(
                "has more than {MAX_FIELDS} different fields; delete those that the import ignores"
            );
        }
    }
    // A list or export without users has no fields, but is valid.
    if users.is_empty() {
        fields.insert("name".into());
    }
    let header = Header::new(Record {
        line: NO_LINE,
        cells: fields.iter().map(|field| cell(field.as_str())).collect(),
    })?;
    let mut lines = first_lines(text, &users);
    let mut places = Places::Lines;
    if !lines.is_sorted_by(|line, next| line < next) {
        lines = Vec::from_iter(1..=users.len());
        places = Places::Entries;
    }
    let is_used = |index: usize| header.column(index).heading.is_some();
    let used = Vec::from_iter((0..fields.len()).map(is_used));
    let flag_index = header.superuser.map(|column| column.index);
    let object_index = header.profile.attributes.map(|column| column.index);
    // Readers remove an apostrophe before a formula from these columns, but JSON has no such escapes.
    let attributes = header.profile.single_attributes.values();
    let escaped = Vec::from_iter(attributes.chain([&header.name]).map(|column| column.index));
    let record = move |(line, user): (usize, &str)| -> Result<Record> {
        let user = parse_user(user).map_err(Error::new)?;
        let mut cells = Vec::new();
        for (index, field) in fields.iter().enumerate() {
            let is_used = used[index];
            let is_flag = flag_index == Some(index);
            cells.push(match user.get(field) {
                Some(Value::String(text)) if escaped.contains(&index) && needs_escape(text) => {
                    cell(&format!("'{text}"))
                }
                Some(Value::String(text)) => cell(text),
                Some(Value::Bool(flag)) if is_flag => cell(&flag.to_string()),
                Some(object @ Value::Object(_)) if object_index == Some(index) => {
                    cell(&object.to_string())
                }
                // Other numbers would not keep their spelling.
                Some(Value::Number(number)) if number.is_u64() => cell(&number.to_string()),
                Some(value) if is_used && !value.is_null() => bail!(
                    "{}: the field {field:?} is not a text; put its value in quotes",
                    places.describe(&[line])
                ),
                value => Cell {
                    is_absent: value.is_none(),
                    ..Cell::default()
                },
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

/// Returns whether a text is a page of a list of users, and not the last one.
pub fn has_next_page(text: &str) -> bool {
    field(text, "next").is_some_and(|next| next != "null") && field(text, "users").is_some()
}

fn parse_user(text: &str) -> serde_json::Result<Map<String, Value>> {
    serde_json::from_str(text)
}

/// Checks the syntax of a file, and returns the text of each value that should be a user.
fn entries(text: &str, limits: Limits) -> Result<Vec<&str>> {
    for value in Deserializer::from_str(text).into_iter::<IgnoredAny>() {
        value.map_err(|error| {
            format_err!("is not valid JSON: {error}; correct it, and remove any comments and trailing commas")
        })?;
    }
    let mut entries = Vec::from_iter(values(text).take(limits.rows() + 1));
    if let [only] = entries[..]
        && let Some(array) = user_array(only)
    {
        entries = Vec::from_iter(values(array).take(limits.rows() + 1));
    }
    if entries.len() > limits.rows() {
        return Err(limits.too_many_rows());
    }
    Ok(entries)
}

/// Returns the text after the opening bracket of an array, which is either `value` or its field `users`.
fn user_array(value: &str) -> Option<&str> {
    field(value, "users").unwrap_or(value).strip_prefix('[')
}

/// Returns the text of a field, if `object` begins with an object that has it.
fn field<'a>(object: &'a str, wanted: &str) -> Option<&'a str> {
    let mut members = values(object.trim_start().strip_prefix('{')?);
    loop {
        let name = members.next()?;
        let value = members.next()?;
        if name.trim_matches('"') == wanted {
            return Some(value);
        }
    }
}

/// Splits valid JSON into the values, or names and values, that come before the next closing bracket.
fn values(mut text: &str) -> impl Iterator<Item = &str> {
    std::iter::from_fn(move || {
        text = text
            .trim_start()
            .trim_start_matches([',', ':'])
            .trim_start();
        let mut parser = Deserializer::from_str(text).into_iter::<IgnoredAny>();
        parser.next()?.ok()?;
        let (value, rest) = text.split_at(parser.byte_offset());
        text = rest;
        Some(value)
    })
}

/// Returns the line in which each user begins. The users must be parts of `text`, in their order.
fn first_lines(text: &str, users: &[&str]) -> Vec<usize> {
    let mut lines = Vec::new();
    let mut line = 1;
    let mut previous = 0;
    for user in users {
        let start = user.as_ptr().addr() - text.as_ptr().addr();
        line += text[previous..start].matches('\n').count();
        lines.push(line);
        previous = start;
    }
    lines
}

/// Returns a cell whose text counts as it is, like one in quotes.
fn cell(text: &str) -> Cell {
    Cell {
        text: text.into(),
        is_quoted: true,
        is_malformed: false,
        is_absent: false,
    }
}
