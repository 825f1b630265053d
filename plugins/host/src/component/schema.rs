//! Validation of a plugin's configuration against its JSON Schema.

use std::borrow::Cow;

use boon::{ErrorKind, InstanceToken, ValidationError};
use dunlin_json_schema::{Formats, Schema};
use serde_json::Value;

/// Replacement for configuration values in error messages.
const REDACTED: &str = "(secret)";

/// Validates a plugin's configuration against the JSON Schema in its manifest.
///
/// # Errors
/// If the configuration violates the schema, or the schema itself is invalid.
pub(crate) fn check(schema: Option<&Value>, config: &Value) -> Result<(), String> {
    let Some(object) = config.as_object() else {
        return Err("config must be a JSON object".into());
    };
    let Some(schema) = schema else {
        return match object.keys().next() {
            None => Ok(()),
            Some(key) => Err(format!(
                "unknown key {key:?} in config; the plugin has no configuration"
            )),
        };
    };
    let schema = Schema::compile(schema.clone(), Formats::ByDraft)
        .map_err(|error| format!("invalid schema in the manifest: {error}").replace('\n', " "))?;
    let Some(mut error) = schema.violations(config) else {
        return Ok(());
    };
    redact_values(&mut error);
    Err(format!(
        "config violates the plugin's schema: {}",
        describe(&error)
    ))
}

/// Describes a validation error with the keys of the configuration, such as "config.prefix is
/// missing".
fn describe(error: &ValidationError<'_, '_>) -> String {
    let tokens = error.instance_location.tokens.iter();
    let path = tokens.fold("config".to_owned(), |path, token| match token {
        InstanceToken::Prop(name) => format!("{path}.{name}"),
        InstanceToken::Item(index) => format!("{path}[{index}]"),
    });
    let causes = || error.causes.iter().map(describe);
    match &error.kind {
        ErrorKind::Required { want } => join(
            want.iter().map(|key| format!("{path}.{key} is missing")),
            "; ",
        ),
        ErrorKind::AdditionalProperties { got } => join(
            got.iter().map(|key| format!("{path}.{key} is unknown")),
            "; ",
        ),
        kind if error.causes.is_empty() => format!("{path}: {kind}"),
        ErrorKind::AnyOf | ErrorKind::OneOf(None) => format!(
            "{path} matches no alternative ({})",
            join(causes(), "; or ")
        ),
        ErrorKind::Schema { .. }
        | ErrorKind::Group
        | ErrorKind::Reference { .. }
        | ErrorKind::AllOf => join(causes(), "; "),
        kind => format!("{path}: {kind} ({})", join(causes(), "; ")),
    }
}

fn join(problems: impl Iterator<Item = String>, separator: &str) -> String {
    const MAX_PROBLEMS: usize = 8;
    problems
        .take(MAX_PROBLEMS)
        .collect::<Vec<_>>()
        .join(separator)
}

/// Removes configuration values from a validation error, because they may be secrets. The error
/// still names their location.
fn redact_values(error: &mut ValidationError<'_, '_>) {
    match &mut error.kind {
        ErrorKind::Pattern { got, .. } => *got = REDACTED.into(),
        ErrorKind::Format { got, .. } => *got = Cow::Owned(REDACTED.into()),
        _ => {}
    }
    error.causes.iter_mut().for_each(redact_values);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn without_a_schema_only_an_empty_object_is_valid() {
        assert_eq!(check(None, &json!({})), Ok(()));
        let error = check(None, &json!({"users": 1})).expect_err("nothing to configure");
        assert!(error.contains("users"), "{error}");
        check(None, &json!([])).expect_err("no object");
    }

    #[test]
    fn errors_name_the_invalid_key() {
        let schema = json!({
            "type": "object",
            "properties": {"users": {"type": "array", "items": {"$ref": "#/$defs/user"}}},
            "required": ["users"],
            "additionalProperties": false,
            "$defs": {"user": {"type": "string", "maxLength": 3}}
        });
        let check = |config| check(Some(&schema), &config);
        assert_eq!(check(json!({"users": ["bob"]})), Ok(()));
        for (config, expected) in [
            (json!({}), "schema: config.users is missing"),
            (
                json!({"users": ["robert"]}),
                "schema: config.users[0]: length",
            ),
            (
                json!({"users": [], "groups": []}),
                "schema: config.groups is unknown",
            ),
        ] {
            let error = check(config).expect_err(expected);
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn decimal_multiples_are_exact() {
        let schema = json!({"properties": {"ratio": {"multipleOf": 0.1}}});
        assert_eq!(check(Some(&schema), &json!({"ratio": 0.3})), Ok(()));
        let error = check(Some(&schema), &json!({"ratio": 0.35})).expect_err("no multiple");
        assert!(error.contains("config.ratio: "), "{error}");
    }

    #[test]
    fn errors_list_the_alternatives() {
        let schema = json!({"oneOf": [{"required": ["url"]}, {"required": ["file"]}]});
        let error = check(Some(&schema), &json!({})).expect_err("neither key");
        assert!(
            error.contains("(config.url is missing; or config.file is missing)"),
            "{error}"
        );
    }

    #[test]
    fn errors_contain_no_values() {
        let schema = json!({
            "type": "object",
            "properties": {
                "key": {"type": "string", "pattern": "^[0-9]+$"},
            },
        });
        for config in [json!({"key": "hunter2"}), json!({"key": ["hunter2"]})] {
            let error = check(Some(&schema), &config).expect_err("a wrong key");
            assert!(
                error.contains("config.key") && !error.contains("hunter2"),
                "{error}"
            );
        }
    }

    #[test]
    fn schemas_cannot_reference_files() {
        let file = format!("file://{}/Cargo.toml", env!("CARGO_MANIFEST_DIR"));
        for schema in [json!({"$ref": file}), json!({"type": 7})] {
            let error = check(Some(&schema), &json!({})).expect_err("no usable schema");
            assert!(error.contains("schema in the manifest"), "{error}");
        }
    }
}
