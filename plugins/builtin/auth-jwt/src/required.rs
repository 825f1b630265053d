//! Claims that must have certain values.

use std::collections::BTreeMap;

use dunlin_emqx_logins::find_placeholder;
use dunlin_sdk::Request;
use serde::Deserialize;
use serde_json::Value;

use crate::rules::claim;

/// Claims that must match the client ID and user name in the CONNECT.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SameAsClient {
    client_id: Option<String>,
    username: Option<String>,
}

/// Claims and their required texts, which may contain `%{client_id}` and `%{username}`.
#[derive(Default, Deserialize)]
pub(crate) struct RequiredValues(BTreeMap<String, String>);

impl SameAsClient {
    /// Returns the name of the first claim that differs from the CONNECT.
    pub(crate) fn mismatch(&self, claims: &Value, request: &Request) -> Option<&str> {
        let pairs = [
            (self.client_id.as_deref(), Some(request.client_id.as_str())),
            (self.username.as_deref(), request.username.as_deref()),
        ];
        pairs
            .into_iter()
            .find_map(|(name, expected)| name.filter(|name| !has_value(claims, name, expected)))
    }
}

impl RequiredValues {
    /// Checks that all placeholders are known.
    pub(crate) fn check(&self) -> Result<(), String> {
        let example = Request::new("c").login("u", "");
        for (name, template) in &self.0 {
            if find_placeholder(template).is_some() || fill(template, &example).is_none() {
                return Err(format!(
                    "`require.{name}` has an unknown placeholder: use %{{client_id}} or %{{username}}"
                ));
            }
        }
        Ok(())
    }

    /// Returns the name of the first claim that lacks its required text.
    pub(crate) fn mismatch(&self, claims: &Value, request: &Request) -> Option<&str> {
        self.0.iter().find_map(|(name, template)| {
            let expected = fill(template, request);
            (!has_value(claims, name, expected.as_deref())).then_some(name.as_str())
        })
    }
}

fn has_value(claims: &Value, name: &str, expected: Option<&str>) -> bool {
    expected.is_some() && claim(claims, name).and_then(Value::as_str) == expected
}

/// Replaces the placeholders. Returns `None` if one is unknown, or the client has no value for it.
fn fill(template: &str, request: &Request) -> Option<String> {
    let mut filled = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once("%{") {
        let (name, after) = after.split_once('}')?;
        filled.push_str(before);
        filled.push_str(match name {
            "client_id" => &request.client_id,
            "username" => request.username.as_ref()?,
            _ => return None,
        });
        rest = after;
    }
    Some(filled + rest)
}
