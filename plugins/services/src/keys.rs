//! Verification of JSON Web Tokens with named key sets.
//!
//! ```text
//!   token, key set name -> KeyProvider (current keys) -> TokenCache (already verified?)
//!         -> UnverifiedToken (parse) -> Key (check signature) -> check claims
//! ```
//!
//! `jsonwebtoken` provides the algorithms, the keys and the JWK format, and `ring` verifies the
//! signatures. `jsonwebtoken::decode` is not used: it refuses the algorithm name `Ed25519`, reads
//! the system's clock, and reaches `ring` only through a process-wide provider, which would replace
//! that of a program that embeds the broker.

mod algorithm;
mod fetch;
mod jwk;
mod key;
mod pem;
mod settings;
mod source;
#[cfg(test)]
mod tests;
mod token;
mod token_cache;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use dunlin_net::client::OutboundProxy;
use jsonwebtoken::{Algorithm, AlgorithmFamily};

use crate::error::SettingsError;
use crate::http::{HttpClient, without_query};
use crate::net::tls::ClientTls;
use fetch::{FetchTiming, RemoteKeys};
use key::{Key, KeySnapshot};
use settings::MAX_TOKEN_BYTES;
pub use settings::{KeySetSettings, KeySource, TokenError};
use source::{KeyProvider, WatchedFile};
use token::{UnverifiedToken, check_claims};
use token_cache::TokenCache;

/// Maximum number of key sets. Each key set with a URL uses a thread.
const MAX_SETS: usize = 64;

/// Key sets from the configuration.
///
/// For each key set with a URL, a thread fetches the keys at startup and then every 5 minutes, or
/// 10 s after a failure. A token with an unknown key ID triggers an additional fetch, at most every
/// 10 s. If a fetch or a file read fails, the previous keys stay in use.
///
/// The host of a key set URL may have a private address, because the URL is part of the
/// configuration. Redirects to other origins are not followed.
pub struct KeySets {
    sets: HashMap<String, KeySet>,
}

struct KeySet {
    source: KeyProvider,
    issuers: Vec<String>,
    audiences: Vec<String>,
    /// Accepted signature algorithms. They need a secret if `source` contains one, and public keys
    /// otherwise.
    algorithms: Vec<Algorithm>,
    verified: TokenCache,
}

impl KeySets {
    /// Creates the key sets, reads key files and starts fetching keys from URLs in the background.
    ///
    /// Returns an error with the name of the key set if its settings are invalid.
    pub fn new(
        settings: &[KeySetSettings],
        tls: &ClientTls,
        proxy: Option<&OutboundProxy>,
    ) -> Result<Self, SettingsError> {
        Self::with_timing(settings, tls, proxy, FetchTiming::default())
    }

    fn with_timing(
        settings: &[KeySetSettings],
        tls: &ClientTls,
        proxy: Option<&OutboundProxy>,
        timing: FetchTiming,
    ) -> Result<Self, SettingsError> {
        if settings.len() > MAX_SETS {
            return Err(SettingsError::TooManyKeySets(settings.len()));
        }
        let mut sets = HashMap::with_capacity(settings.len());
        for set_settings in settings {
            let with_name = |error: String| SettingsError::KeySet(set_settings.name.clone(), error);
            let set = KeySet::new(set_settings, tls, proxy, timing).map_err(with_name)?;
            if sets.insert(set_settings.name.clone(), set).is_some() {
                return Err(with_name("duplicate name".to_owned()));
            }
        }
        Ok(Self { sets })
    }

    /// Verifies a JWT (RFC 7519) in compact form and returns its claims as JSON text.
    ///
    /// The token may have at most 64 KiB. `exp` is required, `nbf` is optional, and both are
    /// checked with a tolerance of 30 s.
    ///
    /// Never waits for the network. Returns [`TokenError::Unavailable`] if the key may still be
    /// fetched; a later call may succeed.
    pub fn verify(
        &self,
        key_set: &str,
        token: &str,
        now_seconds: u64,
    ) -> Result<String, TokenError> {
        match self.sets.get(key_set) {
            Some(set) => match set.verify(token, now_seconds) {
                // The outage of one issuer must not keep the tokens of another one from the next plugin.
                Err(outage @ TokenError::Unavailable(_)) => {
                    Err(set.refusal_of_claims(token).unwrap_or(outage))
                }
                verified => verified,
            },
            None => Err(TokenError::Unavailable(format!(
                "unknown key set {key_set:?}"
            ))),
        }
    }

    /// Returns the reason why the last fetch of a key set has failed. Among several, the first by name is chosen.
    pub fn fetch_failure(&self) -> Option<String> {
        let sets = self.sets.iter();
        let failures = sets.filter_map(|(name, set)| {
            Some(format!("key set {name:?}: {}", set.source.fetch_failure()?))
        });
        failures.min()
    }
}

impl KeySet {
    fn new(
        settings: &KeySetSettings,
        tls: &ClientTls,
        proxy: Option<&OutboundProxy>,
        timing: FetchTiming,
    ) -> Result<Self, String> {
        let secret = matches!(settings.source, KeySource::Secret(_));
        let algorithms = algorithms(&settings.algorithms, secret)?;
        let source = match &settings.source {
            KeySource::Secret(secret) => {
                let keys = vec![Key::from_secret(secret)?];
                let generation = 0;
                KeyProvider::Fixed(Arc::new(KeySnapshot { generation, keys }))
            }
            KeySource::File(path) => KeyProvider::File(WatchedFile::open(path)?),
            KeySource::Url(url) => KeyProvider::Url(remote_keys(url, tls, proxy, timing)?),
        };
        Ok(Self {
            source,
            issuers: settings.issuers.clone(),
            audiences: settings.audiences.clone(),
            algorithms,
            verified: TokenCache::default(),
        })
    }

    fn verify(&self, token: &str, now: u64) -> Result<String, TokenError> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err(TokenError::TooLarge(token.len()));
        }
        let current = self.source.keys().map_err(TokenError::Unavailable)?;
        let digest = token_cache::digest(token);
        if let Some(known) = self.verified.get(current.generation, &digest, now) {
            return known;
        }
        let token = UnverifiedToken::parse(token).ok_or(TokenError::Invalid)?;
        self.check_signature(&token, &current)?;
        let claims = std::str::from_utf8(&token.claims).map_err(|_| TokenError::Invalid)?;
        let validity = check_claims(&token.claims, &self.issuers, &self.audiences)?;
        validity.check(now)?;
        self.verified
            .insert(current.generation, digest, validity, claims, now);
        Ok(claims.to_owned())
    }

    /// Returns the reason why no key could make a token valid, if there is one.
    fn refusal_of_claims(&self, token: &str) -> Option<TokenError> {
        let token = UnverifiedToken::parse(token)?;
        check_claims(&token.claims, &self.issuers, &self.audiences).err()
    }

    fn check_signature(
        &self,
        token: &UnverifiedToken,
        current: &KeySnapshot,
    ) -> Result<(), TokenError> {
        if !self.algorithms.contains(&token.algorithm) {
            return Err(TokenError::Invalid);
        }
        let id = token.key_id.as_deref();
        let verifies = |key: &Key| {
            key.matches_id(id) && key.verifies(token.algorithm, token.message, &token.signature)
        };
        if current.keys.iter().any(verifies) {
            return Ok(());
        }
        match id {
            Some(id) if !current.keys.iter().any(|key| key.has_id(id)) => {
                if self.source.request_refresh() {
                    let what = "the token's key is unknown, fetching the current keys";
                    return Err(TokenError::Unavailable(what.to_owned()));
                }
                // The issuer may have a new key that could not be fetched.
                match self.source.fetch_failure() {
                    Some(failure) => Err(TokenError::Unavailable(format!(
                        "the token's key is unknown: {failure}"
                    ))),
                    None => Err(TokenError::Invalid),
                }
            }
            _ => Err(TokenError::Invalid),
        }
    }
}

/// Returns the configured signature algorithms, or all algorithms for the key type if none are
/// configured.
fn algorithms(names: &[String], secret: bool) -> Result<Vec<Algorithm>, String> {
    let families = if secret {
        &[AlgorithmFamily::Hmac][..]
    } else {
        &[
            AlgorithmFamily::Rsa,
            AlgorithmFamily::Ec,
            AlgorithmFamily::Ed,
        ]
    };
    if names.is_empty() {
        let all = families.iter().flat_map(AlgorithmFamily::algorithms);
        return Ok(all.copied().collect());
    }
    let algorithm = |name: &String| {
        let algorithm =
            algorithm::parse(name).ok_or_else(|| format!("unknown algorithm {name:?}"))?;
        if !families.contains(&algorithm.family()) {
            return Err(if secret {
                format!("algorithm {name} needs a public key, but the key set contains a secret")
            } else {
                format!("algorithm {name} needs a secret, but the key set contains public keys")
            });
        }
        Ok(algorithm)
    };
    names.iter().map(algorithm).collect()
}

fn remote_keys(
    url: &str,
    tls: &ClientTls,
    proxy: Option<&OutboundProxy>,
    timing: FetchTiming,
) -> Result<RemoteKeys, String> {
    let http =
        HttpClient::for_configured_url(url, tls, proxy).map_err(|error| error.to_string())?;
    if url.to_ascii_lowercase().starts_with("http://") {
        tracing::warn!(
            url = without_query(url),
            "key set URL without TLS: an attacker who changes the response can forge tokens"
        );
    }
    RemoteKeys::start(http, url.to_owned(), timing)
}

impl fmt::Debug for KeySets {
    /// Prints only the names of the key sets, because keys may be secret.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_set().entries(self.sets.keys()).finish()
    }
}
