//! `openapi.json`, generated from the route tables.
//!
//! `shapes.json` describes the responses in a shorter notation, which is converted to JSON Schema: objects have exactly
//! the listed fields, the value `string?` may be null, and the field `payload?` may be missing.

use std::collections::BTreeMap;

use dunlin_subsystems::version;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::http::parameter::{Parameter, ParameterType};
use crate::route::Route;

/// Media type of event streams; also their entry in `shapes.json`.
const STREAM: &str = "text/event-stream";

/// Contents of `shapes.json`. The keys of `answers` and `bodies` are API requests, such as `GET clients`.
#[derive(Deserialize)]
struct Shapes {
    /// Shape of the response to each request; `null` if the response has no body (204).
    answers: BTreeMap<String, Option<String>>,
    shapes: BTreeMap<String, Value>,
    /// JSON Schemas of request bodies.
    bodies: BTreeMap<String, Value>,
}

impl Shapes {
    fn read() -> Result<Self, serde_json::Error> {
        serde_json::from_str(include_str!("shapes.json"))
    }
}

/// Returns the OpenAPI document for these routes. `needs_token` is set if requests need an admin token.
///
/// # Errors
/// `shapes.json` is invalid.
pub fn document(
    routes: impl Iterator<Item = &'static Route>,
    needs_token: bool,
) -> Result<Value, serde_json::Error> {
    let shapes = Shapes::read()?;
    let mut paths = Map::new();
    for route in routes {
        let path = format!("/api/v1/{}", route.path);
        let operations = paths.entry(path).or_insert_with(|| json!({}));
        operations[route.method.to_lowercase()] = operation(route, &shapes);
    }
    let schemas = shapes.shapes.iter();
    let schemas = schemas.map(|(name, shape)| (name.clone(), schema(shape)));
    let security = if needs_token {
        json!([{ "token": [] }])
    } else {
        json!([])
    };
    Ok(json!({
        "openapi": "3.1.0",
        "info": { "title": "Dunlin", "version": version::NUMBER },
        "paths": paths,
        "components": {
            "schemas": schemas.collect::<Map<_, _>>(),
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
        },
        "security": security,
    }))
}

fn operation(route: &Route, shapes: &Shapes) -> Value {
    let request = format!("{} {}", route.method, route.path);
    let placeholders = route.placeholders().map(|name| {
        json!({
            "name": name,
            "in": "path",
            "required": true,
            "schema": values(ParameterType::for_placeholder(name)),
        })
    });
    let parameters = placeholders.chain(route.parameters.iter().map(parameter));
    let answer = shapes.answers.get(&request).and_then(Option::as_deref);
    let status = if answer.is_some() { "200" } else { "204" };
    let mut responses = json!({
        status: { "description": route.about },
        "default": { "description": "Error message", "content": json_of(&reference("Error")) },
    });
    match answer {
        Some(STREAM) => responses[status]["content"] = json!({ STREAM: {} }),
        Some(name) => responses[status]["content"] = json_of(&reference(name)),
        None => {}
    }
    let mut operation = json!({
        "summary": route.about,
        "description": format!("Requires a token with the role {}.", route.role.as_str()),
        "parameters": parameters.collect::<Vec<_>>(),
        "responses": responses,
    });
    if answer == Some(STREAM) {
        operation["tags"] = json!(["stream"]);
    }
    if let Some(body) = shapes.bodies.get(&request) {
        operation["requestBody"] = json!({ "required": true, "content": json_of(body) });
    }
    operation
}

fn json_of(schema: &Value) -> Value {
    json!({ "application/json": { "schema": schema } })
}

fn reference(name: &str) -> Value {
    json!({ "$ref": format!("#/components/schemas/{name}") })
}

fn parameter(parameter: &Parameter) -> Value {
    let mut schema = values(parameter.kind);
    if parameter.allows_empty {
        schema = json!({ "anyOf": [schema, { "const": "" }] });
    }
    json!({
        "name": parameter.name,
        "in": "query",
        "required": parameter.is_required,
        "deprecated": parameter.replaced_by.is_some(),
        "description": parameter.about,
        "schema": schema,
    })
}

fn values(kind: ParameterType) -> Value {
    let text = |pattern| json!({ "type": "string", "minLength": 1, "pattern": pattern });
    match kind {
        ParameterType::Text => json!({ "type": "string", "minLength": 1 }),
        ParameterType::Filter => text(r"^(([^+#/\u0000]*|\+)/)*([^+#/\u0000]*|\+|#)$"),
        ParameterType::Topic => text(r"^[^+#\u0000]+$"),
        ParameterType::Count(most) => json!({ "type": "integer", "minimum": 1, "maximum": most }),
        ParameterType::Version => json!({ "type": "integer", "minimum": 0, "maximum": u64::MAX }),
        ParameterType::Flag => json!({ "type": "boolean" }),
        ParameterType::OneOf(words) => json!({ "enum": words }),
    }
}

/// Converts a type from the notation of `shapes.json` to JSON Schema.
fn schema(shape: &Value) -> Value {
    match shape {
        Value::Object(fields) => {
            let is_required = |name: &&String| !name.ends_with('?');
            let properties = fields.iter();
            let properties = properties
                .map(|(name, shape)| (name.trim_end_matches('?').to_owned(), schema(shape)));
            json!({
                "type": "object",
                "required": fields.keys().filter(is_required).collect::<Vec<_>>(),
                "properties": properties.collect::<Map<_, _>>(),
                "additionalProperties": false,
            })
        }
        Value::Array(entries) => json!({
            "type": "array",
            "items": entries.first().map_or(json!({}), schema),
        }),
        Value::String(name) => match name.strip_suffix('?') {
            Some(name) => json!({ "anyOf": [named(name), { "type": "null" }] }),
            None => named(name),
        },
        _ => json!({}),
    }
}

/// Converts a type name in `shapes.json` to JSON Schema. Names that start with a capital letter refer to another entry
/// of that file, and others are JSON types, such as `string`.
fn named(name: &str) -> Value {
    if name.starts_with(char::is_uppercase) {
        reference(name)
    } else {
        json!({ "type": name })
    }
}

#[cfg(test)]
mod tests {
    use super::super::table::routes;
    use super::*;

    #[test]
    fn every_response_has_a_shape_and_all_references_resolve() {
        let shapes = Shapes::read().expect("shapes");
        for route in routes() {
            let request = format!("{} {}", route.method, route.path);
            assert!(shapes.answers.contains_key(&request), "{request}");
        }
        let answers = shapes.answers.values().flatten();
        let mut named: Vec<_> = answers.filter(|name| *name != STREAM).cloned().collect();
        let text = schema(&json!(shapes.shapes)).to_string();
        let references = text.split("#/components/schemas/").skip(1);
        named.extend(references.filter_map(|rest| Some(rest.split_once('"')?.0.to_owned())));
        for name in named {
            assert!(shapes.shapes.contains_key(&name), "{name}");
        }
    }
}
