//! Secrets that are written into the configuration, or read from a file or an environment variable.

use std::path::{Path, PathBuf};

use super::setting::{Reader, Setting};
use super::text_file::{SecretError, read_secret_file};
use super::tree::{Node, Secret, Value};

/// Secret, or the place that contains it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecretSource {
    /// The secret itself.
    Text(Secret),
    /// File with the secret, written as `{ from_file = "path" }`.
    File(PathBuf),
    /// Environment variable with the secret, written as `{ from_env = "NAME" }`.
    Variable(String),
}

impl SecretSource {
    /// Returns the secret.
    ///
    /// # Errors
    /// The file or environment variable cannot be read.
    pub fn resolve(&self) -> Result<Secret, SecretError> {
        match self {
            Self::Text(secret) => Ok(secret.clone()),
            Self::File(path) => read_secret_file(path).map(Secret::new),
            Self::Variable(name) => std::env::var(name)
                .map(Secret::new)
                .map_err(|error| SecretError::Variable(name.clone(), error)),
        }
    }

    /// Returns the file with the secret, if there is one.
    pub fn file(&self) -> Option<&Path> {
        match self {
            Self::File(path) => Some(path),
            Self::Text(_) | Self::Variable(_) => None,
        }
    }

    pub(crate) fn parse(value: &Value) -> Option<Self> {
        let entries = match value {
            Value::Text(text) | Value::Raw(text) => return Some(Self::Text(Secret::new(text))),
            Value::Table(entries) => entries,
            _ => return None,
        };
        let [(key, node)] = entries.as_slice() else {
            return None;
        };
        match (key.as_str(), &node.value) {
            ("from_file", Value::Text(path) | Value::Raw(path)) => Some(Self::File(path.into())),
            ("from_env", Value::Text(name) | Value::Raw(name)) => {
                Some(Self::Variable(name.clone()))
            }
            _ => None,
        }
    }
}

impl Setting for SecretSource {
    const WORD_FOR_NONE: Option<&'static str> = Some("");
    const IS_SECRET: bool = true;

    fn expected() -> String {
        "a secret as text, or a table with from_file or from_env".into()
    }

    fn read(node: &Node, reader: &mut Reader) -> Option<Self> {
        let source = Self::parse(&node.value);
        if source.is_none() {
            reader.report_invalid(node, Self::expected());
        }
        source
    }

    fn value(&self) -> Option<Value> {
        let (key, place) = match self {
            Self::Text(secret) => return Some(Value::Secret(secret.clone())),
            Self::File(path) => ("from_file", path.display().to_string()),
            Self::Variable(name) => ("from_env", name.clone()),
        };
        Some(Value::Table(vec![(
            key.into(),
            Node::from_value(Value::Text(place)),
        )]))
    }
}
