//! Address of the HTTP API, and the certificates that commands trust there.

use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use bytes::Bytes;
use dunlin_config::AdminConfig;
use dunlin_http_client::http::header::{CONNECTION, HOST};
use dunlin_http_client::http::uri::Authority;
use dunlin_http_client::http::{Request, Response, Uri, request};
use dunlin_http_client::{Cancellation, Client, ClientSettings, Error as HttpError, Tls, Waiter};
use dunlin_net::client::{
    ConnectError, TlsFailure, TlsSettings, parse_address, pinning_tls_config, tls_config,
};
use rustls::pki_types::ServerName;

use super::api_liveness::Liveness;
use super::response_body::ResponseBody;
use crate::error::{Error, Result, bail, format_err};

/// Time limit for establishing a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time in which a broker loads a certificate that has just been configured or renewed.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(8);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Address and TLS settings of a broker's HTTP API.
pub struct ApiEndpoint {
    /// Address of the HTTP API as `HOST:PORT`.
    pub address: String,
    tls: Option<Tls>,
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
        // Later errors show the address.
        if address.contains('@') {
            bail!("--admin: remove the user name and password; commands log in with a token");
        }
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
        format!("{}://{}/", self.scheme(), self.address)
    }

    /// Starts a request for an absolute path.
    ///
    /// # Errors
    /// The address or the path is invalid.
    pub fn request(&self, method: &str, path: &str) -> Result<request::Builder> {
        let url = Uri::builder()
            .scheme(self.scheme())
            .authority(self.authority()?)
            .path_and_query(path)
            .build()?;
        let request = Request::builder().method(method).uri(url);
        Ok(request
            .header(HOST, &self.address)
            .header(CONNECTION, "close"))
    }

    /// Sends a request on a new connection.
    ///
    /// # Errors
    /// The broker cannot be reached, is not trusted or doesn't respond.
    pub fn send(
        &self,
        request: &Request<Option<Bytes>>,
        liveness: Arc<Liveness>,
    ) -> Result<Response<ResponseBody>> {
        let client = Client::new(ClientSettings {
            tls: self.tls.clone(),
            watchdog: Some(liveness.clone()),
            connect_timeout: Some(CONNECT_TIMEOUT),
            adds_default_headers: false,
            ..ClientSettings::default()
        });
        let waiter = Waiter::new(Cancellation::new());
        let begin = Instant::now();
        loop {
            let sent = waiter.run(client.send(request.clone(), None));
            let error = match sent {
                Ok(response) => {
                    return Ok(response.map(|body| ResponseBody::new(body, waiter, liveness)));
                }
                Err(HttpError::Handshake(error)) => error,
                Err(error) => return Err(self.explain_request_failure(error)),
            };
            let failure = TlsFailure::from_io_error(&error)
                .ok_or_else(|| self.explain_connection_failure(&error))?;
            if !self.is_configured || begin.elapsed() >= RELOAD_TIMEOUT {
                let address = &self.address;
                let advice = self.advice(&failure);
                bail!("cannot connect to a broker at {address}: {failure}; {advice}");
            }
            sleep(RETRY_INTERVAL);
        }
    }

    /// Creates the error for a response that doesn't come from the HTTP API.
    pub fn not_a_broker(&self, response: &str) -> Error {
        let address = &self.address;
        format_err!("{address} is not a Dunlin broker: unexpected response {response:?}")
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

    fn explain_request_failure(&self, error: HttpError) -> Error {
        match error {
            HttpError::Connect(
                ConnectError::Resolve(_, error) | ConnectError::Connect(_, error),
            ) => self.unreachable(error),
            HttpError::Connect(error) => self.unreachable(error),
            HttpError::TimedOutBeforeSending => self.unreachable("connection timed out"),
            HttpError::Truncated => self.not_a_broker(""),
            HttpError::Invalid(problem) => {
                let address = &self.address;
                format_err!(
                    "{address} is not a Dunlin broker: its response is not HTTP ({problem})"
                )
            }
            error => self.explain_connection_failure(&error.into()),
        }
    }

    fn unreachable(&self, cause: impl Display) -> Error {
        let address = &self.address;
        format_err!(
            "cannot connect to a broker at {address}: {cause}; set its admin.address with --admin"
        )
    }

    fn scheme(&self) -> &'static str {
        self.tls.as_ref().map_or("http", |_| "https")
    }

    /// Converts the address to the form that URLs have. Unlike a URL, it must have a port.
    fn authority(&self) -> Result<Authority> {
        let authority = parse_address(&self.address).map_err(|error| self.unreachable(error))?;
        if authority.port().is_none() {
            return Err(self.unreachable("the port is missing"));
        }
        Ok(authority)
    }

    fn plain(address: String) -> Self {
        Self {
            address,
            tls: None,
            is_configured: false,
        }
    }

    fn encrypted(address: &str, cafile: Option<&Path>) -> Result<Self> {
        let address = parse_address(address).map_err(|error| format_err!("--admin: {error}"))?;
        let host = address.host();
        let port = address.port_u16().unwrap_or(443);
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned())
            .map_err(|_| format_err!("--admin: {host:?} is not a host name or IP address"))?;
        let config = cafile.map_or_else(|| tls_config(&TlsSettings::default()), pinning_tls_config);
        Ok(Self {
            tls: Some(Tls {
                server_name: Some(name),
                ..Tls::new(config?)
            }),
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
