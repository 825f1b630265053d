//! Network access of an instance of a connector or an auth plugin.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use dunlin_plugin_services::{
    Cancellation, ClientTls, ConnectorHttpClient, HttpError, OutboundProxy, Request, Response,
    TcpClient, TcpConnection, TcpError, TcpGrants,
};

use crate::{
    fault::HostTrap, instance::recorded_network::RecordedNetwork, settings::PluginSettings,
};

/// Trap for a plugin that uses the network before `open` or `authenticate`.
pub(crate) const NO_NETWORK: HostTrap = HostTrap::Forbidden(
    "`configure` and `check` may not use the network; connect in `open` or `authenticate`",
);

/// Destinations, proxy and TLS configuration, shared by the instances of a plugin.
pub(crate) struct NetworkGrants {
    tcp: Arc<TcpGrants>,
    http_origins: Vec<String>,
    tls: ClientTls,
    proxy: Option<OutboundProxy>,
}

impl NetworkGrants {
    /// Parses the grants and reads the TLS files.
    ///
    /// # Errors
    /// If a grant or a file is invalid.
    pub(crate) fn new(settings: &PluginSettings) -> Result<Self, String> {
        let grants = &settings.grants;
        let tcp = TcpGrants::new(&grants.tcp).map_err(|error| format!("grants.tcp: {error}"))?;
        let network = NetworkGrants {
            tcp: Arc::new(tcp),
            http_origins: grants.http.clone(),
            tls: ClientTls::load(&settings.tls).map_err(|error| error.to_string())?,
            proxy: settings.proxy.clone(),
        };
        // Creating a client checks the origins.
        network.for_instance(0, &Cancellation::new())?;
        Ok(network)
    }

    /// Creates the clients of an instance.
    ///
    /// # Errors
    /// Never in practice, because [`new`](Self::new) has checked the origins.
    pub(crate) fn for_instance(
        &self,
        max_body_bytes: usize,
        cancellation: &Cancellation,
    ) -> Result<Network, String> {
        let http = ConnectorHttpClient::new(
            &self.http_origins,
            self.tls.clone(),
            max_body_bytes,
            cancellation.clone(),
            self.proxy.as_ref(),
        );
        Ok(Network::Live(Box::new(LiveNetwork {
            http: http.map_err(|error| format!("grants.http: {error}"))?,
            tcp: TcpClient::new(
                Arc::clone(&self.tcp),
                self.tls.clone(),
                cancellation.clone(),
            )
            .with_proxy(self.proxy.as_ref()),
            connections: HashMap::new(),
            last_handle: 0,
            waited: Duration::ZERO,
        })))
    }
}

/// Target of an instance's TCP connections and HTTP requests. Connections are identified by
/// handles.
pub(crate) enum Network {
    Live(Box<LiveNetwork>),
    /// Servers of a test case.
    Recorded(RecordedNetwork),
}

/// Clients and open connections of an instance.
pub(crate) struct LiveNetwork {
    tcp: TcpClient,
    http: ConnectorHttpClient,
    /// Open TCP connections by handle. The map is bounded, because the [`TcpClient`] in the field
    /// `tcp` limits the number of open connections.
    connections: HashMap<u32, TcpConnection>,
    last_handle: u32,
    /// Time spent in network operations since the last call of `take_waiting_time`.
    waited: Duration,
}

impl Network {
    pub(crate) fn send_http(
        &mut self,
        request: &Request,
        deadline: Instant,
    ) -> Result<Response, HttpError> {
        match self {
            Self::Live(live) => live.timed(|live| live.http.send(request, deadline)),
            Self::Recorded(recorded) => recorded.send_http(request),
        }
    }

    pub(crate) fn connect(
        &mut self,
        host: &str,
        port: u16,
        deadline: Instant,
    ) -> Result<u32, TcpError> {
        match self {
            Self::Live(live) => {
                let connection = live.timed(|live| live.tcp.connect(host, port, deadline))?;
                Ok(live.insert(connection))
            }
            Self::Recorded(recorded) => recorded.connect(host, port),
        }
    }

    pub(crate) fn start_tls(&mut self, handle: u32, deadline: Instant) -> Result<(), TcpError> {
        match self {
            Self::Live(live) => live.timed(|live| live.get(handle)?.start_tls(deadline)),
            Self::Recorded(_) => Ok(()),
        }
    }

    pub(crate) fn write(
        &mut self,
        handle: u32,
        bytes: &[u8],
        deadline: Instant,
    ) -> Result<(), TcpError> {
        match self {
            Self::Live(live) => live.timed(|live| live.get(handle)?.write(bytes, deadline)),
            Self::Recorded(recorded) => recorded.write(handle, bytes),
        }
    }

    pub(crate) fn read(
        &mut self,
        handle: u32,
        max_bytes: usize,
        deadline: Instant,
    ) -> Result<Vec<u8>, TcpError> {
        match self {
            Self::Live(live) => live.timed(|live| live.get(handle)?.read(max_bytes, deadline)),
            Self::Recorded(recorded) => recorded.read(handle, max_bytes),
        }
    }

    pub(crate) fn close(&mut self, handle: u32) {
        if let Self::Live(live) = self {
            live.connections.remove(&handle);
        }
    }

    /// Returns the time spent in network operations since the previous call of this function.
    pub(crate) fn take_waiting_time(&mut self) -> Duration {
        match self {
            Self::Live(live) => std::mem::take(&mut live.waited),
            Self::Recorded(_) => Duration::ZERO,
        }
    }
}

impl LiveNetwork {
    fn insert(&mut self, connection: TcpConnection) -> u32 {
        while self.connections.contains_key(&self.last_handle) {
            self.last_handle = self.last_handle.wrapping_add(1);
        }
        self.connections.insert(self.last_handle, connection);
        self.last_handle
    }

    fn get(&mut self, handle: u32) -> Result<&mut TcpConnection, TcpError> {
        // The lookup can't fail, because wasmtime rejects invalid handles from a plugin before it
        // calls the host.
        let connection = self.connections.get_mut(&handle);
        connection.ok_or_else(|| TcpError::Failed("the connection is closed".into()))
    }

    fn timed<T>(&mut self, operation: impl FnOnce(&mut Self) -> T) -> T {
        let start = Instant::now();
        let result = operation(self);
        self.waited += start.elapsed();
        result
    }
}
