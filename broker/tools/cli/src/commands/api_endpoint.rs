//! Address of the HTTP API, and the certificates that commands trust there.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use dunlin_config::AdminConfig;
use dunlin_net::client::{ClientConfig, TlsFailure, TlsSettings, pinning_tls_config, tls_config};
use rustls::pki_types::ServerName;

use super::api_connection::ApiConnection;
use crate::error::{Error, Result, bail, format_err};

/// Time in which a broker loads a certificate that has just been configured or renewed.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(8);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Address and TLS settings of a broker's HTTP API.
pub struct ApiEndpoint {
    /// Address of the HTTP API as `HOST:PORT`.
    pub address: String,
    tls: Option<(Arc<ClientConfig>, ServerName<'static>)>,
    /// Whether the trusted certificate is the one in the broker's configuration.
    is_configured: bool,
}

impl ApiEndpoint {
    /// Parses the value of `--admin`. An address without a scheme uses TLS if there is a `cafile`.
    ///
    /// # Errors
    /// The scheme or the file is invalid.
    pub fn parse(url: &str, cafile: Option<&Path>) -> Result<Self> {
        let implied = cafile.map_or("http", |_| "https");
        let (scheme, address) = url.split_once("://").unwrap_or((implied, url));
        let address = address.trim_end_matches('/');
        match scheme.to_ascii_lowercase().as_str() {
            "https" => Self::encrypted(address, cafile),
            "http" if cafile.is_none() => Ok(Self::plain(address.into())),
            "http" => Err(format_err!("--admin-cafile needs https:// in --admin")),
            _ => Err(format_err!(
                "--admin: use http:// or https://, not {scheme}://"
            )),
        }
    }

    /// Returns the endpoint of the local broker with these settings. Without a `cafile`, the configured certificate is
    /// pinned, because it is rarely valid for an IP address.
    ///
    /// # Errors
    /// The certificate cannot be read.
    pub fn local(address: SocketAddr, admin: &AdminConfig, cafile: Option<&Path>) -> Result<Self> {
        let address = address.to_string();
        let (Some(tls), None) = (&admin.tls, cafile) else {
            return Self::parse(&address, cafile);
        };
        let endpoint = Self::encrypted(&address, Some(&tls.certificate)).map_err(|error| {
            format_err!("admin.tls.certificate: {error}; use sudo, or --admin https://HOST:PORT")
        })?;
        Ok(Self {
            is_configured: true,
            ..endpoint
        })
    }

    /// Returns the URL of the dashboard.
    pub fn url(&self) -> String {
        let scheme = self.tls.as_ref().map_or("http", |_| "https");
        format!("{scheme}://{}/", self.address)
    }

    /// Opens a connection for one request.
    ///
    /// # Errors
    /// The broker cannot be reached or is not trusted.
    pub fn connect(&self) -> Result<ApiConnection> {
        let (address, begin) = (&self.address, Instant::now());
        loop {
            let mut connection = ApiConnection::open(address).map_err(|error| {
                format_err!("cannot connect to a broker at {address}: {error}; set its admin.address with --admin")
            })?;
            let Some((config, name)) = self.tls.clone() else {
                return Ok(connection);
            };
            let Err(error) = connection.start_tls(config, name) else {
                return Ok(connection);
            };
            let failure = TlsFailure::from_io_error(&error)
                .ok_or_else(|| self.explain_connection_failure(&error))?;
            if !self.is_configured || begin.elapsed() >= RELOAD_TIMEOUT {
                let advice = self.advice(&failure);
                bail!("cannot connect to a broker at {address}: {failure}; {advice}");
            }
            sleep(RETRY_INTERVAL);
        }
    }

    /// Describes the failure of an established connection.
    pub fn explain_connection_failure(&self, error: &io::Error) -> Error {
        let address = &self.address;
        if error.kind() == ErrorKind::TimedOut {
            format_err!(
                "the broker at {address} accepts connections but doesn't answer; it may be frozen or \
                 overloaded. In a cluster, ask another node with --admin"
            )
        } else {
            format_err!("lost the connection to the broker at {address}: {error}")
        }
    }

    fn plain(address: String) -> Self {
        Self {
            address,
            tls: None,
            is_configured: false,
        }
    }

    fn encrypted(address: &str, cafile: Option<&Path>) -> Result<Self> {
        let with_port = address.rsplit_once(':').filter(|_| !address.ends_with(']'));
        let (host, port) = with_port.unwrap_or((address, "443"));
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
            .map_err(|_| format_err!("--admin: {host:?} is not a host name or IP address"))?;
        let config = cafile.map_or_else(|| tls_config(&TlsSettings::default()), pinning_tls_config);
        Ok(Self {
            tls: Some((config?, name)),
            ..Self::plain(format!("{host}:{port}"))
        })
    }

    fn advice(&self, failure: &TlsFailure) -> &'static str {
        match failure {
            _ if self.is_configured => {
                "the broker has not loaded admin.tls.certificate: look for a refused reload in its log, or use --admin"
            }
            TlsFailure::NotTls => "use http://, or set admin.tls on the broker",
            TlsFailure::NameMismatch(_) => "use such a name in --admin",
            _ => "pass the broker's CA or certificate with --admin-cafile",
        }
    }
}
