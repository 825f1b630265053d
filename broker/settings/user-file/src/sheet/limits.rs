//! Limits for a file in any format. The broker reads the file of a request in its own memory, so that has lower ones.

use dunlin_catalog::edit::{MAX_USERS, MAX_USERS_PER_IMPORT};
use dunlin_catalog::profiles::MAX_ATTRIBUTE_NAME_BYTES;

use super::header::ProfileColumns;
use crate::csv::Record;
use crate::error::{Error, Result, bail, format_err};

/// Maximum number of columns `attribute.NAME` in a request. Each cell is compared with all of them.
const MAX_ATTRIBUTE_COLUMNS: usize = 64;
/// Maximum number of attributes in all rows of a request. Even an empty cell takes memory, because it removes one.
const MAX_ATTRIBUTE_CELLS: usize = 8 * MAX_USERS_PER_IMPORT;
/// Maximum size of a row or JSON object in a request. Parsed JSON can take a hundred times the size of its text.
const MAX_ROW_BYTES: usize = 16 << 10;

const USE_THE_COMMAND: &str = "split the file, or use `dunlin users import`";

/// Limits of a file, by the program that reads it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Limits {
    Command,
    Request,
}

impl Limits {
    pub fn rows(self) -> usize {
        match self {
            Limits::Command => MAX_USERS,
            Limits::Request => MAX_USERS_PER_IMPORT,
        }
    }

    pub fn too_many_rows(self) -> Error {
        match self {
            Limits::Command => format_err!(
                "the file has more rows than the limit of {MAX_USERS} managed users; use a plugin for logins"
            ),
            Limits::Request => {
                format_err!("has more than {MAX_USERS_PER_IMPORT} rows; {USE_THE_COMMAND}")
            }
        }
    }

    /// Checks the size of a row. A cell with an unbalanced quote doesn't count, because it has its own error.
    pub fn check_row(self, record: &Record) -> Result<()> {
        let cells = record.cells.iter().filter(|cell| !cell.is_malformed);
        let bytes = cells.map(|cell| cell.text.len()).sum();
        self.check_size("line", record.line, bytes)
    }

    /// Checks the size of a line or entry, as `noun` says.
    pub fn check_size(self, noun: &str, number: usize, bytes: usize) -> Result<()> {
        if self == Limits::Request && bytes > MAX_ROW_BYTES {
            let limit = MAX_ROW_BYTES >> 10;
            bail!(
                "{noun} {number} is larger than {limit} KiB; delete what the import ignores, or use `dunlin users import`"
            );
        }
        Ok(())
    }

    /// Checks the columns `attribute.NAME`, whose names each row copies.
    pub fn check_columns(self, columns: &ProfileColumns) -> Result<()> {
        if self == Limits::Command {
            return Ok(());
        }
        let mut names = columns.single_attributes.keys();
        if names.len() > MAX_ATTRIBUTE_COLUMNS {
            bail!(
                "has more than {MAX_ATTRIBUTE_COLUMNS} columns with attributes; {USE_THE_COMMAND}"
            );
        }
        if names.any(|name| name.len() > MAX_ATTRIBUTE_NAME_BYTES) {
            bail!(
                "the name of an attribute has more than {MAX_ATTRIBUTE_NAME_BYTES} bytes; rename its column"
            );
        }
        Ok(())
    }

    /// Checks the number of attributes in the rows that were read so far.
    pub fn check_attributes(self, total: usize) -> Result<()> {
        if self == Limits::Request && total > MAX_ATTRIBUTE_CELLS {
            bail!("has more than {MAX_ATTRIBUTE_CELLS} attributes; {USE_THE_COMMAND}");
        }
        Ok(())
    }
}
