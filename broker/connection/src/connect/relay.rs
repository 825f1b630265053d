//! Relay for clients whose session is on another cluster node.
//!
//! ```text
//!  client ◀── TLS, WebSocket ──▶ this node: authenticates ◀── MQTT bytes ──▶ other node: has the session
//! ```

use std::future::pending;
use std::io;
use std::time::Duration;

use dunlin_auth::Grant;
use dunlin_codec::ReasonCode;
use dunlin_metrics::Counter;
use dunlin_net::ByteStream;
use dunlin_session::{Failure, Negotiated};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy, split};
use tokio::time::{Instant, timeout};

use crate::connect::connecting::{ConnectingClient, Refusal};
use crate::output::socket::close;
use crate::session_locator::{PreAuthenticated, SessionLocation, SessionRequest};

/// Stream to the node that has the client's session, and the first bytes of that node's response.
pub struct Relay {
    remote: Box<dyn ByteStream>,
    response: Vec<u8>,
}

/// Maximum time for the node that has a client's session to respond to the relayed CONNECT.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

impl ConnectingClient {
    /// Returns the location of the client's session. Sessions of bridges are always local, because each node has its
    /// own bridges.
    ///
    /// # Errors
    /// The session isn't available, for example because its node is unreachable (0x88).
    pub async fn locate_session(
        &mut self,
        negotiated: &Negotiated,
        grant: &Grant,
        connect_at: Instant,
    ) -> Result<SessionLocation, Refusal> {
        let is_bridge = self.listener.limits.load().is_bridge;
        let Some(sessions) = self.worker.session_locator.clone().filter(|_| !is_bridge) else {
            return Ok(SessionLocation::Local(None));
        };
        let pre_authenticated =
            PreAuthenticated::new(&self.peer, grant.clone(), self.listener.key.clone());
        let request = SessionRequest {
            client_id: &negotiated.client_id,
            clean_start: negotiated.clean_start,
            is_persistent: negotiated.session_expiry > 0,
            client: &pre_authenticated,
        };
        let unreachable = |message: String| {
            Refusal::new(
                negotiated,
                Failure::new(ReasonCode::ServerUnavailable, message),
            )
        };
        let located = sessions.locate(request);
        match self.unless_abandoned(connect_at, located).await? {
            Ok(SessionLocation::Remote(_)) if self.is_relayed => Err(unreachable(
                "the client's session has moved to another node: try again".into(),
            )),
            found => found.map_err(unreachable),
        }
    }

    /// Forwards CONNECT to the node that has the client's session, and waits for its first response, which shows that
    /// the other node works.
    ///
    /// # Errors
    /// The node that has the session doesn't respond (0x88).
    pub async fn open_relay(
        &mut self,
        mut remote: Box<dyn ByteStream>,
        negotiated: &Negotiated,
        connect_at: Instant,
    ) -> Result<Relay, Refusal> {
        let connect_packet = std::mem::take(&mut self.connect_packet);
        let mut response = Vec::new();
        let exchange = async {
            remote.write_all(&connect_packet).await?;
            remote.flush().await?;
            remote.read_buf(&mut response).await
        };
        let exchange = timeout(CONNECT_TIMEOUT, exchange);
        match self.unless_abandoned(connect_at, exchange).await? {
            Ok(Ok(1..)) => Ok(Relay { remote, response }),
            _ => {
                let message = "the node with the client's session does not respond";
                let failure = Failure::new(ReasonCode::ServerUnavailable, message);
                Err(Refusal::new(negotiated, failure))
            }
        }
    }

    /// Relays bytes in both directions until the other node closes the connection, a connection fails, the client
    /// doesn't read for too long or this broker shuts down.
    pub async fn relay(
        mut self,
        Relay {
            mut remote,
            response,
        }: Relay,
    ) {
        let worker = self.worker.clone();
        worker.counters.add(Counter::RelaysOpened, 1);
        // Twice the usual timeout, so that the node that has the session closes a slow client first, with a reason
        // code.
        let read_timeout = 2 * self.listener.limits.load().slow_consumer_timeout;
        let relaying = async {
            self.stream.write_all(&response).await?;
            remote.write_all(&self.input).await?;
            self.input = Vec::new();
            drop(response);
            relay_bytes(&mut self.stream, remote, read_timeout).await
        };
        tokio::select! {
            biased;
            // The result is ignored: the node with the session logs the cause.
            _ = relaying => {}
            () = worker.router.wait_for_shutdown() => {}
        }
        // `close` has a timeout, so a vanished client doesn't count towards the connection limits any longer. TCP would
        // need up to 15 minutes to notice.
        close(self.stream, &[]).await;
        worker.counters.add(Counter::RelaysClosed, 1);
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
