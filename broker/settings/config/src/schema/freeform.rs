//! Tables with arbitrary keys, which can refer to files and environment variables.

use std::path::{Path, PathBuf};

use serde_json::{Map, Value as Json};

use super::json::from_value_with;
use super::secrecy::Secrecy;
use super::setting::{Reader, Setting};
use super::text_file::{SecretError, read_secret_file, read_text};
use super::tree::{MASK, Node, Secret, Value, sorted_by_key};

/// Table with arbitrary keys, such as the settings of a plugin.
#[derive(Clone, Debug, Default)]
pub struct FreeformTable(Vec<(String, Node)>);

/// Compares tables without regard to the order of their keys.
impl PartialEq for FreeformTable {
    fn eq(&self, other: &Self) -> bool {
        sorted_by_key(&self.0) == sorted_by_key(&other.0)
    }
}

impl Setting for FreeformTable {
    const IS_SECRET: bool = true;

    fn expected() -> String {
        "a table".into()
    }

    fn read(node: &Node, reader: &mut Reader) -> Option<Self> {
        match &node.value {
            Value::Table(entries) => Some(FreeformTable(entries.clone())),
            _ => {
                reader.report_invalid(node, Self::expected());
                None
            }
        }
    }

    fn value(&self) -> Option<Value> {
        (!self.0.is_empty()).then(|| Value::Table(self.0.clone()))
    }
}

impl FreeformTable {
    /// Converts the table to JSON, and replaces references to files and environment variables with
    /// their contents. `key` is the path of the table for errors.
    ///
    /// # Errors
    /// A file or environment variable cannot be read.
    pub fn resolve(&self, key: &str) -> Result<Json, SecretError> {
        table(&self.0, key)
    }

    /// Returns the files to which the table refers with the key `from_file`.
    pub fn referenced_files(&self) -> Vec<PathBuf> {
        let files = self.files_by_key().into_iter();
        files.map(|(_, file)| file).collect()
    }

    /// Returns each key that is read from a file, such as `schemas[0].schema`, with that file.
    pub fn files_by_key(&self) -> Vec<(String, PathBuf)> {
        let mut files = Vec::new();
        add_files(&Value::Table(self.0.clone()), "", &mut files);
        files
    }

    /// Returns a copy for display. Texts and numbers are masked, because any of them may be secret.
    /// Names of files and environment variables that contain secrets are not masked.
    #[must_use]
    pub fn masked(&self) -> FreeformTable {
        self.masked_by(&Json::Null)
    }

    /// Like [`masked`](Self::masked), but keeps the values that are public according to a JSON Schema.
    #[must_use]
    pub fn masked_by(&self, schema: &Json) -> FreeformTable {
        FreeformTable(masked(&self.0, Secrecy::of(schema)))
    }
}

fn add_files(value: &Value, path: &str, files: &mut Vec<(String, PathBuf)>) {
    match value {
        Value::Table(entries) => match entries.as_slice() {
            [(key, node)] if key == "from_file" => {
                if let Value::Text(file) = &node.value {
                    files.push((path.trim_start_matches('.').into(), file.into()));
                }
            }
            _ => {
                for (key, node) in entries {
                    add_files(&node.value, &format!("{path}.{key}"), files);
                }
            }
        },
        Value::List(nodes) => {
            for (at, node) in nodes.iter().enumerate() {
                add_files(&node.value, &format!("{path}[{at}]"), files);
            }
        }
        _ => {}
    }
}

fn masked(entries: &[(String, Node)], secrecy: Secrecy<'_>) -> Vec<(String, Node)> {
    fn mask(node: &Node, secrecy: Secrecy<'_>) -> Node {
        Node::from_value(match &node.value {
            Value::List(nodes) => Value::List(
                nodes
                    .iter()
                    .map(|node| mask(node, secrecy.for_list_entries()))
                    .collect(),
            ),
            Value::Table(entries) => Value::Table(masked(entries, secrecy)),
            Value::Bool(yes) => Value::Bool(*yes),
            value if !secrecy.is_secret() => value.clone(),
            _ => Value::Text(MASK.into()),
        })
    }
    match entries {
        [(key, _)] if REFERENCE_KEYS.contains(&key.as_str()) => entries.to_vec(),
        _ => entries
            .iter()
            .map(|(key, node)| (key.clone(), mask(node, secrecy.for_table_key(key))))
            .collect(),
    }
}

/// Keys that refer to the file or environment variable with a secret, if they are the only key of
/// their table.
const REFERENCE_KEYS: [&str; 2] = ["from_file", "from_env"];

fn table(entries: &[(String, Node)], path: &str) -> Result<Json, SecretError> {
    if let [(key, node)] = entries
        && let Value::Text(source) = &node.value
    {
        let secret = match key.as_str() {
            // The line breaks of JSON mean nothing. Other files may contain a password, which stays as it is.
            "from_file" if source.ends_with(".json") => Some(
                read_text(Path::new(source))
                    .map(|text| text.trim_end_matches('\n').to_owned())
                    .map_err(|error| SecretError::File(source.into(), error)),
            ),
            "from_file" => Some(read_secret_file(Path::new(source))),
            "from_env" => Some(
                std::env::var(source).map_err(|error| SecretError::Variable(source.clone(), error)),
            ),
            _ => None,
        };
        if let Some(secret) = secret {
            return secret
                .map(Json::String)
                .map_err(|error| SecretError::Key(path.into(), error.into()));
        }
    }
    let entries = entries.iter().map(|(key, node)| {
        let value = json(&node.value, &format!("{path}.{key}"))?;
        Ok((key.clone(), value))
    });
    entries.collect::<Result<Map<_, _>, _>>().map(Json::Object)
}

fn json(value: &Value, path: &str) -> Result<Json, SecretError> {
    Ok(match value {
        Value::Raw(text) => serde_json::from_str(text).unwrap_or(Json::String(text.clone())),
        Value::List(nodes) => {
            let nodes = nodes.iter().enumerate();
            let nodes = nodes.map(|(at, node)| json(&node.value, &format!("{path}[{at}]")));
            Json::Array(nodes.collect::<Result<_, _>>()?)
        }
        Value::Table(entries) => table(entries, path)?,
        scalar => from_value_with(scalar, Secret::reveal),
    })
}
