//! Conversion of untyped values to typed settings.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::mem;
use std::ops::RangeInclusive;

use dunlin_auth::describe_invisible;

use super::diagnostic::{Diagnostic, closest_match};
use super::key_reference::KeyReference;
use super::tree::{Node, Origin, Value};

/// Type of a configuration value.
pub trait Setting: Sized {
    /// Word that stands for a missing value if the key is an `Option`, such as `"unlimited"`.
    /// `None` if a missing value can only be expressed by omitting the key.
    const WORD_FOR_NONE: Option<&'static str> = None;

    /// Whether invalid values may contain secrets. Errors then mention only the type of the value.
    const IS_SECRET: bool = false;

    /// Bounds of the type, for keys that declare none.
    const DEFAULT_BOUNDS: Option<RangeInclusive<u64>> = None;

    /// Keys of a group: a section whose keys belong to the table that contains it, instead of a
    /// table of their own. `None` for all other types.
    const GROUP_KEYS: Option<&'static [&'static str]> = None;

    /// Returns a description of the accepted values, such as "a number".
    fn expected() -> String;

    /// Converts a node of the configuration tree to this type. If the value is invalid, reports an
    /// error to `reader` and returns `None`.
    fn read(node: &Node, reader: &mut Reader) -> Option<Self>;

    /// Converts the setting back to an untyped value. `None` means that the key is omitted.
    fn value(&self) -> Option<Value>;

    /// Adds the rows of the configuration reference for this setting to `rows`.
    fn append_reference_rows(
        default: Option<&Self>,
        row: KeyReference,
        rows: &mut Vec<KeyReference>,
    ) {
        let default = default
            .and_then(Self::value)
            .map_or_else(String::new, |v| v.to_string());
        rows.push(KeyReference {
            kind: Self::expected(),
            default,
            ..row
        });
    }

    /// Returns the value that bounds apply to: the number itself, bytes or milliseconds. `None` if
    /// the type has no bounds.
    fn number_for_bounds_check(&self) -> Option<u64> {
        None
    }

    /// Formats a number returned by `number_for_bounds_check` as written in TOML.
    fn format_magnitude(number_for_bounds_check: u64) -> String {
        number_for_bounds_check.to_string()
    }
}

/// Parses a tree of untyped values. Tracks the current path and collects errors.
#[derive(Debug, Default)]
pub struct Reader {
    path: String,
    /// Bounds of the current key, described for errors.
    bounds: Option<String>,
    /// Whether the current value may contain a secret, which errors must not show.
    is_secret: bool,
    /// Configuration errors found so far.
    pub errors: Vec<Diagnostic>,
    /// Place where each configuration key was written.
    pub origins: BTreeMap<String, Origin>,
}

impl Reader {
    /// Parses `key` of `table`, or the keys of a group. Returns `default` if the key is missing. If
    /// its value is invalid or out of bounds, reports an error and returns `default`, too.
    pub fn key<T: Setting>(
        &mut self,
        table: &Node,
        key: &str,
        default: T,
        bounds: Option<RangeInclusive<u64>>,
    ) -> T {
        if T::GROUP_KEYS.is_some() {
            return T::read(table, self).unwrap_or(default);
        }
        let Some(node) = table.get(key) else {
            return default;
        };
        let bounds = bounds.or(T::DEFAULT_BOUNDS);
        self.with_path_step(key, |reader| {
            let around = mem::replace(
                &mut reader.bounds,
                bounds.as_ref().map(describe_bounds::<T>),
            );
            let is_secret = mem::replace(&mut reader.is_secret, T::IS_SECRET);
            let value = reader
                .parse_setting(node)
                .and_then(|value| reader.read_within_bounds(node, value, bounds));
            (reader.bounds, reader.is_secret) = (around, is_secret);
            value
        })
        .unwrap_or(default)
    }

    /// Parses an entry of a list.
    pub fn entry<T: Setting>(&mut self, index: usize, node: &Node) -> Option<T> {
        let around = mem::replace(&mut self.is_secret, T::IS_SECRET);
        let value = self.with_path_step(&format!("[{index}]"), |reader| reader.parse_setting(node));
        self.is_secret = around;
        value
    }

    /// Reports an error for each key of the table `node` that is not in `keys`. If `node` is not a table, reports that
    /// and returns `None`.
    pub fn check_table_keys(&mut self, node: &Node, keys: &[&'static str]) -> Option<()> {
        let Value::Table(entries) = &node.value else {
            self.report_invalid(node, "a table of keys");
            return None;
        };
        for (key, value) in entries {
            if !keys.contains(&key.as_str()) {
                self.with_path_step(key, |reader| reader.report_unknown_key(value, key, keys));
            }
        }
        Some(())
    }

    /// Reports that `node` has an invalid value.
    pub fn report_invalid(&mut self, node: &Node, expected: impl Display) {
        self.report_invalid_with_advice(node, expected, None);
    }

    /// Like [`report_invalid`](Self::report_invalid), but adds `advice`, or else names an invisible character of the value.
    pub fn report_invalid_with_advice(
        &mut self,
        node: &Node,
        expected: impl Display,
        advice: Option<String>,
    ) {
        let bounds = match &self.bounds {
            Some(bounds) => format!(", {bounds}"),
            None => String::new(),
        };
        let found = if self.is_secret {
            node.value.kind().into()
        } else {
            node.value.to_string()
        };
        let advice = advice.or_else(|| match &node.value {
            Value::Text(text) | Value::Raw(text) => name_invisible_character(node, text),
            _ => None,
        });
        let mut text = format!("needs {expected}{bounds}, not {found}");
        if let Some(advice) = advice.filter(|_| !self.is_secret) {
            text += &format!("; {advice}");
        }
        self.report_error(node, text);
    }

    /// Reports a problem of the current key, whose value is `node`.
    pub fn report_error(&mut self, node: &Node, text: String) {
        let (origin, key) = (node.origin.clone(), self.path.clone());
        self.errors.push(Diagnostic { origin, key, text });
    }

    fn parse_setting<T: Setting>(&mut self, node: &Node) -> Option<T> {
        self.origins.insert(self.path.clone(), node.origin.clone());
        T::read(node, self)
    }

    fn read_within_bounds<T: Setting>(
        &mut self,
        node: &Node,
        value: T,
        bounds: Option<RangeInclusive<u64>>,
    ) -> Option<T> {
        match (value.number_for_bounds_check(), bounds) {
            (Some(size), Some(bounds)) if !bounds.contains(&size) => {
                self.report_invalid(node, T::expected());
                None
            }
            _ => Some(value),
        }
    }

    fn report_unknown_key(&mut self, node: &Node, key: &str, keys: &[&'static str]) {
        let advice = match (closest_match(key, keys), &node.origin) {
            (Some(near), Origin::Variable(name)) => {
                let stem = &name[..name.len() - key.len().min(name.len())];
                format!("did you mean {stem}{}?", near.to_uppercase())
            }
            (Some(near), _) => format!("did you mean {near:?}?"),
            (None, _) => format!("valid keys are {}", keys.join(", ")),
        };
        let advice = name_invisible_character(node, key).unwrap_or(advice);
        self.report_error(node, format!("unknown key; {advice}"));
    }

    fn with_path_step<R>(&mut self, step: &str, read: impl FnOnce(&mut Reader) -> R) -> R {
        let length = self.path.len();
        if length > 0 && !step.starts_with('[') {
            self.path.push('.');
        }
        self.path.push_str(step);
        let result = read(self);
        self.path.truncate(length);
        result
    }
}

/// Describes an invisible character in the key or value of a node that is not from a file. Errors in files get this for
/// their whole line, from [`name_invisible_characters`](super::text_file::name_invisible_characters).
fn name_invisible_character(node: &Node, text: &str) -> Option<String> {
    match node.origin {
        Origin::Line { .. } | Origin::Directive { .. } => None,
        _ => describe_invisible(text),
    }
}

/// Describes bounds for users, such as "from 1 to 65535" or "of at least 1s".
pub fn describe_bounds<T: Setting>(bounds: &RangeInclusive<u64>) -> String {
    let least = T::format_magnitude(*bounds.start());
    match *bounds.end() {
        u64::MAX => format!("of at least {least}"),
        end => format!("from {least} to {}", T::format_magnitude(end)),
    }
}

/// Describes the bounds that a configuration key declares, or else the bounds of its type.
pub fn bounds_of<T: Setting>(declared: Option<RangeInclusive<u64>>) -> Option<String> {
    declared
        .or(T::DEFAULT_BOUNDS)
        .as_ref()
        .map(describe_bounds::<T>)
}
