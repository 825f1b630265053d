//! Sockets inherited from systemd (`LISTEN_FDS`). Clients that connect while the broker restarts wait instead of being
//! refused.

use std::net::Ipv6Addr;

use dunlin_config::Config;
use dunlin_net::{ListenAddress, Listener as Socket, ListenerSettings};
use dunlin_os::inherited::{InheritedAddress, InheritedSocket, take_sockets};

use crate::error::ListenerError;
use crate::sockets::socket_settings;

/// Listening sockets passed by the parent process. A listener with the same address uses the inherited socket, also
/// after a reload.
#[derive(Default)]
pub struct InheritedSockets(Vec<(ListenAddress, InheritedSocket)>);

impl InheritedSockets {
    /// Takes the sockets that the environment variable `LISTEN_FDS` announces, and removes the variable. Call this
    /// once, before other threads read the environment.
    pub fn from_env() -> Self {
        let mut sockets = Vec::new();
        for taken in take_sockets() {
            match taken {
                Ok((address, socket)) => sockets.push((listen_address(address), socket)),
                Err(error) => {
                    tracing::warn!(%error, "ignoring a file descriptor of LISTEN_FDS that is not a listening TCP socket, a UDP socket or a unix socket with a path")
                }
            }
        }
        InheritedSockets(sockets)
    }

    /// Checks that each listener could be opened now. The sockets are closed again at once.
    ///
    /// # Errors
    /// A listener has no address that can be bound.
    pub fn check_addresses(&self, config: &Config) -> Result<(), ListenerError> {
        for listener in &config.listeners {
            let addresses = socket_settings(config, listener)?;
            let results = addresses
                .iter()
                .map(|address| self.listen(address).map(drop));
            results.reduce(Result::or).transpose()?;
        }
        Ok(())
    }

    /// Returns the inherited socket with the configured address, or binds a new one.
    ///
    /// # Errors
    /// The socket cannot be used or bound. The error message names the fix.
    pub fn listen(&self, settings: &ListenerSettings) -> Result<Socket, ListenerError> {
        let mut handed = self.0.iter();
        let handed = handed.find(|(address, _)| is_same_address(address, &settings.address));
        if let Some((address, socket)) = handed {
            return Ok(Socket::from_socket(address.clone(), socket, settings)?);
        }
        Socket::bind(settings).map_err(|error| {
            let mut addresses = self.0.iter().map(|(address, _)| address);
            match addresses.find(|address| has_same_port(address, &settings.address)) {
                Some(has) => ListenerError::Inherited(error.into(), has.clone()),
                None => error.into(),
            }
        })
    }

    /// Warns about inherited sockets that no listener uses.
    pub(crate) fn warn_unused(&self, is_used: impl Fn(&ListenAddress) -> bool) {
        for (address, _) in self.0.iter().filter(|(address, _)| !is_used(address)) {
            tracing::warn!(
                address = address.to_string(),
                "no listener uses this socket of systemd's .socket unit, clients that connect to it hang; \
                 change the unit or add a listener"
            );
        }
    }
}

fn listen_address(address: InheritedAddress) -> ListenAddress {
    match address {
        InheritedAddress::Tcp(address) => ListenAddress::Tcp(address),
        InheritedAddress::Udp(address) => ListenAddress::Udp(address),
        InheritedAddress::Unix(path) => ListenAddress::Unix { path, mode: 0 },
    }
}

fn has_same_port(one: &ListenAddress, other: &ListenAddress) -> bool {
    match (one, other) {
        (ListenAddress::Tcp(one), ListenAddress::Tcp(other))
        | (ListenAddress::Udp(one), ListenAddress::Udp(other)) => one.port() == other.port(),
        _ => false,
    }
}

fn is_same_address(handed: &ListenAddress, wanted: &ListenAddress) -> bool {
    match (handed, wanted) {
        (ListenAddress::Tcp(handed), ListenAddress::Tcp(wanted))
        | (ListenAddress::Udp(handed), ListenAddress::Udp(wanted)) => {
            // On systems without IPv6, the wildcard address `[::]` falls back to `0.0.0.0`.
            let falls_back = wanted.ip() == Ipv6Addr::UNSPECIFIED && handed.ip().is_unspecified();
            handed.port() == wanted.port() && (handed.ip() == wanted.ip() || falls_back)
        }
        (ListenAddress::Unix { path: handed, .. }, ListenAddress::Unix { path: wanted, .. }) => {
            handed == wanted
        }
        _ => false,
    }
}
