//! Errors in a file of users, which are reported together.

use std::collections::BTreeMap;

/// Maximum number of messages about a file, and of ranges of lines in one message.
const MAX_LISTED: usize = 1_000;

/// Column of a file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Column {
    /// Position, from 0.
    pub index: usize,
    /// Standard heading of the column, if the import uses it.
    pub heading: Option<&'static str>,
}

/// How messages name a place in a file.
#[derive(Clone, Copy)]
pub enum Places {
    /// Line and column of a table.
    Cells,
    /// First line of a JSON object.
    Lines,
    /// Position of a JSON object, from 1, in a file that has several in one line.
    Entries,
}

impl Places {
    /// Formats row numbers, as in `lines 2-5, 9`.
    pub fn describe(self, rows: &[usize]) -> String {
        let mut all = rows.chunk_by(|row, next| row + 1 == *next);
        let runs = all.by_ref().take(MAX_LISTED).map(|run| match run {
            [first, .., last] => format!("{first}-{last}"),
            single => single[0].to_string(),
        });
        let noun = match (self, rows.len()) {
            (Places::Entries, 1) => "entry",
            (Places::Entries, _) => "entries",
            (_, 1) => "line",
            _ => "lines",
        };
        let listed = Vec::from_iter(runs).join(", ");
        let more = if all.next().is_some() {
            " and more"
        } else {
            ""
        };
        format!("{noun} {listed}{more}")
    }
}

/// Line numbers of the problems in a file, grouped by column and message. The messages never quote a cell, because
/// any cell may contain a misplaced password.
pub struct Problems {
    places: Places,
    lines: BTreeMap<(Column, String), Vec<usize>>,
}

impl Problems {
    pub fn new(places: Places) -> Self {
        Problems {
            places,
            lines: BTreeMap::new(),
        }
    }

    pub fn add(&mut self, line: usize, column: Column, text: impl Into<String>) {
        self.lines
            .entry((column, text.into()))
            .or_default()
            .push(line);
    }

    /// Returns a message for each problem, with all lines that have it, in the order of the file.
    pub fn messages(&self) -> Vec<String> {
        let mut problems = Vec::from_iter(&self.lines);
        problems.sort_by_cached_key(|(_, lines)| lines.iter().min().copied());
        let hidden = problems.len().saturating_sub(MAX_LISTED);
        problems.truncate(MAX_LISTED);
        let messages = problems.into_iter().map(|((column, text), lines)| {
            let mut lines = lines.clone();
            lines.sort_unstable();
            let lines = self.places.describe(&lines);
            let number = column.index + 1;
            match (self.places, column.heading) {
                (Places::Cells, Some(heading)) => {
                    format!("{lines}, column {number} ({heading}): {text}")
                }
                (Places::Cells, None) => format!("{lines}, column {number}: {text}"),
                (_, Some(heading)) => format!("{lines} ({heading}): {text}"),
                (_, None) => format!("{lines}: {text}"),
            }
        });
        let more = (hidden > 0).then(|| format!("{hidden} more problems are not shown"));
        messages.chain(more).collect()
    }
}
