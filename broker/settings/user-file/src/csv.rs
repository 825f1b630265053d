//! Syntax of CSV files, and the protection of their cells against being evaluated as formulas.

use csv_core::{ReadFieldResult, Reader, ReaderBuilder};

use crate::error::{Result, bail};

/// Characters with which a formula begins. Spreadsheets in East Asian locales also accept their full-width forms.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// Maximum number of cells in a record, as in spreadsheets.
const MAX_COLUMNS: usize = 16_384;

/// Texts besides `NULL` that databases and scripts write for a missing value.
const NULL_MARKERS: [&str; 8] = [
    "\\N",
    "None",
    "NaN",
    "N/A",
    "<NA>",
    "<nil>",
    "(nil)",
    "undefined",
];

/// Cell of a record.
#[derive(Default)]
pub struct Cell {
    pub text: String,
    pub is_quoted: bool,
    /// Whether the cell begins with a quote, but doesn't end with the matching one.
    pub is_malformed: bool,
    /// Whether the cell stands for a field that a JSON object lacks.
    pub is_absent: bool,
}

/// Row of a table. It has several lines if a cell contains line breaks.
pub struct Record {
    /// Number of the first line, from 1.
    pub line: usize,
    pub cells: Vec<Cell>,
}

impl Cell {
    pub fn is_filled(&self) -> bool {
        !self.text.trim().is_empty()
    }

    /// Returns whether the cell looks like a missing value in the export of a database.
    pub fn is_null(&self) -> bool {
        !self.is_quoted && is_null_marker(self.text.trim())
    }
}

impl Record {
    /// Checks that the record was read completely.
    ///
    /// # Errors
    /// The record has too many cells.
    pub fn check_width(&self) -> Result<()> {
        if self.cells.len() > MAX_COLUMNS {
            let line = self.line;
            bail!(
                "line {line}: has more than {MAX_COLUMNS} columns; delete those that the import ignores"
            );
        }
        Ok(())
    }
}

/// Iterator over the CSV records of a text whose line breaks are `\n`. If a record has too many columns (see
/// [`Record::check_width`]), the iterator returns that record and then stops.
pub struct Records<'a> {
    reader: Reader,
    rest: &'a str,
    line: usize,
    /// Buffer for the content of the current cell, large enough for the whole input.
    buffer: Vec<u8>,
}

impl<'a> Records<'a> {
    /// Creates the iterator. `separator` must be an ASCII character.
    pub fn new(text: &'a str, separator: u8) -> Self {
        debug_assert!(separator.is_ascii());
        Records {
            reader: ReaderBuilder::new().delimiter(separator).build(),
            rest: text,
            line: 1,
            buffer: vec![0; text.len() + 1],
        }
    }

    /// Returns the next cell, and whether it is the last of its record.
    fn read_cell(&mut self) -> (Cell, bool) {
        let unpadded = self.rest.trim_start_matches(' ');
        let is_quoted = unpadded.starts_with('"');
        let input = if is_quoted { unpadded } else { self.rest };
        let (result, read, written) = self.reader.read_field(input.as_bytes(), &mut self.buffer);
        let (mut raw, rest) = input.split_at(read);
        self.rest = rest;
        self.line += raw.matches('\n').count();
        if let ReadFieldResult::Field { .. } = result {
            raw = &raw[..read.saturating_sub(1)];
        }
        let padding = if is_quoted {
            raw.len() - raw.trim_end_matches(' ').len()
        } else {
            0
        };
        let text = String::from_utf8_lossy(&self.buffer[..written - padding]).into_owned();
        // Checks the quoting here, because the CSV parser never fails: with unbalanced quotes, it would drop quotes
        // from a password, or read all further rows as one cell.
        let is_malformed = is_quoted && quote(&text) != raw[..raw.len() - padding];
        let cell = Cell {
            text,
            is_quoted,
            is_malformed,
            is_absent: false,
        };
        (cell, result != ReadFieldResult::Field { record_end: false })
    }
}

impl Iterator for Records<'_> {
    type Item = Record;

    fn next(&mut self) -> Option<Record> {
        while let Some(rest) = self.rest.strip_prefix('\n') {
            (self.rest, self.line) = (rest, self.line + 1);
        }
        if self.rest.is_empty() {
            return None;
        }
        let (line, mut cells) = (self.line, Vec::new());
        loop {
            let (cell, is_last) = self.read_cell();
            cells.push(cell);
            if cells.len() > MAX_COLUMNS {
                self.rest = "";
                return Some(Record { line, cells });
            }
            if is_last {
                return Some(Record { line, cells });
            }
        }
    }
}

/// Formats a table. A cell that would be a formula gets an apostrophe in front, which [`unescape_formula`] removes.
pub fn format<'a, const N: usize>(
    header: [&str; N],
    rows: impl Iterator<Item = [&'a str; N]>,
) -> String {
    let mut text = header.join(",") + "\n";
    for row in rows {
        text += &row.map(format_cell).join(",");
        text.push('\n');
    }
    // Excel reads files without a byte order mark in the code page of the system.
    if !text.is_ascii() {
        text.insert(0, '\u{FEFF}');
    }
    text
}

/// Removes the apostrophe that [`format()`] adds.
pub fn unescape_formula(text: &str) -> &str {
    let unescaped = text.strip_prefix('\'').filter(|rest| needs_escape(rest));
    unescaped.unwrap_or(text)
}

fn format_cell(text: &str) -> String {
    // Spreadsheets may split at other characters than commas, so all unusual cells get quotes.
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_.@$/=".contains(it);
    if needs_escape(text) {
        quote(&format!("'{text}"))
    } else if text.chars().all(is_plain) && !is_null_marker(text) {
        text.into()
    } else {
        quote(text)
    }
}

/// Returns whether a text looks like a formula, or like an escaped one.
pub fn needs_escape(text: &str) -> bool {
    text.trim_start_matches('\'').starts_with(FORMULA_STARTS)
}

fn is_null_marker(text: &str) -> bool {
    let word = text.trim_matches(['(', ')', '[', ']', '<', '>']);
    word.eq_ignore_ascii_case("null") || NULL_MARKERS.contains(&text)
}

fn quote(text: &str) -> String {
    format!("\"{}\"", text.replace('"', "\"\""))
}
