//! Names and roles from the claims of a provider.

use std::collections::BTreeSet;

use dunlin_config::{OidcConfig, OidcRole};
use serde_json::{Value, json};

use super::error::OidcError;
use super::secrets::digest;

const MAX_NAME_CHARACTERS: usize = 128;
/// Maximum number of names of claims in an error.
const MAX_LISTED_CLAIMS: usize = 40;

/// Person or program that the provider has identified, and that has a role.
pub struct Person {
    pub name: String,
    /// The provider's permanent ID for the person.
    pub subject: String,
    /// First matching entry of `admin.oidc.roles`.
    pub role: OidcRole,
    /// [Digest](roles_by_digest) of `role`.
    pub claims: String,
}

impl Person {
    /// Reads verified claims. `sources` are those of a token, and of the UserInfo endpoint.
    ///
    /// # Errors
    /// The claims lack a subject, or match no role.
    pub fn from_claims(config: &OidcConfig, sources: &[Value]) -> Result<Self, OidcError> {
        let text = |name: &str| {
            sources
                .iter()
                .find_map(|claims| claim(claims, name)?.as_str().and_then(printable))
        };
        let subject = text("sub").ok_or_else(|| {
            OidcError::Invalid("the provider's token lacks the claim `sub`".into())
        })?;
        let name = [config.name_claim.as_str(), "email", "name"]
            .into_iter()
            .find_map(text);
        let name = name.unwrap_or_else(|| subject.clone());
        let is_match =
            |(_, role): &(String, &OidcRole)| sources.iter().any(|claims| matches(role, claims));
        let Some((claims, role)) = roles_by_digest(config).find(is_match) else {
            let tables = sources.iter().filter_map(Value::as_object);
            let names: BTreeSet<_> = tables
                .flat_map(|claims| claims.keys())
                .filter_map(|name| printable(name))
                .collect();
            let claims = Vec::from_iter(names.into_iter().take(MAX_LISTED_CLAIMS)).join(", ");
            return Err(OidcError::NoRole { name, claims });
        };
        Ok(Person {
            name,
            subject,
            role: role.clone(),
            claims,
        })
    }
}

/// Returns each role with a digest of the provider, of its own claim, and of the claims of the roles before it. As long as
/// a digest exists, its role is still the first match of the people who have signed in with it.
pub fn roles_by_digest(config: &OidcConfig) -> impl Iterator<Item = (String, &OidcRole)> {
    let mut chain = json!([config.issuer, config.client_id]).to_string();
    config.roles.iter().map(move |role| {
        chain = digest(json!([chain, role.claim, role.value]).to_string());
        (chain.clone(), role)
    })
}

/// Returns whether each claim that a role depends on is present, with any value.
pub(super) fn has_claims_for_all_roles(config: &OidcConfig, claims: &Value) -> bool {
    config
        .roles
        .iter()
        .all(|role| claim(claims, &role.claim).is_some())
}

fn matches(role: &OidcRole, claims: &Value) -> bool {
    // Many providers let people enter any address.
    if matches!(role.claim.as_str(), "email" | "/email")
        && !contains(&claims["email_verified"], "true")
    {
        return false;
    }
    claim(claims, &role.claim).is_some_and(|value| contains(value, &role.value))
}

fn contains(claim: &Value, wanted: &str) -> bool {
    match claim {
        Value::String(text) => text == wanted,
        Value::Array(entries) => entries.iter().any(|entry| contains(entry, wanted)),
        Value::Bool(_) | Value::Number(_) => {
            wanted.parse().is_ok_and(|wanted: Value| wanted == *claim)
        }
        Value::Null | Value::Object(_) => false,
    }
}

fn claim<'c>(claims: &'c Value, name: &str) -> Option<&'c Value> {
    if name.starts_with('/') {
        claims.pointer(name)
    } else {
        claims.get(name)
    }
}

/// Shortens a text that a person may have chosen, and removes its control characters. Returns `None` if it has no letter
/// or digit.
fn printable(text: &str) -> Option<String> {
    let characters = text
        .trim()
        .chars()
        .filter(|character| !character.is_control());
    let text: String = characters.take(MAX_NAME_CHARACTERS).collect();
    text.contains(char::is_alphanumeric).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_values_and_verified_addresses_match() {
        for (claim, value, claims, is_match) in [
            ("groups", "ops", json!({ "groups": ["a", "ops"] }), true),
            ("groups", "ops", json!({ "groups": "devops" }), false),
            ("groups", "null", json!({ "groups": null }), false),
            (
                "/realm/roles",
                "ops",
                json!({ "realm": { "roles": ["ops"] } }),
                true,
            ),
            (
                "https://a.example/staff",
                "true",
                json!({ "https://a.example/staff": true }),
                true,
            ),
            (
                "email",
                "a@b",
                json!({ "email": "a@b", "email_verified": true }),
                true,
            ),
            (
                "email",
                "a@b",
                json!({ "email": "a@b", "email_verified": false }),
                false,
            ),
            ("/email", "a@b", json!({ "email": "a@b" }), false),
        ] {
            let role = OidcRole {
                claim: claim.into(),
                value: value.into(),
                ..OidcRole::default()
            };
            assert_eq!(matches(&role, &claims), is_match, "{claims}");
        }
    }
}
