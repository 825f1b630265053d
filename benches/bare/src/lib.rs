//! Minimal MQTT 3.1.1 message router, as a baseline for broker benchmarks. It has no sessions, access rules, limits or
//! timers, runs on a single thread, and writes to each connection at most once per pass of its event loop. Its results
//! are the practical limit for a broker.
//!
//! The router forwards messages with QoS 0, 1 and 2 to subscriptions with and without wildcards, and to shared
//! subscriptions. It trusts its clients. It reuses packet IDs without checking for acknowledgements, and closes
//! connections that read too slowly.
//!
//! # Two nodes and a log
//!
//! With [`Options`], the router shows the least that Dunlin's guarantees cost for QoS 1 messages from publishers that
//! pause between messages. Start reading at `node.rs`.
//!
//! | Packet | The acknowledgement waits for |
//! |---|---|
//! | SUBSCRIBE | The peer, which confirms at once |
//! | PUBLISH for a subscriber on the peer | The peer, which confirms QoS 1 messages together after 3 to 5 ms |
//! | PUBLISH for a subscriber without clean start, with a log | A sync on each node, after up to 3.25 ms |
//!
//! Deliveries never wait. The router's thread drives the QUIC connection, and a second thread writes and syncs the log.
//!
//! This floor leaves out:
//!
//! - Failures. There are no heartbeats, leases, reconnects or failover. Without its peer, a node stops acknowledging.
//! - Authentication. The link is encrypted, but its key is a constant.
//! - Recovery. The log is never read. It has no checksums or end marks, and no records of sessions, subscriptions or
//!   deliveries. Subscriptions end with their connection, and client IDs have no owner.
//! - Separate replication. The publisher's node keeps the second copy, so one datagram both forwards and replicates a
//!   message. In Dunlin, the subscriber's node sends its log to a follower, which takes another round trip per commit.
//! - Publishers that wait for each acknowledgement. Dunlin confirms and commits their messages at once. This router
//!   doesn't, and it makes a system call for every 1,200 bytes on the link, so it is no limit for throughput.
//! - Shared subscriptions across nodes. A group with members on both nodes receives each message on both.
#![forbid(unsafe_code)]

mod link;
mod log;
mod node;
mod routes;
mod state;
mod wire;

use dunlin_load::poller::Poller;
use dunlin_load::stream::{READ_BUFFER_BYTES, Stream};
use node::Node;
use state::{Connection, RouterState};
use std::{
    io,
    net::{SocketAddr, TcpListener, UdpSocket},
    path::PathBuf,
    time::Duration,
};

/// Maximum number of connections to accept before the router handles other input again.
const MAX_ACCEPTS_PER_TURN: usize = 64;

// Tokens of the poller. All lower ones are indexes of connections.
const LISTENER: usize = usize::MAX;
const LINK: usize = usize::MAX - 1;
const LOG: usize = usize::MAX - 2;

/// Peer and log of a router. The default has neither.
#[derive(Debug, Default)]
pub struct Options {
    /// Socket that is connected to the socket of the other node.
    pub peer: Option<UdpSocket>,
    /// Directory for the log. If one of two nodes has a log, the other needs one too.
    pub log: Option<PathBuf>,
}

/// Message router with its listener and connections.
pub struct BareRouter {
    listener: TcpListener,
    poller: Poller,
    scratch: Vec<u8>,
    free: Vec<usize>,
    state: RouterState,
    /// `None` if the router has neither a peer nor a log.
    node: Option<Box<Node>>,
}

impl BareRouter {
    /// Creates a router that listens on `address`.
    pub fn bind(address: SocketAddr) -> io::Result<BareRouter> {
        BareRouter::with_options(address, Options::default())
    }

    /// Creates a router with a peer or a log. Blocks until the peer is linked, and only then listens on `address`.
    pub fn with_options(address: SocketAddr, options: Options) -> io::Result<BareRouter> {
        let poller = Poller::new()?;
        let mut state = RouterState::default();
        let file_name = format!("bare-{}.log", address.port());
        let log = options
            .log
            .map(|directory| log::Log::create(&directory, &file_name))
            .transpose()?;
        if let Some(log) = &log {
            poller.add(log, LOG)?;
        }
        let link = options.peer.map(link::Link::connect).transpose()?;
        if let Some(link) = &link {
            poller.add(link, LINK)?;
        }
        let mut node = (link.is_some() || log.is_some()).then(|| Box::new(Node::new(link, log)));
        if let Some(node) = &mut node {
            // Frames can arrive together with the end of the handshake.
            node.read_link(&mut state)?;
        }
        let listener = TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        poller.add(&listener, LISTENER)?;
        Ok(BareRouter {
            listener,
            poller,
            scratch: vec![0; READ_BUFFER_BYTES],
            free: Vec::new(),
            state,
            node,
        })
    }

    /// Returns the address of the listener.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Waits up to `timeout` for input and handles it.
    pub fn turn(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        let timeout = match &self.node {
            Some(node) => node.limit_timeout(timeout),
            None => timeout,
        };
        for index in 0..self.poller.wait(timeout)? {
            let ready = self.poller.ready(index);
            if ready.token >= LOG {
                match (ready.token, &mut self.node) {
                    (LINK, Some(node)) => node.read_link(&mut self.state)?,
                    (LOG, Some(node)) => node.read_commit(&mut self.state)?,
                    _ => self.accept()?,
                }
                continue;
            }
            if ready.readable && self.read(ready.token).is_err() {
                self.close(ready.token);
            }
            if ready.writable {
                self.flush(ready.token);
            }
        }
        self.flush_all();
        if let Some(node) = &mut self.node {
            node.flush()?;
        }
        Ok(())
    }

    fn accept(&mut self) -> io::Result<()> {
        for _ in 0..MAX_ACCEPTS_PER_TURN {
            let socket = match self.listener.accept() {
                Ok((socket, _)) => socket,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(e) => return Err(e),
            };
            let connections = &mut self.state.connections;
            let index = self.free.pop().unwrap_or(connections.len());
            if index == connections.len() {
                connections.push(None);
            }
            self.poller.add(&socket, index)?;
            connections[index] = Some(Connection {
                stream: Stream::new(socket)?,
                packet_id: 0,
                filters: Vec::new(),
                is_persistent: false,
                held_acks: 0,
            });
        }
        Ok(())
    }

    fn read(&mut self, index: usize) -> io::Result<()> {
        let Some(connection) = &mut self.state.connections[index] else {
            return Ok(());
        };
        let mut bytes = connection.stream.receive(&mut self.scratch)?;
        if let Some(node) = &mut self.node {
            bytes = node.handle_packets(&mut self.state, index, bytes)?;
        } else {
            while let Some((frame, length)) = wire::next_frame(bytes)? {
                self.state.handle(index, frame)?;
                bytes = &bytes[length..];
            }
        }
        if let Some(connection) = &mut self.state.connections[index] {
            connection.stream.keep_incomplete(bytes);
        }
        Ok(())
    }

    fn flush_all(&mut self) {
        while let Some(index) = self.state.unflushed.pop() {
            self.flush(index);
        }
    }

    fn flush(&mut self, index: usize) {
        if let Some(connection) = &mut self.state.connections[index]
            && connection.stream.flush(&self.poller, index).is_err()
        {
            self.close(index);
        }
    }

    fn close(&mut self, index: usize) {
        if let Some(connection) = self.state.connections[index].take() {
            for filter in &connection.filters {
                self.state.routes.remove(filter, index as u32);
            }
            if let Some(node) = &mut self.node {
                node.close(index, &connection);
            }
            self.free.push(index);
        }
    }
}
