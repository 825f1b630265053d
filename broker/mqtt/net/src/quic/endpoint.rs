//! The UDP socket of a QUIC listener, which its connections share.
//!
//! Connections outlive their listener, and keep its socket open. A later listener with the same address cannot bind
//! that address, so it continues to use the existing socket.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use quinn::{AsyncUdpSocket, Runtime};
use socket2::SockRef;

use super::keys::endpoint_config;
use super::runtime::TaskCapturingRuntime;

/// Requested size of each kernel buffer of the socket. Linux limits it to `net.core.rmem_max` and `net.core.wmem_max`.
const SOCKET_BUFFER_BYTES: usize = 4 * 1024 * 1024;
/// Interval at which [`QuicPort::close`] checks whether the socket is closed.
const CLOSE_CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// The endpoints of this process that a listener or connection still uses.
static ENDPOINTS: Mutex<Vec<Weak<Endpoint>>> = Mutex::new(Vec::new());

/// A UDP socket, and the task that routes its packets to connections.
pub(super) struct Endpoint {
    pub quinn: quinn::Endpoint,
    pub address: SocketAddr,
    socket: Weak<dyn AsyncUdpSocket>,
    has_listener: AtomicBool,
}

impl Endpoint {
    /// Starts an endpoint for a new listener in the current tokio runtime. `key_file` contains the key of the server
    /// certificate.
    pub fn start(socket: UdpSocket, key_file: &Path) -> io::Result<Arc<Self>> {
        // Some systems refuse sizes above their limit. The default size works too, with more loss under load.
        let _ = SockRef::from(&socket).set_recv_buffer_size(SOCKET_BUFFER_BYTES);
        let _ = SockRef::from(&socket).set_send_buffer_size(SOCKET_BUFFER_BYTES);
        socket.set_nonblocking(true)?;
        let address = socket.local_addr()?;
        let config = endpoint_config(key_file, address)?;
        let runtime = Arc::new(TaskCapturingRuntime);
        let socket = runtime.wrap_udp_socket(socket)?;
        let endpoint = Arc::new(Self {
            socket: Arc::downgrade(&socket),
            quinn: quinn::Endpoint::new_with_abstract_socket(config, None, socket, runtime)?,
            address,
            has_listener: AtomicBool::new(true),
        });
        let mut endpoints = ENDPOINTS.lock();
        endpoints.retain(|endpoint| endpoint.strong_count() > 0);
        endpoints.push(Arc::downgrade(&endpoint));
        Ok(endpoint)
    }

    /// Returns the endpoint at `address` for a new listener, if connections of a closed listener have kept it open.
    ///
    /// # Errors
    /// Another listener uses the endpoint.
    pub fn reuse_open_endpoint(address: SocketAddr) -> io::Result<Option<Arc<Self>>> {
        let endpoints = ENDPOINTS.lock();
        let mut open = endpoints.iter().filter_map(Weak::upgrade);
        match open.find(|endpoint| endpoint.address == address) {
            Some(endpoint) if endpoint.has_listener.swap(true, Relaxed) => {
                Err(io::ErrorKind::AddrInUse.into())
            }
            found => Ok(found),
        }
    }

    /// Makes the endpoint available to another listener.
    pub fn release(&self) {
        self.has_listener.store(false, Relaxed);
    }

    pub fn port(self: &Arc<Self>) -> QuicPort {
        QuicPort {
            endpoint: Arc::downgrade(self),
            socket: self.socket.clone(),
        }
    }
}

/// Handle to the UDP socket of a QUIC listener and its connections. The handle doesn't keep the socket open.
#[derive(Clone)]
pub struct QuicPort {
    endpoint: Weak<Endpoint>,
    socket: Weak<dyn AsyncUdpSocket>,
}

impl QuicPort {
    /// Closes all connections of the socket at once, and sends `reason` to their clients. The returned future waits
    /// until the socket is closed, which requires that the listener and the streams are dropped.
    pub fn close(self, reason: &str) -> impl Future<Output = ()> + Send + use<> {
        if let Some(endpoint) = self.endpoint.upgrade() {
            endpoint.quinn.close(0_u32.into(), reason.as_bytes());
            // A closed endpoint accepts no connections, so no listener may reuse it.
            let mut endpoints = ENDPOINTS.lock();
            endpoints.retain(|other| !other.ptr_eq(&self.endpoint));
        }
        async move {
            while self.socket.strong_count() > 0 {
                tokio::time::sleep(CLOSE_CHECK_INTERVAL).await;
            }
            // The thread that has dropped the last reference may still be closing the file descriptor.
            tokio::time::sleep(CLOSE_CHECK_INTERVAL).await;
        }
    }
}
