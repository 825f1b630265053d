//! Endpoints and keys of a provider (OpenID Connect Discovery 1.0), and the verification of its tokens.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use arc_swap::ArcSwapOption;
use dunlin_config::OidcConfig;
use dunlin_config::managed::is_url_allowed;
use dunlin_config::schema::text_file::read_text;
use dunlin_plugin_services::{KeySetSettings, KeySets, KeySource, OutboundProxy, TokenError};
use dunlin_text::timestamps::unix_millis;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::sleep;

use super::error::OidcError;
use super::transport::{Network, TIMEOUT, fetch, on_thread, unavailable, with_query};

/// Time for which the result of a discovery is reused, also if it has failed.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which a token is checked again while its key is being fetched.
const KEY_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum length of a sign-out URL with an ID token. Entra ID refuses long ones, and the person then stays signed in.
const MAX_SIGN_OUT_URL_BYTES: usize = 2_048;

/// Provider, which is contacted only when somebody needs it.
pub struct Provider {
    config: OidcConfig,
    proxy: ProxyResult,
    /// Patterns for the hosts that the broker may contact: `managed.hosts` if the provider is a managed setting.
    hosts: Vec<String>,
    /// Result of the last successful discovery.
    known: ArcSwapOption<Discovery>,
    /// End and result of the last discovery. Held during the next one.
    last_attempt: Mutex<Option<(Instant, DiscoveryResult)>>,
}

/// Outbound proxy, if there is one, or the reason why its password cannot be read.
pub type ProxyResult = Result<Option<OutboundProxy>, String>;

type DiscoveryResult = Result<Arc<Discovery>, OidcError>;

pub(super) struct Discovery {
    pub endpoints: Endpoints,
    pub network: Network,
    /// One key set for each audience, named after it.
    keys: KeySets,
}

#[derive(Deserialize, PartialEq)]
pub(super) struct Endpoints {
    issuer: String,
    jwks_uri: String,
    pub authorization_endpoint: String,
    pub token_endpoint: String,
    pub userinfo_endpoint: Option<String>,
    end_session_endpoint: Option<String>,
    pub token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

impl Provider {
    /// Creates a provider. It shares the keys of the `previous` one if they still apply, so that roles can be changed while
    /// the provider is down.
    /// Returns `previous` itself if no setting has changed.
    pub fn reuse_or_create(
        config: OidcConfig,
        proxy: ProxyResult,
        hosts: Vec<String>,
        previous: Option<&Arc<Provider>>,
    ) -> Arc<Self> {
        let previous = previous.filter(|old| old.proxy == proxy && old.hosts == hosts);
        if let Some(unchanged) = previous.filter(|old| old.config == config) {
            return unchanged.clone();
        }
        let has_same_keys = |old: &OidcConfig| {
            old.issuer == config.issuer
                && old.client_id == config.client_id
                && old.api_audience == config.api_audience
                && old.authorities == config.authorities
        };
        let known = previous
            .filter(|old| has_same_keys(&old.config))
            .and_then(|old| old.known.load_full());
        Arc::new(Provider {
            config,
            proxy,
            hosts,
            known: known.into(),
            last_attempt: Mutex::default(),
        })
    }

    pub fn config(&self) -> &OidcConfig {
        &self.config
    }

    /// Verifies a token with the keys that are known now, and returns its claims.
    ///
    /// # Errors
    /// The token is invalid, or its key has not been fetched.
    pub fn verify(&self, token: &str, audience: &str) -> Result<Value, OidcError> {
        let known = self
            .known
            .load_full()
            .ok_or_else(|| unavailable("its keys could not be fetched, see the broker's log"))?;
        // Tokens contain dates of other machines, so the broker's internal clock doesn't fit.
        let now = unix_millis(SystemTime::now());
        let problem = match known.keys.verify(audience, token, now / 1000) {
            Ok(claims) => return serde_json::from_str(&claims).map_err(unavailable),
            Err(TokenError::Unavailable(cause)) => return Err(OidcError::Unavailable(cause)),
            Err(error @ TokenError::TooLarge(_)) => {
                return Err(OidcError::Invalid(format!(
                    "{error}: let the provider send fewer groups or other claims"
                )));
            }
            Err(TokenError::Invalid) => "is malformed, or has no valid signature of the provider",
            Err(TokenError::Expired) => {
                "has expired or is not valid yet: get a new one, or check the clocks"
            }
            Err(TokenError::Claims | TokenError::Audience) => {
                "has no expiry, or another issuer or audience than `admin.oidc` names"
            }
        };
        Err(OidcError::Invalid(format!("the token {problem}")))
    }

    /// Like [`verify`](Self::verify), but waits for missing keys.
    ///
    /// # Errors
    /// The token is invalid, or the provider is unavailable.
    pub async fn fetch_keys_and_verify(
        &self,
        token: &str,
        audience: &str,
    ) -> Result<Value, OidcError> {
        self.known_or_discover().await?;
        let deadline = Instant::now() + TIMEOUT;
        loop {
            match self.verify(token, audience) {
                Err(OidcError::Unavailable(_)) if Instant::now() < deadline => {
                    sleep(KEY_INTERVAL).await
                }
                result => return result,
            }
        }
    }

    /// Returns the provider's sign-out page (RP-Initiated Logout 1.0), if it has one and is available.
    pub async fn sign_out_url(
        &self,
        redirect_url: Option<&str>,
        id_token: Option<&str>,
    ) -> Option<String> {
        let discovery = self.discover().await.ok()?;
        let endpoint = discovery.endpoints.end_session_endpoint.as_ref()?;
        let mut fields = vec![("client_id", self.config.client_id.as_str())];
        fields.extend(redirect_url.map(|url| ("post_logout_redirect_uri", url)));
        Some(with_token_hint(with_query(endpoint, &fields), id_token))
    }

    pub(super) async fn known_or_discover(&self) -> DiscoveryResult {
        match self.known.load_full() {
            Some(known) => Ok(known),
            None => self.discover().await,
        }
    }

    /// Asks the provider for its endpoints, which also shows that it is available.
    pub(super) async fn discover(&self) -> DiscoveryResult {
        let mut last_attempt = self.last_attempt.lock().await;
        if let Some((at, result)) = &*last_attempt
            && at.elapsed() < DISCOVERY_INTERVAL
        {
            return result.clone();
        }
        let config = self.config.clone();
        let known = self.known.load_full();
        let proxy = self.proxy.clone();
        let hosts = self.hosts.clone();
        let result = on_thread(move || Discovery::fetch(&config, proxy, &hosts, known)).await;
        match (&result, &*last_attempt) {
            (Ok(discovery), _) => self.known.store(Some(discovery.clone())),
            (Err(error), Some((_, Err(logged)))) if error == logged => {}
            (Err(error), _) => {
                tracing::warn!(%error, "cannot use admin.oidc.issuer, trying again at the next sign-in")
            }
        }
        *last_attempt = Some((Instant::now(), result.clone()));
        result
    }
}

impl Discovery {
    fn fetch(
        config: &OidcConfig,
        proxy: ProxyResult,
        hosts: &[String],
        known: Option<Arc<Self>>,
    ) -> DiscoveryResult {
        let roots: Result<Vec<_>, _> = config
            .authorities
            .iter()
            .map(|file| read_text(file))
            .collect();
        let network = Network {
            roots: roots
                .map_err(|error| unavailable(format!("admin.oidc.authorities: {error}")))?,
            proxy: proxy.map_err(unavailable)?,
        };
        let url = format!(
            "{}/.well-known/openid-configuration",
            config.issuer.trim_end_matches('/')
        );
        let endpoints: Endpoints = fetch(&url, &network, None, None)?;
        endpoints.check(&config.issuer)?;
        endpoints.check_hosts(hosts)?;
        if let Some(known) =
            known.filter(|known| known.endpoints == endpoints && known.network == network)
        {
            return Ok(known);
        }
        let mut audiences = vec![&config.client_id];
        audiences.extend(&config.api_audience);
        audiences.dedup();
        let sets = audiences.into_iter().map(|audience| KeySetSettings {
            name: audience.clone(),
            source: KeySource::Url(endpoints.jwks_uri.clone()),
            issuers: vec![config.issuer.clone()],
            audiences: vec![audience.clone()],
            algorithms: Vec::new(),
        });
        let keys = KeySets::new(
            &Vec::from_iter(sets),
            &network.tls()?,
            network.proxy.as_ref(),
        );
        let keys = keys.map_err(unavailable)?;
        Ok(Arc::new(Discovery {
            endpoints,
            network,
            keys,
        }))
    }
}

impl Endpoints {
    /// Checks the endpoints that the broker itself contacts. Browsers open the others.
    fn check_hosts(&self, patterns: &[String]) -> Result<(), OidcError> {
        let required = [&self.jwks_uri, &self.token_endpoint];
        let mut urls = required.into_iter().chain(&self.userinfo_endpoint);
        match urls.find(|url| !is_url_allowed(url, patterns)) {
            Some(url) => Err(unavailable(format!(
                "the host of its endpoint {url:.200} is not in the node's `managed.hosts`; add it there"
            ))),
            None => Ok(()),
        }
    }

    fn check(&self, issuer: &str) -> Result<(), OidcError> {
        if self.issuer != issuer {
            return Err(unavailable(format!(
                "it calls itself \"{:.200}\", which differs from `admin.oidc.issuer`",
                self.issuer
            )));
        }
        let required = [
            &self.jwks_uri,
            &self.authorization_endpoint,
            &self.token_endpoint,
        ];
        let mut urls = required
            .into_iter()
            .chain(&self.userinfo_endpoint)
            .chain(&self.end_session_endpoint);
        // A remote provider must not direct the broker to unprotected services on the broker's own machine.
        let is_allowed = |url: &str| {
            OidcConfig::is_secure_url(url)
                && (url.starts_with("https:") || issuer.starts_with("http:"))
        };
        match urls.find(|url| !is_allowed(url)) {
            Some(url) => Err(unavailable(format!(
                "its endpoint {url:.200} does not use HTTPS"
            ))),
            None => Ok(()),
        }
    }
}

/// Adds an ID token to a sign-out URL, if it fits. Otherwise `client_id` identifies the client.
fn with_token_hint(url: String, id_token: Option<&str>) -> String {
    id_token
        .map(|token| with_query(&url, &[("id_token_hint", token)]))
        .filter(|hinted| hinted.len() <= MAX_SIGN_OUT_URL_BYTES)
        .unwrap_or(url)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_long_id_token_is_left_out_of_the_sign_out_url() {
        let url = "https://id.example/logout?client_id=dunlin";
        let hinted = |token: &str| with_token_hint(url.into(), Some(token));
        let token = "e".repeat(1_500);
        assert_eq!(hinted(&token), format!("{url}&id_token_hint={token}"));
        assert_eq!(hinted(&token.repeat(2)), url);
    }

    #[test]
    fn the_endpoints_that_the_broker_contacts_need_an_allowed_host() {
        let allowed = ["id.example".to_owned()];
        for (name, is_contacted) in [
            ("jwks_uri", true),
            ("token_endpoint", true),
            ("userinfo_endpoint", true),
            ("authorization_endpoint", false),
        ] {
            let url = "https://id.example/";
            let mut fields = json!({"issuer": url, "jwks_uri": url, "authorization_endpoint": url, "token_endpoint": url});
            fields[name] = "https://other.example/".into();
            let endpoints: Endpoints = serde_json::from_value(fields).expect("endpoints");
            assert_eq!(endpoints.check_hosts(&allowed).is_err(), is_contacted);
            assert!(endpoints.check_hosts(&["*".into()]).is_ok());
        }
    }
}
