//! Properties that hold for any CSV file. Checked by the fuzz target, and by a test with the seed corpus.

// The module is private, and needs none of the crate's other code.
#[allow(dead_code, reason = "only the import uses some of the functions")]
#[path = "../src/commands/users/csv.rs"]
mod syntax;

use syntax::{Records, format, unescape_formula};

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
