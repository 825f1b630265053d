//! Managed tokens for the admin API. `token/NAME` has a [`TokenRecord`]. The tokens themselves are stored nowhere.

use std::collections::BTreeMap;

use dunlin_config::schema::scalar::Scalar;
use dunlin_config::{AdminRole, AdminToken, Sha256Digest, Timestamp, TokenSecret};
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, TOKEN, to_json};

/// Maximum number of tokens. Each node reads all of them after each change of the catalog.
const MAX_TOKENS: usize = 1_000;
/// Maximum numbers of tokens of one tenant, and of all tenants. The others are reserved for operators.
const MAX_PER_TENANT: usize = 20;
const MAX_OF_TENANTS: usize = 900;
/// Maximum size of a record with its name, because an entry of the metadata log holds 4,096 bytes.
const MAX_RECORD_BYTES: usize = 4_000;

/// Managed token. An unknown field makes it invalid, because that field may restrict it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct TokenRecord {
    /// Digest of the token, in hexadecimal digits.
    pub sha256: String,
    pub role: String,
    pub tenant: Option<String>,
    pub topics: Vec<String>,
    /// End in milliseconds since 1970.
    pub expires_at: Option<u64>,
    /// Creation in milliseconds since 1970.
    pub created_at: u64,
    pub created_by: Option<String>,
    /// Whether the creator was limited to the tenant of the token.
    pub is_by_tenant: bool,
}

/// Reason why a token cannot be added.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddTokenError {
    #[error("a token with this name exists: choose another name, or delete it first")]
    Exists,
    #[error("the limit of {0} tokens {1} is reached: delete one first")]
    Limit(usize, &'static str),
    #[error("topics: are too long; use wildcards")]
    TooLarge,
}

impl TokenRecord {
    /// Returns the token in the form of the settings, or `None` if this release doesn't know its role.
    pub fn to_admin_token(&self, name: &str) -> Option<AdminToken> {
        Some(AdminToken {
            name: name.into(),
            token: Some(TokenSecret::Hashed(Sha256Digest::from_text(&self.sha256)?)),
            role: AdminRole::from_text(&self.role)?,
            tenant: self.tenant.clone(),
            topics: self.topics.clone(),
            expires_at: self.expires_at.map(Timestamp),
        })
    }
}

impl Catalog {
    /// Returns the managed tokens by their names.
    pub fn tokens(&self) -> BTreeMap<String, TokenRecord> {
        let all = self.read_all(TOKEN);
        all.map(|(name, token)| (name.into(), token)).collect()
    }

    /// Adds a token. If its name or a limit is in the way, first removes the expired tokens.
    ///
    /// # Errors
    /// The name is in use, or a limit is reached.
    pub fn add_token(&mut self, name: &str, token: &TokenRecord) -> Result<(), AddTokenError> {
        if name.len() + to_json(token).len() > MAX_RECORD_BYTES {
            return Err(AddTokenError::TooLarge);
        }
        if self.check_room(name, token).is_err() {
            self.remove_tokens(|other| other.expires_at.is_some_and(|end| end <= token.created_at));
            self.check_room(name, token)?;
        }
        self.set_token(name, token);
        Ok(())
    }

    /// Removes a token, even an invalid one. Returns whether it existed.
    pub fn remove_token(&mut self, name: &str) -> bool {
        let key = format!("{TOKEN}{name}");
        let exists = self.entries.get(&key).is_some();
        self.entries.set(&key, "");
        exists
    }

    /// Removes the tokens that are `selected`, and returns their names.
    pub fn remove_tokens(&mut self, selected: impl Fn(&TokenRecord) -> bool) -> Vec<String> {
        let mut tokens = self.tokens();
        tokens.retain(|_, token| selected(token));
        for name in tokens.keys() {
            self.remove_token(name);
        }
        tokens.into_keys().collect()
    }

    pub(crate) fn set_token(&mut self, name: &str, token: &TokenRecord) {
        self.write(&format!("{TOKEN}{name}"), token);
    }

    fn check_room(&self, name: &str, token: &TokenRecord) -> Result<(), AddTokenError> {
        let all = self.tokens();
        if all.contains_key(name) {
            return Err(AddTokenError::Exists);
        }
        if let Some(own) = &token.tenant {
            let tenants = all.values().filter_map(|other| other.tenant.as_ref());
            if tenants.clone().filter(|tenant| *tenant == own).count() >= MAX_PER_TENANT {
                return Err(AddTokenError::Limit(MAX_PER_TENANT, "per tenant"));
            }
            if tenants.count() >= MAX_OF_TENANTS {
                return Err(AddTokenError::Limit(MAX_OF_TENANTS, "for all tenants"));
            }
        }
        if all.len() >= MAX_TOKENS {
            return Err(AddTokenError::Limit(MAX_TOKENS, "in total"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json;

    fn token(tenant: Option<&str>, created_at: u64) -> TokenRecord {
        TokenRecord {
            sha256: "00".repeat(32),
            role: "publish".into(),
            tenant: tenant.map(Into::into),
            topics: vec!["a/#".into()],
            expires_at: Some(created_at + 10),
            created_at,
            created_by: Some("ada".into()),
            is_by_tenant: false,
        }
    }

    #[test]
    fn the_format_is_stable_and_unknown_parts_admit_nobody() {
        let golden = format!(
            r#"{{"sha256":"{}","role":"publish","tenant":"acme","topics":["a/#"],"expires_at":11,"created_at":1,"created_by":"ada","is_by_tenant":false}}"#,
            "00".repeat(32)
        );
        assert_eq!(to_json(&token(Some("acme"), 1)), golden);
        let read = |text: &str| {
            let record: TokenRecord = serde_json::from_str(text).ok()?;
            record.to_admin_token("a")
        };
        assert!(read(&golden).is_some());
        assert_eq!(read(&golden.replace("publish", "emperor")), None);
        assert_eq!(read(&golden.replace('{', r#"{"networks":[],"#)), None);
    }

    #[test]
    fn a_token_is_in_backups_and_reviews_no_client() {
        let mut catalog = Catalog::default();
        catalog.add_token("a", &token(None, 1)).unwrap();
        assert_eq!(catalog.problems().count(), 0);
        let changed = catalog.kinds_changed_since(&Catalog::default());
        assert!(!changed.has_access());
        let mut backup = Vec::new();
        json::write_for_backup(&catalog, &mut backup).unwrap();
        let restored = json::read(&mut &backup[..]).unwrap();
        assert_eq!(restored.tokens(), catalog.tokens());
        assert!(catalog.remove_token("a"));
        assert!(!catalog.remove_token("a"));
    }

    #[test]
    fn a_tenant_fills_only_its_share_and_expired_tokens_make_room() {
        let mut catalog = Catalog::default();
        let of_acme = |created_at| token(Some("acme"), created_at);
        for number in 0..MAX_PER_TENANT {
            catalog.add_token(&number.to_string(), &of_acme(1)).unwrap();
        }
        assert_eq!(
            catalog.add_token("0", &of_acme(2)),
            Err(AddTokenError::Exists)
        );
        assert_eq!(
            catalog.add_token("more", &of_acme(2)),
            Err(AddTokenError::Limit(MAX_PER_TENANT, "per tenant"))
        );
        catalog.add_token("other", &token(None, 5)).unwrap();
        catalog.add_token("more", &of_acme(11)).unwrap();
        let names = Vec::from_iter(catalog.tokens().into_keys());
        assert_eq!(names, ["more", "other"]);
    }
}
