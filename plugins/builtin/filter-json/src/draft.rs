//! Changes to a payload. Only the arrays and objects on the way to a change are taken apart.

use std::borrow::{Borrow, Cow};

use dunlin_sdk::document::{Document, Node};
use serde_json::{Map, Value};

use crate::path::{JsonPath, Step};

/// Value of a payload, and what has become of it.
pub struct Draft<'a> {
    original: Node<'a>,
    state: State<'a>,
}

enum State<'a> {
    Untouched,
    Replaced(Cow<'a, Value>),
    /// Remaining elements of an array, or members of an object sorted by name.
    Opened {
        children: Vec<Draft<'a>>,
        /// Whether no child was removed. Only the last member of each name remains, and the others may contain what
        /// must not be forwarded.
        is_complete: bool,
    },
}

impl<'a> From<Node<'a>> for Draft<'a> {
    fn from(original: Node<'a>) -> Self {
        let state = State::Untouched;
        Draft { original, state }
    }
}

impl<'a> Draft<'a> {
    /// Returns a draft that contains only the values at the given paths.
    ///
    /// Arrays become shorter if some of their elements are removed completely. The order stays the same.
    pub fn keep(original: Node<'a>, paths: &[JsonPath]) -> Self {
        let mut paths = paths.iter().map(JsonPath::steps).collect();
        Draft::select(original, &mut paths, 0).unwrap_or_else(|| {
            let state = if is_container(original) {
                State::Opened {
                    children: Vec::new(),
                    is_complete: original.children().next().is_none(),
                }
            } else {
                State::Replaced(Cow::Owned(Map::new().into()))
            };
            Draft { original, state }
        })
    }

    /// Returns the parts of a value that `paths[first..]` select, if there are any. Uses `paths` as a stack.
    fn select(original: Node<'a>, paths: &mut Vec<&[Step]>, first: usize) -> Option<Self> {
        let own = first..paths.len();
        if paths[own.clone()].iter().any(|path| path.is_empty()) {
            return Some(original.into());
        }
        if own.is_empty() {
            return None;
        }
        let is_array = original.is_array();
        let selects = |path: &[Step], at: usize, child: Node<'_>| match &path[0] {
            Step::All => true,
            // An index such as `01` selects nothing.
            Step::One { name, index } if is_array => *index == Some(at) && *name == at.to_string(),
            Step::One { name, .. } => child.has_name(name),
        };
        let candidates = original.distinct_children_where(|child| {
            let mut paths = paths[own.clone()].iter();
            is_array || paths.any(|path| selects(path, 0, child))
        });
        let mut is_complete = candidates.len() == original.children().count();
        let mut children = Vec::with_capacity(candidates.len());
        for (at, child) in candidates.into_iter().enumerate() {
            for path in own.clone() {
                if selects(paths[path], at, child) {
                    paths.push(&paths[path][1..]);
                }
            }
            match Draft::select(child, paths, own.end) {
                Some(child) => children.push(child),
                None => is_complete = false,
            }
            paths.truncate(own.end);
        }
        if children.is_empty() {
            return None;
        }
        let state = State::Opened {
            children,
            is_complete,
        };
        Some(Draft { original, state })
    }

    /// Replaces each value at a path with the result of `new`.
    pub fn replace<'v: 'a>(&mut self, path: &[Step], new: &dyn Fn(&Draft<'_>) -> Cow<'v, Value>) {
        let Some((step, rest)) = path.split_first() else {
            self.state = State::Replaced(new(self));
            return;
        };
        match &mut self.state {
            State::Untouched if is_container(self.original) => {
                let children = self.original.distinct_children();
                self.state = State::Opened {
                    is_complete: children.len() == self.original.children().count(),
                    children: children.into_iter().map(Draft::from).collect(),
                };
                self.replace(path, new);
            }
            State::Untouched => {}
            // The path leads into the result of an earlier redaction.
            State::Replaced(value) => {
                let json = value.to_string();
                if let Some(document) = Document::parse(json.as_bytes()) {
                    let mut inner = Draft::from(document.root());
                    inner.replace(path, new);
                    *value = Cow::Owned(inner.to_value());
                }
            }
            State::Opened { children, .. } => {
                let is_array = self.original.is_array();
                for (at, child) in children.iter_mut().enumerate() {
                    let is_selected = match step {
                        Step::All => true,
                        Step::One { index, .. } if is_array => *index == Some(at),
                        Step::One { name, .. } => child.original.has_name(name),
                    };
                    if is_selected {
                        child.replace(rest, new);
                    }
                }
            }
        }
    }

    /// Returns whether the changes have left the value as it was, apart from its notation.
    pub fn equals_original(&self) -> bool {
        match &self.state {
            State::Untouched => true,
            State::Replaced(value) => {
                // Avoids decoding a large value that a placeholder has replaced.
                let may_be_equal = value.is_object() == self.original.is_object()
                    && value.is_array() == self.original.is_array();
                may_be_equal && **value == self.original.to_value()
            }
            State::Opened {
                children,
                is_complete,
            } => *is_complete && children.iter().all(Draft::equals_original),
        }
    }

    /// Decodes the changed value.
    pub fn to_value(&self) -> Value {
        match &self.state {
            State::Untouched => self.original.to_value(),
            State::Replaced(value) => Value::clone(value),
            State::Opened { children, .. } if self.original.is_array() => {
                children.iter().map(Draft::to_value).collect()
            }
            State::Opened { children, .. } => children
                .iter()
                .map(|child| (child.original.name(), child.to_value()))
                .collect(),
        }
    }

    /// Appends compact JSON with fields sorted by name. Numbers keep their notation, whereas `serde_json` would round
    /// long ones and write `1e3` as `1000.0`.
    pub fn write(&self, output: &mut Vec<u8>) {
        match &self.state {
            State::Untouched if is_container(self.original) => {
                let children = self.original.distinct_children().into_iter();
                self.write_children(children.map(Draft::from), output);
            }
            State::Untouched => write_token(self.original.json(), self.original.text(), output),
            State::Replaced(value) => write_value(value, output),
            State::Opened { children, .. } => self.write_children(children.iter(), output),
        }
    }

    fn write_children(&self, children: impl Iterator<Item: Borrow<Self>>, output: &mut Vec<u8>) {
        let is_array = self.original.is_array();
        output.push(if is_array { b'[' } else { b'{' });
        for (at, child) in children.enumerate() {
            let child: &Self = child.borrow();
            if at > 0 {
                output.push(b',');
            }
            if !is_array {
                let name = child.original.name();
                write_token(child.original.name_json(), Some(name), output);
                output.push(b':');
            }
            child.write(output);
        }
        output.push(if is_array { b']' } else { b'}' });
    }
}

fn is_container(json: Node<'_>) -> bool {
    json.is_object() || json.is_array()
}

/// Appends a name or a scalar. A string, which has a `text`, loses the escape sequences that it doesn't need.
fn write_token(json: &str, text: Option<Cow<'_, str>>, output: &mut Vec<u8>) {
    match text {
        Some(Cow::Owned(unescaped)) => write_value(&unescaped.into(), output),
        _ => output.extend_from_slice(json.as_bytes()),
    }
}

fn write_value(value: &Value, output: &mut Vec<u8>) {
    serde_json::to_writer(output, value).expect("a Vec accepts all bytes");
}
