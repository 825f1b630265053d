//! Tokens for the HTTP API.

use dunlin_topic::{TopicFilter, tenant};
use sha2::{Digest, Sha256};

use super::admin_role::AdminRole;
use crate::schema::declare::section;
use crate::schema::digest::Sha256Digest;
use crate::schema::scalar::Scalar;
use crate::schema::secret_source::SecretSource;
use crate::schema::setting::{Reader, Setting};
use crate::schema::text_file::SecretError;
use crate::schema::timestamp::Timestamp;
use crate::schema::tree::{Node, Secret, Value};

/// Minimum length of a token in bytes.
pub const MIN_TOKEN_BYTES: usize = 16;
/// Key of the table that has the digest of a token.
pub const SHA256: &str = "sha256";

section! {
    /// Token for the HTTP API, with a role.
    pub struct AdminToken {
        /// Name that identifies the token in the log.
        pub name: String = String::new(),
        /// Token that HTTP requests must send, with at least 16 characters. Managed settings store
        /// only its SHA-256.
        pub token: Option<TokenSecret> = None,
        /// Permissions of the token. `"metrics"` may only read `/metrics`. `"read"` may read
        /// everything, including payloads. `"operate"` may also disconnect and ban clients,
        /// publish, reload and drain. `"admin"` may also change the cluster. The scoped roles allow
        /// one task each: `"publish"` publishes, `"users"` manages users and their rules, and
        /// `"clients"` lists, disconnects and bans clients.
        pub role: AdminRole = AdminRole::Read,
        /// Tenant to which the token is limited. It then sees and changes only this tenant's
        /// clients, users, topics and queues.
        pub tenant: Option<String> = None,
        /// Up to 32 topic filters on which the role `"publish"` may publish, or for which the role
        /// `"users"` may grant access. With a `tenant`, they are that tenant's topics.
        pub topics: Vec<String> = Vec::new(),
        /// Time from which the token is refused. A date means its beginning in UTC.
        pub expires_at: Option<Timestamp> = None,
    }
}

/// Token as it is configured.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenSecret {
    /// The token, or the place that contains it.
    Source(SecretSource),
    /// Digest of the token, written as `{ sha256 = "..." }`.
    Hashed(Sha256Digest),
}

/// Reason why a configured token cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    #[error("is too short; use at least {MIN_TOKEN_BYTES} characters")]
    TooShort,
    #[error("has more than one line; keep only the token, without comments")]
    SeveralLines,
    #[error("has a control character, which no HTTP header can contain; delete it")]
    ControlCharacter,
    #[error("has a comment that begins with #; keep only the token")]
    Comment,
    #[error(transparent)]
    Unavailable(#[from] SecretError),
}

impl AdminToken {
    /// Maximum number of `topics`.
    pub const MAX_TOPICS: usize = 32;
    /// Maximum size of all `topics` together.
    pub const MAX_TOPICS_BYTES: usize = 2_048;

    /// Returns whether commands can rely on the token: it may do everything, doesn't expire, and is not only a digest.
    pub fn has_full_access(&self) -> bool {
        let is_hashed = matches!(self.token, Some(TokenSecret::Hashed(_)));
        let is_limited = self.tenant.is_some() || self.expires_at.is_some();
        self.role == AdminRole::Admin && !is_limited && !is_hashed
    }

    /// Returns the token without outer white space, unless it is only a digest or cannot be read.
    pub fn secret(&self) -> Option<Secret> {
        match self.token.as_ref()? {
            TokenSecret::Source(source) => read_trimmed(source).ok(),
            TokenSecret::Hashed(_) => None,
        }
    }

    /// Returns the filters to which the token is limited, with the prefix of its tenant. `None` if its role has none.
    pub fn full_topics(&self) -> Option<Vec<String>> {
        let full = |filter: &String| match &self.tenant {
            Some(own) if tenant::of(filter) != Some(own.as_str()) => tenant::topic(own, filter),
            _ => filter.clone(),
        };
        let topics = self.topics.iter().map(full);
        self.role.has_topics().then(|| topics.collect())
    }

    /// Checks that `topics` fits the role and the tenant.
    ///
    /// # Errors
    /// The problem, as a text that follows the name of the key.
    pub fn check_topics(&self) -> Result<(), String> {
        if self.role == AdminRole::Publish && self.topics.is_empty() {
            return Err("is missing; the role `publish` needs at least one topic filter".into());
        }
        if !self.role.has_topics() && !self.topics.is_empty() {
            let role = self.role.as_str();
            return Err(format!(
                "only limits the roles `publish` and `users`, not `{role}`; remove it, or change the role"
            ));
        }
        let bytes: usize = self.topics.iter().map(String::len).sum();
        if self.topics.len() > Self::MAX_TOPICS || bytes > Self::MAX_TOPICS_BYTES {
            return Err(format!(
                "is limited to {} filters and {} bytes; use wildcards",
                Self::MAX_TOPICS,
                Self::MAX_TOPICS_BYTES
            ));
        }
        for filter in &self.topics {
            TopicFilter::new(filter).map_err(|error| format!("{filter:?}: {error}"))?;
            if let Some(own) = &self.tenant
                && filter.starts_with(tenant::PREFIX)
                && tenant::of(filter) != Some(own.as_str())
            {
                return Err(format!("{filter:?} is outside the tenant {own}"));
            }
        }
        Ok(())
    }
}

impl TokenSecret {
    /// Checks that an HTTP header can contain a token.
    ///
    /// # Errors
    /// The token has a line break or another control character.
    pub fn check_characters(token: &str) -> Result<(), TokenError> {
        if token.contains(['\r', '\n']) {
            Err(TokenError::SeveralLines)
        } else if token
            .bytes()
            .any(|byte| byte.is_ascii_control() && byte != b'\t')
        {
            Err(TokenError::ControlCharacter)
        } else {
            Ok(())
        }
    }

    /// Returns the token with the text of its file or variable.
    ///
    /// # Errors
    /// The token cannot be read or sent.
    pub fn resolved(&self) -> Result<Self, TokenError> {
        match self {
            Self::Source(source) => read_checked(source).map(Self::from),
            Self::Hashed(digest) => Ok(Self::Hashed(*digest)),
        }
    }

    /// Returns the digest by which requests are matched. Reads the file or variable, if there is one.
    ///
    /// # Errors
    /// The token cannot be read or sent, or is too short.
    pub fn digest(&self) -> Result<Sha256Digest, TokenError> {
        let secret = match self {
            Self::Source(source) => read_checked(source)?,
            Self::Hashed(digest) => return Ok(*digest),
        };
        if secret.reveal().len() < MIN_TOKEN_BYTES {
            return Err(TokenError::TooShort);
        }
        Ok(Sha256Digest(Sha256::digest(secret.reveal()).into()))
    }

    /// Returns the file or variable that contains the token.
    pub(crate) fn reference(&self) -> Option<&SecretSource> {
        match self {
            Self::Source(SecretSource::Text(_)) | Self::Hashed(_) => None,
            Self::Source(source) => Some(source),
        }
    }
}

impl From<Secret> for TokenSecret {
    fn from(secret: Secret) -> Self {
        Self::Source(SecretSource::Text(secret))
    }
}

impl Setting for TokenSecret {
    const WORD_FOR_NONE: Option<&'static str> = Some("");
    const IS_SECRET: bool = true;

    fn expected() -> String {
        "a secret as text, or a table with from_file, from_env or sha256".into()
    }

    fn read(node: &Node, reader: &mut Reader) -> Option<Self> {
        let token = match &node.value {
            Value::Table(entries) if entries.len() == 1 && entries[0].0 == SHA256 => {
                match &entries[0].1.value {
                    Value::Text(text) | Value::Raw(text) => {
                        Sha256Digest::from_text(text).map(Self::Hashed)
                    }
                    _ => None,
                }
            }
            value => SecretSource::parse(value).map(Self::Source),
        };
        if token.is_none() {
            reader.report_invalid(node, Self::expected());
        }
        token
    }

    fn value(&self) -> Option<Value> {
        match self {
            Self::Source(source) => source.value(),
            // The digest is hidden too, because it would allow guessing a weak token.
            Self::Hashed(digest) => Some(Value::Secret(Secret::new(format!("{SHA256}:{digest}")))),
        }
    }
}

/// Reads a token without its outer white space, which HTTP removes from headers.
fn read_trimmed(source: &SecretSource) -> Result<Secret, SecretError> {
    Ok(Secret::new(source.resolve()?.reveal().trim()))
}

fn read_checked(source: &SecretSource) -> Result<Secret, TokenError> {
    let secret = read_trimmed(source)?;
    let text = secret.reveal();
    TokenSecret::check_characters(text)?;
    // Only in a file, nothing marks the end of the token.
    if source.file().is_some() && (text.contains(" #") || text.contains("\t#")) {
        return Err(TokenError::Comment);
    }
    Ok(secret)
}

#[cfg(test)]
mod tests {
    use crate::load::from_toml;

    use super::*;

    fn token(keys: &str) -> Result<AdminToken, String> {
        let text = format!("[[admin.tokens]]\nname = 'a'\ntoken = '0123456789abcdef'\n{keys}");
        let mut loaded = from_toml(&text).map_err(|error| error.to_string())?;
        Ok(loaded.config.admin.tokens.remove(0))
    }

    #[test]
    fn topics_belong_to_two_roles_and_stay_within_the_tenant() {
        let full = |keys| token(keys).expect("valid").full_topics();
        assert_eq!(full("role = 'admin'"), None);
        assert_eq!(full("role = 'users'"), Some(Vec::new()));
        assert_eq!(
            full("role = 'publish'\ntenant = 'acme'\ntopics = ['#', '$tenant/acme/a']"),
            Some(vec!["$tenant/acme/#".into(), "$tenant/acme/a".into()])
        );
        for invalid in [
            "role = 'publish'",
            "role = 'operate'\ntopics = ['a']",
            "role = 'users'\ntopics = ['a/#/b']",
            "role = 'users'\ntenant = 'acme'\ntopics = ['$tenant/+/a']",
            "role = 'users'\ntenant = 'acme'\ntopics = ['$tenant/acme2/a']",
        ] {
            let error = token(invalid).expect_err(invalid);
            assert!(error.contains("admin.tokens[0].topics"), "{error}");
        }
    }

    #[test]
    fn an_expiry_is_a_date_or_time_and_may_have_passed() {
        for written in ["1970-01-02", "'1970-01-02'", "1970-01-02T01:00:00+01:00"] {
            let token = token(&format!("role = 'admin'\nexpires_at = {written}")).expect(written);
            assert_eq!(token.expires_at, Some(Timestamp(86_400_000)));
            assert!(!token.has_full_access());
        }
        for invalid in ["''", "'1h'", "'0'", "5"] {
            token(&format!("expires_at = {invalid}")).expect_err(invalid);
        }
    }
}
