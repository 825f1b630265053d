//! Replacement of keywords with custom formats.

use serde_json::{Map, Number, Value, json};

use crate::formats;

/// Meaning of the keyword `format`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Formats {
    /// Values must have their format.
    Enforced,
    /// Formats are enforced up to draft 7, and are only annotations in later drafts.
    ByDraft,
}

/// Replaces `multipleOf` with custom formats, and adapts `format`. Returns the values of `multipleOf`, indexed like
/// their formats. Subschemas stay in their place, so that references remain valid.
pub fn replace_keywords_and_collect_divisors(schema: &mut Value, formats: Formats) -> Vec<Number> {
    let draft = schema["$schema"].as_str().unwrap_or_default();
    let mut rewriter = Rewriter {
        enforces_formats: formats == Formats::Enforced || draft.contains("/draft-0"),
        divisors: Vec::new(),
    };
    rewriter.visit(schema);
    rewriter.divisors
}

struct Rewriter {
    enforces_formats: bool,
    divisors: Vec<Number>,
}

impl Rewriter {
    fn visit(&mut self, value: &mut Value) {
        match value {
            Value::Array(schemas) => schemas.iter_mut().for_each(|schema| self.visit(schema)),
            Value::Object(schema) => {
                self.visit_subschemas(schema);
                self.adapt_format_keyword(schema);
                self.replace_multiple_of(schema);
            }
            _ => {}
        }
    }

    fn visit_subschemas(&mut self, schema: &mut Map<String, Value>) {
        for (keyword, value) in schema {
            match (keyword.as_str(), value) {
                ("const" | "enum", _) => {}
                (
                    "properties" | "patternProperties" | "dependencies" | "dependentSchemas"
                    | "definitions" | "$defs",
                    Value::Object(by_name),
                ) => by_name.values_mut().for_each(|schema| self.visit(schema)),
                // A reference can also point into an unknown keyword, such as `components`.
                (_, value) => self.visit(value),
            }
        }
    }

    fn adapt_format_keyword(&self, schema: &mut Map<String, Value>) {
        match schema.get("format").and_then(Value::as_str) {
            // In this schema, `format` is only an annotation and must not be enforced, so it is removed. The schema
            // compiler would enforce it, because format checks are always enabled for the internal formats that
            // implement `multipleOf`.
            Some(_) if !self.enforces_formats => {
                schema.remove("format");
            }
            Some("email") => require_format(schema, formats::EMAIL),
            _ => {}
        }
    }

    fn replace_multiple_of(&mut self, schema: &mut Map<String, Value>) {
        // An invalid divisor stays, so that the compiler reports it.
        let divisor = schema.get("multipleOf").and_then(Value::as_number);
        let Some(divisor) = divisor.filter(|divisor| divisor.as_f64() > Some(0.0)) else {
            return;
        };
        let known = self.divisors.iter().position(|other| other == divisor);
        let index = known.unwrap_or(self.divisors.len());
        if known.is_none() {
            self.divisors.push(divisor.clone());
        }
        schema.remove("multipleOf");
        require_format(schema, &formats::multiple_of_format_name(index));
    }
}

/// Adds a format through `allOf`, because the schema may have a format of its own.
fn require_format(schema: &mut Map<String, Value>, name: &str) {
    let format = json!({"format": name});
    match schema.get_mut("allOf") {
        Some(Value::Array(all)) if !all.is_empty() => all.push(format),
        // An `allOf` that is empty or not an array stays unchanged, so that the compiler reports it.
        Some(_) => {}
        None => {
            schema.insert("allOf".into(), json!([format]));
        }
    }
}
