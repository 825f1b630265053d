//! Errors in a file of users, which are reported together.

use std::collections::BTreeMap;

/// Column of a file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Column {
    /// Position, from 0.
    pub index: usize,
    /// Standard heading of the column, if the import uses it.
    pub heading: Option<&'static str>,
}

/// Line numbers of the problems in a CSV file, grouped by column and message. The messages never quote a cell, because
/// any cell may contain a misplaced password.
#[derive(Default)]
pub struct Problems(BTreeMap<(Column, String), Vec<usize>>);

impl Problems {
    /// Adds a problem. Lines with the same problem must be added in ascending order.
    pub fn add(&mut self, line: usize, column: Column, text: impl Into<String>) {
        self.0.entry((column, text.into())).or_default().push(line);
    }

    /// Returns a message for each problem, with all lines that have it, in the order of the file.
    pub fn messages(&self) -> Vec<String> {
        let mut problems = Vec::from_iter(&self.0);
        problems.sort_by_key(|(_, lines)| lines.first());
        let messages = problems.into_iter().map(|((column, text), lines)| {
            let (lines, number) = (describe_lines(lines), column.index + 1);
            match column.heading {
                Some(heading) => format!("{lines}, column {number} ({heading}): {text}"),
                None => format!("{lines}, column {number}: {text}"),
            }
        });
        messages.collect()
    }
}

/// Formats line numbers, as in `lines 2-5, 9`.
fn describe_lines(lines: &[usize]) -> String {
    let runs = lines.chunk_by(|line, next| line + 1 == *next);
    let runs = runs.map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        single => single[0].to_string(),
    });
    let noun = if lines.len() == 1 { "line" } else { "lines" };
    format!("{noun} {}", Vec::from_iter(runs).join(", "))
}
