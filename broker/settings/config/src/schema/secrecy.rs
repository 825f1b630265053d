//! Tells from the JSON Schema of a plugin which of its settings are secret.
//!
//! Every value is secret, unless the schema has `"writeOnly": false` for it or for a table around it. Inside such a table,
//! `"writeOnly": true` marks the secrets.

use serde_json::Value as Json;

/// Keywords that [`Secrecy`] follows to find the schema of a nested value.
const NESTED_SCHEMA_KEYWORDS: [&str; 3] = ["properties", "additionalProperties", "items"];
/// Maximum number of nested `$ref`s to follow in a JSON Schema. Values behind deeper references count as secret.
const MAX_SCHEMA_REF_DEPTH: usize = 3;

/// Cursor into the JSON Schema of a plugin's settings, which determines whether the value at its position is secret.
#[derive(Clone, Copy)]
pub struct Secrecy<'s> {
    root: &'s Json,
    schema: &'s Json,
    is_public: bool,
}

impl<'s> Secrecy<'s> {
    /// Returns the cursor for the top-level table of the settings. `root` is JSON null if the plugin has no schema.
    pub fn of(root: &'s Json) -> Self {
        let outside = Secrecy {
            root,
            schema: root,
            is_public: false,
        };
        outside.enter(root)
    }

    /// Returns the secrecy of the value under `key`, by descending from this table's JSON Schema to the schema of that
    /// key.
    pub fn for_table_key(self, key: &str) -> Self {
        let own = self.schema["properties"].get(key);
        self.enter(own.unwrap_or(&self.schema["additionalProperties"]))
    }

    /// Returns the secrecy of this list's entries, by descending from the list's JSON Schema to its `items` schema.
    pub fn for_list_entries(self) -> Self {
        self.enter(&self.schema["items"])
    }

    /// Returns whether a text or number at this position must be hidden.
    pub fn is_secret(self) -> bool {
        !self.is_public || self.has_secret(self.schema, 0)
    }

    fn enter(self, schema: &'s Json) -> Self {
        // If a keyword that the cursor doesn't follow, such as `oneOf`, marks a secret, any nested value could be that
        // secret, so all are hidden.
        let mut keywords = schema.as_object().into_iter().flatten();
        let has_unknown_secret = schema["items"].is_array()
            || keywords.any(|(keyword, value)| {
                !NESTED_SCHEMA_KEYWORDS.contains(&keyword.as_str())
                    && self.marks_secret(keyword, value, 0)
            });
        let is_public = !has_unknown_secret && (self.is_public || schema["writeOnly"] == false);
        Secrecy {
            schema,
            is_public,
            ..self
        }
    }

    fn has_secret(self, schema: &Json, references: usize) -> bool {
        match schema {
            Json::Object(keywords) => keywords
                .iter()
                .any(|(keyword, value)| self.marks_secret(keyword, value, references)),
            Json::Array(schemas) => schemas.iter().any(|it| self.has_secret(it, references)),
            _ => false,
        }
    }

    fn marks_secret(self, keyword: &str, value: &Json, references: usize) -> bool {
        match (keyword, value) {
            ("writeOnly", Json::Bool(is_secret)) => *is_secret,
            ("$ref" | "$dynamicRef" | "$recursiveRef", Json::String(target)) => {
                let target = target
                    .strip_prefix('#')
                    .filter(|_| references < MAX_SCHEMA_REF_DEPTH);
                let target = target.and_then(|pointer| self.root.pointer(pointer));
                target.is_none_or(|target| self.has_secret(target, references + 1))
            }
            _ => self.has_secret(value, references),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_are_secret_unless_the_schema_says_otherwise() {
        assert!(Secrecy::of(&Json::Null).for_table_key("a").is_secret());
        let schema = json!({ "properties": { "a": {}, "b": { "writeOnly": false } } });
        let table = Secrecy::of(&schema);
        assert!(table.for_table_key("a").is_secret() && table.for_table_key("other").is_secret());
        assert!(
            !table
                .for_table_key("b")
                .for_list_entries()
                .for_table_key("c")
                .is_secret()
        );
    }

    #[test]
    fn secrets_in_a_public_table_stay_hidden() {
        let secret = json!({ "properties": { "key": { "writeOnly": true } } });
        let schema = json!({ "writeOnly": false, "properties": {
            "list": { "items": secret },
            "either": { "oneOf": [secret] },
            "referenced": { "$ref": "#/properties/list/items" },
            "endless": { "$ref": "#/properties/endless" },
            "plain": { "$ref": "#/$defs/text" },
        }, "$defs": { "text": { "type": "string" } } });
        let table = Secrecy::of(&schema);
        let entry = table.for_table_key("list").for_list_entries();
        assert!(entry.for_table_key("key").is_secret() && !entry.for_table_key("name").is_secret());
        assert!(!table.for_table_key("plain").is_secret());
        for key in ["either", "referenced", "endless"] {
            assert!(
                table.for_table_key(key).for_table_key("key").is_secret(),
                "{key}"
            );
        }
    }
}
