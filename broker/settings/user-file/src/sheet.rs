//! Reads a table of users, as people and spreadsheets save it.

mod conflicts;
mod emqx;
mod header;
mod json;
mod limits;
mod profile;
mod secret;
mod tenants;

use std::collections::{BTreeMap, HashMap};

use dunlin_auth::{PasswordHash, is_invisible};
use dunlin_catalog::edit::{check_hash, check_user_name};
use dunlin_topic::tenant;

pub use self::emqx::Algorithm;
use self::header::{Header, declared_separator};
use self::json::Table;
use self::limits::Limits;
use self::profile::Profile;
pub use self::secret::Secret;
use self::secret::{hash, password, suggest_options};
use crate::csv::{Cell, Record, Records, unescape_formula};
use crate::error::{Result, bail, format_err};
use crate::problems::{Column, Places, Problems};

/// Texts that spreadsheets save for a formula that has failed.
const FORMULA_ERRORS: [&str; 5] = ["#NAME?", "#REF!", "#VALUE!", "#N/A", "#DIV/0!"];

/// Values of the column `is_superuser` in lower case, also as spreadsheets in other languages save them.
const TRUE: [&str; 5] = ["true", "wahr", "vrai", "verdadero", "vero"];
/// Further values that databases export for `true`. EMQX's own import takes them for `false`.
const TRUE_IN_DATABASES: [&str; 4] = ["t", "1", "yes", "y"];
const FALSE: [&str; 8] = ["false", "f", "0", "no", "n", "falsch", "faux", "falso"];

/// Users parsed from a CSV or JSON file, with the errors and warnings about the file.
pub struct Sheet {
    /// Rows with a valid and unique name.
    pub rows: Vec<Row>,
    pub errors: Problems,
    pub warnings: Problems,
    /// Remarks about the whole file.
    pub notes: Vec<String>,
    header: Header,
    /// Algorithm of the hashes, for a file from EMQX.
    algorithm: Option<Algorithm>,
}

/// Row of a table, which describes one user.
pub struct Row {
    pub line: usize,
    /// User name, including the tenant.
    pub name: String,
    /// Content of the column `tenant`.
    pub tenant: Option<String>,
    pub secret: Secret,
    pub is_superuser: bool,
    /// Boxed, because most large files have no columns for it.
    pub profile: Option<Box<Profile>>,
}

/// Ends of error messages that name the options of a command or a request.
pub struct Remedies {
    /// How to leave out existing users.
    pub skip: &'static str,
    /// How to change or leave out existing users.
    pub replace_or_skip: &'static str,
    /// How to have passwords generated.
    pub generate: &'static str,
}

/// What a command needs from a file.
#[derive(Clone, Copy)]
enum Purpose {
    Import,
    Names,
}

impl Row {
    /// Returns the user name without the tenant from the column `tenant`.
    pub fn short_name(&self) -> &str {
        match tenant::split_user(&self.name) {
            Some((suffix, name)) if self.tenant.as_deref() == Some(suffix) => name,
            _ => &self.name,
        }
    }
}

impl Sheet {
    /// Parses the text of a file, whose line breaks are `\n`.
    ///
    /// # Errors
    /// The file is no table of users, or has too many rows or columns.
    pub fn parse(text: &str, algorithm: Option<Algorithm>) -> Result<Sheet> {
        Sheet::parse_for(Purpose::Import, Limits::Command, text, algorithm)
    }

    /// Like [`parse`](Self::parse), but for a file that the broker has received, and that is imported in one change.
    ///
    /// # Errors
    /// The file is no table of users, has too many rows, columns or attributes, or has an oversized row.
    pub fn parse_request(text: &str) -> Result<Sheet> {
        Sheet::parse_for(Purpose::Import, Limits::Request, text, None)
    }

    /// Like [`parse`](Self::parse), but reads only the names, and also takes a list of them without a header.
    ///
    /// # Errors
    /// The file is no list or table of users, is only a page of a list, or has too many rows or columns.
    pub fn parse_names(text: &str) -> Result<Sheet> {
        Sheet::parse_for(Purpose::Names, Limits::Command, text, None)
    }

    fn parse_for(
        purpose: Purpose,
        limits: Limits,
        text: &str,
        algorithm: Option<Algorithm>,
    ) -> Result<Sheet> {
        // DOS programs end text files with Ctrl-Z (U+001A).
        let text = text.trim_end_matches('\u{1A}');
        let mut notes = Vec::new();
        let is_json = json::is_json(text);
        let mut table = if is_json {
            json::parse(text, limits)?
        } else {
            parse_csv(purpose, limits, text, &mut notes)?
        };
        match purpose {
            Purpose::Import => {
                for (number, name) in ignored_columns(&table.header) {
                    notes.push(if is_json {
                        format!("ignoring the field {name:?}")
                    } else {
                        format!("ignoring column {number} ({name:?})")
                    });
                }
            }
            Purpose::Names if is_json && json::has_next_page(text) => bail!(
                "is only a part of a list, because it has a `next`; write it with `dunlin users list --json` and \
                 without --limit, or delete that field"
            ),
            Purpose::Names => table.header = table.header.only_names(),
        }
        Sheet::read(table, notes, algorithm, limits)
    }

    fn read(
        table: Table<'_>,
        notes: Vec<String>,
        algorithm: Option<Algorithm>,
        limits: Limits,
    ) -> Result<Sheet> {
        let Table {
            header,
            records,
            places,
        } = table;
        limits.check_columns(&header.profile)?;
        if header.salt.is_none() && algorithm.is_some_and(Algorithm::expects_salt) {
            bail!(
                "has no column `salt`; add one, which may be empty, or use --salt-position disable for hashes without salts"
            );
        }
        let header_line = header.record.line;
        let mut sheet = Sheet {
            rows: Vec::new(),
            errors: Problems::new(places),
            warnings: Problems::new(places),
            notes,
            header,
            algorithm,
        };
        let mut first_lines = HashMap::new();
        let mut attribute_count = 0;
        for record in records {
            let record = record?;
            record.check_width()?;
            if record.line < header_line || !record.cells.iter().any(Cell::is_filled) {
                continue;
            }
            limits.check_row(&record)?;
            if !sheet.check_cells(&record)
                || record.line == header_line
                || sheet.header.is_duplicate_header_row(&record)
            {
                continue;
            }
            let (line, secret) = (record.line, sheet.secret(&record));
            let is_superuser = sheet.is_superuser(&record);
            let columns = &sheet.header.profile;
            let profile = profile::read(columns, &record, &mut sheet.errors, &mut sheet.warnings);
            let attributes = profile
                .as_ref()
                .and_then(|profile| profile.attributes.as_ref());
            attribute_count += attributes.map_or(0, BTreeMap::len);
            limits.check_attributes(attribute_count)?;
            let Some((name, tenant)) = sheet.name(&record) else {
                continue;
            };
            let first = *first_lines.entry(name.clone()).or_insert(line);
            if first == line {
                sheet.rows.push(Row {
                    line,
                    name,
                    tenant,
                    secret,
                    is_superuser,
                    profile,
                });
            } else if !sheet.header.has_only_names {
                let first = places.describe(&[first]);
                let text = format!("the user is also in {first}; keep only one row");
                sheet.errors.add(line, sheet.header.name, text);
            }
        }
        Ok(sheet)
    }

    /// Reports malformed cells in a CSV record, such as unbalanced quotes or values that a spreadsheet has mangled.
    /// Returns `true` if there are none.
    fn check_cells(&mut self, record: &Record) -> bool {
        let mut is_valid = true;
        for (index, cell) in record.cells.iter().enumerate() {
            let column = self.header.column(index);
            let may_be_null = [self.header.salt, self.header.superuser].contains(&Some(column))
                || self.header.profile.iter().any(|other| other == column);
            let text = if cell.is_malformed {
                "the quotes don't match; end the cell with a quote, and double the quotes inside it"
            } else if index >= self.header.record.cells.len() && cell.is_filled() && is_valid {
                "the row has more cells than the header; put quotes around cells that contain the separator"
            } else if record.cells.len() == 1 && self.header.record.cells.len() > 1 {
                // With `--generate`, a footer or a row with another separator would become a user.
                "the row has only one cell; add the separators of the header, or delete the row"
            } else if column.heading.is_some()
                && !cell.is_quoted
                && is_mangled_by_spreadsheet(&cell.text)
            {
                "a spreadsheet has made a number or formula of this cell; format the column as text and enter it \
                 again, or put the cell in quotes if it is right"
            } else if column.heading.is_some() && cell.is_null() && !may_be_null {
                "the cell has a marker for a missing value, such as NULL; empty it, or put it in quotes if it is right"
            } else {
                continue;
            };
            self.errors.add(record.line, column, text);
            is_valid = false;
        }
        is_valid
    }

    /// Returns the full user name, and the tenant from its own column.
    fn name(&mut self, record: &Record) -> Option<(String, Option<String>)> {
        let (line, column) = (record.line, self.header.name);
        let text = |cell: &Cell| unescape_formula(cell.text.trim()).to_owned();
        let Some(mut name) = non_empty_cell(record, Some(column)).map(|(_, cell)| text(cell))
        else {
            self.errors.add(
                line,
                column,
                "the name is missing; enter one, or delete the row",
            );
            return None;
        };
        let tenant = non_empty_cell(record, self.header.tenant).map(|(_, cell)| text(cell));
        if let (Some(column), Some(tenant)) = (self.header.tenant, &tenant) {
            if let Err(problem) = check_tenant(&name, tenant) {
                self.errors.add(line, column, problem.to_string());
                return None;
            }
            name = format!("{name}@{tenant}");
        }
        if let Err(problem) = check_user_name(&name) {
            self.errors.add(line, column, format!("the name {problem}"));
            return None;
        }
        self.warn_of_invisible(line, column, &name);
        Some((name, tenant))
    }

    fn is_superuser(&mut self, record: &Record) -> bool {
        let Some((column, cell)) = non_empty_cell(record, self.header.superuser) else {
            return false;
        };
        let value = cell.text.trim().to_lowercase();
        if TRUE_IN_DATABASES.contains(&&*value) {
            if self.header.is_for_emqx() {
                let warning = "not imported as a superuser, as in EMQX; enter true for a superuser";
                self.warnings.add(record.line, column, warning);
                return false;
            }
            return true;
        }
        let is_superuser = TRUE.contains(&&*value);
        if !is_superuser && !FALSE.contains(&&*value) && !cell.is_null() {
            self.errors.add(record.line, column, "enter true or false");
        }
        is_superuser
    }

    fn secret(&mut self, record: &Record) -> Secret {
        let (column, secret) = match (
            non_empty_cell(record, self.header.password),
            non_empty_cell(record, self.header.hash),
        ) {
            (None, None) => return Secret::Missing,
            (Some((column, cell)), None) | (None, Some((column, cell))) => {
                (column, self.read_secret(record, column, cell))
            }
            (Some(_), Some((column, _))) => (
                column,
                Err(format_err!(
                    "the row also has a password; delete one of them"
                )),
            ),
        };
        if let Ok(Secret::Password(text)) = &secret {
            self.warn_of_invisible(record.line, column, text);
            if PasswordHash::is_bare_digest(text) {
                let text = "looks like a hexadecimal hash, but becomes the password; check that the client sends this text";
                self.warnings.add(record.line, column, text);
            }
        }
        secret.unwrap_or_else(|problem| {
            self.errors.add(record.line, column, problem.to_string());
            Secret::Invalid
        })
    }

    /// Reads the only filled cell among the columns `password` and `password_hash`.
    fn read_secret(&mut self, record: &Record, column: Column, cell: &Cell) -> Result<Secret> {
        let is_padded = self.header.has_spaces_around_heading(column);
        // The tables of EMQX 4 have their hashes in a column `password`.
        let is_hash_column = self.header.hash.is_none_or(|hash| hash == column);
        if let Some(algorithm) = self.algorithm.filter(|_| is_hash_column) {
            let salt = match non_empty_cell(record, self.header.salt) {
                Some((_, salt)) if salt.is_quoted => salt.text.as_str(),
                Some((_, salt)) if !salt.is_null() => salt.text.trim(),
                _ => "",
            };
            if salt.is_empty() && algorithm.expects_salt() {
                let text = "has no salt; check that the user has none in EMQX either";
                self.warnings.add(record.line, column, text);
            }
            return algorithm.read(cell, is_padded, salt);
        }
        if self.is_salted(record, cell) {
            bail!(
                "a hash with a separate `salt` doesn't name its algorithm; {}",
                suggest_options(cell.text.trim())
            );
        }
        if self.header.hash == Some(column) {
            hash(cell.text.trim())
        } else {
            password(cell, is_padded)
        }
    }

    /// Returns whether the cell `secret` looks like a bare digest whose salt is in a separate `salt` column, instead of
    /// a self-contained hash that names its algorithm and salt.
    fn is_salted(&self, record: &Record, secret: &Cell) -> bool {
        let text = secret.text.trim();
        match non_empty_cell(record, self.header.salt) {
            // A value in the `salt` column isn't enough: EMQX also exports one for bcrypt hashes, which contain their
            // salt. So the cell is only a bare digest if it doesn't parse as a complete hash.
            Some((_, salt)) if !salt.is_null() => check_hash(text).is_err(),
            _ => self.header.salt.is_some() && PasswordHash::is_bare_digest(text),
        }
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

/// Finds the header and the separator of a CSV file.
fn parse_csv<'a>(
    purpose: Purpose,
    limits: Limits,
    text: &'a str,
    notes: &mut Vec<String>,
) -> Result<Table<'a>> {
    let list = match purpose {
        Purpose::Import => None,
        Purpose::Names => Header::of_list(text),
    };
    let (header, separator) = list.map_or_else(|| Header::find(text), Ok)?;
    limits.check_row(&header.record)?;
    let line = header.record.line;
    if has_too_many_rows(text, separator, line, limits.rows()) {
        return Err(limits.too_many_rows());
    }
    if line > 1 + usize::from(declared_separator(text).is_some()) {
        notes.push(format!(
            "ignoring the lines above the header in line {line}"
        ));
    }
    Ok(Table {
        header,
        records: Box::new(Records::new(text, separator).map(Ok)),
        places: Places::Cells,
    })
}

/// Returns the number and heading of each column that the import doesn't use.
fn ignored_columns(header: &Header) -> impl Iterator<Item = (usize, &str)> {
    let cells = header.record.cells.iter().enumerate();
    let ignored = cells.filter(|(index, cell)| {
        header.column(*index).heading.is_none() && cell.is_filled() && !cell.is_malformed
    });
    ignored.map(|(index, cell)| (index + 1, cell.text.as_str()))
}

/// Checks that `USER@TENANT` names the user within the tenant.
fn check_tenant(user: &str, name: &str) -> Result<()> {
    if name.contains('@') {
        Err(format_err!("enter the tenant without @"))
    } else if !tenant::is_name(name) {
        let limit = tenant::MAX_NAME_BYTES;
        Err(format_err!(
            "a tenant has up to {limit} ASCII letters, digits, - and _; enter its name from [[tenants]]"
        ))
    } else if tenant::split_user(user).is_some_and(|(suffix, _)| suffix == name) {
        Err(format_err!(
            "the name already ends with this tenant; delete it in one of the cells"
        ))
    } else {
        Ok(())
    }
}

/// Returns whether a text is a formula's error, a formula such as `="007"`, or a rounded number such as `3.57E+14`.
fn is_mangled_by_spreadsheet(text: &str) -> bool {
    let is_number = text.contains("E+") && text.replace(',', ".").parse::<f64>().is_ok();
    is_number || text.starts_with("=\"") || FORMULA_ERRORS.contains(&text)
}

fn non_empty_cell(record: &Record, column: Option<Column>) -> Option<(Column, &Cell)> {
    column.zip(
        record
            .cells
            .get(column?.index)
            .filter(|cell| cell.is_filled()),
    )
}

/// Returns whether a CSV text has more than `limit` rows below its header. Keeps none of them in memory.
fn has_too_many_rows(text: &str, separator: u8, header_line: usize, limit: usize) -> bool {
    // Counting lines is much faster, but includes empty ones and line breaks in cells.
    if text.lines().nth(limit).is_none() {
        return false;
    }
    let is_row =
        |record: &Record| record.line > header_line && record.cells.iter().any(Cell::is_filled);
    let mut rows = Records::new(text, separator).filter(is_row);
    rows.nth(limit).is_some()
}

#[cfg(test)]
mod tests;
