//! Rules for all responses, and the responses that belong to no topic.

use schemars::{JsonSchema, Schema};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

/// Declares structs that are part of responses.
///
/// The fields in the first block are always written, and `None` is `null`. The fields in the block `optional` are left
/// out if they are `None`, so `Option<Option<T>>` distinguishes a missing field from `null`. Make a new field optional
/// if a node has to pass on replies of the previous release, which lack the field.
///
/// `=> sum` after the type of a field names its rule in [`merge`](crate::merge).
macro_rules! responses {
    ($(
        $(#[$attribute:meta])* pub struct $name:ident {
            $($(#[$meta:meta])* pub $field:ident: $kind:ty $(=> $rule:ident)?,)*
        }
        $(optional {
            $($(#[$optional_meta:meta])* pub $optional:ident: $optional_kind:ty $(=> $optional_rule:ident)?,)*
        })?
    )*) => {$(
        $(#[$attribute])*
        #[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
        #[serde(default)]
        pub struct $name {
            $($(#[$meta])* pub $field: $kind,)*
            $($(
                $(#[$optional_meta])*
                #[serde(skip_serializing_if = "Option::is_none", deserialize_with = "crate::response::Optional::read")]
                #[schemars(transform = <$optional_kind as crate::response::Optional>::describe)]
                pub $optional: $optional_kind,
            )*)?
        }

        impl crate::merge::Merge for $name {
            fn merge(&mut self, _other: &Self) {
                $($(crate::merge::$rule(&mut self.$field, &_other.$field);)?)*
                $($($(crate::merge::$optional_rule(&mut self.$optional, &_other.$optional);)?)*)?
            }
        }
    )*};
}

/// Type of an optional field.
pub trait Optional: Sized {
    /// Reads a field that is present. A value of another type counts as missing.
    fn read<'de, D: Deserializer<'de>>(field: D) -> Result<Self, D::Error>;

    /// Removes `null` from the schema of the field, unless `null` is a valid value of the field.
    fn describe(schema: &mut Schema);
}

impl<T: DeserializeOwned> Optional for Option<T> {
    fn read<'de, D: Deserializer<'de>>(field: D) -> Result<Self, D::Error> {
        Value::deserialize(field).map(|value| T::deserialize(value).ok())
    }

    fn describe(schema: &mut Schema) {
        // In the schema of an `Option`, `type` is a list in which `null` comes last.
        if T::deserialize(Value::Null).is_err()
            && let Some(types) = schema.get_mut("type").filter(|types| types.is_array())
        {
            *types = types[0].take();
        }
    }
}

/// Empty object.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Nothing {}

/// Object whose fields are not described here.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Anything(#[schemars(with = "Map<String, Value>")] pub Value);

#[cfg(test)]
mod tests {
    use schemars::generate::SchemaSettings;
    use serde_json::json;

    use super::*;

    responses! {
        pub struct Example {
            pub count: u64,
            pub name: Option<String>,
        } optional {
            pub kind: Option<String>,
            pub at: Option<Option<u64>>,
        }
    }

    #[test]
    fn optional_fields_stay_missing_or_null_and_unknown_ones_are_ignored() {
        let passed_on = |given| json!(Example::deserialize(given).expect("a response"));
        let empty = json!({ "count": 0, "name": null });
        assert_eq!(passed_on(json!({ "later": 1 })), empty);
        for at in [json!(null), json!(7)] {
            let given = json!({ "count": 1, "name": "a", "kind": "b", "at": at });
            assert_eq!(passed_on(given.clone()), given);
        }
    }

    #[test]
    fn the_schema_tells_missing_from_null() {
        let generator = SchemaSettings::default().for_serialize().into_generator();
        let schema = generator.into_root_schema_for::<Example>().to_value();
        assert_eq!(schema["required"], json!(["count", "name"]));
        let kind = |field: &str| &schema["properties"][field]["type"];
        assert_eq!(kind("name"), &json!(["string", "null"]));
        assert_eq!(kind("kind"), "string");
        assert_eq!(kind("at"), &json!(["integer", "null"]));
    }
}
