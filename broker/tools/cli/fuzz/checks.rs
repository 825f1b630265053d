//! Properties that hold for any file of users. Checked by the fuzz targets, and by a test with the seed corpus.

use std::collections::HashSet;

use dunlin_auth::PasswordHash;
use dunlin_cli::arguments::EmqxHashOptions;
use dunlin_cli::commands::parse_users;
use dunlin_user_file::csv::{Records, format, unescape_formula};

/// Checks that records have ascending line numbers, and that an exported text is no formula and is imported unchanged.
pub fn csv(input: &[u8]) {
    let text = String::from_utf8_lossy(input).replace('\r', "\n");
    let line_count = text.lines().count();
    for separator in *b",;\t" {
        let mut previous = 0;
        for record in Records::new(&text, separator) {
            assert!(previous < record.line && record.line <= line_count);
            previous = record.line;
        }
    }

    let exported = format(["text", "next"], [[text.as_str(), "end"]].into_iter());
    let records = Vec::from_iter(Records::new(exported.trim_start_matches('\u{FEFF}'), b','));
    assert_eq!(records.len(), 2);
    let [cell, next] = &records[1].cells[..] else {
        panic!("wrong number of cells: {exported:?}");
    };
    assert!(!cell.is_malformed && !cell.is_null());
    assert!(!cell.text.starts_with(['=', '+', '-', '@']));
    assert_eq!(unescape_formula(&cell.text), text);
    assert_eq!(next.text, "end");
}

/// Reads a CSV or JSON file with each kind of EMQX's algorithms. Checks that its users have different, printable names
/// and valid hashes.
pub fn users(input: &[u8]) {
    let algorithm = |name: &str, salt_position: Option<&str>| EmqxHashOptions {
        hash_algorithm: Some(name.into()),
        salt_position: salt_position.map(Into::into),
        ..EmqxHashOptions::default()
    };
    let pbkdf2 = EmqxHashOptions {
        mac_fun: Some("sha256".into()),
        iterations: Some(2),
        ..algorithm("pbkdf2", None)
    };
    for options in [
        EmqxHashOptions::default(),
        algorithm("plain", Some("suffix")),
        algorithm("md5", None),
        algorithm("sha256", Some("prefix")),
        algorithm("bcrypt", None),
        pbkdf2,
    ] {
        let mut names = HashSet::new();
        for (name, hash) in parse_users(input, &options).into_iter().flatten() {
            assert!(!name.is_empty() && name.trim() == name, "{name:?}");
            assert!(!name.contains(['\0', '\n']), "{name:?}");
            assert!(hash.is_none_or(|hash| PasswordHash::parse(&hash).is_ok()));
            assert!(names.insert(name));
        }
    }
}
