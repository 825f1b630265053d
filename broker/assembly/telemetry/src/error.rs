//! Error of setting up the export of traces.

use dunlin_config::schema::text_file::SecretError;
use dunlin_net::client::TlsConfigError;

/// Reason why the section `opentelemetry` cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    #[error("opentelemetry.endpoint: {0}")]
    Endpoint(dunlin_config::InvalidEndpoint),
    #[error("opentelemetry.authorities: {0}")]
    Authorities(#[from] TlsConfigError),
    #[error("opentelemetry.headers.{0}: {1}")]
    Header(String, &'static str),
    #[error(transparent)]
    Secret(#[from] SecretError),
}

impl TelemetryError {
    /// Returns whether a broker starts in spite of this error, without exporting traces. Files and variables can vanish
    /// after a configuration was accepted.
    pub fn allows_start(&self) -> bool {
        matches!(self, Self::Authorities(_) | Self::Secret(_))
    }
}
