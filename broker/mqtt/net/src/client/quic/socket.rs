//! UDP socket of an outgoing QUIC connection.

use std::io::{self, ErrorKind, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use quinn::udp::{RecvMeta, Transmit};
use quinn::{AsyncUdpSocket, UdpPoller};
use socket2::SockRef;
use tokio::io::{Interest, ReadBuf};
use tokio::net::UdpSocket;
use tokio::time::sleep;

/// Requested size of the kernel's receive buffer. Linux limits it to `net.core.rmem_max`.
const RECEIVE_BUFFER_BYTES: usize = 2 * 1024 * 1024;
/// Duration of a handshake after which the client checks whether the server's port is closed.
const PROBE_DELAY: Duration = Duration::from_millis(250);

/// UDP socket without segmentation offload. With offload, quinn allocates a receive buffer of 3 MB for each socket,
/// which is too much for a load generator with thousands of clients.
///
/// The socket is not connected, so that the QUIC connection survives a change of the local address.
#[derive(Debug)]
pub(super) struct ClientSocket(UdpSocket);

impl ClientSocket {
    /// Creates a socket that can send to `server`.
    pub(super) fn bind(server: SocketAddr, local_address: Option<IpAddr>) -> io::Result<Self> {
        let socket = bind(server, local_address)?;
        SockRef::from(&socket).set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
        Ok(ClientSocket(socket))
    }
}

impl AsyncUdpSocket for ClientSocket {
    fn create_io_poller(self: Arc<Self>) -> Pin<Box<dyn UdpPoller>> {
        Box::pin(WritePoller(self))
    }

    fn try_send(&self, transmit: &Transmit<'_>) -> io::Result<()> {
        match self.0.try_send_to(transmit.contents, transmit.destination) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => Err(error),
            // Other errors, such as a missing route while the network changes, count as packet loss. QUIC repeats the
            // data until the idle timeout expires.
            _ => Ok(()),
        }
    }

    fn poll_recv(
        &self,
        context: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Result<usize>> {
        let mut buffer = ReadBuf::new(&mut buffers[0]);
        let sender = ready!(self.0.poll_recv_from(context, &mut buffer))?;
        let length = buffer.filled().len();
        meta[0] = RecvMeta {
            addr: sender,
            len: length,
            stride: length,
            ..RecvMeta::default()
        };
        Poll::Ready(Ok(1))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

/// Waits until a socket is writable. Supports one waiting task, which suffices because each socket has one connection.
#[derive(Debug)]
struct WritePoller(Arc<ClientSocket>);

impl UdpPoller for WritePoller {
    fn poll_writable(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.0.poll_send_ready(context)
    }
}

/// Returns an error once the network reports that `server` is unreachable or that its port is closed. Never returns
/// otherwise. Only connected sockets receive these reports (ICMP), so a second socket sends an empty datagram.
pub(super) async fn wait_for_refusal(
    server: SocketAddr,
    local_address: Option<IpAddr>,
) -> io::Error {
    sleep(PROBE_DELAY).await;
    let probe = async {
        let socket = bind(server, local_address)?;
        socket.connect(server).await?;
        socket.send(&[]).await?;
        let take_error = || socket.take_error()?.ok_or(ErrorKind::WouldBlock.into());
        socket.async_io(Interest::ERROR, take_error).await
    };
    let (Ok(error) | Err(error)) = probe.await;
    if error.kind() == ErrorKind::ConnectionRefused {
        io::Error::new(error.kind(), "nothing listens on this UDP port")
    } else {
        error
    }
}

fn bind(server: SocketAddr, local_address: Option<IpAddr>) -> io::Result<UdpSocket> {
    let local_address = local_address.unwrap_or(match server {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    });
    if local_address.is_ipv4() != server.is_ipv4() {
        let message = format!("the local address {local_address} has another IP version");
        return Err(io::Error::new(ErrorKind::InvalidInput, message));
    }
    let socket = std::net::UdpSocket::bind((local_address, 0))?;
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket)
}
