//! `openapi.json`, generated from the routes and from the types of their requests and responses.

use dunlin_api::parameter::{MAX_REPETITIONS, Parameter, ParameterType};
use dunlin_process::version;
use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, Transform};
use schemars::{Schema, SchemaGenerator};
use serde_json::{Value, json};

use crate::http::stream;
use crate::route::Route;

/// Tags, each with the first levels of its paths. Generated clients have a module for each, and the manual has a page.
const TAGS: &[(&str, &[&str])] = &[
    (
        "Status",
        &[
            "overview",
            "stats",
            "events",
            "listeners",
            "config",
            "reload",
            "backup",
            "openapi.json",
        ],
    ),
    ("Alarms and history", &["alarms", "history"]),
    (
        "Clients",
        &["clients", "client", "subscriptions", "presence"],
    ),
    ("Bans", &["bans"]),
    ("Messages and topics", &["publish", "retained", "topics"]),
    ("Queues", &["queues"]),
    ("Streams", &["streams"]),
    ("Diagnosis", &["explain", "drops", "trace", "recipients"]),
    ("Users", &["users"]),
    ("Access", &["access"]),
    ("Access rules", &["acl"]),
    ("Bridges and plugins", &["bridges", "plugins", "rules"]),
    ("Managed settings", &["settings"]),
    ("Tokens", &["tokens"]),
    (
        "Sign-in and audit",
        &["me", "sign-out", "sign-ins", "audit"],
    ),
    ("Cluster and nodes", &["cluster", "nodes"]),
    ("Store", &["store"]),
    ("Tenants", &["tenants"]),
];
/// Second tag of the operations whose response never ends, by which test tools can leave them out.
const STREAM_TAG: &str = "stream";

/// Returns the OpenAPI document for these routes.
pub fn document(routes: &[Route]) -> Value {
    // Generate the schemas for serialization. Those for deserialization would mark all fields as optional.
    let mut settings = SchemaSettings::draft2020_12().for_serialize();
    settings.definitions_path = "/components/schemas".into();
    let mut schemas = settings
        .with_transform(RecursiveTransform(make_schema_strict))
        .into_generator();
    let mut paths = json!({});
    for route in routes {
        let path = format!("/api/v1/{}", route.contract.path);
        paths[path][route.contract.method.to_lowercase()] = operation(route, &mut schemas);
    }
    let mut named = schemas.take_definitions(true);
    // Later releases may add codes, and openapi-python-client can only read the first of several constants.
    if let Some(code) = named.get_mut("ErrorCode") {
        *code = json!({ "type": "string", "description": code["description"], "x-codes": code["oneOf"] });
    }
    json!({
        "openapi": "3.1.0",
        "info": { "title": "Dunlin", "version": version::NUMBER },
        "tags": Vec::from_iter(TAGS.iter().map(|(name, levels)| json!({ "name": name, "x-levels": levels }))),
        "paths": paths,
        "components": {
            "schemas": named,
            "securitySchemes": { "token": { "type": "http", "scheme": "bearer" } },
        },
        "security": [{ "token": [] }],
    })
}

fn operation(route: &Route, schemas: &mut SchemaGenerator) -> Value {
    let placeholders = route.contract.placeholders().map(|name| {
        let schema = parameter_schema(ParameterType::for_placeholder(name));
        json!({ "name": name, "in": "path", "required": true, "schema": schema })
    });
    let parameters = placeholders.chain(route.contract.parameters.iter().map(parameter));
    let json_of = |schema: Schema| json!({ "application/json": { "schema": schema } });
    let error = json_of(schemas.subschema_for::<dunlin_api::Error>());
    let status = route.content.map_or("204", |_| "200");
    let mut operation = json!({
        "operationId": route.contract.id,
        "tags": tags(route),
        "summary": route.contract.about,
        "description": describe_roles(route),
        "x-open-to-tenants": route.contract.is_open_to_tenants,
        "parameters": parameters.collect::<Vec<_>>(),
        "responses": {
            status: { "description": route.contract.about },
            "default": { "description": "Error with its code", "content": error },
        },
    });
    if let Some((media_type, describe)) = route.content {
        let content = json!({ media_type: { "schema": describe(schemas) } });
        operation["responses"][status]["content"] = content;
        if route.contract.has_error_details {
            let error = &mut operation["responses"]["default"]["content"][media_type]["schema"];
            *error = json!({ "anyOf": [error.take(), describe(schemas)] });
        }
    }
    if let Some(describe) = route.contract.line {
        operation["responses"][status]["content"][stream::LINES_MEDIA_TYPE] =
            json!({ "schema": describe(schemas) });
    }
    if let Some(describe) = route.contract.question {
        let content = json_of(describe(schemas));
        operation["responses"]["428"] =
            json!({ "description": "Confirmation required", "content": content });
    }
    if let Some(describe) = route.body {
        // The named schemas describe responses, so a request can't refer to them.
        let inlined =
            SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
        let mut body = describe(&mut inlined.into_generator());
        RecursiveTransform(make_schema_strict).transform(&mut body);
        operation["requestBody"] = json!({ "required": true, "content": json_of(body) });
    }
    operation
}

fn tags(route: &Route) -> Vec<&'static str> {
    let level = route.contract.path.split('/').next().unwrap_or_default();
    let subjects = TAGS.iter().filter(|(_, levels)| levels.contains(&level));
    let mut tags = Vec::from_iter(subjects.map(|(name, _)| *name));
    if matches!(route.content, Some((stream::MEDIA_TYPE, _))) {
        tags.push(STREAM_TAG);
    }
    tags
}

fn describe_roles(route: &Route) -> String {
    let mut text = format!("Requires a token with the role {}.", route.role().as_str());
    let scoped = dunlin_api::scopes::roles_for(&route.contract);
    if !scoped.is_empty() {
        text += &format!(" Scoped roles: {}.", scoped.join(", "));
    }
    text
}

/// Makes the schema of a struct forbid additional fields, and removes details that only apply to the Rust type: the
/// defaults of missing fields, and the bit widths of numbers.
fn make_schema_strict(schema: &mut Schema) {
    let Some(schema) = schema.as_object_mut() else {
        return;
    };
    if schema.get("type").is_some_and(|kind| kind == "object") {
        schema.entry("additionalProperties").or_insert(false.into());
    }
    let is_width = |format: &str| format.starts_with("uint") || format == "double";
    schema.retain(|key, value| match key.as_str() {
        "format" => !value.as_str().is_some_and(is_width),
        key => key != "default",
    });
}

fn parameter(parameter: &Parameter) -> Value {
    let mut schema = parameter_schema(parameter.kind);
    if parameter.allows_empty {
        schema = json!({ "anyOf": [schema, { "const": "" }] });
    }
    if parameter.is_repeatable {
        schema = json!({ "type": "array", "items": schema, "maxItems": MAX_REPETITIONS });
    }
    json!({
        "name": parameter.name,
        "in": "query",
        "required": parameter.is_required,
        "description": parameter.about,
        "schema": schema,
    })
}

fn parameter_schema(kind: ParameterType) -> Value {
    let text = |pattern: &str| json!({ "type": "string", "minLength": 1, "pattern": pattern });
    match kind {
        ParameterType::Text => json!({ "type": "string", "minLength": 1 }),
        ParameterType::Filter => text(r"^(([^+#/\u0000]*|\+)/)*([^+#/\u0000]*|\+|#)$"),
        ParameterType::Topic => text(r"^[^+#\u0000]+$"),
        ParameterType::Count(most) => json!({ "type": "integer", "minimum": 1, "maximum": most }),
        ParameterType::Number => json!({ "type": "integer", "minimum": 0, "maximum": u64::MAX }),
        ParameterType::Offsets => text("^(0|[1-9][0-9]*)(,(0|[1-9][0-9]*))*$"),
        ParameterType::StreamPosition(allows_last) => {
            let last = if allows_last { "last|" } else { "" };
            let date = "[0-9]{4}-(0[1-9]|1[0-2])-(0[1-9]|[12][0-9]|3[01])";
            let minute = "([01][0-9]|2[0-3]):[0-5][0-9]";
            let time = format!(r"{date}([Tt ]{minute}:[0-5][0-9](\.[0-9]+)?([Zz]|[+-]{minute}))?");
            text(&format!(
                "^(earliest|latest|{last}offset:[0-9]+|0|[1-9][0-9]{{14,16}}|{time}|-?([0-9]+(ms|s|m|h|d))+)(,[0-9]+:[0-9]+)*$"
            ))
        }
        ParameterType::Flag => json!({ "type": "boolean" }),
        ParameterType::OneOf(words) => json!({ "enum": words }),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::table::{ROUTES, openapi};
    use super::*;

    #[test]
    fn every_operation_has_its_own_id_and_a_subject() {
        let mut ids = BTreeSet::new();
        for route in ROUTES.iter() {
            let id = route.contract.id;
            assert!(ids.insert(id), "{id}");
            assert!(tags(route).iter().any(|tag| *tag != STREAM_TAG), "{id}");
        }
    }

    #[test]
    fn every_response_has_a_schema_and_all_references_resolve() {
        let document = openapi();
        let paths = document["paths"].as_object().expect("paths").values();
        for operation in paths.flat_map(|path| path.as_object().expect("operations").values()) {
            let responses = &operation["responses"];
            let content = responses["200"]["content"].as_object();
            let has_schema =
                content.is_some_and(|it| it.values().all(|it| it["schema"].is_object()));
            assert!(has_schema || responses["204"].is_object(), "{operation}");
        }
        for rest in document.to_string().split(r##""$ref":"#"##).skip(1) {
            let (pointer, _) = rest.split_once('"').expect("a text");
            assert!(document.pointer(pointer).is_some(), "{pointer}");
        }
    }

    #[test]
    fn models_have_names_that_say_what_they_are() {
        let document = openapi();
        for name in ["BanLifted", "JoinToken"] {
            assert!(
                document["components"]["schemas"][name].is_object(),
                "{name}"
            );
        }
        let fields = |path: &str| {
            let body = &document["paths"][path]["post"]["requestBody"];
            body["content"]["application/json"]["schema"]["properties"].clone()
        };
        assert_eq!(fields("/api/v1/users")["attributes"]["title"], "Attributes");
        let property = &fields("/api/v1/publish")["user_properties"]["items"];
        assert_eq!(property["title"], "UserProperty");
    }

    #[test]
    fn errors_have_a_code_with_a_status_and_a_meaning() {
        let document = openapi();
        let schemas = &document["components"]["schemas"];
        assert_eq!(schemas["Error"]["required"], json!(["error", "code"]));
        let first = &schemas["ErrorCode"]["x-codes"][0];
        assert_eq!(first["const"], "invalid_request");
        assert_eq!(first["x-status"], 400);
        assert!(first["description"].is_string());
    }

    #[test]
    fn responses_have_exactly_their_fields_and_each_is_described() {
        let document = openapi();
        let schemas = document["components"]["schemas"]
            .as_object()
            .expect("schemas");
        for (name, schema) in schemas {
            for (field, about) in schema["properties"].as_object().into_iter().flatten() {
                assert!(about["description"].is_string(), "{name}.{field}");
                assert_eq!(schema["additionalProperties"], false, "{name}");
            }
        }
        let required = json!(["version", "missing", "id"]);
        assert_eq!(schemas["RuleCreated"]["required"], required);
        assert_eq!(schemas["Anything"]["additionalProperties"], true);
    }
}
