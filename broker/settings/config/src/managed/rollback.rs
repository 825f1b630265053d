//! Keeps a rollback from restoring access to the admin API.

use serde_json::Value as Json;

use super::key::SettingKey;
use super::settings::ManagedSettings;
use crate::schema::diagnostic::Diagnostic;
use crate::schema::scalar::Scalar;
use crate::schema::timestamp::Timestamp;
use crate::sections::admin_role::AdminRole;

impl ManagedSettings {
    /// Returns these earlier settings for a rollback from `newer`. Admin tokens and roles of people that were removed,
    /// replaced or restricted since stay so.
    ///
    /// # Errors
    /// The new secrets make the settings too large.
    pub fn without_revoked_access(&self, newer: &Self) -> Result<Self, Diagnostic> {
        let admin = SettingKey::plain("admin");
        let newer = newer.index();
        let kept = self.filtered(|key| !key.is_within(&admin) || newer.get(key).is_some());
        let kept = kept.mapped(|key, object| match newer.get(key) {
            Some(newer) if *key == admin.child("oidc") => restrict_provider(object, newer),
            Some(newer) if key.is_within(&admin) => {
                object["token"] = newer["token"].clone();
                restrict(object, newer);
            }
            _ => {}
        });
        Json::from(kept).try_into()
    }
}

/// Limits an earlier token or entry of `roles` to the role, tenant, topics and expiry of its newer version.
fn restrict(earlier: &mut Json, newer: &Json) {
    let role = |entry: &Json| {
        entry["role"]
            .as_str()
            .and_then(AdminRole::from_text)
            .unwrap_or(AdminRole::Read)
    };
    let topics = |entry: &Json| entry["topics"].as_array().cloned().unwrap_or_default();
    let has_lost_topics = role(newer).has_topics()
        && topics(earlier)
            .iter()
            .any(|filter| !topics(newer).contains(filter));
    if has_lost_topics || !role(newer).includes(role(earlier)) {
        earlier["role"] = role(newer).as_str().into();
        if let Some(table) = earlier.as_object_mut() {
            table.remove("topics");
        }
        if let Some(topics) = newer.get("topics") {
            earlier["topics"] = topics.clone();
        }
    }
    let end = |entry: &Json| entry["expires_at"].as_str().and_then(Timestamp::parse);
    if end(newer).is_some_and(|newer| end(earlier).is_none_or(|earlier| newer < earlier)) {
        earlier["expires_at"] = newer["expires_at"].clone();
    }
    if let Some(tenant) = newer.get("tenant") {
        earlier["tenant"] = tenant.clone();
    }
}

/// Keeps the newer provider, but undoes raised roles and appended entries. An inserted entry stays, because its people
/// could match a later one that allows more.
fn restrict_provider(provider: &mut Json, newer: &Json) {
    let roles_of = |provider: &Json| provider["roles"].as_array().cloned().unwrap_or_default();
    let earlier = roles_of(provider);
    let mut roles = roles_of(newer);
    let mut kept = roles.len();
    for (index, role) in roles.iter_mut().enumerate() {
        let is_same = |old: &&Json| old["claim"] == role["claim"] && old["value"] == role["value"];
        if let Some(mut old) = earlier.iter().find(is_same).cloned() {
            restrict(&mut old, role);
            *role = old;
            kept = index + 1;
        }
    }
    roles.truncate(kept);
    provider.clone_from(newer);
    provider["roles"] = roles.into();
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_entry_that_restricts_a_later_one_stays() {
        let mut provider = json!({ "roles": [{ "value": "staff", "role": "admin" }] });
        let newer =
            json!({ "roles": [{ "value": "guests" }, { "value": "staff", "role": "admin" }] });
        restrict_provider(&mut provider, &newer);
        assert_eq!(provider, newer);
    }

    #[test]
    fn a_rollback_restores_no_scope_topic_or_lifetime() {
        let narrow = json!({ "role": "publish", "topics": ["a"], "expires_at": "2027-01-01" });
        let restricted = |earlier: &Json, newer: &Json| {
            let mut result = earlier.clone();
            restrict(&mut result, newer);
            result
        };
        for wide in [
            json!({ "role": "operate" }),
            json!({ "role": "publish", "topics": ["a", "b"], "expires_at": "2028-01-01" }),
        ] {
            assert_eq!(restricted(&wide, &narrow), narrow);
            assert_eq!(restricted(&narrow, &wide), narrow);
        }
        let unrelated = json!({ "role": "read", "expires_at": "2027-01-01" });
        assert_eq!(restricted(&narrow, &unrelated), unrelated);
        assert_eq!(restricted(&unrelated, &narrow), narrow);
    }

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
            json!([{ "value": "ops", "role": "admin" }, { "value": "all" }]),
        );
        let narrow = settings(
            json!({ "name": "a", "token": "t", "role": "read", "tenant": "acme" }),
            json!([{ "value": "ops", "role": "read" }]),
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
