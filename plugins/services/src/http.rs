//! HTTP client for plugins, restricted to a list of origins.
//!
//! ```text
//!   Request -> PreparedRequest (valid?) -> AllowedOrigins (origin listed?)
//!           -> AddressGuard (addresses allowed?) -> TCP or tunnel, TLS -> Response
//!           -> on a redirect, repeat with the next PreparedRequest, at most 5 times
//! ```

mod address;
mod allowed_origins;
mod connector;
mod guard;
mod message;
mod prepared_request;
mod sender;
#[cfg(test)]
mod tests;
mod url;

use std::sync::Arc;
use std::time::Instant;

use dunlin_http_client::Cancellation;
use dunlin_net::client::{NameResolver, OutboundProxy};

use crate::error::SettingsError;
use crate::net::tls::ClientTls;
use allowed_origins::AllowedOrigins;
pub use connector::ConnectorHttpClient;
use guard::AddressGuard;
pub use message::{HttpError, Request, Response};
use prepared_request::MAX_BODY_BYTES;
use sender::{Redirects, Sender};
use url::origin_of;
pub(crate) use url::without_query;

/// HTTP/1.1 and HTTPS client that only connects to allowed origins.
///
/// Origins have the form `scheme://host[:port]`, without path or wildcards. The default scheme is
/// `https`. The host determines which addresses are allowed:
///
/// - host name: only public addresses;
/// - host name with the prefix `private:` before the origin: also private and loopback addresses;
/// - IP address: exactly this address;
/// - `localhost`: loopback addresses, without using a resolver.
///
/// The client checks the addresses that it connects to, so a host name cannot be redirected by a
/// second DNS lookup. If it uses a proxy for a name, only the proxy can check the addresses.
///
/// All instances of a plugin share one client and its connection pool.
#[derive(Debug)]
pub struct HttpClient {
    sender: Sender,
}

impl HttpClient {
    /// Creates a client for at most 256 origins. It connects through `proxy`, except to the hosts that the proxy exempts.
    /// The list of origins applies to the final host.
    pub fn new(
        origins: &[String],
        tls: &ClientTls,
        proxy: Option<&OutboundProxy>,
    ) -> Result<Self, SettingsError> {
        Self::with_resolver(origins, tls, proxy, NameResolver::default())
    }

    /// Creates a client for the origin of a URL that the operator has chosen, and that may therefore have a private
    /// address.
    pub fn for_configured_url(
        url: &str,
        tls: &ClientTls,
        proxy: Option<&OutboundProxy>,
    ) -> Result<Self, SettingsError> {
        let origin = origin_of(url).map_err(SettingsError::Origin)?;
        Self::new(&[format!("private:{origin}")], tls, proxy)
    }

    fn with_resolver(
        origins: &[String],
        tls: &ClientTls,
        proxy: Option<&OutboundProxy>,
        names: NameResolver,
    ) -> Result<Self, SettingsError> {
        let guard = AddressGuard {
            grants: Arc::new(AllowedOrigins::parse(origins)?),
            is_for_connector: false,
        };
        let cancellation = Cancellation::new();
        let sender = Sender::new(
            guard,
            tls.clone(),
            proxy,
            MAX_BODY_BYTES,
            names,
            cancellation,
        );
        Ok(Self { sender })
    }

    /// Sends a request and waits for the response, blocking the thread.
    ///
    /// The deadline covers name resolution, connection setup, TLS, redirects, header and body.
    ///
    /// Follows up to 5 redirects, but only to allowed origins. If the origin changes, removes the
    /// header fields `Authorization` and `Cookie`, but no others. Responses with error status codes
    /// are returned as responses.
    pub fn send(&self, request: &Request, deadline: Instant) -> Result<Response, HttpError> {
        self.sender.send(request, Redirects::All, deadline)
    }

    /// Like [`send`](Self::send), but returns a redirect that would drop the credentials in the body or the query. Its
    /// target, such as a maintenance page, could respond with a success without having seen them.
    ///
    /// Fails for a success with an empty body of unannounced length, because the service may have died before it sent
    /// its refusal.
    pub fn send_login(&self, request: &Request, deadline: Instant) -> Result<Response, HttpError> {
        self.sender.send(request, Redirects::OfLogin, deadline)
    }
}
