//! Client attributes, from `client_attrs`.

use std::collections::BTreeMap;

use dunlin_sdk::{Grant, log};
use serde_json::{Map, Value};

/// Maximum number of client attributes that the broker accepts from a plugin.
const MAX_ATTRIBUTES: usize = 64;

/// Attribute with which a plugin chooses the tenant of a client.
const TENANT: &str = "tenant";

/// Attribute values by name.
pub(crate) type Attributes<'a> = BTreeMap<&'a str, String>;

/// Reads the object `client_attrs` and the fields `client_attrs.NAME`. Skips the names and values that EMQX skips,
/// except for the one that chooses the tenant.
pub(crate) fn parse<'f>(
    fields: &'f Map<String, Value>,
    tenant_attribute: Option<&str>,
) -> Result<Attributes<'f>, String> {
    let object = match fields.get("client_attrs") {
        None | Some(Value::Null) => None,
        // PHP and Lua encode an empty map as an array.
        Some(Value::Array(items)) if items.is_empty() => None,
        Some(Value::Object(object)) => Some(object),
        Some(_) => return Err("`client_attrs` must be an object with text values".into()),
    };
    let nested = object.into_iter().flatten();
    let nested = nested.map(|(name, value)| (name.as_str(), value));
    let flat = fields
        .iter()
        .filter_map(|(name, value)| Some((name.strip_prefix("client_attrs.")?, value)));
    let mut attributes = Attributes::new();
    for (name, value) in nested.chain(flat) {
        match as_text(value).filter(|_| is_name(name)) {
            Some(text) => {
                attributes.insert(name, text);
            }
            None if tenant_attribute == Some(name) => {
                return Err(format!(
                    "the attribute `{name}` names no tenant: send a string, or omit it for a client without a tenant"
                ));
            }
            None => log::debug(format!(
                "ignoring an attribute in `client_attrs` with an invalid name or value: {name:?}"
            )),
        }
    }
    Ok(attributes)
}

/// Adds attributes to a grant, except for names that the grant already has. Only the attribute named
/// `tenant_attribute` can choose the tenant.
pub(crate) fn add(
    attributes: &Attributes<'_>,
    tenant_attribute: Option<&str>,
    grant: &mut Grant,
) -> Result<(), String> {
    let tenant = tenant_attribute.and_then(|name| attributes.get(name));
    let ordinary = attributes.iter().filter(|(name, _)| **name != TENANT);
    let ordinary = ordinary.map(|(name, value)| (*name, value));
    for (name, value) in ordinary.chain(tenant.map(|value| (TENANT, value))) {
        if grant.attributes.iter().any(|(other, _)| other == name) {
            continue;
        }
        if grant.attributes.len() >= MAX_ATTRIBUTES {
            return Err(format!(
                "`client_attrs` results in more than {MAX_ATTRIBUTES} attributes: send fewer"
            ));
        }
        grant.attributes.push((name.into(), value.clone()));
    }
    Ok(())
}

/// Returns whether EMQX documents a name as valid. This excludes the broker's own attributes, which start with `$`.
fn is_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    name.starts_with(|first: char| first.is_ascii_alphanumeric()) && name.bytes().all(is_allowed)
}

fn as_text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        _ => None,
    }
}
