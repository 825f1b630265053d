//! QUIC connection to the peer, with one stream in each direction. The caller's event loop drives it.

use dunlin_load::poller::Poller;
use quinn_proto::{
    AckFrequencyConfig, ClientConfig, Connection, ConnectionHandle, DatagramEvent, Dir, Endpoint,
    EndpointConfig, Event, ReadError, ServerConfig, StreamId, TransportConfig, VarInt, WriteError,
};
use rustls::{RootCertStore, pki_types::PrivatePkcs8KeyDer};
use std::{
    error::Error,
    io::{self, ErrorKind},
    net::{SocketAddr, UdpSocket},
    os::fd::{AsFd, BorrowedFd},
    sync::Arc,
    time::{Duration, Instant},
};

/// Ed25519 key of both nodes in PKCS #8 format. It is no secret: the link only has to cost as much as a secure one.
const KEY: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20public key seed for dunlin-bare.";

const SERVER_NAME: &str = "localhost";

/// Size of the receive buffer. Without MTU discovery, datagrams have at most 1,200 bytes.
const DATAGRAM_BUFFER_BYTES: usize = 1_500;

/// Maximum number of unsent bytes before the link fails.
const MAX_UNSENT_BYTES: usize = 256 * 1024 * 1024;

/// Encrypted and reliable byte stream to and from the peer.
pub struct Link {
    /// Bytes that the next flush sends.
    pub outgoing: Vec<u8>,
    socket: UdpSocket,
    peer: SocketAddr,
    endpoint: Endpoint,
    handle: ConnectionHandle,
    connection: Connection,
    send_stream: Option<StreamId>,
    receive_stream: Option<StreamId>,
    received: Vec<u8>,
    transmit: Vec<u8>,
    /// Time from which a flush has work to do even without outgoing bytes.
    deadline: Option<Instant>,
}

impl Link {
    /// Blocks until the handshake over a connected socket is complete. The node with the lower port is the client.
    pub fn connect(socket: UdpSocket) -> io::Result<Link> {
        let peer = socket.peer_addr()?;
        let (client, server) = configs().map_err(io::Error::other)?;
        let config = Arc::new(EndpointConfig::default());
        let mut endpoint = Endpoint::new(config, Some(Arc::new(server)), false, None);
        let mut received = vec![0; DATAGRAM_BUFFER_BYTES];
        let mut transmit = Vec::new();
        let (handle, connection) = if socket.local_addr()?.port() < peer.port() {
            endpoint
                .connect(Instant::now(), client, peer, SERVER_NAME)
                .map_err(io::Error::other)?
        } else {
            loop {
                let length = socket.recv(&mut received)?;
                let now = Instant::now();
                let datagram = &received[..length];
                transmit.clear();
                let event = endpoint.handle(now, peer, None, None, datagram.into(), &mut transmit);
                if let Some(DatagramEvent::NewConnection(incoming)) = event {
                    let accepted = endpoint.accept(incoming, now, &mut transmit, None);
                    break accepted.map_err(|error| io::Error::other(error.cause))?;
                }
            }
        };
        socket.set_nonblocking(true)?;
        let mut poller = Poller::new()?;
        poller.add(&socket, 0)?;
        let mut link = Link {
            outgoing: Vec::new(),
            socket,
            peer,
            endpoint,
            handle,
            connection,
            send_stream: None,
            receive_stream: None,
            received,
            transmit,
            deadline: Some(Instant::now()),
        };
        link.flush(Instant::now())?;
        while link.connection.is_handshaking() {
            let now = Instant::now();
            poller.wait(
                link.deadline
                    .map(|deadline| deadline.saturating_duration_since(now)),
            )?;
            link.receive_datagram(Instant::now())?;
            link.flush(Instant::now())?;
        }
        link.send_stream = link.connection.streams().open(Dir::Uni);
        Ok(link)
    }

    /// Returns when [`flush`](Self::flush) must be called at the latest.
    pub fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Receives at most one datagram, and appends the new bytes of the peer's stream to `incoming`.
    pub fn receive(&mut self, now: Instant, incoming: &mut Vec<u8>) -> io::Result<()> {
        self.receive_datagram(now)?;
        if self.receive_stream.is_none() {
            self.receive_stream = self.connection.streams().accept(Dir::Uni);
        }
        let Some(id) = self.receive_stream else {
            return Ok(());
        };
        let mut stream = self.connection.recv_stream(id);
        let mut chunks = stream.read(true).map_err(io::Error::other)?;
        loop {
            match chunks.next(usize::MAX) {
                Ok(Some(chunk)) => incoming.extend_from_slice(&chunk.bytes),
                Ok(None) | Err(ReadError::Blocked) => return Ok(()),
                Err(error) => return Err(io::Error::other(error)),
            }
        }
    }

    /// Handles expired timers, and sends as much as flow control and congestion control allow.
    pub fn flush(&mut self, now: Instant) -> io::Result<()> {
        if self.outgoing.is_empty() && self.deadline.is_none_or(|deadline| now < deadline) {
            return Ok(());
        }
        self.connection.handle_timeout(now);
        while let Some(event) = self.connection.poll_endpoint_events() {
            if let Some(event) = self.endpoint.handle_event(self.handle, event) {
                self.connection.handle_event(event);
            }
        }
        while let Some(event) = self.connection.poll() {
            if let Event::ConnectionLost { reason } = event {
                return Err(io::Error::other(reason));
            }
        }
        self.write_stream()?;
        self.transmit.clear();
        while let Some(transmit) = self.connection.poll_transmit(now, 1, &mut self.transmit) {
            match self.socket.send(&self.transmit[..transmit.size]) {
                Err(error) if !is_transient(&error) => return Err(error),
                _ => self.transmit.clear(),
            }
        }
        self.deadline = self.connection.poll_timeout();
        Ok(())
    }

    fn write_stream(&mut self) -> io::Result<()> {
        if let Some(id) = self.send_stream
            && !self.outgoing.is_empty()
        {
            let written = match self.connection.send_stream(id).write(&self.outgoing) {
                Ok(written) => written,
                Err(WriteError::Blocked) => 0,
                Err(error) => return Err(io::Error::other(error)),
            };
            self.outgoing.drain(..written);
        }
        if self.outgoing.len() > MAX_UNSENT_BYTES {
            return Err(io::Error::other("the peer reads too slowly"));
        }
        Ok(())
    }

    fn receive_datagram(&mut self, now: Instant) -> io::Result<()> {
        // The poller reports further datagrams, which saves a call that finds none.
        let datagram = match self.socket.recv(&mut self.received) {
            Ok(length) => &self.received[..length],
            Err(error) if is_transient(&error) => return Ok(()),
            Err(error) => return Err(error),
        };
        self.transmit.clear();
        match self.endpoint.handle(
            now,
            self.peer,
            None,
            None,
            datagram.into(),
            &mut self.transmit,
        ) {
            Some(DatagramEvent::ConnectionEvent(_, event)) => self.connection.handle_event(event),
            Some(DatagramEvent::NewConnection(incoming)) => self.endpoint.ignore(incoming),
            Some(DatagramEvent::Response(_)) | None => {}
        }
        self.deadline = Some(now);
        Ok(())
    }
}

impl AsFd for Link {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

/// Returns whether an error at most loses a datagram, which QUIC sends again.
fn is_transient(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::WouldBlock | ErrorKind::Interrupted | ErrorKind::ConnectionRefused
    )
}

fn configs() -> Result<(ClientConfig, ServerConfig), Box<dyn Error + Send + Sync>> {
    // As between Dunlin's nodes, QUIC's acknowledgements wait to share a datagram with data.
    let mut acks = AckFrequencyConfig::default();
    acks.ack_eliciting_threshold(VarInt::from_u32(10));
    let mut transport = TransportConfig::default();
    transport
        .ack_frequency_config(Some(acks))
        .max_idle_timeout(None)
        // With the default, a client that starts before its server tries again only after a second.
        .initial_rtt(Duration::from_millis(10));
    let transport = Arc::new(transport);

    let key = PrivatePkcs8KeyDer::from(KEY);
    let params = rcgen::CertificateParams::new(vec![SERVER_NAME.to_owned()])?;
    let certificate = params.self_signed(&rcgen::KeyPair::try_from(&key)?)?;
    let mut roots = RootCertStore::empty();
    roots.add(certificate.der().clone())?;
    let mut client = ClientConfig::with_root_certificates(Arc::new(roots))?;
    client.transport_config(Arc::clone(&transport));
    let mut server = ServerConfig::with_single_cert(vec![certificate.der().clone()], key.into())?;
    server.transport_config(transport);
    Ok((client, server))
}
