//! JSON pointers (RFC 6901) with the wildcard `*` for all elements or fields.

use dunlin_sdk::document::Node;
use serde::Deserialize;

/// Path to one or more JSON values.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct JsonPath {
    text: String,
    steps: Vec<Step>,
}

/// Part of a path.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// All elements or fields.
    All,
    /// The field with this name, or the element with this index if the name is a number.
    One { name: String, index: Option<usize> },
}

impl TryFrom<String> for JsonPath {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let mut parts = text
            .split('/')
            .map(|part| part.replace("~1", "/").replace("~0", "~"));
        // The pointer starts with a slash, so the first part is empty.
        if parts.next().is_none_or(|first| !first.is_empty()) {
            return Err(format!("{text:?} must begin with a slash"));
        }
        let step = |name: String| {
            if name == "*" {
                return Step::All;
            }
            let index = name.parse().ok();
            Step::One { name, index }
        };
        let steps = parts.map(step).collect();
        Ok(JsonPath { text, steps })
    }
}

impl std::fmt::Display for JsonPath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.text)
    }
}

impl JsonPath {
    /// Returns all values at the path.
    pub fn find<'a>(&self, json: Node<'a>) -> Vec<Node<'a>> {
        let mut found = Vec::new();
        find(json, &self.steps, &mut found);
        found
    }

    /// Returns the steps from the root to the values.
    pub fn steps(&self) -> &[Step] {
        &self.steps
    }
}

fn find<'a>(json: Node<'a>, steps: &[Step], found: &mut Vec<Node<'a>>) {
    match steps {
        [] => found.push(json),
        [Step::All, rest @ ..] => {
            for child in json.distinct_children() {
                find(child, rest, found);
            }
        }
        [Step::One { name, index }, rest @ ..] => {
            if let Some(child) = json.member(name).or_else(|| json.element((*index)?)) {
                find(child, rest, found);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use dunlin_sdk::document::Document;
    use serde_json::{Value, json};

    use super::*;

    fn path(text: &str) -> JsonPath {
        JsonPath::try_from(text.to_owned()).unwrap()
    }

    #[test]
    fn path_finds_existing_values() {
        let json = json!({"a": [{"b": 1}, {"b": 2}, {}], "c/d": {"~": 3}});
        let payload = json.to_string();
        let document = Document::parse(payload.as_bytes()).unwrap();
        for (text, expected) in [
            ("", vec![json.clone()]),
            ("/a/1/b", vec![json!(2)]),
            ("/a/*/b", vec![json!(1), json!(2)]),
            ("/c~1d/~0", vec![json!(3)]),
            ("/*/~0", vec![json!(3)]),
            ("/x", vec![]),
            ("/a/7", vec![]),
            ("/a/b", vec![]),
        ] {
            let found = path(text).find(document.root());
            let found: Vec<Value> = found.into_iter().map(Node::to_value).collect();
            assert_eq!(found, expected, "{text}");
        }
    }

    #[test]
    fn path_must_start_with_slash() {
        assert!(JsonPath::try_from("a/b".to_owned()).is_err());
    }
}
