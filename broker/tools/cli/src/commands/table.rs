//! Formats tables for display.

/// Title of a column, and the function that formats its cell for an item.
pub type Column<T> = (&'static str, fn(&T) -> String);

/// Formats a [table](format_table) with one row per item.
pub fn format_items<T, const N: usize>(columns: [Column<T>; N], items: &[T]) -> String {
    let row = |item: &T| columns.map(|(_, cell)| cell(item));
    let rows: Vec<_> = items.iter().map(row).collect();
    format_table(columns.map(|(title, _)| title), &rows)
}

/// Formats a table with a line of titles and one line per row. Columns adapt to their contents.
/// Columns with numbers are aligned to the right.
pub fn format_table<const N: usize>(titles: [&str; N], rows: &[[String; N]]) -> String {
    let width = |column: usize| {
        let cells = rows.iter().map(|row| row[column].chars().count());
        cells.fold(titles[column].len(), usize::max)
    };
    let widths: [usize; N] = std::array::from_fn(width);
    let is_number = |text: &String| {
        // A cell with ": " is not a number, but an error message that may begin with an IP address.
        text == "-" || (text.starts_with(|c: char| c.is_ascii_digit()) && !text.contains(": "))
    };
    let is_numeric: [bool; N] = std::array::from_fn(|column| {
        !rows.is_empty() && rows.iter().all(|row| is_number(&row[column]))
    });
    let line = |cells: [&str; N]| {
        let cells = cells.iter().zip(widths).zip(is_numeric);
        let padded = cells.map(|((cell, width), figures)| {
            if figures {
                format!("{cell:>width$}")
            } else {
                format!("{cell:<width$}")
            }
        });
        let line = padded.collect::<Vec<_>>().join("  ");
        format!("{}\n", line.trim_end())
    };
    let rows = rows.iter();
    let rows = rows.map(|row| line(std::array::from_fn(|column| row[column].as_str())));
    std::iter::once(line(titles)).chain(rows).collect()
}

/// Shortens a text to `maximum` characters by removing the middle. Client IDs can have up to 65,535
/// bytes.
pub fn shorten(text: String, maximum: usize) -> String {
    const ELLIPSIS: &str = "...";
    let characters = text.chars().count();
    if characters <= maximum {
        return text;
    }
    let kept = maximum.saturating_sub(ELLIPSIS.len());
    let (start, end) = (kept.div_ceil(2), kept / 2);
    let start = text.chars().take(start);
    let end = text.chars().skip(characters - end);
    start.chain(ELLIPSIS.chars()).chain(end).collect()
}

#[cfg(test)]
mod tests {
    use super::{format_table, shorten};

    #[test]
    fn long_texts_are_shortened_in_the_middle() {
        for (text, expected) in [
            ("pump-12345", "pump-12345"),
            ("pump-123456", "pump...456"),
            ("\u{e4}\u{f6}\u{fc}-123456789", "\u{e4}\u{f6}\u{fc}-...789"),
        ] {
            assert_eq!(shorten(text.into(), 10), expected);
        }
        assert_eq!(shorten("x".repeat(60_000), 60).len(), 60);
    }

    #[test]
    fn columns_adapt_to_their_contents() {
        let rows = [["pump", "7"], ["historian", "12"]].map(|row| row.map(str::to_owned));
        let expected = "CLIENT     QUEUED\npump            7\nhistorian      12\n";
        assert_eq!(format_table(["CLIENT", "QUEUED"], &rows), expected);
    }
}
