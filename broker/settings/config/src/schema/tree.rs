//! Untyped configuration: a tree of values with their origins.
//!
//! `dunlin.toml`, `mosquitto.conf`, environment variables and the command line are all converted to
//! this tree. So a single parser converts values to their types, and all errors name the place
//! where the value was written.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

/// Place where a configuration value was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The value was not written: it is a built-in default.
    Default,
    /// Line of a TOML file.
    Line {
        /// Path of the file.
        file: Arc<Path>,
        /// Line number, starting at 1.
        line: u32,
    },
    /// Directive in a mosquitto.conf.
    Directive {
        /// Path of the main file, or of a file from its `include_dir`.
        file: Arc<Path>,
        /// Line number, starting at 1.
        line: u32,
        /// Name of the directive.
        name: String,
    },
    /// Environment variable.
    Variable(String),
    /// Command line option, such as `-p`.
    Argument(&'static str),
    /// Managed settings, which are changed through the admin API.
    Managed,
}

impl Origin {
    /// Whether this is the Mosquitto directive with the given name.
    pub fn is_directive(&self, directive: &str) -> bool {
        matches!(self, Origin::Directive { name, .. } if name == directive)
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Default => out.write_str("default"),
            Origin::Managed => out.write_str("managed"),
            Origin::Line { file, line } => write!(out, "{}:{line}", file.display()),
            Origin::Directive { file, line, name } => {
                write!(out, "{}:{line}: {name}", file.display())
            }
            Origin::Variable(name) => write!(out, "environment variable {name}"),
            Origin::Argument(name) => write!(out, "command line option {name}"),
        }
    }
}

/// Configuration value with the place where it was written.
#[derive(Clone, Debug)]
pub struct Node {
    /// Configuration value, not yet converted to the type of its key.
    pub value: Value,
    /// Place where the value was written. For a table, the place that first mentions the table.
    pub origin: Origin,
}

/// Ignores the origin, so that moving a value to another line is not a change.
impl PartialEq for Node {
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value
    }
}

/// Configuration value that has not been converted to the type of its key.
#[derive(Clone, Debug)]
pub enum Value {
    /// String value.
    Text(String),
    /// Text of an environment variable or option, which may represent any type.
    Raw(String),
    /// Integer value.
    Integer(i64),
    /// Boolean value.
    Bool(bool),
    /// List of values.
    List(Vec<Node>),
    /// Table. Keys are in the order in which they were written.
    Table(Vec<(String, Node)>),
    /// Any other TOML value: a float, a date or an integer that does not fit into 64 bits.
    Literal(String),
    /// Secret, which is compared but never displayed. Only created when a configuration is
    /// converted back to a tree: files contain secrets as text.
    Secret(Secret),
}

/// Ignores the order of keys in tables.
impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Value::Text(one), Value::Text(other))
            | (Value::Raw(one), Value::Raw(other))
            | (Value::Literal(one), Value::Literal(other)) => one == other,
            (Value::Integer(one), Value::Integer(other)) => one == other,
            (Value::Bool(one), Value::Bool(other)) => one == other,
            (Value::Secret(one), Value::Secret(other)) => one == other,
            (Value::List(one), Value::List(other)) => one == other,
            (Value::Table(one), Value::Table(other)) => sorted_by_key(one) == sorted_by_key(other),
            _ => false,
        }
    }
}

/// Returns the entries of a table sorted by key.
pub(crate) fn sorted_by_key(entries: &[(String, Node)]) -> Vec<&(String, Node)> {
    let mut entries: Vec<_> = entries.iter().collect();
    entries.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    entries
}

impl Value {
    /// Returns the type of the value, for messages that must not contain secrets.
    pub fn kind(&self) -> &'static str {
        match self {
            Value::Text(_) | Value::Raw(_) | Value::Secret(_) => "text",
            Value::Integer(_) => "a number",
            Value::Bool(true) => "true",
            Value::Bool(false) => "false",
            Value::List(_) => "a list",
            Value::Table(_) => "a table",
            Value::Literal(_) => "a number or date",
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Text(text) | Value::Raw(text) => write!(out, "{text:?}"),
            Value::Integer(number) => write!(out, "{number}"),
            Value::Bool(yes) => write!(out, "{yes}"),
            Value::List(_) => out.write_str("a list"),
            Value::Table(_) => out.write_str("a table"),
            Value::Literal(text) => out.write_str(text),
            Value::Secret(_) => write!(out, "{MASK:?}"),
        }
    }
}

/// Step of a path in the configuration tree.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PathStep {
    /// Index of a list entry, starting at 0.
    Index(usize),
    /// Key of a table.
    Key(String),
}

impl PathStep {
    /// Parses a path such as `listeners.0.address`. Numbers become indices.
    pub(crate) fn parse_path(dotted: &str) -> Vec<PathStep> {
        let step = |part: &str| match part.parse() {
            Ok(index) => PathStep::Index(index),
            Err(_) => PathStep::Key(part.to_owned()),
        };
        dotted.split('.').map(step).collect()
    }
}

/// Reason why a value cannot be inserted into the configuration tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InsertError {
    /// The index would leave a gap in a list with this number of entries.
    Gap(usize),
    /// An index was used on a value that is not a list.
    NotAList,
    /// A key was used on a value that is not a table.
    NotATable,
}

impl Default for Node {
    /// Creates an empty table with the origin [`Origin::Default`].
    fn default() -> Node {
        Node::from_value(Value::Table(Vec::new()))
    }
}

impl Node {
    /// Creates a node with the origin [`Origin::Default`].
    pub fn from_value(value: Value) -> Node {
        Node {
            value,
            origin: Origin::Default,
        }
    }

    /// Returns the value of `key` if this is a table that contains it.
    pub fn get(&self, key: &str) -> Option<&Node> {
        match &self.value {
            Value::Table(entries) => entries.iter().find(|(name, _)| name == key).map(|(_, n)| n),
            _ => None,
        }
    }

    /// Returns the value at a path of keys, such as `tls.key`.
    pub(crate) fn get_path(&self, dotted: &str) -> Option<&Node> {
        dotted.split('.').try_fold(self, |node, key| node.get(key))
    }

    /// Returns the value at a path of keys if it is [`Value::Text`].
    pub(crate) fn get_text(&self, dotted: &str) -> Option<&str> {
        match &self.get_path(dotted)?.value {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Whether this is an empty table.
    pub(crate) fn is_empty_table(&self) -> bool {
        matches!(&self.value, Value::Table(entries) if entries.is_empty())
    }

    /// Removes the value at a path of keys and returns it. Also removes tables on the path that
    /// become empty.
    pub fn remove(&mut self, dotted: &str) -> Option<Node> {
        let Value::Table(entries) = &mut self.value else {
            return None;
        };
        let (key, rest) = dotted.split_once('.').unwrap_or((dotted, ""));
        let at = entries.iter().position(|(name, _)| name == key)?;
        if rest.is_empty() {
            return Some(entries.remove(at).1);
        }
        let removed = entries[at].1.remove(rest);
        if entries[at].1.is_empty_table() {
            entries.remove(at);
        }
        removed
    }

    /// Inserts `node` at `path`. Replaces an existing value, and creates missing tables and lists.
    ///
    /// # Errors
    /// A step of the path does not fit an existing value. The tree is then unchanged, except for
    /// tables and lists that were created on the path.
    pub fn insert(&mut self, path: &[PathStep], node: Node) -> Result<(), InsertError> {
        let Some((step, rest)) = path.split_first() else {
            *self = node;
            return Ok(());
        };
        let value = match rest.first() {
            Some(PathStep::Index(0)) => Value::List(Vec::new()),
            Some(PathStep::Index(_)) if self.lacks_key(step) => return Err(InsertError::Gap(0)),
            _ => Value::Table(Vec::new()),
        };
        let origin = node.origin.clone();
        let new = Node { value, origin };
        self.child(step, new)?.insert(rest, node)
    }

    /// Inserts `node` at a path of keys, such as `tls.key`. Use it only if no value other than a
    /// table can be on the path.
    pub fn set(&mut self, dotted: &str, node: Node) {
        let inserted = self.insert(&PathStep::parse_path(dotted), node);
        debug_assert!(
            inserted.is_ok(),
            "{dotted} is used both as a value and as a table: {inserted:?}"
        );
    }

    fn lacks_key(&self, step: &PathStep) -> bool {
        matches!(step, PathStep::Key(key) if self.get(key).is_none())
    }

    fn child(&mut self, step: &PathStep, new: Node) -> Result<&mut Node, InsertError> {
        match (step, &mut self.value) {
            (PathStep::Index(index), Value::List(entries)) => {
                if *index == entries.len() {
                    entries.push(new);
                }
                let count = entries.len();
                entries.get_mut(*index).ok_or(InsertError::Gap(count))
            }
            (PathStep::Index(_), _) => Err(InsertError::NotAList),
            (PathStep::Key(key), Value::Table(entries)) => {
                let at = entries.iter().position(|(name, _)| name == key);
                let at = at.unwrap_or_else(|| {
                    entries.push((key.clone(), new));
                    entries.len() - 1
                });
                Ok(&mut entries[at].1)
            }
            (PathStep::Key(_), _) => Err(InsertError::NotATable),
        }
    }
}

/// Text that replaces secrets when a configuration is displayed.
pub(crate) const MASK: &str = "(secret)";

/// Secret text. It never appears in logs, errors or the output of `dunlin check`.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Creates a secret from its text.
    pub fn new(text: impl Into<String>) -> Self {
        Secret(text.into())
    }

    /// Returns the secret itself.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(value: &str) -> Node {
        Node::from_value(Value::Text(value.into()))
    }

    #[test]
    fn insert_creates_missing_tables_and_lists() {
        let mut root = Node::default();
        root.insert(&PathStep::parse_path("listeners.0.address"), text("a"))
            .expect("empty tree");
        root.insert(&PathStep::parse_path("listeners.1.address"), text("b"))
            .expect("the next index fits");
        root.insert(&PathStep::parse_path("listeners.0.address"), text("c"))
            .expect("a value is replaced");
        let Some(Value::List(listeners)) = root.get("listeners").map(|node| &node.value) else {
            panic!("listeners is a list");
        };
        assert_eq!(listeners[0].get("address"), Some(&text("c")));
        assert_eq!(listeners[1].get("address"), Some(&text("b")));
    }

    #[test]
    fn remove_deletes_empty_tables() {
        let mut root = Node::default();
        for path in ["tls.key", "tls.crl", "name"] {
            root.insert(&PathStep::parse_path(path), text(path))
                .expect("empty tree");
        }
        let mut remove = |path| root.remove(path);
        assert_eq!(remove("tls.key"), Some(text("tls.key")));
        assert_eq!(remove("tls.key"), None);
        assert_eq!(remove("name.first"), None);
        assert_eq!(remove("tls.crl"), Some(text("tls.crl")));
        assert_eq!(
            (root.get_path("tls"), root.get_path("name")),
            (None, Some(&text("name")))
        );
    }

    #[test]
    fn invalid_paths_are_rejected() {
        let mut root = Node::default();
        root.insert(&PathStep::parse_path("listeners.0.name"), text("a"))
            .expect("empty tree");
        let put = |root: &mut Node, path| root.insert(&PathStep::parse_path(path), text("x"));
        assert_eq!(put(&mut root, "listeners.2.name"), Err(InsertError::Gap(1)));
        assert_eq!(
            put(&mut root, "listeners.name"),
            Err(InsertError::NotATable)
        );
        assert_eq!(put(&mut root, "0.name"), Err(InsertError::NotAList));
    }
}
