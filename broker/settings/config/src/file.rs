//! Converts TOML files to trees of nodes with line numbers.

use std::path::Path;
use std::sync::Arc;

use toml::Spanned;
use toml::de::{DeInteger, DeTable, DeValue};

use crate::mosquitto;
use crate::schema::diagnostic::Diagnostic;
use crate::schema::setting::{Reader, Setting};
use crate::schema::text_file::{invisible_character_warning, name_invisible_characters, read_text};
use crate::schema::tree::{Node, Origin, Value};

/// Reads and parses a TOML file. Adds a warning about invisible characters.
///
/// # Errors
/// The file cannot be read, is longer than 1 MiB, or is not valid TOML.
pub fn read(path: &Path, warnings: &mut Vec<Diagnostic>) -> Result<Node, Diagnostic> {
    let file: Arc<Path> = path.into();
    let text = read_text(path).map_err(|error| Diagnostic::about_file(path, error))?;
    warnings.extend(invisible_character_warning(&file, &text));
    parse(&file, &text).map_err(|error| {
        if mosquitto::is_mosquitto_conf(&text) {
            let text = format!(
                "is a mosquitto.conf; load it with --mosquitto-conf {}",
                path.display()
            );
            Diagnostic::about_file(path, text)
        } else {
            error
        }
    })
}

/// Reads the values of a file that may have syntax errors, as far as the parser recognises them.
pub(super) fn read_despite_errors(path: &Path) -> Option<Node> {
    let file = path.into();
    let text = read_text(path).ok()?;
    let lines = Lines::new(&file, &text);
    let (table, _) = DeTable::parse_recoverable(&text);
    Some(Node {
        value: lines.table(table.get_ref()),
        origin: lines.origin(0),
    })
}

/// Reads a file with the keys of a `[[plugins]]` or `[[connectors]]` table.
///
/// # Errors
/// The file cannot be read, or is invalid. Only the first error is returned.
pub fn read_plugin<T: Setting>(path: &Path) -> Result<T, Diagnostic> {
    let describe = |mut error: Diagnostic| {
        name_invisible_characters(std::slice::from_mut(&mut error));
        error
    };
    let node = read(path, &mut Vec::new()).map_err(describe)?;
    let mut reader = Reader::default();
    let plugin = T::read(&node, &mut reader);
    match (plugin, reader.errors.first()) {
        (Some(plugin), None) => Ok(plugin),
        (_, Some(error)) => Err(describe(error.clone())),
        (None, None) => Err(Diagnostic::about_file(path, "is not a table")),
    }
}

/// Parses TOML. `file` is the path for errors and origins.
///
/// # Errors
/// The first syntax error, with its line.
pub fn parse(file: &Arc<Path>, text: &str) -> Result<Node, Diagnostic> {
    let lines = Lines::new(file, text);
    let table = DeTable::parse(text).map_err(|error| {
        let origin = lines.origin(error.span().map_or(0, |span| span.start));
        Diagnostic::at(origin, error.message().replace('\n', "; "))
    })?;
    let origin = lines.origin(table.span().start);
    Ok(Node {
        value: lines.table(table.get_ref()),
        origin,
    })
}

struct Lines<'a> {
    file: &'a Arc<Path>,
    /// Offsets of the line breaks, in ascending order.
    breaks: Vec<usize>,
}

impl<'a> Lines<'a> {
    fn new(file: &'a Arc<Path>, text: &str) -> Self {
        let breaks = text.match_indices('\n').map(|(offset, _)| offset).collect();
        Lines { file, breaks }
    }

    fn origin(&self, offset: usize) -> Origin {
        let newlines = self.breaks.partition_point(|at| *at < offset);
        // The line number cannot overflow, because a file has at most 16 MiB.
        let line = u32::try_from(newlines + 1).unwrap_or(u32::MAX);
        Origin::Line {
            file: self.file.clone(),
            line,
        }
    }

    fn node(&self, value: &Spanned<DeValue<'_>>, at: usize) -> Node {
        let value = match value.get_ref() {
            DeValue::String(text) => Value::Text(text.to_string()),
            DeValue::Integer(number) => integer(number),
            DeValue::Boolean(yes) => Value::Bool(*yes),
            DeValue::Array(array) => Value::List(
                array
                    .iter()
                    .map(|entry| self.node(entry, entry.span().start))
                    .collect(),
            ),
            DeValue::Table(table) => self.table(table),
            DeValue::Float(number) => Value::Literal(number.as_str().to_owned()),
            DeValue::Datetime(date) => Value::Literal(date.to_string()),
        };
        Node {
            value,
            origin: self.origin(at),
        }
    }

    /// Converts a TOML table. Its entries are in the order of the file, each with the line number
    /// of its key.
    fn table(&self, table: &DeTable<'_>) -> Value {
        let mut entries: Vec<_> = table.iter().collect();
        entries.sort_by_key(|(key, _)| key.span().start);
        let entry = |(key, value): (&Spanned<_>, _)| {
            (
                ToString::to_string(key.get_ref()),
                self.node(value, key.span().start),
            )
        };
        Value::Table(entries.into_iter().map(entry).collect())
    }
}

fn integer(number: &DeInteger<'_>) -> Value {
    match i64::from_str_radix(number.as_str(), number.radix()) {
        Ok(number) => Value::Integer(number),
        Err(_) => Value::Literal(number.to_string()),
    }
}
