//! Settings for the export of traces.

use std::path::PathBuf;

use hyper::Uri;

use crate::schema::declare::{choices, section};
use crate::schema::freeform::FreeformTable;

/// Path to which OTLP sends traces, below the URL of a collector.
const TRACES_PATH: &str = "/v1/traces";

choices! {
    /// Encoding of the requests to a collector.
    pub enum OtlpProtocol {
        /// JSON.
        Json = "http/json",
        /// Protocol Buffers, which every collector accepts.
        Protobuf = "http/protobuf",
    }
}

section! {
    /// Export of OpenTelemetry traces for messages with the user property `traceparent`.
    pub struct OpenTelemetryConfig {
        /// URL of a collector for OTLP over HTTP, such as `"http://localhost:4318"`. Without one,
        /// the broker records no spans.
        pub endpoint: Option<String> = None,
        /// Encoding of the requests. Some collectors, such as Elastic APM Server, don't accept JSON.
        pub protocol: OtlpProtocol = OtlpProtocol::Json,
        /// Name of the broker in traces.
        pub service_name: String = "dunlin".into(),
        /// Headers of the HTTP requests, such as `{ Authorization = "Bearer x" }`. A table with the
        /// single key `from_file` or `from_env` is replaced with the text from that file or
        /// environment variable.
        pub headers: FreeformTable = FreeformTable::default(),
        /// Certificate authorities that are trusted to sign the collector's certificate: PEM files
        /// or directories. Defaults to the authorities of the operating system.
        pub authorities: Vec<PathBuf> = Vec::new(),
    }
}

/// Reason why `opentelemetry.endpoint` is not the URL of a collector. Doesn't contain the URL.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidEndpoint {
    #[error("must be a URL without a query, such as \"http://localhost:4318\"")]
    Malformed,
    #[error("must not contain credentials; use opentelemetry.headers")]
    Credentials,
}

impl OpenTelemetryConfig {
    /// Returns the URL to which traces are sent, or `None` if the export is disabled.
    ///
    /// # Errors
    /// `endpoint` is not the URL of a collector.
    pub fn traces_url(&self) -> Result<Option<Uri>, InvalidEndpoint> {
        let Some(endpoint) = &self.endpoint else {
            return Ok(None);
        };
        let base = endpoint.trim_end_matches('/').trim_end_matches(TRACES_PATH);
        let url: Uri = format!("{base}{TRACES_PATH}")
            .parse()
            .map_err(|_| InvalidEndpoint::Malformed)?;
        let authority = url.authority().ok_or(InvalidEndpoint::Malformed)?;
        if authority.as_str().contains('@') {
            return Err(InvalidEndpoint::Credentials);
        }
        let has_valid_port =
            authority.as_str() == authority.host() || url.port_u16().is_some_and(|port| port > 0);
        let is_valid = matches!(url.scheme_str(), Some("http" | "https"))
            && !authority.host().is_empty()
            && has_valid_port
            && !endpoint.contains(['?', '#']);
        if is_valid {
            Ok(Some(url))
        } else {
            Err(InvalidEndpoint::Malformed)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traces_url(endpoint: &str) -> Result<String, InvalidEndpoint> {
        let config = OpenTelemetryConfig {
            endpoint: Some(endpoint.into()),
            ..Default::default()
        };
        Ok(config.traces_url()?.expect("an endpoint").to_string())
    }

    #[test]
    fn the_path_for_traces_is_added_once() {
        for endpoint in ["http://a:4318", "http://a:4318/", "http://a:4318/v1/traces"] {
            assert_eq!(
                traces_url(endpoint).as_deref(),
                Ok("http://a:4318/v1/traces")
            );
        }
        assert_eq!(
            traces_url("https://[::1]/otlp").as_deref(),
            Ok("https://[::1]/otlp/v1/traces")
        );
    }

    #[test]
    fn invalid_endpoints_are_refused() {
        for endpoint in [
            "",
            "a:4318",
            "grpc://a",
            "http://",
            "http://a:x",
            "http://a?b",
            "http://user:secret@a",
        ] {
            assert!(traces_url(endpoint).is_err(), "{endpoint}");
        }
    }
}
