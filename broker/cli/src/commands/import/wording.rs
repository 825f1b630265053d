//! Formats the output of imports.

use std::fmt::Display;
use std::path::Path;

/// Formats a number with a noun, such as `1 session` or `2 sessions`.
pub fn count(number: usize, noun: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{number} {noun}{plural}")
}

/// Returns a function that prefixes an error with the path that it concerns.
pub fn at<E: Display>(path: &Path) -> impl Fn(E) -> String {
    move |error| format!("{}: {error}", path.display())
}
