//! Reads a table of users, as people and spreadsheets save it.

mod header;

use std::collections::HashMap;

use dunlin_auth::{DecodedText, is_invisible};
use dunlin_subsystems::managed_access::edit::{
    MAX_PASSWORD_BYTES, MAX_USERS, check_hash, check_user_name,
};

use self::header::{Header, declared_separator};
use super::csv::{Cell, Record, Records, unescape_formula};
use super::problems::{Column, Problems};

/// Texts that spreadsheets save for a formula that has failed.
const FORMULA_ERRORS: [&str; 5] = ["#NAME?", "#REF!", "#VALUE!", "#N/A", "#DIV/0!"];

/// Users of a file, and everything that is wrong with it.
pub struct Sheet {
    /// Rows with a valid and unique name.
    pub rows: Vec<Row>,
    pub errors: Problems,
    pub warnings: Problems,
    /// Remarks about the whole file.
    pub notes: Vec<String>,
    header: Header,
}

/// User of a file.
pub struct Row {
    pub line: usize,
    /// User name, including the tenant.
    pub name: String,
    pub secret: Secret,
}

/// Password or hash of a row.
#[derive(PartialEq, Eq)]
pub enum Secret {
    Password(String),
    Hash(String),
    Missing,
    /// The reason is in [`Sheet::errors`].
    Invalid,
}

impl Sheet {
    /// Parses the content of a file.
    ///
    /// # Errors
    /// The file is no table of users, or has too many rows.
    pub fn parse(bytes: &[u8]) -> Result<Sheet, String> {
        let decoded = DecodedText::decode(bytes).filter(|it| !it.text.contains('\0'));
        let decoded = decoded
            .ok_or("is not text in UTF-8 or UTF-16; in a spreadsheet, save it as \"CSV UTF-8\"")?;
        // Programs from the time of DOS end files with this character.
        let text = decoded.text.trim_end_matches('\u{1A}');
        let header = Header::find(text)?;
        let (header_line, records) = (header.record.line, Records::new(text, header.separator));
        let mut sheet = Sheet {
            rows: Vec::new(),
            errors: Problems::default(),
            warnings: Problems::default(),
            notes: notes(&decoded, &header),
            header,
        };
        let mut first_lines = HashMap::new();
        let filled = records.filter(|it| it.line >= header_line && it.cells.iter().any(is_filled));
        for (count, record) in filled.enumerate() {
            if count > MAX_USERS {
                return Err(format!(
                    "has more rows than the limit of {MAX_USERS} managed users; use access.password_file"
                ));
            }
            if !sheet.check_cells(&record) || count == 0 || sheet.header.is_repeated_by(&record) {
                continue;
            }
            let (line, secret) = (record.line, sheet.secret(&record));
            let Some(name) = sheet.name(&record) else {
                continue;
            };
            let first = *first_lines.entry(name.clone()).or_insert(line);
            if first == line {
                sheet.rows.push(Row { line, name, secret });
            } else {
                let text = format!("the user is also in line {first}; keep only one row");
                sheet.errors.add(line, sheet.header.name, text);
            }
        }
        Ok(sheet)
    }

    pub fn name_column(&self) -> Column {
        self.header.name
    }

    /// Returns the column to name in an error about a missing password.
    pub fn password_column(&self) -> Column {
        let header = &self.header;
        header.password.or(header.hash).unwrap_or(header.name)
    }

    /// Returns whether the cells of a record can be trusted.
    fn check_cells(&mut self, record: &Record) -> bool {
        let mut is_valid = true;
        for (index, cell) in record.cells.iter().enumerate() {
            let column = self.header.column(index);
            let text = if cell.is_malformed {
                "the quotes don't match; end the cell with a quote, and double the quotes inside it"
            } else if index >= self.header.record.cells.len() && is_filled(cell) && is_valid {
                "the row has more cells than the header; put quotes around cells that contain the separator"
            } else if record.cells.len() == 1 && self.header.record.cells.len() > 1 {
                // With `--generate`, a footer or a row with another separator would become a user.
                "the row has only one cell; add the separators of the header, or delete the row"
            } else if column.heading.is_some() && !cell.is_quoted && is_converted(&cell.text) {
                "a spreadsheet has made a number or formula of this cell; format the column as text and enter it \
                 again, or put the cell in quotes if it is right"
            } else {
                continue;
            };
            self.errors.add(record.line, column, text);
            is_valid = false;
        }
        is_valid
    }

    fn name(&mut self, record: &Record) -> Option<String> {
        let (line, column) = (record.line, self.header.name);
        let text = |cell: &Cell| unescape_formula(cell.text.trim()).to_owned();
        let Some(mut name) = filled(record, Some(column)).map(|(_, cell)| text(cell)) else {
            self.errors.add(
                line,
                column,
                "the name is missing; enter one, or delete the row",
            );
            return None;
        };
        if let Some((column, tenant)) = filled(record, self.header.tenant) {
            if tenant.text.contains('@') {
                self.errors.add(line, column, "enter the tenant without @");
            }
            name = format!("{name}@{}", text(tenant));
        }
        if let Err(problem) = check_user_name(&name) {
            self.errors.add(line, column, format!("the name {problem}"));
            return None;
        }
        self.warn_of_invisible(line, column, &name);
        Some(name)
    }

    fn secret(&mut self, record: &Record) -> Secret {
        let header = &self.header;
        let (column, secret) = match (filled(record, header.password), filled(record, header.hash))
        {
            (None, None) => return Secret::Missing,
            (Some((column, cell)), None) => (column, password(cell, header.is_padded(column))),
            (None, Some((column, cell))) => (column, hash(cell.text.trim())),
            (Some(_), Some((column, _))) => (
                column,
                Err("the row also has a password; delete one of them".into()),
            ),
        };
        if let Ok(Secret::Password(text)) = &secret {
            self.warn_of_invisible(record.line, column, text);
        }
        secret.unwrap_or_else(|problem| {
            self.errors.add(record.line, column, problem);
            Secret::Invalid
        })
    }

    fn warn_of_invisible(&mut self, line: usize, column: Column, text: &str) {
        if let Some(code) = text.chars().find(|it| is_invisible(*it)).map(u32::from) {
            let text = format!(
                "has the invisible character U+{code:04X}; delete it unless it is intended"
            );
            self.warnings.add(line, column, text);
        }
    }
}

/// Describes the parts of a file that are ignored or guessed.
fn notes(decoded: &DecodedText, header: &Header) -> Vec<String> {
    let encoding = |line| format!("line {line} {}", DecodedText::LATIN_1_WARNING);
    let mut notes = Vec::from_iter(decoded.latin_1_line.map(encoding));
    let line = header.record.line;
    if line > 1 + usize::from(declared_separator(&decoded.text).is_some()) {
        notes.push(format!(
            "ignoring the lines above the header in line {line}"
        ));
    }
    for (index, cell) in header.record.cells.iter().enumerate() {
        if header.column(index).heading.is_none() && is_filled(cell) && !cell.is_malformed {
            notes.push(format!("ignoring column {} ({:?})", index + 1, cell.text));
        }
    }
    notes
}

fn password(cell: &Cell, is_padded: bool) -> Result<Secret, String> {
    let text = if cell.is_quoted {
        &cell.text
    } else {
        cell.text.trim()
    };
    if text != cell.text && !is_padded {
        Err("the password begins or ends with a space; delete it, or put the cell in quotes".into())
    } else if text.contains('\n') {
        Err("the password contains a line break; delete it".into())
    } else if text.len() > MAX_PASSWORD_BYTES {
        Err(format!(
            "the password must have at most {MAX_PASSWORD_BYTES} bytes"
        ))
    } else if check_hash(text).is_ok() {
        Err("this is a hash; move it to a column `password_hash`".into())
    } else {
        Ok(Secret::Password(text.into()))
    }
}

fn hash(text: &str) -> Result<Secret, String> {
    let checked = if text.starts_with('$') {
        check_hash(text)
    } else {
        Err("only hashes that begin with $argon2id$, $7$, $6$ or $2b$ are supported".into())
    };
    let fix = "copy the hash again, or put the password into a column `password`";
    checked.map_err(|problem| format!("{problem}; {fix}"))?;
    Ok(Secret::Hash(text.into()))
}

/// Returns whether a text is a formula's error, a formula such as `="007"`, or a rounded number such as `3.57E+14`.
fn is_converted(text: &str) -> bool {
    let is_number = text.contains("E+") && text.replace(',', ".").parse::<f64>().is_ok();
    is_number || text.starts_with("=\"") || FORMULA_ERRORS.contains(&text)
}

fn filled(record: &Record, column: Option<Column>) -> Option<(Column, &Cell)> {
    column.zip(record.cells.get(column?.index).filter(|it| is_filled(it)))
}

fn is_filled(cell: &Cell) -> bool {
    !cell.text.trim().is_empty()
}

#[cfg(test)]
mod tests;
