//! Names and content of the audit trail's files.
//!
//! A file consists of checksummed [`Records`] with JSON. The version of the format is in the file name, where damage
//! cannot change it.

use std::io::{self, BufRead};

use dunlin_api::audit::AuditEntry;
use dunlin_log::{Records, write_record};
use serde::{Deserialize, Serialize};

use crate::budget::Budget;

const EXTENSION: &str = ".v1";
/// Size above which a record counts as damaged.
const MAX_RECORD_BYTES: usize = 256 << 10;

/// Line of a file.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Record {
    Entry(Box<AuditEntry>),
    /// Origins whose entries were all deleted, each with its last sequence number.
    Deleted(Vec<(String, u64)>),
}

pub fn file_name(budget: Budget, number: u64) -> String {
    format!("{budget}-{number:08}{EXTENSION}")
}

/// Returns the number in the name of a file of `budget`, or `None` for other files.
pub fn file_number(budget: Budget, name: &str) -> Option<u64> {
    let (_, number) = name.strip_suffix(EXTENSION)?.split_once('-')?;
    let number = number.parse().ok()?;
    (file_name(budget, number) == name).then_some(number)
}

/// Appends a record to `out`.
pub fn encode(record: &Record, out: &mut Vec<u8>) -> io::Result<()> {
    write_record(out, &serde_json::to_vec(record)?)
}

/// Returns the records of a file, with `None` for each damaged part.
pub fn decode(file: impl BufRead) -> io::Result<Vec<Option<Record>>> {
    let parse = |json: Vec<u8>| serde_json::from_slice(&json).ok();
    let records = Records::new(file, MAX_RECORD_BYTES);
    records
        .map(|record| Ok(record?.content.and_then(parse)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &[u8] = include_bytes!("golden.v1");

    #[test]
    fn the_format_is_stable() {
        let mut bytes = Vec::new();
        for record in decode(GOLDEN).unwrap() {
            encode(&record.unwrap(), &mut bytes).unwrap();
        }
        assert_eq!(bytes, GOLDEN);
        assert_eq!(file_number(Budget::Changes, "changes-00000007.v1"), Some(7));
        assert_eq!(file_number(Budget::Changes, "changes-00000007.v2"), None);
        assert_eq!(file_number(Budget::Exports, "changes-00000007.v1"), None);
    }
}
