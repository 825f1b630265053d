//! Clients of a benchmark run: connections to a broker or to nodes of a cluster, handled by a single thread.
//!
//! Each [`Fleet::poll_sockets_once`] waits for sockets, passes each received packet to a [`PacketHandler`], and sends
//! the packets from its [`Outbox`] with a single write per connection. Clients send no PINGREQ, since the keep-alive
//! interval is 0.

use crate::error::Error;
use crate::histogram::Histogram;
use crate::outbox::{Outbox, unexpected_packet};
use crate::sockets::{Socket, Sockets};
use crate::stream::{READ_BUFFER_BYTES, Stream};
use crate::transport::{RESPONSE_TIMEOUT, Transport};
use dunlin_codec::{
    Connect, Decoded, Disconnect, Packet, PacketId, PropertiesBuf, Property, Qos, Version, decode,
};
use std::{
    io,
    net::SocketAddr,
    time::{Duration, Instant},
};

/// Maximum number of CONNECT or SUBSCRIBE packets without a response.
const MAX_PENDING_REQUESTS: usize = 32;

/// Address, transport, protocol version and credentials for the broker.
#[derive(Debug, Clone)]
pub struct Target {
    address: SocketAddr,
    /// Further nodes of the cluster. Clients connect to `address` and to these in turn.
    other_nodes: Vec<SocketAddr>,
    pub(crate) version: Version,
    pub(crate) transport: Transport,
    /// User name and password for all clients.
    pub(crate) credentials: Option<(String, String)>,
    /// Whether each client appends its index to the user name and to the password.
    pub(crate) has_numbered_users: bool,
}

impl Target {
    /// Creates a target for a broker on this machine. Refuses other addresses, because the load could disrupt a remote
    /// broker.
    pub fn new(address: SocketAddr, version: Version) -> Result<Target, Error> {
        if address.ip().is_loopback() {
            Ok(Target {
                address,
                version,
                transport: Transport::PLAIN,
                credentials: None,
                other_nodes: Vec::new(),
                has_numbered_users: false,
            })
        } else {
            Err(Error::Refused(format!(
                "{address} is not a loopback address; only a broker on this machine can be tested"
            )))
        }
    }

    /// Spreads the clients over the broker and these nodes, which must be on this machine too.
    pub fn with_other_nodes(mut self, nodes: &[SocketAddr]) -> Result<Target, Error> {
        for &node in nodes {
            self.other_nodes
                .push(Target::new(node, self.version)?.address);
        }
        Ok(self)
    }

    fn address_of(&self, client: usize) -> SocketAddr {
        match client % (self.other_nodes.len() + 1) {
            0 => self.address,
            node => self.other_nodes[node - 1],
        }
    }

    fn credentials_of(&self, client: usize) -> Option<(String, String)> {
        let (user, password) = self.credentials.clone()?;
        Some(if self.has_numbered_users {
            (format!("{user}{client}"), format!("{password}{client}"))
        } else {
            (user, password)
        })
    }

    /// Returns the address of the broker.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// Lifetime of a client's session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionKind {
    /// The session ends with the connection.
    NonPersistent,
    /// The session persists after the end of the connection.
    Persistent,
}

/// All client connections of a benchmark run.
pub struct Fleet {
    target: Target,
    scratch: Vec<u8>,
    clients: Vec<Stream<Socket>>,
    /// Dropped after `clients`, so that the broker is notified of closed QUIC connections.
    sockets: Sockets,
    unflushed: Vec<usize>,
    /// Times from the start of each connection to its CONNACK.
    pub(crate) connacks: Histogram,
}

/// Handler for packets that clients receive from the broker.
pub trait PacketHandler {
    /// Handles a packet that `client` received at `now`.
    fn receive(
        &mut self,
        client: usize,
        packet: Packet<'_>,
        now: Instant,
        outbox: &mut Outbox<'_>,
    ) -> Result<(), Error>;
}

impl Fleet {
    /// Creates a fleet that has no connections yet.
    pub fn new(target: Target) -> Result<Fleet, Error> {
        Ok(Fleet {
            sockets: Sockets::new(&target.transport)
                .map_err(Error::system("create an epoll instance"))?,
            target,
            connacks: Histogram::default(),
            scratch: vec![0; READ_BUFFER_BYTES],
            clients: Vec::new(),
            unflushed: Vec::new(),
        })
    }

    /// Sets the address for new connections, for example to another node of the cluster.
    pub fn set_address(&mut self, address: SocketAddr) -> Result<(), Error> {
        self.target.address = Target::new(address, self.target.version)?.address;
        Ok(())
    }

    /// Connects `count` clients and waits for their CONNACKs. Returns the smallest Receive Maximum in the CONNACKs.
    pub fn connect(&mut self, count: usize, session: SessionKind) -> Result<u16, Error> {
        self.connect_paced(count, session, Duration::ZERO)
    }

    /// Like [`connect`](Self::connect), but schedules one connection per `interval`.
    pub fn connect_paced(
        &mut self,
        count: usize,
        session: SessionKind,
        interval: Duration,
    ) -> Result<u16, Error> {
        let mut due = Instant::now();
        let mut connacks = Connacks {
            first_client: self.clients.len(),
            started: Vec::with_capacity(count),
            latencies: std::mem::take(&mut self.connacks),
            accepted: 0,
            receive_maximum: u16::MAX,
        };
        let mut requested = 0;
        while connacks.accepted < count {
            while requested < count && requested - connacks.accepted < MAX_PENDING_REQUESTS {
                if let Some(wait) = due.checked_duration_since(Instant::now()) {
                    self.poll_sockets_once(wait, &mut connacks)?;
                    continue;
                }
                due += interval;
                connacks.started.push(Instant::now());
                let client = self.clients.len();
                self.open_as(client, client, &format!("load-{client}"), session)
                    .map_err(Error::system("connect to the broker"))?;
                requested += 1;
            }
            self.await_packets(&mut connacks)?;
        }
        self.connacks = connacks.latencies;
        Ok(connacks.receive_maximum)
    }

    /// Subscribes each client to its topic filter and waits for the SUBACKs.
    pub fn subscribe(
        &mut self,
        subscriptions: impl IntoIterator<Item = (usize, String)>,
        qos: Qos,
    ) -> Result<(), Error> {
        let mut subacks = Subacks { qos, granted: 0 };
        let mut subscriptions = subscriptions.into_iter().peekable();
        let mut requested = 0;
        while subscriptions.peek().is_some() || subacks.granted < requested {
            while requested - subacks.granted < MAX_PENDING_REQUESTS {
                let Some((client, filter)) = subscriptions.next() else {
                    break;
                };
                self.outbox()
                    .subscribe(client, PacketId::MIN, &filter, qos)?;
                requested += 1;
            }
            self.await_packets(&mut subacks)?;
        }
        Ok(())
    }

    /// Sends pending output, waits up to `timeout` for sockets, and passes received packets to `handler`. Returns the
    /// number of received packets.
    pub fn poll_sockets_once(
        &mut self,
        timeout: Duration,
        handler: &mut impl PacketHandler,
    ) -> Result<usize, Error> {
        self.flush()?;
        let waited = self.sockets.wait(timeout);
        let mut packets = 0;
        for index in 0..waited.map_err(Error::system("wait for sockets"))? {
            let ready = self.sockets.ready(index);
            if ready.readable {
                packets += self.read(ready.token, handler)?;
            }
            if ready.writable {
                self.unflushed.push(ready.token);
            }
        }
        self.flush()?;
        Ok(packets)
    }

    /// Waits until at least one packet arrives, and passes it to `handler`.
    pub fn await_packets(&mut self, handler: &mut impl PacketHandler) -> Result<(), Error> {
        let deadline = Instant::now() + RESPONSE_TIMEOUT;
        while self.poll_sockets_once(RESPONSE_TIMEOUT, handler)? == 0 {
            if Instant::now() >= deadline {
                return Err(Error::Broker(format!(
                    "did not respond for {RESPONSE_TIMEOUT:?}"
                )));
            }
        }
        Ok(())
    }

    /// Waits for `duration` without handling packets.
    pub fn sleep(&self, duration: Duration) {
        self.sockets.sleep(duration);
    }

    /// Returns an outbox for packets that are not responses to received packets.
    pub fn outbox(&mut self) -> Outbox<'_> {
        Outbox {
            version: self.target.version,
            clients: &mut self.clients,
            unflushed: &mut self.unflushed,
        }
    }

    /// Sends a DISCONNECT. Replace the client with [`open_as`](Self::open_as) before the sockets are polled again.
    pub(crate) fn disconnect(&mut self, client: usize) -> Result<(), Error> {
        self.outbox()
            .send(client, &Packet::Disconnect(Disconnect::default()))?;
        self.flush()
    }

    /// Opens a connection that replaces `client`, or is added if `client` is the next unused index, and queues its
    /// CONNECT. `number` selects the node and the credentials.
    pub(crate) fn open_as(
        &mut self,
        client: usize,
        number: usize,
        client_id: &str,
        session: SessionKind,
    ) -> io::Result<()> {
        let address = self.target.address_of(number);
        let stream = self.sockets.connect(client, address)?;
        if client == self.clients.len() {
            self.clients.push(stream);
        } else {
            self.clients[client] = stream;
        }
        let version = self.target.version;
        let mut properties = PropertiesBuf::new();
        if session == SessionKind::Persistent && version == Version::Mqtt5 {
            let never = Property::SessionExpiryInterval(u32::MAX);
            properties.push(never).map_err(io::Error::other)?;
        }
        let (username, password) = self.target.credentials_of(number).unzip();
        let connect = Packet::Connect(Connect {
            version,
            username: username.as_deref(),
            password: password.as_deref().map(str::as_bytes),
            clean_start: session == SessionKind::NonPersistent,
            properties: properties.as_properties(),
            client_id,
            ..Connect::default()
        });
        self.outbox()
            .send(client, &connect)
            .map_err(io::Error::other)
    }

    fn read(&mut self, client: usize, handler: &mut impl PacketHandler) -> Result<usize, Error> {
        let closed = |e| socket_error(e, "closed the connection of", client);
        let version = self.target.version;
        let mut bytes = self.clients[client]
            .receive(&mut self.scratch)
            .map_err(closed)?;
        let now = Instant::now();
        let mut outbox = Outbox {
            version,
            clients: &mut self.clients,
            unflushed: &mut self.unflushed,
        };
        let mut packets = 0;
        loop {
            match decode(bytes, version, READ_BUFFER_BYTES as u32) {
                Ok(Decoded::Packet { packet, length }) => {
                    handler.receive(client, packet, now, &mut outbox)?;
                    bytes = &bytes[length..];
                    packets += 1;
                }
                Ok(Decoded::Incomplete { .. }) => break,
                Err(e) => return Err(Error::Broker(format!("sent {}", e.message))),
            }
        }
        self.clients[client].keep_incomplete(bytes);
        Ok(packets)
    }

    fn flush(&mut self) -> Result<(), Error> {
        for client in self.unflushed.drain(..) {
            self.sockets
                .flush(client, &mut self.clients[client])
                .map_err(|e| socket_error(e, "stopped reading from", client))?;
        }
        Ok(())
    }
}

/// Describes a failed read or write as an `action` of the broker, unless the cause is a failed handshake.
fn socket_error(error: io::Error, action: &str, client: usize) -> Error {
    let handshake_error = error.downcast();
    handshake_error.unwrap_or_else(|e| Error::Broker(format!("{action} client {client}: {e}")))
}

struct Connacks {
    first_client: usize,
    /// Start time of each connection, indexed from the client `first_client`.
    started: Vec<Instant>,
    latencies: Histogram,
    accepted: usize,
    receive_maximum: u16,
}

impl PacketHandler for Connacks {
    fn receive(
        &mut self,
        client: usize,
        packet: Packet<'_>,
        now: Instant,
        _: &mut Outbox<'_>,
    ) -> Result<(), Error> {
        let (Packet::Connack(connack), Some(index)) =
            (&packet, client.checked_sub(self.first_client))
        else {
            return Err(unexpected_packet(&packet));
        };
        if connack.reason.is_error() {
            let message = format!("refused client {client}: {:?}", connack.reason);
            return Err(Error::Broker(message));
        }
        if let Some(maximum) = connack.properties.receive_maximum() {
            self.receive_maximum = self.receive_maximum.min(maximum.get());
        }
        self.latencies
            .record((now - self.started[index]).as_nanos() as u64);
        self.accepted += 1;
        Ok(())
    }
}

struct Subacks {
    qos: Qos,
    granted: usize,
}

impl PacketHandler for Subacks {
    fn receive(
        &mut self,
        client: usize,
        packet: Packet<'_>,
        _: Instant,
        _: &mut Outbox<'_>,
    ) -> Result<(), Error> {
        let Packet::Suback(suback) = packet else {
            return Err(unexpected_packet(&packet));
        };
        if suback
            .reasons
            .iter()
            .any(|reason| reason as u8 != self.qos as u8)
        {
            let message = format!("refused the subscription of client {client}");
            return Err(Error::Broker(message));
        }
        self.granted += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn local(port: u16) -> SocketAddr {
        ([127, 0, 0, 1], port).into()
    }

    #[test]
    fn clients_use_the_nodes_in_turn() -> Result<(), Error> {
        let target =
            Target::new(local(1), Version::Mqtt5)?.with_other_nodes(&[local(2), local(3)])?;
        assert_eq!(
            [0, 1, 2, 3].map(|client| target.address_of(client).port()),
            [1, 2, 3, 1]
        );
        Ok(())
    }

    #[test]
    fn numbered_users_have_their_own_credentials() -> Result<(), Error> {
        let common = Some(("u".into(), "p".into()));
        let mut target = Target::new(local(1), Version::Mqtt5)?;
        target.credentials = common.clone();
        assert_eq!(target.credentials_of(7), common);
        target.has_numbered_users = true;
        assert_eq!(target.credentials_of(7), Some(("u7".into(), "p7".into())));
        Ok(())
    }
}
