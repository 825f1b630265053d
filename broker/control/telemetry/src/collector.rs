//! HTTP connection to an OpenTelemetry collector.

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use dunlin_config::{OpenTelemetryConfig, OtlpProtocol};
use dunlin_net::client::{
    ClientConfig, ReadWrite, TlsSettings, connect_tcp, connect_tls, tls_config,
};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{CONTENT_TYPE, HOST, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use hyper::{Request, Response, Uri};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::task::spawn_local;
use tokio::time::timeout;

use crate::error::TelemetryError;
use crate::protobuf;

/// Time limit for a request, including its connection.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of bytes read from a response body.
const MAX_BODY_BYTES: usize = 64 << 10;
/// Longest delay that a collector can ask for.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(300);

const JSON: &str = "application/json";
const PROTOBUF: &str = "application/x-protobuf";

type BoxError = Box<dyn Error + Send + Sync>;

/// Collector that accepts OTLP over HTTP.
pub struct Collector {
    url: Uri,
    protocol: OtlpProtocol,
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
    /// Time for which the collector wants no further request.
    pub retry_after: Duration,
}

/// Part of an accepted batch that a collector has rejected. OTLP forbids to send it again.
pub struct Rejected {
    pub spans: u64,
    /// The collector's reason for rejecting the spans. If `spans` is 0, it is a warning from the collector. May be
    /// empty.
    pub message: String,
}

impl Collector {
    /// Prepares requests to the configured collector without connecting to it. Returns `None` if there is none.
    ///
    /// # Errors
    /// The URL or a header is invalid, or a file cannot be used. The error message contains no header values.
    pub fn from_config(config: &OpenTelemetryConfig) -> Result<Option<Self>, TelemetryError> {
        let url = config.traces_url();
        let Some(url) = url.map_err(TelemetryError::Endpoint)? else {
            return Ok(None);
        };
        let settings = TlsSettings {
            authorities: config.authorities.clone(),
            ..TlsSettings::default()
        };
        let tls = (url.scheme_str() == Some("https")).then(|| tls_config(&settings));
        let tls = tls.transpose()?;
        Ok(Some(Collector {
            url,
            protocol: config.protocol,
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

    /// Encodes an OTLP request, given as JSON, in the format that the collector expects: JSON or Protocol Buffers.
    pub fn encode(&self, request: &Value) -> Bytes {
        match self.protocol {
            OtlpProtocol::Json => request.to_string().into(),
            OtlpProtocol::Protobuf => protobuf::encode_request(request).into(),
        }
    }

    /// Sends a batch of spans.
    ///
    /// # Errors
    /// The collector is unreachable or has refused the batch.
    pub async fn send(&mut self, body: Bytes) -> Result<Rejected, ExportError> {
        let unreachable = |message| ExportError {
            message,
            is_temporary: true,
            retry_after: Duration::ZERO,
        };
        let response = timeout(REQUEST_TIMEOUT, self.post(body))
            .await
            .map_err(|_| unreachable(format!("no response within {REQUEST_TIMEOUT:?}")))?
            .map_err(|error| unreachable(error.to_string()))?;
        let status = response.status();
        let advice = match (status.as_u16(), self.protocol) {
            (200..300, _) => return Ok(rejected(&response)),
            (400 | 415, OtlpProtocol::Json) => "; try opentelemetry.protocol = \"http/protobuf\"",
            _ => "",
        };
        let delay = response.headers().get(RETRY_AFTER);
        let delay = delay.and_then(|value| retry_after(value.to_str().ok()?, SystemTime::now()));
        Err(ExportError {
            message: format!("the collector responded with {status}{advice}"),
            is_temporary: matches!(status.as_u16(), 429 | 502..=504),
            retry_after: delay.unwrap_or_default(),
        })
    }

    async fn post(&mut self, body: Bytes) -> Result<Response<Bytes>, BoxError> {
        let mut connection = match self.connection.take().filter(|it| !it.is_closed()) {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let content_type = match self.protocol {
            OtlpProtocol::Json => JSON,
            OtlpProtocol::Protobuf => PROTOBUF,
        };
        let mut request = Request::post(self.url.path())
            .header(HOST, self.authority())
            .header(CONTENT_TYPE, content_type)
            .body(Full::new(body))?;
        request.headers_mut().extend(self.headers.clone());
        connection.ready().await?;
        let (head, body) = connection.send_request(request).await?.into_parts();
        // Without the body, the status alone determines the outcome.
        let body = Limited::new(body, MAX_BODY_BYTES).collect().await;
        self.connection = body.is_ok().then_some(connection);
        let body = body.map(|body| body.to_bytes()).unwrap_or_default();
        Ok(Response::from_parts(head, body))
    }

    async fn connect(&self) -> Result<SendRequest<Full<Bytes>>, BoxError> {
        let host = self.url.host().unwrap_or_default().trim_matches(['[', ']']);
        let default_port = if self.tls.is_some() { 443 } else { 80 };
        let port = self.url.port_u16().unwrap_or(default_port);
        let socket = connect_tcp(host, port, None, REQUEST_TIMEOUT).await?;
        let stream: Box<dyn ReadWrite> = match &self.tls {
            Some(tls) => connect_tls(socket, host, tls).await?,
            None => Box::new(socket),
        };
        let (requests, connection) = http1::handshake(TokioIo::new(stream)).await?;
        // This task ends with the connection. Its errors also make the request fail.
        spawn_local(connection);
        Ok(requests)
    }
}

fn rejected(response: &Response<Bytes>) -> Rejected {
    let content_type = response.headers().get(CONTENT_TYPE);
    let (spans, message) =
        if content_type.is_some_and(|it| it.as_bytes().starts_with(PROTOBUF.as_bytes())) {
            protobuf::partial_success(response.body())
        } else {
            let json: Value = serde_json::from_slice(response.body()).unwrap_or_default();
            let partial = &json["partialSuccess"];
            let message = partial["errorMessage"].as_str().unwrap_or_default();
            (protobuf::integer(&partial["rejectedSpans"]), message.into())
        };
    Rejected {
        spans,
        message: format!("{message:.300}"),
    }
}

/// Parses the header Retry-After, which has seconds or a date (RFC 9110, 10.2.3).
fn retry_after(text: &str, now: SystemTime) -> Option<Duration> {
    let until_date = || {
        httpdate::parse_http_date(text)
            .ok()?
            .duration_since(now)
            .ok()
    };
    let delay = text
        .parse()
        .ok()
        .map(Duration::from_secs)
        .or_else(until_date)?;
    Some(delay.min(MAX_RETRY_AFTER))
}

fn headers(config: &OpenTelemetryConfig) -> Result<HeaderMap, TelemetryError> {
    let table = config.headers.resolve("opentelemetry.headers")?;
    let header = |(name, value): (&String, &Value)| {
        let error = |problem| TelemetryError::Header(name.clone(), problem);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_has_seconds_or_a_date_and_is_limited() {
        for (text, expected) in [
            ("30", Some(30)),
            ("Thu, 01 Jan 1970 00:01:00 GMT", Some(60)),
            ("86400", Some(300)),
            ("-1", None),
        ] {
            let delay = retry_after(text, SystemTime::UNIX_EPOCH);
            assert_eq!(delay, expected.map(Duration::from_secs), "{text}");
        }
    }
}
