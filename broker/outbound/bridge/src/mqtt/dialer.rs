//! Connects to the remote broker over TCP or TLS, directly or through a proxy.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use dunlin_net::client::{self, Authority, OutboundProxy, ReadWrite, Tunnel};
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::settings::BridgeSettings;
use crate::error::SettingsError;

/// Opens connections to the remote broker.
pub(crate) struct Dialer {
    addresses: Vec<Address>,
    bind: Option<IpAddr>,
    tls: Option<Arc<ClientConfig>>,
    /// Timeout of a connection attempt, which the IP addresses of a host share.
    timeout: Duration,
}

#[derive(Debug)]
struct Address {
    host: String,
    port: u16,
    /// Way to the address if a proxy is used for it.
    tunnel: Option<Tunnel>,
}

impl Dialer {
    /// Creates a dialer from the settings.
    ///
    /// # Errors
    /// An address is invalid, or TLS files cannot be used.
    pub fn new(settings: &BridgeSettings) -> Result<Self, SettingsError> {
        let port = if settings.tls.is_some() { 8883 } else { 1883 };
        let addresses = settings.addresses.iter();
        let tls = settings.tls.as_ref().map(client::tls_config).transpose()?;
        Ok(Dialer {
            addresses: addresses
                .map(|address| Address::parse(address, port, settings.proxy.as_ref()))
                .collect::<Result<_, _>>()?,
            bind: settings.bind_address,
            tls,
            timeout: settings.connect_timeout,
        })
    }

    /// Returns the number of configured addresses of the remote broker, which is at least 1.
    pub fn address_count(&self) -> usize {
        self.addresses.len()
    }

    /// Returns the remote broker's address with this index, for display.
    pub fn address(&self, index: usize) -> String {
        let Address { host, port, .. } = &self.addresses[index];
        if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        }
    }

    /// Returns the proxy through which the address with this index is reached.
    pub fn proxy(&self, index: usize) -> Option<&Authority> {
        self.addresses[index].tunnel.as_ref().map(Tunnel::proxy)
    }

    /// Connects to the remote broker's address with this index over TCP, and TLS if configured.
    ///
    /// # Errors
    /// The connection failed. The error is a text for display.
    pub async fn dial(&self, index: usize) -> Result<Box<dyn ReadWrite>, String> {
        let stream = self.tcp(index).await?;
        match &self.tls {
            None => Ok(Box::new(stream)),
            Some(config) => {
                let secured =
                    client::connect_tls(stream, &self.addresses[index].host, config).await;
                secured.map_err(|error| error.to_string())
            }
        }
    }

    /// Whether the remote broker's address with this index accepts TCP connections.
    pub async fn probe(&self, index: usize) -> bool {
        matches!(timeout(self.timeout, self.tcp(index)).await, Ok(Ok(_)))
    }

    async fn tcp(&self, index: usize) -> Result<TcpStream, String> {
        let Address { host, port, tunnel } = &self.addresses[index];
        match tunnel {
            None => {
                let stream = client::connect_tcp(host, *port, self.bind, self.timeout).await;
                stream.map_err(|error| error.to_string())
            }
            Some(tunnel) => {
                // The tunnel must time out before the whole attempt does, so that the error names the proxy.
                let time_limit = self.timeout - self.timeout / 10;
                let stream = client::connect_tunnel(tunnel, self.bind, time_limit).await;
                stream.map_err(|error| error.to_string())
            }
        }
    }
}

impl Address {
    /// Parses `host`, `host:port`, `[v6]` or `[v6]:port`. Like in Mosquitto, the port follows the last colon.
    fn parse(
        text: &str,
        default_port: u16,
        proxy: Option<&OutboundProxy>,
    ) -> Result<Self, SettingsError> {
        // Other programs accept a user name and password before an @, so the text may contain them. Don't log them.
        let shown = text.rsplit_once('@').map_or(text, |(_, host)| host);
        let wrong = || SettingsError::Address(shown.into());
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if !text.ends_with(']') => {
                (host, port.parse().map_err(|_| wrong())?)
            }
            _ => (text, default_port),
        };
        let inner = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']'));
        let host = inner.unwrap_or(host);
        if host.is_empty() || port == 0 {
            return Err(wrong());
        }
        let tunnel = match proxy {
            Some(proxy) => proxy
                .tunnel_to_configured_host(host, port)
                .map_err(|error| SettingsError::ProxiedHost(shown.into(), error))?,
            None => None,
        };
        Ok(Address {
            host: host.into(),
            port,
            tunnel,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read_as_mosquitto_reads_them() {
        let cases = [
            ("far", Some(("far", 1883))),
            ("far:8883", Some(("far", 8883))),
            ("10.0.0.1:1", Some(("10.0.0.1", 1))),
            ("[::1]:1884", Some(("::1", 1884))),
            ("[::1]", Some(("::1", 1883))),
            ("::1:1884", Some(("::1", 1884))),
            ("far:", None),
            (":1883", None),
            ("far:0", None),
            ("far:70000", None),
        ];
        for (text, expected) in cases {
            let address = Address::parse(text, 1883, None).ok();
            let address = address.as_ref().map(|a| (a.host.as_str(), a.port));
            assert_eq!(address, expected, "{text}");
        }
    }

    #[test]
    fn a_proxy_gets_only_valid_hosts() {
        let proxy = OutboundProxy::new(Authority::of_proxy("proxy.test:1").unwrap());
        let parse = |text| Address::parse(text, 1883, Some(&proxy));
        assert!(parse("far.test").unwrap().tunnel.is_some());
        assert!(parse("[::1]").unwrap().tunnel.is_none());
        assert!(parse("far.test\r\nX: y:1883").is_err());
    }

    #[test]
    fn a_host_that_bypasses_the_proxy_is_kept_as_written() {
        let direct = ["fe80::/10", "mqtt.1"].map(|text| client::DirectHosts::parse(text).unwrap());
        let proxy = OutboundProxy::new(Authority::of_proxy("proxy.test:1").unwrap())
            .with_exceptions(direct.into(), false);
        for (text, host) in [("[fe80::1%eth0]:1", "fe80::1%eth0"), ("mqtt.1", "mqtt.1")] {
            let address = Address::parse(text, 1883, Some(&proxy)).unwrap();
            assert_eq!(address.host, host);
            assert!(address.tunnel.is_none(), "{text}");
        }
    }

    #[test]
    fn errors_contain_no_password() {
        let error = Address::parse("mqtt://ada:hunter2@far", 1883, None).expect_err("a URL");
        assert_eq!(error.to_string(), "address \"far\" is not host:port");
    }
}
