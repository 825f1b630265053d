//! Connections of a webhook through an outbound proxy.

use dunlin_net::client::{OutboundProxy, Tunnel, TunnelFailure};
use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::time::{Duration, Instant};
use ureq::unversioned::transport::{
    ConnectionDetails, Connector, NextTimeout, RustlsConnector, TcpConnector, Transport,
    TransportAdapter,
};
use ureq::{Agent, Error};

use super::target::Target;

/// Creates the HTTP client for all requests to the origin of `target`.
///
/// # Errors
/// The host needs the proxy, and is neither a valid name nor an address.
pub(super) fn agent(
    config: Config,
    proxy: Option<&OutboundProxy>,
    target: &Target,
) -> Result<Agent, String> {
    let Some(proxy) = proxy else {
        return Ok(config.new_agent());
    };
    let host = target.url.host().unwrap_or_default();
    let default_port = if target.is_encrypted() { 443 } else { 80 };
    let port = target.url.port_u16().unwrap_or(default_port);
    let tunnel = proxy
        .tunnel_to_configured_host(host, port)
        .map_err(|error| format!("the url has the host {host:?}: {error}"))?;
    let Some(tunnel) = tunnel else {
        return Ok(config.new_agent());
    };
    let connector = ThroughProxy(tunnel.clone()).chain(RustlsConnector::default());
    Ok(Agent::with_parts(config, connector, ThroughProxy(tunnel)))
}

/// Resolver and connector that lead every request into a tunnel.
#[derive(Debug)]
struct ThroughProxy(Tunnel);

impl ThroughProxy {
    fn unreachable(&self, cause: &dyn ToString) -> Error {
        Error::Other(Box::new(
            self.0.error(TunnelFailure::Unreachable(cause.to_string())),
        ))
    }
}

impl Resolver for ThroughProxy {
    /// Returns the addresses of the proxy. The proxy resolves the host of the URL.
    fn resolve(
        &self,
        _: &Uri,
        config: &Config,
        timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, Error> {
        let proxy = format!("http://{}", self.0.proxy()).parse::<Uri>();
        let proxy = proxy.map_err(|error| self.unreachable(&error))?;
        let found = DefaultResolver::default().resolve(&proxy, config, timeout);
        found.map_err(|error| self.unreachable(&error))
    }
}

impl Connector for ThroughProxy {
    type Out = Box<dyn Transport>;

    fn connect(
        &self,
        details: &ConnectionDetails,
        chained: Option<()>,
    ) -> Result<Option<Self::Out>, Error> {
        let connection = TcpConnector::default().connect(details, chained);
        let Some(connection) = connection.map_err(|error| self.unreachable(&error))? else {
            return Ok(None);
        };
        let mut stream = TransportAdapter::new(connection.boxed(), details.current_time.clone());
        stream.set_timeout(remaining(details));
        let opened = self.0.open_blocking(&mut stream);
        opened.map_err(|error| Error::Other(Box::new(error)))?;
        Ok(Some(stream.into_inner()))
    }
}

/// Returns the time that is left after the TCP connection.
fn remaining(details: &ConnectionDetails) -> NextTimeout {
    let mut timeout = details.timeout;
    if let (Duration::Exact(limit), Instant::Exact(start)) = (timeout.after, details.now) {
        timeout.after = Duration::Exact(limit.saturating_sub(start.elapsed()));
    }
    timeout
}

#[cfg(test)]
mod tests {
    use dunlin_net::client::Authority;
    use dunlin_testkit::http::{HttpServer, ServerAction, response};

    use super::*;
    use crate::batches::protocol::Outcome;
    use crate::webhook::outcome::failed;

    /// Sends a request through a proxy that forwards nothing, and answers with these bytes. Returns the error.
    fn error_after(answer: Vec<u8>, timeout_ms: u64) -> String {
        let server = HttpServer::start(move |_| ServerAction::Stall(answer.clone()));
        let proxy = OutboundProxy::new(Authority::of_proxy(&server.address.to_string()).unwrap());
        let target = Target::new("https://far.test/secret", &[]).unwrap();
        let timeout = std::time::Duration::from_millis(timeout_ms);
        let config = Agent::config_builder()
            .proxy(None)
            .timeout_global(Some(timeout));
        let agent = agent(config.build(), Some(&proxy), &target).unwrap();
        let Outcome::Unreachable(error) = failed(&agent.get(target.url).call().unwrap_err()) else {
            panic!("the server must count as unreachable");
        };
        assert!(
            error.contains("far.test:443 through the outbound proxy"),
            "{error}"
        );
        error
    }

    #[test]
    fn no_status_of_a_proxy_rejects_a_message() {
        for (status, advice) in [
            ("400", "allows CONNECT"),
            ("403", "port 443"),
            ("407", "password"),
            ("502", "reach"),
        ] {
            let error = error_after(response(&format!("{status} No"), "", ""), 20_000);
            assert!(error.contains(status) && error.contains(advice), "{error}");
        }
    }

    #[test]
    fn the_timeout_covers_the_answer_of_a_proxy() {
        let error = error_after(b"HTTP/1.1 200 OK\r\n".to_vec(), 500);
        assert!(error.contains("timeout"), "{error}");
    }
}
