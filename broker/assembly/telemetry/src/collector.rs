//! HTTP connection to an OpenTelemetry collector.

use std::io::ErrorKind;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use dunlin_config::{OpenTelemetryConfig, OtlpProtocol};
use dunlin_http_client::http::header::{CONTENT_TYPE, HOST, RETRY_AFTER};
use dunlin_http_client::http::{HeaderMap, HeaderName, HeaderValue, Request, Response, Uri};
use dunlin_http_client::{Client, ClientSettings, Error, Tls};
use dunlin_net::client::{TlsFailure, TlsSettings, tls_config};
use serde_json::Value;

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

/// Collector that accepts OTLP over HTTP.
pub struct Collector {
    url: Uri,
    protocol: OtlpProtocol,
    headers: HeaderMap,
    client: Client,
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
        let client = Client::new(ClientSettings {
            tls: tls.transpose()?.map(Tls::new),
            accepts_abrupt_end: true,
            adds_default_headers: false,
            // The connection stays open until the collector closes it. A request that fails then is repeated.
            max_idle_age: Duration::MAX,
            ..ClientSettings::default()
        });
        Ok(Some(Collector {
            url,
            protocol: config.protocol,
            headers: headers(config)?,
            client,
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
    pub async fn send(&self, body: Bytes) -> Result<Rejected, ExportError> {
        let response = self.post(body).await.map_err(|error| ExportError {
            message: describe(&error),
            is_temporary: true,
            retry_after: Duration::ZERO,
        })?;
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

    async fn post(&self, body: Bytes) -> Result<Response<Bytes>, Error> {
        let content_type = match self.protocol {
            OtlpProtocol::Json => JSON,
            OtlpProtocol::Protobuf => PROTOBUF,
        };
        let mut request = Request::post(self.url.clone())
            .header(HOST, self.authority())
            .header(CONTENT_TYPE, content_type)
            .body(Some(body))
            .map_err(|error| Error::Invalid(error.to_string()))?;
        request.headers_mut().extend(self.headers.clone());
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let response = self.client.send(request, Some(deadline)).await?;
        let (head, body) = response.into_parts();
        let body = match body.read_at_most(MAX_BODY_BYTES).await {
            Err(Error::TimedOut) => return Err(Error::TimedOut),
            // Without the body, the status alone determines the outcome.
            body => body.unwrap_or_default(),
        };
        Ok(Response::from_parts(head, body.into()))
    }
}

fn describe(error: &Error) -> String {
    match error {
        Error::TimedOut | Error::TimedOutBeforeSending => {
            format!("no response within {REQUEST_TIMEOUT:?}")
        }
        Error::Handshake(error) if error.kind() == ErrorKind::UnexpectedEof => {
            TlsFailure::NotTls.to_string()
        }
        Error::Handshake(error) => TlsFailure::from_io_error(error)
            .unwrap_or_else(|| TlsFailure::Other(error.to_string()))
            .to_string(),
        error => error.to_string(),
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
        let value = HeaderValue::from_bytes(text.as_bytes())
            .map_err(|_| error("contains a control character"))?;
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
    fn header_values_need_not_be_ascii() {
        let loaded = dunlin_config::load::from_toml(
            "[opentelemetry]\nendpoint = 'http://127.0.0.1:4318'\nheaders.site = 'K\u{f6}ln'",
        );
        let headers = headers(&loaded.expect("valid").config.opentelemetry).expect("valid");
        assert_eq!(headers["site"].as_bytes(), "K\u{f6}ln".as_bytes());
    }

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
