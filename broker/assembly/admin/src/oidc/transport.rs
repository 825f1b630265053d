//! HTTP requests to the provider.

use std::thread;
use std::time::{Duration, Instant};

use dunlin_plugin_services::{ClientTls, HttpClient, OutboundProxy, Request};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use super::error::OidcError;

/// Time limit for a request, and for the wait until it can start.
pub const TIMEOUT: Duration = Duration::from_secs(5);

/// Limits the requests in progress, because callers without a token can cause them.
static THREADS: Semaphore = Semaphore::const_new(4);

/// Settings for the connections to the provider.
#[derive(PartialEq)]
pub struct Network {
    /// Additional certificate authorities: the contents of `admin.oidc.authorities`.
    pub roots: Vec<String>,
    pub proxy: Option<OutboundProxy>,
}

impl Network {
    pub fn tls(&self) -> Result<ClientTls, OidcError> {
        ClientTls::with_more_roots(&self.roots)
            .map_err(|error| unavailable(format!("admin.oidc.authorities: {error}")))
    }
}

/// Runs requests on their own thread, so that a slow provider delays neither disk writes nor a stop of the broker.
pub async fn on_thread<T: Send + 'static>(
    requests: impl FnOnce() -> Result<T, OidcError> + Send + 'static,
) -> Result<T, OidcError> {
    let permit = timeout(TIMEOUT, THREADS.acquire()).await;
    let permit = permit.map_err(|_| unavailable("too many sign-ins wait for it"))?;
    let (sender, result) = oneshot::channel();
    let started = thread::Builder::new()
        .name("dunlin-oidc".into())
        .spawn(move || {
            // The caller may have closed its connection.
            let _ = sender.send(requests());
            drop(permit);
        });
    started.map_err(unavailable)?;
    result.await.map_err(unavailable)?
}

/// Sends a GET request, or a POST request if there is a `form`. Blocks until the JSON response arrives.
pub fn fetch<T: DeserializeOwned>(
    url: &str,
    network: &Network,
    authorization: Option<String>,
    form: Option<String>,
) -> Result<T, OidcError> {
    let failed = |cause: String| OidcError::Unavailable(format!("{url}: {cause}"));
    let mut headers = vec![("accept".into(), "application/json".into())];
    headers.extend(authorization.map(|value| ("authorization".into(), value)));
    if form.is_some() {
        headers.push((
            "content-type".into(),
            "application/x-www-form-urlencoded".into(),
        ));
    }
    let request = Request {
        method: if form.is_some() { "POST" } else { "GET" }.into(),
        url: url.into(),
        headers,
        body: form.unwrap_or_default().into(),
    };
    let client = HttpClient::for_configured_url(url, &network.tls()?, network.proxy.as_ref())
        .map_err(|error| failed(error.to_string()))?;
    let response = client
        .send(&request, Instant::now() + TIMEOUT)
        .map_err(|error| failed(error.to_string()))?;
    if response.status == 200 {
        // The parser's message could quote a token.
        return serde_json::from_slice(&response.body)
            .map_err(|_| failed("the response does not follow OpenID Connect".into()));
    }
    let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    Err(match body["error"].as_str() {
        Some("invalid_grant") => OidcError::Invalid(
            "the provider has refused the code, which may be used or too old: sign in again".into(),
        ),
        Some("invalid_client" | "unauthorized_client") => failed(
            "the client is refused, check `client_id` and `client_secret` in `admin.oidc`".into(),
        ),
        Some(code) => failed(format!("HTTP status {} ({code:.64})", response.status)),
        None => failed(format!("HTTP status {}", response.status)),
    })
}

/// Encodes the fields of a form or query.
pub fn form(fields: &[(&str, &str)]) -> String {
    let mut form = form_urlencoded::Serializer::new(String::new());
    form.extend_pairs(fields).finish()
}

/// Appends fields to the URL of an endpoint, which may have a query already.
pub fn with_query(url: &str, fields: &[(&str, &str)]) -> String {
    let separator = if url.contains('?') { '&' } else { '?' };
    format!("{url}{separator}{}", form(fields))
}

pub fn unavailable(cause: impl ToString) -> OidcError {
    OidcError::Unavailable(cause.to_string())
}
