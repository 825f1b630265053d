//! Typed values of placeholders.

use std::{borrow::Cow, collections::HashMap};

use super::error::Reason;
use crate::scan;

/// Maximum number of items in an array or object that is split. It equals the broker's limit for
/// the messages derived from one message.
const MAX_ITEMS: usize = 10_000;

/// Value of a placeholder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value<'a> {
    /// JSON `null`.
    Null,
    /// JSON boolean, or the RETAIN flag.
    Bool(bool),
    /// Number in JSON syntax, exactly as written in the payload.
    Number(Cow<'a, str>),
    /// Text, without quotes or escape sequences.
    Text(Cow<'a, str>),
    /// Valid JSON object or array, exactly as written in the payload.
    Json(&'a str),
    /// Payload or correlation data that is not valid UTF-8.
    Bytes(Cow<'a, [u8]>),
}

impl<'a> Value<'a> {
    /// Converts valid JSON without surrounding whitespace.
    pub(super) fn from_json(json: &'a str) -> Self {
        match json.as_bytes().first() {
            Some(b'"') => Value::Text(scan::unquote(json)),
            Some(b'{' | b'[') => Value::Json(json),
            Some(b't') => Value::Bool(true),
            Some(b'f') => Value::Bool(false),
            Some(b'n') | None => Value::Null,
            Some(_) => Value::Number(json.into()),
        }
    }

    pub(super) fn from_bytes(bytes: &'a [u8]) -> Self {
        match str::from_utf8(bytes) {
            Ok(text) => Value::Text(text.into()),
            Err(_) => Value::Bytes(bytes.into()),
        }
    }

    /// Returns the value as text, or `None` for [`Value::Bytes`].
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Value::Null => Some("null"),
            Value::Bool(true) => Some("true"),
            Value::Bool(false) => Some("false"),
            Value::Number(text) | Value::Text(text) => Some(text),
            Value::Json(json) => Some(json),
            Value::Bytes(_) => None,
        }
    }

    /// Returns the binary data, or the value as text.
    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Value::Bytes(bytes) => bytes,
            _ => self.as_str().unwrap_or_default().as_bytes(),
        }
    }

    /// Returns the members of a JSON object in their order, including repeated names. Returns
    /// `None` for all other values.
    pub fn members(&self) -> Option<Members<'a>> {
        match self {
            Value::Json(json) if json.starts_with('{') => Some(Members(json)),
            _ => None,
        }
    }

    /// Returns the elements of a JSON array. Returns `None` for all other values.
    pub fn elements(&self) -> Option<Elements<'a>> {
        match self {
            Value::Json(json) if json.starts_with('[') => Some(Elements(json)),
            _ => None,
        }
    }

    /// Returns the elements of an array, or the members of an object with their keys.
    pub(super) fn items(&self) -> Result<Vec<Item<'a>>, Reason> {
        if let Some(elements) = self.elements() {
            return collect_bounded(elements.map(|value| Item { key: None, value }));
        }
        let members = collect_bounded(self.members().ok_or(Reason::NotSplittable)?)?;
        let mut items: Vec<Item<'a>> = Vec::with_capacity(members.len());
        let mut positions = HashMap::with_capacity(members.len());
        for (name, value) in members {
            // Of several members with the same name, the last one counts, as it does in paths and
            // in schema validation.
            let position = *positions.entry(name.clone()).or_insert(items.len());
            match items.get_mut(position) {
                Some(earlier) => earlier.value = value,
                None => items.push(Item {
                    key: Some(name),
                    value,
                }),
            }
        }
        Ok(items)
    }

    /// Copies the value. Returns `None` for [`Value::Json`], which can only borrow.
    pub(super) fn into_owned(self) -> Option<Value<'static>> {
        Some(match self {
            Value::Null => Value::Null,
            Value::Bool(boolean) => Value::Bool(boolean),
            Value::Number(text) => Value::Number(text.into_owned().into()),
            Value::Text(text) => Value::Text(text.into_owned().into()),
            Value::Bytes(bytes) => Value::Bytes(bytes.into_owned().into()),
            Value::Json(_) => return None,
        })
    }
}

/// Element of an array, or member of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item<'a> {
    /// Name of a member, for `{key}`.
    pub key: Option<Cow<'a, str>>,
    /// Value for `{item}`.
    pub value: Value<'a>,
}

/// Iterator over the values in a JSON array.
#[derive(Clone, Debug)]
pub struct Elements<'a>(&'a str);

impl<'a> Iterator for Elements<'a> {
    type Item = Value<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        scan::next_item(&mut self.0).map(Value::from_json)
    }
}

/// Iterator over the names and values in a JSON object.
#[derive(Clone, Debug)]
pub struct Members<'a>(&'a str);

impl<'a> Iterator for Members<'a> {
    type Item = (Cow<'a, str>, Value<'a>);

    fn next(&mut self) -> Option<Self::Item> {
        let name = scan::next_item(&mut self.0)?;
        let value = scan::next_item(&mut self.0)?;
        Some((scan::unquote(name), Value::from_json(value)))
    }
}

fn collect_bounded<T>(items: impl Iterator<Item = T>) -> Result<Vec<T>, Reason> {
    let items: Vec<_> = items.take(MAX_ITEMS + 1).collect();
    if items.len() > MAX_ITEMS {
        return Err(Reason::TooManyItems(MAX_ITEMS));
    }
    Ok(items)
}
