//! Address changes of a relayed QUIC client.
//!
//! Only the relaying node sees the new address, so it applies the limits, the bans and the loopback rule itself. The
//! node with the session keeps the address from which the client has connected.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use dunlin_codec::{Disconnect, Packet, Version, encode, packet_length};
use dunlin_metrics::Incident;
use dunlin_session::Failure;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Interval, MissedTickBehavior, interval};

use crate::address_change::{AddressChange, check_bans};
use crate::connect::connecting::ConnectingClient;

/// Interval at which new bans are applied to a relayed client that has moved.
const BAN_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum length of the fixed header of an MQTT packet.
const MAX_HEADER_BYTES: usize = 5;

/// Identity of a relayed client.
pub(super) struct RelayedClient {
    pub client_id: String,
    pub user: Option<String>,
    pub version: Version,
}

/// Stream of a relayed client that fails before it returns bytes from an address that the client may not use.
pub(super) struct CheckedStream<'a> {
    connection: &'a mut ConnectingClient,
    client: RelayedClient,
    /// Set once the client has moved to another IP address.
    ban_checks: Option<Interval>,
    sent: PacketBoundaries,
    failure: Option<Failure>,
}

impl<'a> CheckedStream<'a> {
    pub fn new(connection: &'a mut ConnectingClient, client: RelayedClient) -> Self {
        CheckedStream {
            connection,
            client,
            ban_checks: None,
            sent: PacketBoundaries::default(),
            failure: None,
        }
    }

    /// Logs why the client's address was refused, and returns the DISCONNECT for it. The result is empty if the relay
    /// has ended for another reason or in the middle of a packet, and for MQTT 3.
    pub fn finish(self) -> Vec<u8> {
        let mut out = Vec::new();
        let (connection, client) = (self.connection, self.client);
        let Some(failure) = self.failure else {
            return out;
        };
        let address = connection.peer.address.map(|address| address.ip());
        let incidents = connection.worker.counters.incidents();
        incidents.record(&client.client_id, address, || Incident {
            event: "connection closed",
            client_id: Some(client.client_id.clone()),
            user: client.user.clone(),
            address,
            listener: Some(connection.listener.name.to_string()),
            cause: failure.to_string(),
            ..Incident::default()
        });
        if client.version.has_server_disconnect() && self.sent.is_between_packets() {
            let disconnect = Packet::Disconnect(Disconnect {
                reason: failure.reason,
                ..Disconnect::default()
            });
            let encoded = encode(&disconnect, client.version, &mut out);
            debug_assert!(encoded.is_ok(), "DISCONNECT allows all reasons of a move");
        }
        out
    }

    /// Applies the client's new address, if it has one.
    ///
    /// # Errors
    /// The client may not use its current address.
    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        self.check_address(context).map_err(|failure| {
            self.failure = Some(failure);
            io::ErrorKind::PermissionDenied.into()
        })
    }

    fn check_address(&mut self, context: &mut Context<'_>) -> Result<(), Failure> {
        let ConnectingClient {
            stream,
            peer,
            admission,
            listener,
            worker,
            ..
        } = &mut *self.connection;
        let client_id = &self.client.client_id;
        if let Poll::Ready(to) = stream.poll_address_change(context) {
            let change = AddressChange {
                client_id,
                user: self.client.user.as_deref(),
                from: peer.address.replace(to),
                to,
                was_local: peer.is_loopback,
            };
            peer.is_loopback = change.is_local();
            change.apply(admission, listener, worker)?;
            if !change.is_same_host() {
                let checks = self.ban_checks.insert(interval(BAN_CHECK_INTERVAL));
                checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            }
        }
        if let (Some(checks), Some(address)) = (&mut self.ban_checks, peer.address) {
            while checks.poll_tick(context).is_ready() {
                check_bans(client_id, address.ip(), admission, worker)?;
            }
        }
        Ok(())
    }
}

impl AsyncRead for CheckedStream<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(context)?;
        Pin::new(&mut self.connection.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for CheckedStream<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let stream = Pin::new(&mut self.connection.stream);
        let count = ready!(stream.poll_write(context, bytes))?;
        self.sent.advance(&bytes[..count]);
        // The check follows the write, so that CONNACK precedes a DISCONNECT and pipelined packets wait for the check.
        self.check(context)?;
        Poll::Ready(Ok(count))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection.stream).poll_shutdown(context)
    }
}

/// Position within a stream of MQTT packets.
#[derive(Default)]
struct PacketBoundaries {
    /// Start of a fixed header that is incomplete so far.
    header: Vec<u8>,
    /// Number of missing bytes of the packet whose fixed header is complete.
    missing: usize,
}

impl PacketBoundaries {
    fn advance(&mut self, mut bytes: &[u8]) {
        loop {
            let skipped = self.missing.min(bytes.len());
            self.missing -= skipped;
            let Some((byte, rest)) = bytes[skipped..].split_first() else {
                return;
            };
            // After an invalid header, no position is between packets any more.
            if self.header.len() == MAX_HEADER_BYTES {
                return;
            }
            bytes = rest;
            self.header.push(*byte);
            if let Some(length) = packet_length(&self.header) {
                self.missing = length - self.header.len();
                self.header.clear();
            }
        }
    }

    fn is_between_packets(&self) -> bool {
        self.missing == 0 && self.header.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packet_boundaries_are_found_in_writes_of_any_size() {
        let long = [&[0x30, 0x80, 0x01][..], &[0x80; 128]].concat();
        let bytes = [&[0xD0, 0][..], &long, &[0x40, 2, 0, 1]].concat();
        for step in 1..bytes.len() {
            let (mut boundaries, mut position) = (PacketBoundaries::default(), 0);
            for chunk in bytes.chunks(step) {
                boundaries.advance(chunk);
                position += chunk.len();
                let expected = [2, 133, 137].contains(&position);
                assert_eq!(boundaries.is_between_packets(), expected, "{position}");
            }
        }
    }
}
