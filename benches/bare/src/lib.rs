//! Minimal MQTT 3.1.1 message router, as a baseline for broker benchmarks. It has no sessions, access rules, limits or
//! timers, runs on a single thread, and writes to each connection at most once per pass of its event loop. Its results
//! are the practical limit for a broker.
//!
//! The router forwards messages with QoS 0, 1 and 2 to subscriptions with and without wildcards, and to shared
//! subscriptions. It trusts its clients. It reuses packet IDs without checking for acknowledgements, and closes
//! connections that read too slowly.
#![forbid(unsafe_code)]

mod routes;
mod state;
mod wire;

use dunlin_load::poller::Poller;
use dunlin_load::stream::{READ_BUFFER_BYTES, Stream};
use state::{Connection, RouterState};
use std::{
    io,
    net::{SocketAddr, TcpListener},
    time::Duration,
};

/// Maximum number of connections to accept before the router handles other input again.
const MAX_ACCEPTS_PER_TURN: usize = 64;

const LISTENER: usize = usize::MAX;

/// Message router with its listener and connections.
pub struct BareRouter {
    listener: TcpListener,
    poller: Poller,
    scratch: Vec<u8>,
    free: Vec<usize>,
    state: RouterState,
}

impl BareRouter {
    /// Creates a router that listens on `address`.
    pub fn bind(address: SocketAddr) -> io::Result<BareRouter> {
        let listener = TcpListener::bind(address)?;
        listener.set_nonblocking(true)?;
        let poller = Poller::new()?;
        poller.add(&listener, LISTENER)?;
        Ok(BareRouter {
            listener,
            poller,
            scratch: vec![0; READ_BUFFER_BYTES],
            free: Vec::new(),
            state: RouterState::default(),
        })
    }

    /// Returns the address of the listener.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Waits up to `timeout` for input and handles it.
    pub fn turn(&mut self, timeout: Option<Duration>) -> io::Result<()> {
        for index in 0..self.poller.wait(timeout)? {
            let ready = self.poller.ready(index);
            if ready.token == LISTENER {
                self.accept()?;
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
            });
        }
        Ok(())
    }

    fn read(&mut self, index: usize) -> io::Result<()> {
        let Some(connection) = &mut self.state.connections[index] else {
            return Ok(());
        };
        let mut bytes = connection.stream.receive(&mut self.scratch)?;
        while let Some((frame, length)) = wire::next_frame(bytes)? {
            self.state.handle(index, frame)?;
            bytes = &bytes[length..];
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
            self.free.push(index);
        }
    }
}
