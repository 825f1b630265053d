//! HTTP client with which a webhook sends batches of messages.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use dunlin_net::client::load_ca_certificates;
use rustls::crypto::ring;
use tokio::task::spawn_blocking;
use ureq::config::Config;
use ureq::http::header::{HeaderValue, RETRY_AFTER};
use ureq::http::{self, Method, Response};
use ureq::tls::{Certificate, RootCerts, TlsConfig};
use ureq::{Agent, Body};

use super::bulk;
use super::encoder::Encoder;
use super::outcome::{failed, interpret, no_response};
use super::request::{IdempotencyKeys, Request};
use super::settings::{BodyFormat, HttpMethod, WebhookSettings};
use super::target::{IDEMPOTENCY_KEY, Target};
use super::tunnel;
use crate::batches::protocol::{BatchProtocol, Outcome, PendingOutcome};
use crate::system::mapper::TransitMessage;

/// Maximum size in bytes of the status line and headers of the web server's response.
const MAX_HEAD_BYTES: usize = 64 << 10;
/// Maximum number of bytes read from a response body. The body must be read before the connection can be reused.
const MAX_BODY_BYTES: u64 = 64 << 10;
/// Maximum idle time of a connection to the web server. Common servers close idle connections after 5 s, and requests
/// sent at that moment fail.
const MAX_IDLE_AGE: Duration = Duration::from_secs(4);

/// HTTP client for the URL of a webhook. Dropping it cancels the open requests.
pub(crate) struct HttpSender {
    agent: Agent,
    encoder: Encoder,
    method: Method,
    keys: IdempotencyKeys,
}

impl HttpSender {
    /// Creates an HTTP client for the URL of a webhook.
    ///
    /// # Errors
    /// The URL, a header, a template or the timeout is invalid, or TLS files cannot be used. The error message contains no header
    /// values.
    pub fn new(settings: &WebhookSettings) -> Result<Self, String> {
        settings.check_timeout()?;
        let encoder = Encoder::new(settings)?;
        let config = Agent::config_builder()
            .http_status_as_error(false)
            // The default is a proxy from environment variables.
            .proxy(None)
            .max_redirects(0)
            .max_redirects_will_error(false)
            .timeout_global(Some(settings.timeout))
            .user_agent(concat!("dunlin/", env!("CARGO_PKG_VERSION")))
            .max_response_header_size(MAX_HEAD_BYTES)
            .max_idle_connections(settings.batches.concurrency.into())
            .max_idle_connections_per_host(settings.batches.concurrency.into())
            .max_idle_age(MAX_IDLE_AGE);
        let config: Config = if encoder.base.is_encrypted() {
            config.tls_config(tls_config(settings)?).build()
        } else {
            config.build()
        };
        Ok(HttpSender {
            agent: tunnel::agent(config, settings.proxy.as_ref(), &encoder.base)?,
            encoder,
            method: match settings.method {
                HttpMethod::Post => Method::POST,
                HttpMethod::Put => Method::PUT,
                HttpMethod::Patch => Method::PATCH,
            },
            keys: IdempotencyKeys::new()?,
        })
    }
}

impl BatchProtocol for HttpSender {
    type Request = Request;
    type Error = String;

    /// Returns scheme, host and port of the web server.
    fn address(&self) -> String {
        self.encoder.base.origin()
    }

    fn check(&self, message: &TransitMessage) -> Result<(), String> {
        self.encoder.check(message)
    }

    fn request_len(&self, messages: &[TransitMessage]) -> usize {
        self.encoder.request_len(messages)
    }

    fn encode(&mut self, messages: &[TransitMessage]) -> Result<Request, String> {
        let is_bulk = self.encoder.format == BodyFormat::Elasticsearch;
        Ok(Request {
            target: self.encoder.target(&messages[0])?,
            bulk_items: is_bulk.then_some(messages.len()),
            body: self.encoder.body(messages)?.into(),
            key: self.keys.next(),
        })
    }

    /// Sends the request on a thread for blocking calls.
    fn send(&mut self, request: &Request) -> PendingOutcome {
        let (agent, method, request) = (self.agent.clone(), self.method.clone(), request.clone());
        let url_or_headers_depend_on_message = self.encoder.url_or_headers_depend_on_message();
        let open = spawn_blocking(move || {
            exchange(&agent, method, request, url_or_headers_depend_on_message)
        });
        Box::pin(async {
            open.await
                .unwrap_or_else(|error| no_response(format!("the request was aborted: {error}")))
        })
    }
}

impl Drop for HttpSender {
    fn drop(&mut self) {
        self.agent.clone().shutdown();
    }
}

fn exchange(
    agent: &Agent,
    method: Method,
    contents: Request,
    url_or_headers_depend_on_message: bool,
) -> Outcome {
    let Target { url, headers } = contents.target;
    let mut request = http::Request::new(&contents.body[..]);
    *request.method_mut() = method;
    *request.uri_mut() = url;
    *request.headers_mut() = headers;
    match HeaderValue::from_str(&contents.key) {
        Ok(key) => request.headers_mut().insert(IDEMPOTENCY_KEY, key),
        Err(error) => return no_response(error.to_string()),
    };
    match agent.run(request) {
        Ok(response) => read_response(
            response,
            contents.bulk_items,
            url_or_headers_depend_on_message,
        ),
        Err(error) => failed(&error),
    }
}

fn read_response(
    response: Response<Body>,
    bulk_items: Option<usize>,
    url_or_headers_depend_on_message: bool,
) -> Outcome {
    let (head, mut body) = response.into_parts();
    if let Some(count) = bulk_items.filter(|_| head.status.is_success()) {
        return bulk::interpret(body.as_reader(), count);
    }
    let retry_after = head.headers.get(RETRY_AFTER);
    let retry_after = retry_after.and_then(|value| value.to_str().ok());
    let outcome = interpret(
        head.status.as_u16(),
        retry_after,
        url_or_headers_depend_on_message,
    );
    // The status determines the outcome. The body is read only to reuse the connection.
    let rest = io::copy(&mut body.as_reader().take(MAX_BODY_BYTES), &mut io::sink());
    if let Err(error) = rest {
        tracing::debug!(%error, "cannot read the response body of a webhook request");
    }
    outcome
}

fn tls_config(settings: &WebhookSettings) -> Result<TlsConfig, String> {
    let authorities =
        load_ca_certificates(&settings.authorities).map_err(|error| error.to_string())?;
    let certificates: Vec<_> = authorities
        .iter()
        .map(|authority| Certificate::from_der(authority).to_owned())
        .collect();
    Ok(TlsConfig::builder()
        .root_certs(RootCerts::new_with_certs(&certificates))
        .unversioned_rustls_crypto_provider(Arc::new(ring::default_provider()))
        .build())
}
