//! The form in which managed settings store admin tokens.

use serde_json::{Value as Json, json};

use super::key::SettingKey;
use super::settings::ManagedSettings;
use crate::schema::diagnostic::Diagnostic;
use crate::schema::scalar::Scalar;
use crate::schema::tree::Secret;
use crate::sections::admin_role::AdminRole;
use crate::sections::admin_token::{SHA256, TokenSecret};

const TOKENS: &str = "admin.tokens";

impl ManagedSettings {
    /// Returns the settings with the digest of each admin token in place of its text. The digest has no salt, so applying
    /// a token again changes nothing. A token that is too short stays, so that the checks refuse it.
    ///
    /// # Errors
    /// The digests make the settings too large.
    pub fn with_hashed_tokens(&self) -> Result<Self, Diagnostic> {
        let tokens = SettingKey::plain(TOKENS);
        if self.get(&tokens).is_none() {
            return Ok(self.clone());
        }
        let hashed = self.mapped(|key, object| {
            if key.is_within(&tokens)
                && let Some(text) = object["token"].as_str()
                && let Ok(digest) = TokenSecret::from(Secret::new(text)).digest()
            {
                object["token"] = json!({ SHA256: digest.to_string() });
            }
        });
        Json::from(hashed).try_into()
    }

    /// Returns whether an admin token has a key or value that release 0.5.0 refuses.
    pub fn has_newer_tokens(&self) -> bool {
        let tokens = self.within(TOKENS);
        tokens.objects().into_iter().any(|(_, token)| {
            let role = token["role"].as_str().and_then(AdminRole::from_text);
            role.is_some_and(AdminRole::is_scoped)
                || token["token"].is_object()
                || !token["topics"].is_null()
                || !token["expires_at"].is_null()
        })
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::PluginSchemas;
    use crate::load::from_toml;

    const TOKEN: &str = "0123456789abcdef";
    const DIGEST: &str = "9f9f5111f7b27a781f1f1ddde5ebc2dd2b796bfc7365c9c28b548e564176929f";

    fn settings(token: Json) -> ManagedSettings {
        let values = json!({ "admin": { "tokens": [{ "name": "ci", "token": token }] } });
        values.try_into().expect("valid settings")
    }

    #[test]
    fn only_the_digest_is_stored_and_it_is_masked_like_the_token() {
        let clear = settings(TOKEN.into());
        let stored = clear.with_hashed_tokens().unwrap();
        assert_eq!(stored, settings(json!({ "sha256": DIGEST })));
        assert_eq!(stored.with_hashed_tokens().unwrap(), stored);
        assert!(stored.has_newer_tokens() && !clear.has_newer_tokens());

        let schemas = PluginSchemas::new();
        let shown = stored.masked(&schemas);
        assert_eq!(shown, clear.masked(&schemas));
        assert_eq!(shown.unmasked(&stored).unwrap(), stored);
        let changes = ManagedSettings::default().changes_to(&stored, [&schemas; 2]);
        let keys = Vec::from_iter(changes.iter().map(|change| change.key.as_str()));
        assert_eq!(keys, ["admin.tokens.ci.name", "admin.tokens.ci.token"]);
        assert!(!changes[1].new.contains(DIGEST));
    }

    #[test]
    fn hashing_hides_no_error() {
        let local = from_toml(&format!("admin.token = '{TOKEN}'")).unwrap();
        for (token, expected) in [(TOKEN, "is also the node's"), ("short", "is too short")] {
            let stored = settings(token.into()).with_hashed_tokens().unwrap();
            let error = local.with_managed(&stored, Path::new("")).unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
