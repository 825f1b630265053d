//! Formats tables for display.

use std::array::from_fn;

use comfy_table::{CellAlignment, Row, Table, presets};
use dunlin_text::printable::printable;

/// Title of a column, and the function that formats its cell for an item.
pub type Column<T> = (&'static str, fn(&T) -> String);

/// Formats a [table](format_table) with one row per item.
pub fn format_items<T, const N: usize>(columns: [Column<T>; N], items: &[T]) -> String {
    let row = |item: &T| columns.map(|(_, cell)| cell(item));
    let rows: Vec<_> = items.iter().map(row).collect();
    format_table(columns.map(|(title, _)| title), &rows)
}

/// Like [`format_items`], but returns the line `if_empty` instead of a table without rows.
pub fn format_items_or<T, const N: usize>(
    columns: [Column<T>; N],
    items: &[T],
    if_empty: &str,
) -> String {
    if items.is_empty() {
        return format!("{if_empty}\n");
    }
    format_items(columns, items)
}

/// Formats a table with a line of titles and one line per row. Columns adapt to their contents.
/// Columns with numbers are aligned to the right.
pub fn format_table<const N: usize>(titles: [&str; N], rows: &[[String; N]]) -> String {
    let is_numeric =
        from_fn(|column| !rows.is_empty() && rows.iter().all(|row| is_number(&row[column])));
    let mut lines = vec![titles];
    lines.extend(rows.iter().map(|row| row.each_ref().map(String::as_str)));
    align(&lines, is_numeric)
}

/// Formats names with their values in two columns, with an empty line between the groups.
pub fn format_fields<Name: AsRef<str>>(groups: &[&[(Name, String)]]) -> String {
    let mut lines = Vec::new();
    for group in groups.iter().filter(|group| !group.is_empty()) {
        if !lines.is_empty() {
            lines.push(["", ""]);
        }
        lines.extend(
            group
                .iter()
                .map(|(name, value)| [name.as_ref(), value.as_str()]),
        );
    }
    align(&lines, [false; 2])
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

/// Pads each cell to the width of the widest one in its column. Each row is one line, so that scripts can split it.
fn align<const N: usize>(lines: &[[&str; N]], is_right_aligned: [bool; N]) -> String {
    // Text in the last column needs no padding. It stays whole, with any spaces at its end, as a client ID may have.
    let padded_columns = if is_right_aligned[N - 1] { N } else { N - 1 };
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    for line in lines {
        let mut row = Row::from(line[..padded_columns].iter().copied().map(printable));
        row.max_height(1);
        table.add_row(row);
    }
    for (column, is_right_aligned) in table.column_iter_mut().zip(is_right_aligned) {
        column.set_padding((0, 2));
        if is_right_aligned {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    let mut padded_lines = table.lines();
    let mut text = String::new();
    for line in lines {
        // A table without padded columns has no lines.
        let padded = padded_lines.next().unwrap_or_default();
        match line[padded_columns..] {
            [] | [""] => text += padded.trim_end(),
            _ => text += &(padded + line[N - 1]),
        }
        text.push('\n');
    }
    text
}

/// Returns whether a cell is empty or begins with a number. Versions, IP addresses and error messages are text.
fn is_number(cell: &str) -> bool {
    let first_word = cell.split(' ').next().unwrap_or_default();
    let is_text = first_word.matches('.').count() > 1 || cell.contains(": ");
    cell == "-" || (cell.starts_with(|c: char| c.is_ascii_digit()) && !is_text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_and_addresses_begin_below_their_titles() {
        let rows = [
            ["10.0.0.1:7883", "0.4.0"],
            ["10.0.100.200:7883", "0.5.0 (9dcd25d81515)"],
        ];
        let rows = rows.map(|row| row.map(str::to_owned));
        let expected = "ADDRESS            VERSION\n10.0.0.1:7883      0.4.0\n10.0.100.200:7883  0.5.0 (9dcd25d81515)\n";
        assert_eq!(format_table(["ADDRESS", "VERSION"], &rows), expected);
    }

    #[test]
    fn a_long_cell_widens_its_column_in_all_groups() {
        let text = format_fields(&[&[("a", "1".into())], &[("long", "2".into())]]);
        assert_eq!(text, "a     1\n\nlong  2\n");
    }

    #[test]
    fn each_row_is_one_line_whose_last_cell_stays_whole() {
        let long = format!("{} ", "x".repeat(70_000));
        let text = format_fields(&[&[("a\n", long.clone())]]);
        assert_eq!(text, format!("a\\n  {long}\n"));
        let text = format_fields(&[&[(long, "1".into())]]);
        assert_eq!(text.lines().count(), 1);
    }

    #[test]
    fn wide_characters_count_twice() {
        let text = format_fields(&[&[("温度", "1".into()), ("a", "2".into())]]);
        assert_eq!(text, "温度  1\na     2\n");
    }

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
