//! HTTP connection to an OpenTelemetry collector.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dunlin_net::client::{
    ClientConfig, ReadWrite, TlsSettings, connect_tcp, connect_tls, tls_config,
};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{CONTENT_TYPE, HOST, HeaderMap, HeaderName, HeaderValue};
use hyper::{Request, StatusCode, Uri};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::task::spawn_local;
use tokio::time::timeout;

use crate::config::OpenTelemetryConfig;

/// Time limit for a request, including its connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of bytes read from a response body.
const MAX_BODY_BYTES: usize = 64 << 10;

type BoxError = Box<dyn Error + Send + Sync>;

/// Collector that accepts OTLP over HTTP.
pub struct Collector {
    url: Uri,
    headers: HeaderMap,
    tls: Option<Arc<ClientConfig>>,
    /// Connection of the last request, if it has succeeded.
    connection: Option<SendRequest<Full<Bytes>>>,
}

/// Reason why a collector has not accepted a batch.
pub struct ExportError {
    pub message: String,
    /// Whether OTLP allows to send the batch again.
    pub is_temporary: bool,
}

impl Collector {
    /// Prepares requests to the configured collector without connecting to it. Returns `None` if there is none.
    ///
    /// # Errors
    /// The URL or a header is invalid, or a file cannot be used. The error message contains no header values.
    pub fn from_config(config: &OpenTelemetryConfig) -> Result<Option<Self>, String> {
        let url = config.traces_url();
        let Some(url) = url.map_err(|error| format!("opentelemetry.endpoint: {error}"))? else {
            return Ok(None);
        };
        let settings = TlsSettings {
            authorities: config.authorities.clone(),
            ..TlsSettings::default()
        };
        let tls = (url.scheme_str() == Some("https")).then(|| tls_config(&settings));
        let tls = tls
            .transpose()
            .map_err(|error| format!("opentelemetry.authorities: {error}"))?;
        Ok(Some(Collector {
            url,
            headers: headers(config)?,
            tls,
            connection: None,
        }))
    }

    /// Returns the host and port of the collector.
    pub fn authority(&self) -> &str {
        self.url
            .authority()
            .map_or("", |authority| authority.as_str())
    }

    /// Sends a batch of spans.
    ///
    /// # Errors
    /// The collector is unreachable or has refused the batch.
    pub async fn send(&mut self, body: Bytes) -> Result<(), ExportError> {
        let (message, is_temporary) = match timeout(REQUEST_TIMEOUT, self.post(body)).await {
            Ok(Ok(status)) if status.is_success() => return Ok(()),
            Ok(Ok(status)) => (
                format!("the collector responded with {status}"),
                matches!(status.as_u16(), 429 | 502..=504),
            ),
            Ok(Err(error)) => (error.to_string(), true),
            Err(_) => (format!("no response within {REQUEST_TIMEOUT:?}"), true),
        };
        Err(ExportError {
            message,
            is_temporary,
        })
    }

    async fn post(&mut self, body: Bytes) -> Result<StatusCode, BoxError> {
        let mut connection = match self.connection.take().filter(|it| !it.is_closed()) {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let mut request = Request::post(self.url.path())
            .header(HOST, self.authority())
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(body))?;
        request.headers_mut().extend(self.headers.clone());
        connection.ready().await?;
        let response = connection.send_request(request).await?;
        let status = response.status();
        // The status determines the outcome. The body is read only to reuse the connection.
        if Limited::new(response.into_body(), MAX_BODY_BYTES)
            .collect()
            .await
            .is_ok()
        {
            self.connection = Some(connection);
        }
        Ok(status)
    }

    async fn connect(&self) -> Result<SendRequest<Full<Bytes>>, BoxError> {
        let host = self.url.host().unwrap_or_default().trim_matches(['[', ']']);
        let default_port = if self.tls.is_some() { 443 } else { 80 };
        let port = self.url.port_u16().unwrap_or(default_port);
        let socket = connect_tcp(host, port, None, REQUEST_TIMEOUT).await?;
        let stream: Box<dyn ReadWrite> = match &self.tls {
            Some(tls) => connect_tls(socket, host, tls).await.map_err(String::from)?,
            None => Box::new(socket),
        };
        let (requests, connection) = http1::handshake(TokioIo::new(stream)).await?;
        // This task ends with the connection. Its errors also make the request fail.
        spawn_local(connection);
        Ok(requests)
    }
}

fn headers(config: &OpenTelemetryConfig) -> Result<HeaderMap, String> {
    let table = config.headers.resolve("opentelemetry.headers")?;
    let header = |(name, value): (&String, &Value)| {
        let error = |problem| format!("opentelemetry.headers.{name}: {problem}");
        let text = value
            .as_str()
            .ok_or_else(|| error("needs text, or a table with from_file or from_env"))?;
        let name = HeaderName::try_from(name).map_err(|_| error("is not a valid header name"))?;
        let value =
            HeaderValue::try_from(text).map_err(|_| error("contains a control character"))?;
        Ok((name, value))
    };
    table
        .as_object()
        .into_iter()
        .flatten()
        .map(header)
        .collect()
}
