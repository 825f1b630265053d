//! New connections for the pool: lookup, address check, TCP or tunnel, and TLS.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use dunlin_net::client::ReadWrite;
use http::Uri;
use hyper_util::client::legacy::connect::{Connected, Connection};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tower_service::Service;

use crate::error::Error;
use crate::route::{Route, host_without_brackets, is_encrypted};
use crate::settings::ClientSettings;
use crate::watchdog::Watch;
use crate::wire::Wire;

tokio::task_local! {
    /// Details of the request that needs a connection. The pool passes only the URL to the connector.
    pub(crate) static ATTEMPT: Attempt;
}

#[derive(Clone)]
pub(crate) struct Attempt {
    pub deadline: Instant,
    /// Route that has passed the address check. A second lookup could return other addresses.
    pub checked: Option<Route>,
}

#[derive(Clone)]
pub(crate) struct Connector(pub Arc<ClientSettings>);

/// Error of the connector. The pool only returns a reference to it, through which the cause can be taken.
#[derive(Debug, thiserror::Error)]
#[error("cannot connect")]
pub(crate) struct ConnectFailure(pub Mutex<Option<Error>>);

/// Connection to a server, with or without TLS.
pub(crate) trait Transport: ReadWrite {
    fn wire(&self) -> &Wire;
}

type Stream = TokioIo<Box<dyn Transport>>;

impl Connector {
    /// Returns the way to the server of a URL, if the address check allows it.
    pub async fn route(&self, url: &Uri, deadline: Instant) -> Result<Route, Error> {
        let settings = &self.0;
        let default_port = if is_encrypted(url) { 443 } else { 80 };
        let port = url.port_u16().unwrap_or(default_port);
        if let Some(proxy) = &settings.proxy
            && let Some(tunnel) =
                proxy.tunnel_to_configured_host(url.host().unwrap_or_default(), port)?
        {
            if let Some(check) = &settings.address_check {
                check.check_proxied(url, &tunnel.target().host)?;
            }
            return Ok(Route::Proxied(tunnel));
        }
        let host = host_without_brackets(url);
        let found = settings
            .names
            .addresses(host, port, until(deadline))
            .await?;
        if let Some(check) = &settings.address_check {
            check.check_direct(url, &Vec::from_iter(found.iter().map(SocketAddr::ip)))?;
        }
        Ok(Route::Direct(host.into(), found))
    }

    async fn open(&self, url: &Uri, attempt: Attempt) -> Result<Stream, Error> {
        let settings = &self.0;
        let route = match attempt.checked {
            Some(route) => route,
            None => self.route(url, attempt.deadline).await?,
        };
        let mut time_limit = until(attempt.deadline);
        if let (Route::Direct(_, addresses), Some(each)) = (&route, settings.connect_timeout) {
            time_limit = time_limit.min(each * addresses.len() as u32);
        }
        let socket = route.connect(time_limit).await?;
        let watched = match &settings.watchdog {
            Some(watchdog) => Some((watchdog, socket.peer_addr()?)),
            None => None,
        };
        let watch = watched.map(|(watchdog, server)| Watch::new(Arc::clone(watchdog), server));
        let wire = Wire::new(socket, watch);
        let stream: Box<dyn Transport> = if is_encrypted(url) {
            let handshake = timeout_at(attempt.deadline, self.encrypt(url, wire));
            let encrypted = handshake.await.map_err(|_| Error::TimedOutBeforeSending)?;
            Box::new(encrypted?)
        } else {
            Box::new(wire)
        };
        if let Some((watchdog, server)) = watched {
            watchdog.on_connected(server)?;
        }
        Ok(TokioIo::new(stream))
    }

    async fn encrypt(&self, url: &Uri, wire: Wire) -> Result<TlsStream<Wire>, Error> {
        let tls = self.0.tls.as_ref().ok_or(Error::NoTls)?;
        let name = match &tls.server_name {
            Some(name) => name.clone(),
            None => ServerName::try_from(host_without_brackets(url).to_owned())
                .map_err(|error| Error::Handshake(io::Error::other(error)))?,
        };
        let connector = TlsConnector::from(Arc::clone(&tls.config));
        connector
            .connect(name, wire)
            .await
            .map_err(Error::Handshake)
    }
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = ConnectFailure;
    type Future = Pin<Box<dyn Future<Output = Result<Stream, ConnectFailure>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ConnectFailure>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        // The pool makes this call while the request is polled, but may finish the connection in another task.
        let attempt = ATTEMPT.get();
        let connector = self.clone();
        Box::pin(async move {
            let opened = connector.open(&url, attempt).await;
            opened.map_err(|error| ConnectFailure(Mutex::new(Some(error))))
        })
    }
}

impl Transport for Wire {
    fn wire(&self) -> &Wire {
        self
    }
}

impl Transport for TlsStream<Wire> {
    fn wire(&self) -> &Wire {
        self.get_ref().0
    }
}

impl Connection for Box<dyn Transport> {
    fn connected(&self) -> Connected {
        Connected::new().extra(self.wire().receipt_slot())
    }
}

fn until(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(Instant::now())
}
