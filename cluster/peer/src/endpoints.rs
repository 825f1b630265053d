//! QUIC endpoints of a node. Each endpoint has its own UDP socket, and runs on its own thread or on a worker.

pub(crate) mod addresses;
mod batching;
pub(crate) mod close_reason;
pub(crate) mod connection;
mod gro;
pub(crate) mod members;
mod probe;
pub(crate) mod quic_runtime;
mod quic_socket;
mod socket;
pub(crate) mod tls;

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use parking_lot::Mutex;
use quinn::crypto::rustls::QuicServerConfig;
use quinn::{
    Connection, ConnectionError, EndpointConfig, Incoming, ServerConfig, Side, TokioRuntime,
};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::{oneshot, watch};

use crate::endpoints::addresses::ConnectError;
use crate::endpoints::batching::sleep_between_polls_to_batch_packets;
use crate::endpoints::connection::{
    CONNECTION_COUNT, CONTROL_CONNECTION, LARGE_MESSAGE_CONNECTION, MAX_CONNECTION_NUMBER,
    MAX_PAYLOAD_BYTES, REGISTRATION_CONNECTION, SocketCidGenerator, WORKER_CONNECTION_NUMBER,
    handshake_timeout, random_cid, transport_config,
};
use crate::endpoints::quic_runtime::QuicRuntime;
use crate::endpoints::quic_socket::QuicSocket;
use crate::endpoints::tls::SERVER_NAME;
use crate::transport::MessagePath;

pub(crate) struct Endpoints {
    all: Vec<Endpoint>,
    /// Socket of each worker, and the worker's endpoints once the worker is attached. The socket stays open if the
    /// worker stops: the kernel routes packets by a socket's index among those that share the port, and closing one
    /// would change the indexes of others.
    workers: Vec<(UdpSocket, watch::Sender<Option<PathEndpoint>>)>,
    /// Socket that receives datagrams other than QUIC packets. At startup, the task that reads from the socket takes
    /// it.
    pub non_quic_socket: Mutex<Option<UdpSocket>>,
    /// QUIC settings of incoming connections, indexed by the number that identifies a connection's purpose, such as
    /// [`CONTROL_CONNECTION`].
    server_configs: Vec<Arc<ServerConfig>>,
}

#[derive(Clone)]
pub(crate) struct Endpoint {
    pub quic: quinn::Endpoint,
    /// Runtime on which all tasks of the endpoint's connections run.
    pub runtime: Handle,
}

/// QUIC endpoints of a thread that exchanges MQTT messages with other nodes: a worker, or the thread for large
/// messages.
#[derive(Clone)]
pub(crate) struct PathEndpoint {
    /// Endpoint on the node's listening port.
    pub listening: quinn::Endpoint,
    /// Endpoint for a worker's outgoing connections. With a port for each worker, network cards and routers can
    /// distribute the connections over their queues.
    pub own_port: Option<quinn::Endpoint>,
    pub runtime: Handle,
}

/// Threads of the QUIC endpoints. Dropping this value stops the threads.
pub(crate) struct Threads(Vec<(oneshot::Sender<()>, JoinHandle<()>)>);

impl Endpoints {
    pub fn start(
        address: SocketAddr,
        tls: QuicServerConfig,
        workers: u16,
    ) -> io::Result<(Self, Threads)> {
        let tls = Arc::new(tls);
        let server_configs = (0..=MAX_CONNECTION_NUMBER).map(|number| {
            let mut config = ServerConfig::with_crypto(tls.clone());
            config.transport_config(transport_config(number, Side::Server));
            Arc::new(config)
        });
        let server_configs = server_configs.collect::<Vec<_>>();
        let mut all = Vec::new();
        let mut threads = Vec::new();
        let sockets = socket::bind(address, workers)?;
        for (number, socket) in (0..).zip(sockets.quic) {
            let mut builder = Builder::new_current_thread();
            if number != CONTROL_CONNECTION % socket::SOCKET_COUNT {
                sleep_between_polls_to_batch_packets(&mut builder);
            }
            let runtime = builder.enable_all().build()?;
            all.push(Endpoint {
                quic: endpoint(number, socket, &runtime, &server_configs[0])?,
                runtime: runtime.handle().clone(),
            });
            let (stop, stopped) = oneshot::channel();
            let thread = thread::Builder::new().name(format!("peers-{number}"));
            // The thread runs until `stop` is dropped.
            let thread = thread.spawn(move || drop(runtime.block_on(stopped)))?;
            threads.push((stop, thread));
        }
        let workers = sockets.workers.into_iter();
        let endpoints = Self {
            all,
            workers: workers.map(|it| (it, watch::Sender::new(None))).collect(),
            non_quic_socket: Mutex::new(sockets.other),
            server_configs,
        };
        Ok((endpoints, Threads(threads)))
    }

    /// Returns the endpoint that handles connections with this connection number.
    pub fn get(&self, number: u8) -> &Endpoint {
        &self.all[usize::from(number) % self.all.len()]
    }

    pub fn all(&self) -> &[Endpoint] {
        &self.all
    }

    /// Returns the number of workers that have a socket. It is 0 if the system cannot distribute packets among sockets.
    pub fn worker_count(&self) -> u16 {
        self.workers.len() as u16
    }

    /// Creates the endpoints of a worker on the current runtime. Returns `None` if the worker has no socket.
    pub fn attach_worker(&self, worker: u16) -> io::Result<Option<PathEndpoint>> {
        let Some((shared, attached)) = self.workers.get(usize::from(worker)) else {
            return Ok(None);
        };
        let endpoint = |socket, server| {
            let config = endpoint_config(WORKER_CONNECTION_NUMBER, worker)?;
            let socket = Arc::new(QuicSocket::new(socket)?);
            quinn::Endpoint::new_with_abstract_socket(
                config,
                server,
                socket,
                Arc::new(TokioRuntime),
            )
        };
        let server = limit_incoming(&self.server_configs[0]);
        let endpoint = PathEndpoint {
            listening: endpoint(shared.try_clone()?, Some(server))?,
            own_port: Some(endpoint(
                socket::bind_free_port(shared.local_addr()?)?,
                None,
            )?),
            runtime: Handle::current(),
        };
        attached.send_replace(Some(endpoint.clone()));
        Ok(Some(endpoint))
    }

    /// Returns the endpoints of a message path, as soon as its worker is attached.
    pub async fn wait_for_path(&self, path: MessagePath) -> PathEndpoint {
        let MessagePath::Worker(worker) = path else {
            let Endpoint { quic, runtime } = self.get(LARGE_MESSAGE_CONNECTION).clone();
            return PathEndpoint {
                listening: quic,
                own_port: None,
                runtime,
            };
        };
        let mut attached = self.workers[usize::from(worker)].1.subscribe();
        loop {
            if let Some(endpoint) = attached.borrow_and_update().clone() {
                return endpoint;
            }
            // The sender is a field of `self`, so the channel is open.
            let _ = attached.changed().await;
        }
    }

    /// Returns all QUIC endpoints, including those of attached workers.
    pub fn all_including_workers(&self) -> Vec<quinn::Endpoint> {
        let attached = self.workers.iter().filter_map(|it| it.1.borrow().clone());
        let workers = attached.flat_map(|it| it.own_port.into_iter().chain([it.listening]));
        let own = self.all.iter().map(|it| it.quic.clone());
        own.chain(workers).collect()
    }

    /// Opens the connection with this connection number to `address`, and completes the handshake. Runs on the thread
    /// of the connection's endpoint.
    pub async fn connect(
        &self,
        number: u8,
        address: SocketAddr,
        tls: tls::ClientTls,
    ) -> Result<Connection, ConnectError> {
        let Endpoint { quic, runtime } = self.get(number).clone();
        let connecting =
            runtime.spawn(async move { connect(&quic, number, 0, address, tls).await });
        connecting.await.map_err(ConnectError::failed)?
    }

    /// Completes the handshake of an incoming connection. `number` identifies the connection's purpose, such as
    /// [`CONTROL_CONNECTION`], and selects its QUIC settings. Must run on the thread of the endpoint that received the
    /// connection.
    pub async fn accept(
        &self,
        incoming: Incoming,
        number: u8,
        limit: Duration,
    ) -> Result<Connection, ConnectionError> {
        let config = self.server_configs[usize::from(number)].clone();
        with_timeout(limit, incoming.accept_with(config)?).await
    }
}

/// Connects to `address` from an endpoint, and completes the handshake. If `number` is [`WORKER_CONNECTION_NUMBER`],
/// `worker` selects the worker of the peer, modulo the number of its workers.
pub(crate) async fn connect(
    endpoint: &quinn::Endpoint,
    number: u8,
    worker: u16,
    address: SocketAddr,
    tls: tls::ClientTls,
) -> Result<Connection, ConnectError> {
    let mut config = quinn::ClientConfig::new(tls.config);
    config.transport_config(transport_config(number, Side::Client));
    config.initial_dst_cid_provider(Arc::new(move || random_cid(number, worker)));
    let connecting = endpoint.connect_with(config, address, SERVER_NAME);
    let limit = handshake_timeout(number);
    match with_timeout(limit, connecting.map_err(ConnectError::failed)?).await {
        Ok(connection) => Ok(connection),
        // No diagnosis is needed, because the control connection has already shown that the address and the packet size
        // work.
        Err(ConnectionError::TimedOut)
            if !matches!(number, CONTROL_CONNECTION | REGISTRATION_CONNECTION) =>
        {
            Err(ConnectError::failed(
                "peer responds, but did not complete a handshake in time: check both nodes for overload, and the network for packet loss",
            ))
        }
        Err(ConnectionError::TimedOut) => {
            Err(ConnectError::Failed(probe::diagnose_timeout(address).await))
        }
        Err(error) => Err(match tls.refusal.lock().take() {
            Some(refusal) => ConnectError::Untrusted(refusal),
            None => ConnectError::Failed(close_reason::explain_connection_error(&error)),
        }),
    }
}

async fn with_timeout(
    limit: Duration,
    connecting: quinn::Connecting,
) -> Result<Connection, ConnectionError> {
    let connecting = tokio::time::timeout(limit, connecting);
    connecting.await.unwrap_or(Err(ConnectionError::TimedOut))
}

fn endpoint(
    number: u8,
    socket: UdpSocket,
    runtime: &Runtime,
    server_configs: &Arc<ServerConfig>,
) -> io::Result<quinn::Endpoint> {
    let _entered = runtime.enter();
    let (config, server) = (endpoint_config(number, 0)?, limit_incoming(server_configs));
    let socket = Arc::new(QuicSocket::new(socket)?);
    quinn::Endpoint::new_with_abstract_socket(config, Some(server), socket, Arc::new(QuicRuntime))
}

fn endpoint_config(socket: u8, worker: u16) -> io::Result<EndpointConfig> {
    let mut config = EndpointConfig::default();
    config
        .cid_generator(move || Box::new(SocketCidGenerator { socket, worker }))
        // The BPF program in `socket.rs` recognises QUIC packets by their fixed bit, so this bit must always be set.
        .grease_quic_bit(false)
        .max_udp_payload_size(MAX_PAYLOAD_BYTES)
        .map_err(io::Error::other)?;
    Ok(config)
}

/// Limits the memory that unauthenticated callers can use.
fn limit_incoming(config: &ServerConfig) -> ServerConfig {
    let mut config = config.clone();
    config
        .max_incoming(CONNECTION_COUNT * 64)
        .incoming_buffer_size(64 << 10)
        .incoming_buffer_size_total(4 << 20);
    config
}

impl Drop for Threads {
    fn drop(&mut self) {
        for (stop, thread) in self.0.drain(..) {
            drop(stop);
            // One of these threads may be the one that drops `Threads`, and a thread cannot join itself.
            if thread.thread().id() != thread::current().id() {
                let _ = thread.join();
            }
        }
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use std::time::SystemTime;

    use dunlin_meta::NodeId;

    use super::*;
    use crate::endpoints::members::Members;
    use crate::{Authority, ClusterId, Identity};

    #[test]
    fn packets_are_not_merged_before_their_socket_is_selected() {
        let (now, node) = (SystemTime::now(), NodeId(1.try_into().expect("not 0")));
        let authority = Authority::generate(ClusterId(1), now).expect("an authority");
        let identity = Identity::generate(&authority, node, now).expect("an identity");
        let members = Arc::new(Members::new(identity).expect("its key is valid"));
        let tls = Arc::new(tls::server_config(members).expect("a TLS configuration"));
        let server_configs = Arc::new(ServerConfig::with_crypto(tls));
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.expect("a runtime");
        let address = SocketAddr::from(([127, 0, 0, 1], 0));
        let sockets = socket::bind(address, 0).expect("a free port").quic;
        for (number, socket) in (0..).zip(sockets) {
            let same = socket.try_clone().expect("a descriptor");
            let _endpoint =
                endpoint(number, socket, &runtime, &server_configs).expect("an endpoint");
            assert!(!gro::is_enabled(&same), "socket {number}");
        }
    }
}
