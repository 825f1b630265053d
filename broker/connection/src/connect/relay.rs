//! Relay for clients whose session is on another cluster node.
//!
//! ```text
//!  client ◀── TLS, WebSocket ──▶ this node: authenticates ◀── MQTT bytes ──▶ other node: has the session
//! ```

mod migration;

use std::future::pending;
use std::io;
use std::time::Duration;

use dunlin_auth::{Certificate, Grant};
use dunlin_codec::ReasonCode;
use dunlin_metrics::Counter;
use dunlin_net::{ByteStream, Protocol};
use dunlin_session::{Failure, Negotiated};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, split};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::connect::connecting::{ConnectingClient, Refusal};
use crate::output::socket::close;
use crate::session_locator::{
    LocateError, PreAuthenticated, SessionLocation, SessionLocator, SessionRequest,
};
use crate::worker::Worker;
use migration::{CheckedStream, RelayedClient};

/// Stream to the node that has the client's session, and the first bytes of that node's response.
pub struct Relay {
    remote: Box<dyn ByteStream>,
    response: Vec<u8>,
    /// Set if the client can move to another address.
    movable: Option<RelayedClient>,
}

/// Result of the search for a client's session.
pub enum ReachedSession {
    /// The session is on this node. Contains the claim for the client ID, see [`SessionLocation::Local`].
    Local(Option<Box<dyn Send>>),
    /// Another node has the session, and has responded to the client's CONNECT.
    Remote(Relay),
}

/// Pause before CONNECT is relayed again after the other node has closed the stream. Doubles with each attempt.
const MIN_RETRY_INTERVAL: Duration = Duration::from_millis(50);
const MAX_RETRY_INTERVAL: Duration = Duration::from_millis(400);
/// Maximum time before the end of `limits.connect_timeout` at which a waiting client is refused.
const REFUSAL_MARGIN: Duration = Duration::from_millis(500);

impl ConnectingClient {
    /// Finds the client's session, and forwards CONNECT if another node has it. Waits for a session that is about to
    /// become available, until shortly before `deadline`. Sessions of bridges are always local, because each node has
    /// its own bridges.
    ///
    /// # Errors
    /// The session isn't available, for example because its node is unreachable (0x88).
    pub async fn reach_session(
        &mut self,
        negotiated: &Negotiated,
        grant: &Grant,
        certificate: Option<&Certificate>,
        connect_at: Instant,
        deadline: Instant,
    ) -> Result<ReachedSession, Refusal> {
        let is_bridge = self.listener.limits.load().is_bridge;
        let Some(sessions) = self.worker.session_locator.clone().filter(|_| !is_bridge) else {
            return Ok(ReachedSession::Local(None));
        };
        // A node that is shutting down closes the connection without a refusal, so that a relaying node tries again.
        if self.worker.router.is_shutting_down() {
            return pending().await;
        }
        let pre_authenticated = PreAuthenticated {
            certificate: certificate.cloned(),
            ..PreAuthenticated::new(&self.peer, grant.clone(), self.listener.key.clone())
        };
        let request = SessionRequest {
            client_id: &negotiated.client_id,
            clean_start: negotiated.clean_start,
            is_persistent: negotiated.session_expiry > 0,
            is_relayed: self.is_relayed,
            may_be_foreign: self.listener.limits.load().mount_points.has_others(),
            client: &pre_authenticated,
        };
        let connect_packet = std::mem::take(&mut self.connect_packet);
        let to_relay = (!self.is_relayed).then_some(&connect_packet[..]);
        let margin = REFUSAL_MARGIN.min(deadline.saturating_duration_since(connect_at) / 4);
        let reached = timeout_at(deadline - margin, reach(&*sessions, request, to_relay));
        let reached = Box::pin(self.unless_abandoned(connect_at, reached)).await?;
        let mut reached = reached.unwrap_or_else(|_| Err(sessions.timeout_error()));
        if let Ok(ReachedSession::Remote(relay)) = &mut reached {
            relay.movable = (self.peer.protocol == Protocol::Quic).then(|| RelayedClient {
                client_id: negotiated.client_id.to_string(),
                user: grant.username.clone(),
                version: negotiated.version,
            });
        }
        reached.map_err(|error| {
            let failure = Failure::new(ReasonCode::ServerUnavailable, error.to_string());
            Refusal::new(negotiated, failure)
        })
    }

    /// Relays bytes in both directions until the other node closes the connection, a connection fails, the client
    /// doesn't read for too long or moves to an address that it may not use, or this broker shuts down.
    pub async fn relay(mut self, mut relay: Relay) {
        let worker = self.worker.clone();
        worker.counters.add(Counter::RelaysOpened, 1);
        // Twice the usual timeout, so that the node that has the session closes a slow client first, with a reason
        // code.
        let read_timeout = 2 * self.listener.limits.load().slow_consumer_timeout;
        let input = std::mem::take(&mut self.input);
        let last_bytes = if let Some(client) = relay.movable.take() {
            let mut stream = CheckedStream::new(&mut self, client);
            relay.run(&mut stream, input, read_timeout, &worker).await;
            stream.finish()
        } else {
            let stream = &mut self.stream;
            relay.run(stream, input, read_timeout, &worker).await;
            Vec::new()
        };
        // `close` has a timeout, so a vanished client doesn't count towards the connection limits any longer. TCP would
        // need up to 15 minutes to notice.
        close(self.stream, self.peer.protocol, [&last_bytes[..]]).await;
        worker.counters.add(Counter::RelaysClosed, 1);
    }
}

impl Relay {
    /// Passes on the first response and the client's `input` behind CONNECT, then relays bytes until the relay ends.
    async fn run(
        self,
        mut client: impl AsyncRead + AsyncWrite + Unpin,
        input: Vec<u8>,
        read_timeout: Duration,
        worker: &Worker,
    ) {
        let (mut remote, response) = (self.remote, self.response);
        let relaying = async {
            client.write_all(&response).await?;
            remote.write_all(&input).await?;
            drop((response, input));
            relay_bytes(client, remote, read_timeout).await
        };
        tokio::select! {
            biased;
            // The result is ignored: the node with the session logs the cause.
            _ = relaying => {}
            () = worker.router.wait_for_shutdown() => {}
        }
    }
}

/// Finds a client's session. If another node has it, forwards `connect_packet` and waits for the first response, which
/// shows that the other node works. `connect_packet` is `None` if the client is already relayed.
async fn reach(
    sessions: &dyn SessionLocator,
    request: SessionRequest<'_>,
    connect_packet: Option<&[u8]>,
) -> Result<ReachedSession, LocateError> {
    let mut pause = MIN_RETRY_INTERVAL;
    loop {
        let mut remote = match sessions.locate(request).await? {
            SessionLocation::Local(claim) => return Ok(ReachedSession::Local(claim)),
            SessionLocation::Remote(remote) => remote,
        };
        let connect_packet = connect_packet.ok_or(LocateError::Moved)?;
        let mut response = Vec::new();
        let exchange = async {
            remote.write_all(connect_packet).await?;
            remote.flush().await?;
            remote.read_buf(&mut response).await
        };
        // The other node may have to wait for a third one. If it hangs itself, its link and the stream end.
        match exchange.await {
            Ok(1..) => {
                return Ok(ReachedSession::Remote(Relay {
                    remote,
                    response,
                    movable: None,
                }));
            }
            // A node that is stopping closes the stream before other nodes know that it is down.
            Ok(0) | Err(_) => drop(remote),
        }
        sleep(pause).await;
        pause = MAX_RETRY_INTERVAL.min(pause * 2);
    }
}

/// Relays bytes in both directions. Ends when the other node closes its stream, when a stream fails, or when the client
/// doesn't accept data within `read_timeout`.
async fn relay_bytes(
    client: impl AsyncRead + AsyncWrite,
    remote: impl AsyncRead + AsyncWrite,
    read_timeout: Duration,
) -> io::Result<()> {
    let (mut from_client, mut to_client) = split(client);
    let (mut from_remote, mut to_remote) = split(remote);
    let upstream = async {
        copy(&mut from_client, &mut to_remote).await?;
        // After the client has stopped sending, the other node handles its last packets and then closes the stream.
        to_remote.shutdown().await?;
        pending().await
    };
    let downstream = async {
        let mut chunk = vec![0; CHUNK_BYTES];
        loop {
            let count = from_remote.read(&mut chunk).await?;
            if count == 0 {
                return Ok(());
            }
            let taken = async {
                to_client.write_all(&chunk[..count]).await?;
                to_client.flush().await
            };
            timeout(read_timeout, taken).await??;
        }
    };
    tokio::select! {
        ended = downstream => ended,
        failed = upstream => failed,
    }
}

/// Maximum bytes that are relayed to the client at once.
const CHUNK_BYTES: usize = 8 * 1024;

#[cfg(test)]
mod tests {
    use tokio::io::duplex;

    use super::*;

    #[tokio::test]
    async fn a_relay_ends_when_the_other_node_closes_it() {
        let [(mut client, local), (remote, mut node)] = [duplex(64), duplex(64)];
        let relay = tokio::spawn(relay_bytes(local, remote, Duration::MAX));
        client.write_all(b"to there").await.unwrap();
        client.shutdown().await.unwrap();
        let mut received = Vec::new();
        node.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, b"to there");
        node.write_all(b"back").await.unwrap();
        drop(node);
        relay.await.unwrap().unwrap();
        client.read_to_end(&mut received).await.unwrap();
        assert_eq!(received, b"to thereback");
    }

    #[tokio::test]
    async fn an_idle_client_does_not_keep_a_relay_open() {
        let [(_client, local), (remote, node)] = [duplex(64), duplex(64)];
        let relay = tokio::spawn(relay_bytes(local, remote, Duration::MAX));
        drop(node);
        relay.await.unwrap().unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_does_not_read_does_not_keep_a_relay_open() {
        let [(_client, local), (remote, mut node)] = [duplex(64), duplex(64)];
        let relay = tokio::spawn(relay_bytes(local, remote, Duration::from_secs(60)));
        node.write_all(&[0; 100]).await.unwrap();
        relay.await.unwrap().unwrap_err();
    }
}
