//! Keeps a rollback from restoring access to the admin API.

use serde_json::Value as Json;

use super::key::SettingKey;
use super::settings::ManagedSettings;
use crate::schema::diagnostic::Diagnostic;
use crate::schema::scalar::Scalar;
use crate::sections::admin_role::AdminRole;

impl ManagedSettings {
    /// Returns these earlier settings for a rollback from `newer`. Admin tokens and roles of people that were removed,
    /// replaced or restricted since stay so.
    ///
    /// # Errors
    /// The new secrets make the settings too large.
    pub fn without_revoked_access(&self, newer: &Self) -> Result<Self, Diagnostic> {
        let admin = SettingKey::plain("admin");
        let kept = self.filtered(|key| !key.is_within(&admin) || newer.get(key).is_some());
        let kept = kept.mapped(|key, object| match newer.get(key) {
            Some(newer) if *key == admin.child("oidc") => restrict_provider(object, newer),
            Some(newer) if key.is_within(&admin) => restrict_token(object, newer),
            _ => {}
        });
        Json::from(kept).try_into()
    }
}

fn restrict_token(token: &mut Json, newer: &Json) {
    let role = |token: &Json| {
        token["role"]
            .as_str()
            .and_then(AdminRole::from_text)
            .unwrap_or(AdminRole::Read)
    };
    token["token"] = newer["token"].clone();
    if role(newer) < role(token) {
        token["role"] = role(newer).as_str().into();
    }
    if let Some(tenant) = newer.get("tenant") {
        token["tenant"] = tenant.clone();
    }
}

/// Keeps the newer provider, with the roles that both versions have. Without such a role, keeps the newer roles.
fn restrict_provider(provider: &mut Json, newer: &Json) {
    let roles = |provider: &Json| provider["roles"].as_array().cloned().unwrap_or_default();
    let earlier = roles(provider);
    let mut common = roles(newer);
    common.retain(|role| earlier.contains(role));
    provider.clone_from(newer);
    if !common.is_empty() {
        provider["roles"] = common.into();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_rollback_in_either_direction_gives_the_lesser_access() {
        let settings = |token: Json, roles: Json| {
            ManagedSettings::try_from(
                json!({ "admin": { "tokens": [token], "oidc": { "roles": roles } } }),
            )
            .unwrap()
        };
        let wide = settings(
            json!({ "name": "a", "token": "t", "role": "admin" }),
            json!([{ "value": "all" }, { "value": "ops" }]),
        );
        let narrow = settings(
            json!({ "name": "a", "token": "t", "role": "read", "tenant": "acme" }),
            json!([{ "value": "ops" }]),
        );
        assert_eq!(
            wide.without_revoked_access(&narrow).unwrap().values(),
            narrow.values()
        );
        assert_eq!(
            narrow.without_revoked_access(&wide).unwrap().values(),
            narrow.values()
        );
        assert!(
            wide.without_revoked_access(&ManagedSettings::default())
                .unwrap()
                .is_empty()
        );
    }
}
