//! The parts of a payload that a schema reads. Decoding the others would take longer than the validation.
//!
//! This module only knows where some keywords look, and leaves their meaning to the validator. Any other keyword reads
//! the whole value that it applies to.

use dunlin_sdk::document::Node;
use serde_json::{Map, Value};

/// Maximum number of members that are selected from an object. Searching more names takes longer than decoding all.
const MAX_MEMBERS: usize = 32;

/// Parts of a value that can affect the result of a validation, or the description of a violation.
pub enum Parts {
    /// The value with everything in it.
    All,
    /// All of a string, number or boolean, but only this of an object or array.
    Only {
        members: Vec<(String, Parts)>,
        /// Parts of each element. `None` if not even their number matters.
        elements: Option<Box<Parts>>,
    },
}

impl Parts {
    /// Returns the parts that a schema reads.
    pub fn read_by(schema: &Value) -> Self {
        let mut parts = Parts::outermost();
        parts.add_schema(schema);
        parts
    }

    /// Decodes these parts of a value.
    pub fn select(&self, json: Node<'_>) -> Value {
        match self {
            Parts::Only { members, .. } if json.is_object() => {
                let mut selected = Map::new();
                for child in json.children() {
                    if let Some((name, parts)) =
                        members.iter().find(|(name, _)| child.has_name(name))
                    {
                        selected.insert(name.clone(), parts.select(child));
                    }
                }
                Value::Object(selected)
            }
            Parts::Only { elements, .. } if json.is_array() => match elements {
                Some(parts) => json.children().map(|child| parts.select(child)).collect(),
                None => Value::Array(Vec::new()),
            },
            _ => json.to_value(),
        }
    }

    fn outermost() -> Self {
        Parts::Only {
            members: Vec::new(),
            elements: None,
        }
    }

    fn add_schema(&mut self, schema: &Value) {
        match schema {
            Value::Bool(_) => {}
            Value::Object(keywords) => {
                for (keyword, value) in keywords {
                    self.add_keyword(keyword, value);
                }
            }
            _ => *self = Parts::All,
        }
    }

    fn add_keyword(&mut self, keyword: &str, value: &Value) {
        match (keyword, value) {
            // Annotations, and schemas that only a reference applies.
            (
                "$schema" | "$id" | "$comment" | "$defs" | "definitions" | "title" | "description"
                | "default" | "examples" | "deprecated" | "readOnly" | "writeOnly",
                _,
            ) => {}
            // Keywords that don't look into arrays and objects.
            (
                "type" | "minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum"
                | "multipleOf" | "minLength" | "maxLength" | "pattern" | "format",
                _,
            )
            | ("additionalProperties", Value::Bool(true)) => {}
            ("properties", Value::Object(schemas)) => {
                for (name, schema) in schemas {
                    self.add_member(name, schema);
                }
            }
            ("required", Value::Array(names)) => {
                for name in names.iter().filter_map(Value::as_str) {
                    self.add_member(name, &Value::Bool(true));
                }
            }
            ("items", schema) => self.add_elements(schema),
            ("minItems" | "maxItems", _) => self.add_elements(&Value::Bool(true)),
            ("allOf" | "anyOf" | "oneOf", Value::Array(schemas)) => {
                schemas.iter().for_each(|schema| self.add_schema(schema));
            }
            ("not" | "if" | "then" | "else", schema) => self.add_schema(schema),
            _ => *self = Parts::All,
        }
    }

    fn add_member(&mut self, name: &str, schema: &Value) {
        let Parts::Only { members, .. } = self else {
            return;
        };
        if let Some((_, parts)) = members.iter_mut().find(|(known, _)| known == name) {
            parts.add_schema(schema);
        } else if members.len() < MAX_MEMBERS {
            members.push((name.to_owned(), Parts::read_by(schema)));
        } else {
            *self = Parts::All;
        }
    }

    fn add_elements(&mut self, schema: &Value) {
        if let Parts::Only { elements, .. } = self {
            let parts = elements.get_or_insert_with(|| Box::new(Parts::outermost()));
            parts.add_schema(schema);
        }
    }
}

#[cfg(test)]
mod tests;
