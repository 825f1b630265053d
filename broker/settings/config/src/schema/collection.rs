//! Settings that are optional, inherited or calculated by default, or lists.

use std::ops::{Deref, RangeInclusive};

use super::key_reference::KeyReference;
use super::setting::{Reader, Setting};
use super::tree::{Node, Value};

impl<T: Setting> Setting for Option<T> {
    const IS_SECRET: bool = T::IS_SECRET;
    const DEFAULT_BOUNDS: Option<RangeInclusive<u64>> = T::DEFAULT_BOUNDS;

    fn expected() -> String {
        let expected = T::expected();
        match T::WORD_FOR_NONE {
            Some(word) if !word.is_empty() && !expected.contains(&format!("\"{word}\"")) => {
                match expected.strip_suffix(&format!(", or \"{AUTO}\"")) {
                    Some(values) => format!("{values}, \"{word}\" or \"{AUTO}\""),
                    None => format!("{expected}, or \"{word}\""),
                }
            }
            _ => expected,
        }
    }

    fn read(node: &Node, reader: &mut Reader) -> Option<Self> {
        match (&node.value, T::WORD_FOR_NONE) {
            (Value::Text(text) | Value::Raw(text), Some(none)) if text == none => Some(None),
            _ => T::read(node, reader).map(Some),
        }
    }

    fn value(&self) -> Option<Value> {
        match self {
            Some(value) => value.value(),
            None => T::WORD_FOR_NONE.map(|word| Value::Text(word.into())),
        }
    }

    fn append_reference_rows(
        default: Option<&Self>,
        row: KeyReference,
        rows: &mut Vec<KeyReference>,
    ) {
        let before = rows.len();
        T::append_reference_rows(default.and_then(Option::as_ref), row, rows);
        if let (Some(row), Some(none)) = (rows.get_mut(before), T::WORD_FOR_NONE) {
            row.kind = Self::expected();
            if let Some(None) = default {
                row.default = format!("{none:?}");
            }
        }
    }

    fn number_for_bounds_check(&self) -> Option<u64> {
        self.as_ref().and_then(T::number_for_bounds_check)
    }

    fn format_magnitude(number_for_bounds_check: u64) -> String {
        T::format_magnitude(number_for_bounds_check)
    }
}

/// Implements the methods of [`Setting`] for a wrapper of `Option<T>` whose `None` is written as
/// `$word`.
macro_rules! value_or_word {
    ($word:ident) => {
        const DEFAULT_BOUNDS: Option<RangeInclusive<u64>> = T::DEFAULT_BOUNDS;

        fn read(node: &Node, reader: &mut Reader) -> Option<Self> {
            match &node.value {
                Value::Text(text) | Value::Raw(text) if text == $word => Some(Self(None)),
                _ => T::read(node, reader).map(|value| Self(Some(value))),
            }
        }

        fn value(&self) -> Option<Value> {
            match &self.0 {
                Some(value) => value.value(),
                None => Some(Value::Text($word.into())),
            }
        }

        fn number_for_bounds_check(&self) -> Option<u64> {
            self.0.as_ref().and_then(T::number_for_bounds_check)
        }

        fn format_magnitude(number_for_bounds_check: u64) -> String {
            T::format_magnitude(number_for_bounds_check)
        }
    };
}

/// Setting that replaces a more general setting or a built-in value. Written as the value itself,
/// or as `"inherit"` to replace nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Override<T>(pub Option<T>);

impl<T> Deref for Override<T> {
    type Target = Option<T>;

    fn deref(&self) -> &Option<T> {
        &self.0
    }
}

/// Configuration value of an [`Override`] that replaces nothing.
const INHERIT: &str = "inherit";

impl<T: Setting> Setting for Override<T> {
    const IS_SECRET: bool = T::IS_SECRET;

    fn expected() -> String {
        format!("{}, or \"{INHERIT}\"", T::expected())
    }

    value_or_word!(INHERIT);
}

/// Limit that is derived from the machine's resources by default. Written as the value itself, or
/// as `"auto"`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Auto<T>(pub Option<T>);

/// Configuration value of an [`Auto`] limit that is derived from the machine's resources.
const AUTO: &str = "auto";

impl<T: Setting> Setting for Auto<T> {
    const WORD_FOR_NONE: Option<&'static str> = T::WORD_FOR_NONE;
    const IS_SECRET: bool = T::IS_SECRET;

    fn expected() -> String {
        // Doesn't mention the word that turns a setting off, such as "unlimited", because that word is only valid for
        // `Option<Auto<T>>`, not for `Auto<T>` itself.
        format!("{}, or \"{AUTO}\"", T::expected())
    }

    value_or_word!(AUTO);
}

/// Maximum number of entries in a list of configuration values.
const LIST_ENTRIES_MAX: usize = 1024;

/// Checks the number of entries in a list, or of keys in a section.
///
/// # Errors
/// The text of the diagnostic for too many entries.
pub(crate) fn check_entry_count(count: usize) -> Result<(), String> {
    if count > LIST_ENTRIES_MAX {
        return Err(format!(
            "would have {count} entries, but the limit is {LIST_ENTRIES_MAX}; remove some"
        ));
    }
    Ok(())
}

impl<T: Setting> Setting for Vec<T> {
    const IS_SECRET: bool = T::IS_SECRET;

    fn expected() -> String {
        format!("a list, each {}", T::expected())
    }

    fn read(node: &Node, reader: &mut Reader) -> Option<Self> {
        let split;
        let entries = match &node.value {
            Value::List(entries) => entries,
            Value::Raw(text) => {
                let parts = text
                    .split(',')
                    .map(str::trim)
                    .filter(|part| !part.is_empty());
                let origin = &node.origin;
                let entry = |part: &str| Node {
                    value: Value::Raw(part.into()),
                    origin: origin.clone(),
                };
                split = parts.map(entry).collect();
                &split
            }
            _ => {
                reader.report_invalid(node, Self::expected());
                return None;
            }
        };
        if let Err(text) = check_entry_count(entries.len()) {
            reader.report_error(node, text);
            return None;
        }
        Some(
            entries
                .iter()
                .enumerate()
                .filter_map(|(at, node)| reader.entry(at, node))
                .collect(),
        )
    }

    fn value(&self) -> Option<Value> {
        Some(Value::List(
            self.iter()
                .filter_map(T::value)
                .map(Node::from_value)
                .collect(),
        ))
    }

    /// Adds rows to the configuration reference: one per key for a list of tables, and a single one
    /// for other lists.
    fn append_reference_rows(
        default: Option<&Self>,
        row: KeyReference,
        rows: &mut Vec<KeyReference>,
    ) {
        let mut inner = Vec::new();
        T::append_reference_rows(None, row.clone().list_entry(), &mut inner);
        if inner.len() > 1 {
            rows.append(&mut inner);
            return;
        }
        let show = |entry: &T| {
            entry
                .value()
                .map_or_else(String::new, |value| value.to_string())
        };
        let default = default
            .into_iter()
            .flatten()
            .map(show)
            .collect::<Vec<_>>()
            .join(", ");
        rows.push(KeyReference {
            kind: Self::expected(),
            default: format!("[{default}]"),
            ..row
        });
    }
}
