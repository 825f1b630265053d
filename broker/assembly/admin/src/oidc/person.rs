//! Names and roles from the claims of a provider.

use std::collections::BTreeSet;
use std::slice;

use dunlin_config::{OidcConfig, OidcRole};
use serde_json::{Value, json};

use super::error::OidcError;
use super::secrets::digest;

const MAX_NAME_CHARACTERS: usize = 128;
/// Maximum number of names of claims in an error.
const MAX_LISTED_CLAIMS: usize = 40;
/// Maximum number of claims whose values are in an error, and of the values of each.
const MAX_LISTED_VALUES: usize = 8;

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
            let received = describe_claims(config, sources);
            return Err(OidcError::NoRole { name, received });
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
    !is_unverified_address(claims, &role.claim)
        && claim(claims, &role.claim).is_some_and(|value| contains(value, &role.value))
}

/// Returns whether a claim is an email address that the provider hasn't verified. Many let people enter any address.
fn is_unverified_address(claims: &Value, name: &str) -> bool {
    matches!(name, "email" | "/email") && !contains(&claims["email_verified"], "true")
}

/// Describes the values of the claims that roles depend on, and the names of all claims.
fn describe_claims(config: &OidcConfig, sources: &[Value]) -> String {
    let compared = BTreeSet::from_iter(config.roles.iter().map(|role| &role.claim));
    let mut parts = Vec::new();
    for name in compared.into_iter().take(MAX_LISTED_VALUES) {
        parts.push(format!("`{name}` {}", describe_claim(sources, name)));
    }
    let tables = sources.iter().filter_map(Value::as_object);
    let names: BTreeSet<_> = tables
        .flat_map(|claims| claims.keys())
        .filter_map(|name| printable(name))
        .collect();
    let names = Vec::from_iter(names.into_iter().take(MAX_LISTED_CLAIMS)).join(", ");
    parts.push(format!("the provider sent the claims {names}"));
    parts.join("; ")
}

/// Describes one claim, as the rest of a sentence that begins with its name.
fn describe_claim(sources: &[Value], name: &str) -> String {
    let present = Vec::from_iter(sources.iter().filter_map(|claims| claim(claims, name)));
    if present.is_empty() {
        // Distributed claims (OpenID Connect Core 1.0, section 5.6.2).
        let is_distributed = |claims: &Value| claim(&claims["_claim_names"], name).is_some();
        if sources.iter().any(is_distributed) {
            return "is only named in `_claim_names`, as Entra ID does above 200 groups: use app roles, or let the \
                    provider send fewer groups"
                .into();
        }
        return "is missing".into();
    }
    if sources
        .iter()
        .all(|claims| is_unverified_address(claims, name))
    {
        return "is not verified".into();
    }
    let values: BTreeSet<_> = present
        .into_iter()
        .flat_map(|value| {
            value
                .as_array()
                .map_or(slice::from_ref(value), Vec::as_slice)
        })
        .map(|value| shorten(&value.to_string()))
        .collect();
    let listed =
        Vec::from_iter(values.iter().take(MAX_LISTED_VALUES).map(String::as_str)).join(", ");
    match values.len() {
        0 => "is empty".into(),
        1..=MAX_LISTED_VALUES => format!("has {listed}"),
        count => format!("has {listed} and {} more", count - MAX_LISTED_VALUES),
    }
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

/// Returns a [shortened](shorten) text, or `None` if it has no letter or digit.
fn printable(text: &str) -> Option<String> {
    let text = shorten(text);
    text.contains(char::is_alphanumeric).then_some(text)
}

/// Shortens a text that a person may have chosen, and removes its control characters.
fn shorten(text: &str) -> String {
    let characters = text
        .trim()
        .chars()
        .filter(|character| !character.is_control());
    characters.take(MAX_NAME_CHARACTERS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_shows_the_compared_claims() {
        let many = Vec::from_iter((100..400).map(|number| format!("/{number}")));
        let overage = json!({ "_claim_names": { "groups": "src1" } });
        for (claim, claims, expected) in [
            (
                "groups",
                json!({ "groups": ["/ops", 7] }),
                r#"`groups` has "/ops", 7;"#,
            ),
            (
                "groups",
                json!({ "groups": many }),
                r#""/107" and 292 more;"#,
            ),
            ("groups", json!({ "groups": [] }), "`groups` is empty"),
            ("groups", json!({ "groups": "x".repeat(9_000) }), "xxx;"),
            (
                "groups",
                overage.clone(),
                "`groups` is only named in `_claim_names`",
            ),
            (
                "/realm_access/roles",
                overage,
                "`/realm_access/roles` is missing",
            ),
            (
                "email",
                json!({ "email": "ops" }),
                "`email` is not verified",
            ),
        ] {
            let role = OidcRole {
                claim: claim.into(),
                value: "ops".into(),
                ..OidcRole::default()
            };
            let config = OidcConfig {
                roles: vec![role],
                ..OidcConfig::default()
            };
            let sources = [json!({ "sub": "7", "phone": "private" }), claims];
            let refusal = Person::from_claims(&config, &sources).err();
            let text = refusal.expect("no role").to_string();
            assert!(text.contains(expected), "{text}");
            assert!(text.len() < 400 && !text.contains("private"), "{text}");
        }
    }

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
