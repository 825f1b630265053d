//! Authorization code flow with PKCE (OpenID Connect Core 1.0, section 3.1, and RFC 7636).
//!
//! State, nonce and code verifier are derived from one secret that only the browser keeps. An attempt therefore needs no
//! memory in the broker, and can end on another node than it has started on.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use dunlin_text::percent::encode;
use serde::Deserialize;
use serde_json::Value;

use super::error::OidcError;
use super::person::{self, Person};
use super::provider::{Discovery, Provider};
use super::secrets::digest;
use super::transport::{fetch, form, on_thread, with_query};

/// Attempt to sign in.
pub struct Attempt<'a> {
    pub provider: &'a Provider,
    pub secret: &'a str,
    /// URL to which the provider sends the browser. The provider checks it against the registered ones.
    pub redirect_url: &'a str,
}

/// Parameters that the provider adds to the redirect URL.
#[derive(Deserialize)]
pub struct Callback {
    code: String,
    state: String,
    /// Issuer, if the provider implements RFC 9207.
    iss: Option<String>,
}

#[derive(Deserialize)]
struct Tokens {
    id_token: String,
    access_token: Option<String>,
}

impl Attempt<'_> {
    /// Returns the URL of the provider's sign-in page.
    ///
    /// # Errors
    /// The provider is unavailable.
    pub async fn start(&self) -> Result<String, OidcError> {
        let config = self.provider.config();
        let discovery = self.provider.discover().await?;
        let mut scopes = vec!["openid"];
        scopes.extend(
            config
                .scopes
                .iter()
                .map(String::as_str)
                .filter(|scope| *scope != "openid"),
        );
        Ok(with_query(
            &discovery.endpoints.authorization_endpoint,
            &[
                ("response_type", "code"),
                ("client_id", &config.client_id),
                ("redirect_uri", self.redirect_url),
                ("scope", &scopes.join(" ")),
                ("state", &self.derive("state")),
                ("nonce", &self.derive("nonce")),
                ("code_challenge", &digest(self.derive("verifier"))),
                ("code_challenge_method", "S256"),
            ],
        ))
    }

    /// Returns the person who has signed in, and the ID token.
    ///
    /// # Errors
    /// The callback or the token belongs to another attempt or is invalid, the person has no role, or the provider is
    /// unavailable.
    pub async fn finish(&self, callback: &Callback) -> Result<(Person, String), OidcError> {
        let config = self.provider.config();
        require(callback.state == self.derive("state"), "state")?;
        require(
            callback.iss.iter().all(|issuer| *issuer == config.issuer),
            "issuer",
        )?;
        let discovery = self.provider.known_or_discover().await?;
        let tokens = self.redeem(discovery.clone(), &callback.code).await?;
        let claims = self
            .provider
            .fetch_keys_and_verify(&tokens.id_token, &config.client_id)
            .await?;
        require(claims["nonce"] == self.derive("nonce"), "nonce")?;
        require(
            claims
                .get("azp")
                .is_none_or(|client| *client == config.client_id),
            "authorized party",
        )?;

        let person = match user_info(discovery, tokens.access_token).await {
            Ok(None) => Person::from_claims(config, &[claims])?,
            Ok(Some(more)) => {
                require(more["sub"] == claims["sub"], "subject")?;
                Person::from_claims(config, &[claims, more])?
            }
            Err(error) => {
                // An entry that limits the person could be missed, and a later one could allow more.
                if !person::has_claims_for_all_roles(config, &claims) {
                    return Err(error);
                }
                tracing::warn!(%error, "cannot get UserInfo from the sign-in provider, using the claims of the ID token");
                Person::from_claims(config, &[claims])?
            }
        };
        Ok((person, tokens.id_token))
    }

    /// Exchanges a code for tokens.
    async fn redeem(&self, discovery: Arc<Discovery>, code: &str) -> Result<Tokens, OidcError> {
        let config = self.provider.config();
        let verifier = self.derive("verifier");
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", self.redirect_url),
            ("code_verifier", &verifier),
        ];
        let methods = discovery
            .endpoints
            .token_endpoint_auth_methods_supported
            .as_ref();
        let accepts_header = methods
            .is_none_or(|methods| methods.iter().any(|method| method == "client_secret_basic"));
        let authorization = match &config.client_secret {
            Some(secret) if accepts_header => {
                let credentials =
                    format!("{}:{}", encode(&config.client_id), encode(secret.reveal()));
                Some(format!("Basic {}", STANDARD.encode(credentials)))
            }
            secret => {
                fields.push(("client_id", &config.client_id));
                fields.extend(
                    secret
                        .iter()
                        .map(|secret| ("client_secret", secret.reveal())),
                );
                None
            }
        };
        let body = form(&fields);
        on_thread(move || {
            fetch(
                &discovery.endpoints.token_endpoint,
                &discovery.network,
                authorization,
                Some(body),
            )
        })
        .await
    }

    fn derive(&self, purpose: &str) -> String {
        digest(format!("{purpose}:{}", self.secret))
    }
}

/// Fetches the claims that many providers leave out of ID tokens. Returns `None` if the provider offers none.
async fn user_info(
    discovery: Arc<Discovery>,
    access_token: Option<String>,
) -> Result<Option<Value>, OidcError> {
    let Some((url, token)) = discovery
        .endpoints
        .userinfo_endpoint
        .clone()
        .zip(access_token)
    else {
        return Ok(None);
    };
    on_thread(move || {
        fetch(
            &url,
            &discovery.network,
            Some(format!("Bearer {token}")),
            None,
        )
    })
    .await
}

fn require(is_expected: bool, value: &str) -> Result<(), OidcError> {
    if is_expected {
        return Ok(());
    }
    Err(OidcError::Invalid(format!(
        "the {value} in the provider's answer does not belong to this sign-in: sign in again"
    )))
}
