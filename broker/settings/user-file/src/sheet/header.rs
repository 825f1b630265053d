//! Finds the header of a table of users, and with it the separator.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::csv::{Cell, Record, Records};
use crate::error::{Error, Result, bail, format_err};
use crate::problems::Column;

/// Separators that are recognized without a line `sep=`.
const SEPARATORS: [u8; 4] = *b",;\t|";
/// Number of rows that are searched for the header, which may follow a title.
const MAX_HEADER_ROW: usize = 20;
/// Line number of a header that is made of the field names in a JSON file.
pub const NO_LINE: usize = 0;

// Accepted column headings, in lower case and with only their letters and digits.
const LOGIN: &[&str] = &[
    "username",
    "userid",
    "login",
    "loginname",
    "mqttuser",
    "mqttusername",
];
/// Fallback headings of the user name column, used if no column has a more specific heading such as `username`.
const NAME: &[&str] = &["name", "user"];
const PASSWORD: &[&str] = &[
    "password",
    "passwd",
    "pass",
    "pwd",
    "secret",
    "mqttpassword",
];
const HASH: &[&str] = &["passwordhash", "hashedpassword", "hash"];
const SALT: &[&str] = &["salt", "passwordsalt", "passwdsalt", "pwdsalt", "hashsalt"];
const SUPERUSER: &[&str] = &["issuperuser", "superuser"];
/// Headings of the tenant column, including the terms that EMQX and VerneMQ use.
const TENANT: &[&str] = &[
    "tenant",
    "tenantid",
    "tenantname",
    "namespace",
    "mountpoint",
];

const ATTRIBUTES: &[&str] = &["attributes"];
const EXPIRES_AT: &[&str] = &["expiresat", "expires"];
const CREATED_AT: &[&str] = &["createdat"];
const CHANGED_AT: &[&str] = &["changedat"];
/// First words of the heading of a column with one attribute.
const ATTRIBUTE_WORDS: [&str; 2] = ["attribute", "attributes"];
/// Characters that may stand between that word and the name of the attribute, besides spaces.
const ATTRIBUTE_SEPARATORS: [char; 5] = ['.', '_', '-', ':', '/'];

/// Row with the headings, and the meaning of its columns.
pub struct Header {
    pub record: Record,
    pub name: Column,
    pub password: Option<Column>,
    pub hash: Option<Column>,
    pub tenant: Option<Column>,
    pub salt: Option<Column>,
    pub superuser: Option<Column>,
    pub profile: ProfileColumns,
    /// Whether the file only names users, which it may then repeat.
    pub has_only_names: bool,
}

/// Columns with the attributes and dates of users.
#[derive(Default)]
pub struct ProfileColumns {
    /// Column with a JSON object.
    pub attributes: Option<Column>,
    /// Columns `attribute.NAME` by the name of their attribute.
    pub single_attributes: BTreeMap<String, Column>,
    pub expires_at: Option<Column>,
    pub created_at: Option<Column>,
    pub changed_at: Option<Column>,
}

impl ProfileColumns {
    /// Returns the columns that the file has.
    pub fn iter(&self) -> impl Iterator<Item = Column> {
        let fixed = [
            self.attributes,
            self.expires_at,
            self.created_at,
            self.changed_at,
        ];
        let single = self.single_attributes.values().copied();
        fixed.into_iter().flatten().chain(single)
    }
}

impl Header {
    /// Finds the first row with the most known headings. Also returns its separator.
    ///
    /// # Errors
    /// No column has the user names, or two columns have the same meaning.
    pub fn find(text: &str) -> Result<(Header, u8)> {
        let separators = declared_separator(text).map_or(SEPARATORS.into(), |it| vec![it]);
        let rows = separators.into_iter().flat_map(|separator| {
            let records = Records::new(text, separator).take(MAX_HEADER_ROW);
            records.map(move |record| (separator, record))
        });
        let known = [LOGIN, NAME, PASSWORD, HASH, TENANT].concat();
        let best =
            rows.min_by_key(|(_, row)| (Reverse(matching_columns(row, &known).len()), row.line));
        let (separator, record) =
            best.ok_or_else(|| Error::new("is empty; start it with the line `name,password`"))?;
        record.check_width()?;
        Ok((Header::new(record)?, separator))
    }

    /// Returns a header and the separator for a plain list of names, or `None` if the text is a table with a header.
    pub fn of_list(text: &str) -> Option<(Header, u8)> {
        let declared = declared_separator(text);
        let line = usize::from(declared.is_some());
        let first_row = |separator: u8| {
            let mut rows = Records::new(text, separator);
            rows.find(|row| row.line > line && row.cells.iter().any(Cell::is_filled))
        };
        let is_used = |separator: &u8| first_row(*separator).is_some_and(|row| row.cells.len() > 1);
        let separator = declared.or_else(|| SEPARATORS.into_iter().find(is_used));
        let separator = separator.unwrap_or(b',');
        if let Some(first) = first_row(separator) {
            // A single heading further down is the name of a user, such as `user`.
            let is_header = |(header, _): (Header, u8)| {
                header.record.line == first.line || filled_cells(&header.record) > 1
            };
            if filled_cells(&first) > 1 || Header::find(text).is_ok_and(is_header) {
                return None;
            }
        }
        let heading = Cell {
            text: "name".into(),
            ..Cell::default()
        };
        let cells = vec![heading];
        Some((Header::new(Record { line, cells }).ok()?, separator))
    }

    /// Forgets all columns that are not part of the name.
    #[must_use]
    pub fn only_names(self) -> Header {
        Header {
            password: None,
            hash: None,
            salt: None,
            superuser: None,
            profile: ProfileColumns::default(),
            has_only_names: true,
            ..self
        }
    }

    /// Finds the meaning of the headings in a row.
    ///
    /// # Errors
    /// No column has the user names, or two columns have the same meaning.
    pub fn new(record: Record) -> Result<Header> {
        let line = record.line;
        let column = |heading, spellings| match matching_columns(&record, spellings)[..] {
            [] => Ok(None),
            [index] => Ok(Some(Column {
                index,
                heading: Some(heading),
            })),
            [first, second, ..] if line == NO_LINE => Err(format_err!(
                "the fields {:?} and {:?} both mean `{heading}`; rename or delete one",
                record.cells[first].text,
                record.cells[second].text
            )),
            [first, second, ..] => Err(format_err!(
                "line {line}, columns {} and {}: both mean `{heading}`; rename or delete one",
                first + 1,
                second + 1
            )),
        };
        let has_login = !matching_columns(&record, LOGIN).is_empty();
        let name = column("name", if has_login { LOGIN } else { NAME })?;
        let name = name.ok_or_else(|| {
            if line == NO_LINE {
                return Error::new("no user has the field `name` or `user_id`; add or rename one");
            }
            format_err!("line {line}: no column has the heading `name`; rename one, or add a header such as `name,password`")
        })?;
        Ok(Header {
            name,
            password: column("password", PASSWORD)?,
            hash: column("password_hash", HASH)?,
            tenant: column("tenant", TENANT)?,
            salt: column("salt", SALT)?,
            superuser: column("is_superuser", SUPERUSER)?,
            profile: ProfileColumns {
                attributes: column("attributes", ATTRIBUTES)?,
                single_attributes: single_attributes(&record)?,
                expires_at: column("expires_at", EXPIRES_AT)?,
                created_at: column("created_at", CREATED_AT)?,
                changed_at: column("changed_at", CHANGED_AT)?,
            },
            has_only_names: false,
            record,
        })
    }

    /// Returns whether the names have the heading that EMQX's own import requires.
    pub fn is_for_emqx(&self) -> bool {
        !matching_columns(&self.record, &["userid"]).is_empty()
    }

    /// Returns the column at a position.
    pub fn column(&self, index: usize) -> Column {
        let used = [
            Some(self.name),
            self.password,
            self.hash,
            self.tenant,
            self.salt,
            self.superuser,
        ];
        let mut used = used.into_iter().flatten().chain(self.profile.iter());
        let found = used.find(|column| column.index == index);
        found.unwrap_or(Column {
            index,
            heading: None,
        })
    }

    /// Returns whether the column of the tenants has EMQX's heading. The devices of such users send no `@TENANT`.
    pub fn has_namespaces(&self) -> bool {
        !matching_columns(&self.record, &["namespace"]).is_empty()
    }

    /// Returns whether spaces surround the heading of a column. Spaces around its cells are then padding, not content.
    pub fn has_spaces_around_heading(&self, column: Column) -> bool {
        let heading = &self.record.cells[column.index].text;
        heading.trim() != heading
    }

    /// Returns whether a row repeats the header, as in concatenated files. Always `false` for a file with one column,
    /// in which the heading could also be a user name.
    pub fn is_duplicate_header_row(&self, row: &Record) -> bool {
        let [own, other] = [&self.record, row].map(|it| it.cells.iter().map(|cell| &cell.text));
        own.len() > 1 && own.eq(other)
    }
}

/// Returns the separator in a first line such as `sep=;`, which Excel understands.
pub fn declared_separator(text: &str) -> Option<u8> {
    let line = text.lines().next()?.trim_matches('"').to_ascii_lowercase();
    let separator = line.strip_prefix("sep=")?.bytes().next();
    separator.filter(|it| it.is_ascii_punctuation() || *it == b'\t')
}

fn filled_cells(row: &Record) -> usize {
    row.cells.iter().filter(|cell| cell.is_filled()).count()
}

/// Finds the columns `attribute.NAME`.
fn single_attributes(row: &Record) -> Result<BTreeMap<String, Column>> {
    let mut columns = BTreeMap::new();
    for (index, cell) in row.cells.iter().enumerate() {
        let heading = Some("attribute");
        if let Some(name) = attribute_name(&cell.text)
            && columns
                .insert(name.to_owned(), Column { index, heading })
                .is_some()
        {
            bail!("two columns have the attribute {name:?}; rename or delete one");
        }
    }
    Ok(columns)
}

/// Returns the name in a heading such as `attribute.NAME` or `Attribute NAME`, as it is written.
fn attribute_name(heading: &str) -> Option<&str> {
    ATTRIBUTE_WORDS.iter().find_map(|word| {
        let (start, rest) = heading.trim().split_at_checked(word.len())?;
        let name = rest.trim_start();
        let name = name
            .strip_prefix(ATTRIBUTE_SEPARATORS)
            .map_or(name, str::trim_start);
        let is_separated = name.len() < rest.len();
        (start.eq_ignore_ascii_case(word) && is_separated && !name.is_empty()).then_some(name)
    })
}

fn matching_columns(row: &Record, spellings: &[&str]) -> Vec<usize> {
    let matches = |index: &usize| {
        let text = &row.cells[*index].text;
        let mut heading = text.to_lowercase();
        heading.retain(char::is_alphanumeric);
        // `attribute.s` is not `attributes`.
        spellings.contains(&&*heading) && attribute_name(text).is_none()
    };
    (0..row.cells.len()).filter(matches).collect()
}
