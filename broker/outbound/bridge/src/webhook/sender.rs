//! HTTP client with which a webhook sends batches of messages.

use std::time::{Duration, Instant};

use dunlin_http_client::http::header::{HeaderValue, RETRY_AFTER};
use dunlin_http_client::http::{self, Method, Response};
use dunlin_http_client::{Body, Client, ClientSettings, Tls};
use dunlin_net::client::{OutboundProxy, TlsSettings, tls_config};

use super::bulk;
use super::encoder::Encoder;
use super::outcome::{failed, interpret, no_response};
use super::request::{IdempotencyKeys, Request};
use super::settings::{BodyFormat, HttpMethod, WebhookSettings};
use super::target::{IDEMPOTENCY_KEY, Target};
use crate::batches::protocol::{BatchProtocol, Outcome, PendingOutcome};
use crate::error::SettingsError;
use crate::system::mapper::TransitMessage;

/// Maximum number of bytes read from a response body. The body must be read before the connection can be reused.
const MAX_BODY_BYTES: usize = 64 << 10;

/// HTTP client for the URL of a webhook.
pub(crate) struct HttpSender {
    client: Client,
    timeout: Duration,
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
    pub fn new(settings: &WebhookSettings) -> Result<Self, SettingsError> {
        settings.check_timeout().map_err(SettingsError::Request)?;
        let encoder = Encoder::new(settings).map_err(SettingsError::Request)?;
        let tls = if encoder.base.is_encrypted() {
            Some(Tls::new(tls_config(&TlsSettings {
                authorities: settings.authorities.clone(),
                ..TlsSettings::default()
            })?))
        } else {
            None
        };
        if let Some(proxy) = &settings.proxy {
            check_host(proxy, &encoder.base)?;
        }
        let client = Client::new(ClientSettings {
            tls,
            proxy: settings.proxy.clone(),
            accepts_abrupt_end: true,
            max_idle_per_origin: settings.batches.concurrency.into(),
            ..ClientSettings::default()
        });
        Ok(HttpSender {
            client,
            timeout: settings.timeout,
            encoder,
            method: match settings.method {
                HttpMethod::Post => Method::POST,
                HttpMethod::Put => Method::PUT,
                HttpMethod::Patch => Method::PATCH,
            },
            keys: IdempotencyKeys::new().map_err(SettingsError::Request)?,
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

    fn send(&mut self, request: &Request) -> PendingOutcome {
        Box::pin(exchange(
            self.client.clone(),
            self.method.clone(),
            request.clone(),
            self.timeout,
            self.encoder.url_or_headers_depend_on_message(),
        ))
    }
}

async fn exchange(
    client: Client,
    method: Method,
    contents: Request,
    timeout: Duration,
    url_or_headers_depend_on_message: bool,
) -> Outcome {
    let Target { url, headers } = contents.target;
    let mut request = http::Request::new(Some(contents.body));
    *request.method_mut() = method;
    *request.uri_mut() = url;
    *request.headers_mut() = headers;
    match HeaderValue::from_str(&contents.key) {
        Ok(key) => request.headers_mut().insert(IDEMPOTENCY_KEY, key),
        Err(error) => return no_response(error.to_string()),
    };
    match client.send(request, Some(Instant::now() + timeout)).await {
        Ok(response) => {
            read_response(
                response,
                contents.bulk_items,
                url_or_headers_depend_on_message,
            )
            .await
        }
        Err(error) => failed(&error),
    }
}

async fn read_response(
    response: Response<Body>,
    bulk_items: Option<usize>,
    url_or_headers_depend_on_message: bool,
) -> Outcome {
    let (head, body) = response.into_parts();
    if let Some(count) = bulk_items.filter(|_| head.status.is_success()) {
        return match body.read_at_most(bulk::MAX_RESPONSE_BYTES).await {
            Ok(body) => bulk::interpret(&body, count),
            Err(error) => no_response(format!("invalid bulk response: {error}")),
        };
    }
    let retry_after = head.headers.get(RETRY_AFTER);
    let retry_after = retry_after.and_then(|value| value.to_str().ok());
    let outcome = interpret(
        head.status.as_u16(),
        retry_after,
        url_or_headers_depend_on_message,
    );
    // The status determines the outcome. The body is read only to reuse the connection.
    if let Err(error) = body.read_at_most(MAX_BODY_BYTES).await {
        tracing::debug!(%error, "cannot read the response body of a webhook request");
    }
    outcome
}

/// Checks that the host of the URL is reached directly, or can be sent to the proxy.
fn check_host(proxy: &OutboundProxy, target: &Target) -> Result<(), SettingsError> {
    let host = target.url.host().unwrap_or_default();
    // The port doesn't affect the result.
    match proxy.tunnel_to_configured_host(host, 0) {
        Ok(_) => Ok(()),
        Err(error) => Err(SettingsError::Request(format!(
            "the url has the host {host:?}: {error}"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use dunlin_net::client::Authority;
    use dunlin_testkit::http::{HttpServer, ServerAction, response};

    use super::*;

    /// Sends a request through a proxy that forwards nothing, and answers with these bytes. Returns the error.
    async fn error_after(answer: Vec<u8>, timeout_ms: u64) -> String {
        let server = HttpServer::start(move |_| ServerAction::Stall(answer.clone()));
        let proxy = OutboundProxy::new(Authority::of_proxy(&server.address.to_string()).unwrap());
        let client = Client::new(ClientSettings {
            proxy: Some(proxy),
            ..ClientSettings::default()
        });
        let request = Request {
            target: Target::new("https://far.test/secret", &[]).unwrap(),
            bulk_items: None,
            key: "1".into(),
            body: Vec::new().into(),
        };
        let timeout = Duration::from_millis(timeout_ms);
        let Outcome::Unreachable(error) =
            exchange(client, Method::POST, request, timeout, false).await
        else {
            panic!("the server must count as unreachable");
        };
        assert!(
            error.contains("far.test:443 through the outbound proxy"),
            "{error}"
        );
        error
    }

    #[tokio::test]
    async fn no_status_of_a_proxy_rejects_a_message() {
        for (status, advice) in [
            ("400", "allows CONNECT"),
            ("403", "port 443"),
            ("407", "password"),
            ("502", "reach"),
        ] {
            let error = error_after(response(&format!("{status} No"), "", ""), 20_000).await;
            assert!(error.contains(status) && error.contains(advice), "{error}");
        }
    }

    #[tokio::test]
    async fn the_timeout_covers_the_answer_of_a_proxy() {
        let error = error_after(b"HTTP/1.1 200 OK\r\n".to_vec(), 500).await;
        assert!(error.contains("timed out"), "{error}");
    }
}
