//! Plugin that refuses payloads that don't match a JSON Schema, and tells the publisher the path of the error.
//!
//! The plugin never changes messages, and doesn't load the schemas of external references.

use std::cell::LazyCell;

use dunlin_json_schema::{Formats, Schema};
use dunlin_sdk::{Client, Filter, Manifest, Message, Plugin, Verdict, document::Document, topic};
use serde::Deserialize;
use serde_json::Value;

#[cfg(target_arch = "wasm32")]
mod hash_seed;
mod parts;
mod violation;

use parts::Parts;

/// Maximum nesting of a payload. With a recursive schema, deeper ones could overflow the stack.
const MAX_DEPTH: u32 = 32;

/// Plugin with its configuration.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FilterSchema {
    schemas: Vec<SchemaConfig>,
    #[serde(skip)]
    validators: Vec<Validator>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SchemaConfig {
    topics: Vec<String>,
    /// JSON Schema, or a string that contains one, for example from a file.
    schema: Value,
}

/// Compiled schema with its topic filters.
struct Validator {
    topics: Vec<String>,
    schema: Schema,
    parts: Parts,
}

impl Plugin for FilterSchema {
    fn describe() -> Manifest {
        Manifest::new("filter-schema", env!("CARGO_PKG_VERSION"))
            .topics(["#"])
            .configures_topics()
            .checks_payloads()
            .explains_drops()
            .uses_client_topics()
            .schema(include_str!("../schema.json"))
    }

    fn configure(mut self) -> Result<Self, String> {
        for (index, config) in self.schemas.drain(..).enumerate() {
            let validator = config
                .compile()
                .map_err(|error| format!("schemas[{index}].{error}"))?;
            self.validators.push(validator);
        }
        Ok(self)
    }
}

impl Filter for FilterSchema {
    fn configured_topics(&self) -> Vec<String> {
        self.validators
            .iter()
            .flat_map(|validator| validator.topics.clone())
            .collect()
    }

    fn on_publish(&mut self, _: &Client, message: &Message) -> Verdict {
        let matches = |filter: &String| topic::matches(filter, &message.topic);
        let mut validators = self
            .validators
            .iter()
            .filter(|it| it.topics.iter().any(matches))
            .peekable();
        // An empty retained message clears the topic.
        if validators.peek().is_none() || message.retain && message.payload.is_empty() {
            return Verdict::Pass;
        }
        let document = match parse(&message.payload) {
            Ok(document) => document,
            Err(cause) => return Verdict::Drop(format!("payload: {cause}")),
        };
        let whole = LazyCell::new(|| document.root().to_value());
        let violation = validators.find_map(|validator| match &validator.parts {
            Parts::All => validator.violation(&whole),
            parts => validator.violation(&parts.select(document.root())),
        });
        violation.map_or(Verdict::Pass, Verdict::Drop)
    }
}

impl Validator {
    fn violation(&self, json: &Value) -> Option<String> {
        let error = self.schema.violations(json)?;
        Some(violation::describe(&error))
    }
}

impl SchemaConfig {
    /// Compiles the schema. An error starts with the key of the invalid value.
    fn compile(self) -> Result<Validator, String> {
        let SchemaConfig { topics, schema } = self;
        if let Some(filter) = topics
            .iter()
            .find(|it| !topic::is_filter(it) || it.starts_with('$'))
        {
            return Err(format!(
                "topics: {filter:?} must be a topic filter that doesn't start with $"
            ));
        }
        let schema = match schema {
            Value::String(text) => parse_schema(&text)?,
            schema => schema,
        };
        let parts = Parts::read_by(&schema);
        let schema = Schema::compile(schema, Formats::Enforced)
            .map_err(|error| format!("schema: {error}"))?;
        Ok(Validator {
            topics,
            schema,
            parts,
        })
    }
}

fn parse_schema(text: &str) -> Result<Value, String> {
    serde_json::from_str(text).map_err(|error| {
        let may_be_path = !text.is_empty() && !text.contains(['{', '\n']);
        if may_be_path {
            format!("schema: not JSON: {error}; to read a file, write {{ from_file = \"PATH\" }}")
        } else {
            format!("schema: not JSON: {error}")
        }
    })
}

fn parse(payload: &[u8]) -> Result<Document<'_>, String> {
    // Parsers may ignore a byte order mark (RFC 8259, section 8.1).
    let payload = payload.trim_prefix(b"\xef\xbb\xbf");
    let Some(document) = Document::parse(payload) else {
        // `serde_json` refuses the same payloads, and can tell why.
        return Err(match serde_json::from_slice::<Value>(payload) {
            Ok(_) => "not JSON".into(),
            Err(error) => format!("not JSON: {error}"),
        });
    };
    if document.depth() > MAX_DEPTH {
        return Err(format!("is nested more than {MAX_DEPTH} levels deep"));
    }
    Ok(document)
}

dunlin_sdk::filter!(FilterSchema);

#[cfg(test)]
mod tests {
    use dunlin_sdk::cases;
    use serde_json::json;

    use super::*;

    #[test]
    fn recorded_cases_pass() {
        cases::filter::<FilterSchema>(
            include_str!("../config.json"),
            include_str!("../cases.jsonl"),
        );
    }

    #[test]
    fn violations_name_the_divisor_and_the_format() {
        let schema = json!({"multipleOf": 0.1, "format": "email"});
        let config = json!({"schemas": [{"topics": ["t"], "schema": schema}]});
        let mut plugin: FilterSchema = cases::configure(&config.to_string()).unwrap();
        let mut verdict =
            |payload| plugin.on_publish(&Client::new("c"), &Message::new("t", payload));
        assert_eq!(verdict("21.4"), Verdict::Pass);
        assert_eq!(
            verdict("21.45"),
            Verdict::Drop("payload: must be a multiple of 0.1".into())
        );
        assert_eq!(
            verdict("\"@example.com\""),
            Verdict::Drop("payload: is not a valid email".into())
        );
    }

    #[test]
    fn invalid_schemas_are_refused_with_their_cause() {
        for (filter, schema, expected) in [
            ("a#", json!({}), "topic filter"),
            ("$a", json!({}), "start with $"),
            ("a", json!("sensor.json"), "from_file"),
            ("a", json!({"type": "float"}), "/type"),
            ("a", json!({"$ref": "other.json"}), "$defs"),
        ] {
            let config = json!({"schemas": [{"topics": [filter], "schema": schema}]});
            let error = cases::configure::<FilterSchema>(&config.to_string())
                .err()
                .expect(expected);
            assert!(
                error.starts_with("schemas[0].") && error.contains(expected),
                "{error}"
            );
        }
    }
}
