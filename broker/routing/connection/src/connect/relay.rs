//! Relay for clients whose session is on another cluster node.
//!
//! ```text
//!  client ◀── TLS, WebSocket ──▶ this node: authenticates ◀── MQTT bytes ──▶ other node: has the session
//! ```

mod boundaries;
mod checked_stream;
mod forwarding;
mod revocation;

use std::future::pending;
use std::io;
use std::pin::pin;
use std::time::Duration;

use dunlin_auth::{Certificate, Grant};
use dunlin_codec::ReasonCode;
use dunlin_metrics::Counter;
use dunlin_net::Protocol;
use dunlin_router::Claimant;
use dunlin_session::{Failure, Negotiated};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout_at};

use crate::connect::claimant::ClientClaimant;
use crate::connect::connecting::{ConnectingClient, Refusal};
use crate::output::socket::close;
use crate::session_locator::{
    LocateError, PreAuthenticated, RevocationRequest, SessionLocation, SessionLocator,
    SessionRequest,
};
use crate::worker::Worker;
use checked_stream::{CheckedStream, RelayedClient};
pub use forwarding::Continuation;
use forwarding::{Forwarding, MoveRegistration};
use revocation::{RelayedCertificate, until_revoked};

/// Stream to the node that has the client's session, and the first bytes of that node's response.
pub struct Relay {
    forwarding: Forwarding,
    /// Identity of the client, if its address (QUIC migration) or its password can change during the connection.
    checked: Option<RelayedClient>,
    /// Set if the client has a certificate.
    revocation: Option<RevocationRequest>,
}

/// Result of the search for a client's session.
pub enum ReachedSession {
    /// The session is on this node. Contains the claim for the client ID, see [`SessionLocation::Local`].
    Local(Option<Box<dyn Send>>),
    /// Another node has the session, and has responded to the client's CONNECT.
    Remote(Relay),
    /// The client is relayed to this node, but the relaying node must look for its session again.
    SendBack,
    /// The client is relayed to this node, and replaces a session here. Contains the claim for the client ID.
    EndAndSendBack(Option<Box<dyn Send>>),
}

/// Pause before CONNECT is relayed again after the other node has closed the stream. Doubles with each attempt.
const MIN_RETRY_INTERVAL: Duration = Duration::from_millis(50);
const MAX_RETRY_INTERVAL: Duration = Duration::from_millis(400);
/// A client whose session is still unavailable is refused this long before `limits.connect_timeout` expires, so that it
/// still gets a CONNACK. The margin is smaller if the timeout is short.
const REFUSAL_MARGIN: Duration = Duration::from_millis(500);

impl ConnectingClient {
    /// Finds the client's session, and forwards CONNECT if another node has it. Waits for a session that is about to
    /// become available, until shortly before `deadline`. Sessions of bridges are always local, because each node has
    /// its own bridges.
    ///
    /// # Errors
    /// The session isn't available, for example because its node is unreachable (0x88), or belongs to another client.
    pub async fn locate_session_or_relay_connect(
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
        let may_be_foreign = self.session_may_be_foreign(negotiated, grant)?;
        let is_sent_back = self.is_relayed && may_be_foreign && self.replaces_session(negotiated);
        let relay_id = (negotiated.session_expiry > 0).then(|| sessions.relays().next_id());
        let is_unnamed = self.listener.name != self.listener.key;
        let pre_authenticated = PreAuthenticated {
            listener_name: is_unnamed.then(|| self.listener.name.clone()),
            relay_id,
            certificate: certificate.cloned(),
            certificate_serial: self.certificate_serial.clone(),
            tenant: negotiated.options().mount_point.tenant().map(Into::into),
            ..PreAuthenticated::new(&self.peer, grant.clone(), self.listener.key.clone())
        };
        let has_other_mount_points = pre_authenticated.tenant.is_none()
            && self
                .listener
                .limits
                .load()
                .mount_points
                .other_listener_has_different_mount_point();
        let request = SessionRequest {
            client_id: &negotiated.client_id,
            clean_start: negotiated.clean_start,
            // The relaying node enters the new session of a client that is sent back in the metadata log.
            is_persistent: negotiated.session_expiry > 0 && !is_sent_back,
            is_relayed: self.is_relayed,
            may_be_foreign,
            has_other_mount_points,
            client: &pre_authenticated,
        };
        let connect_packet = std::mem::take(&mut self.connect_packet);
        let to_relay = if self.is_relayed {
            Err(LocateError::Moved)
        } else {
            Ok(&connect_packet[..])
        };
        let margin = REFUSAL_MARGIN.min(deadline.saturating_duration_since(connect_at) / 4);
        let reached = timeout_at(
            deadline - margin,
            locate_and_forward_connect(&*sessions, request, to_relay),
        );
        let reached = Box::pin(self.unless_abandoned(connect_at, reached)).await?;
        let mut reached = reached.unwrap_or_else(|_| Err(sessions.timeout_error()));
        if let Ok(ReachedSession::Remote(relay)) = &mut reached {
            relay.forwarding.registration = relay_id.map(|id| MoveRegistration {
                relays: sessions.relays().clone(),
                id,
                client_id: (*negotiated.client_id).into(),
            });
            let can_change =
                self.peer.protocol == Protocol::Quic || grant.password_version.is_some();
            relay.checked = can_change.then(|| RelayedClient {
                client_id: negotiated.client_id.to_string(),
                user: grant.username.clone(),
                login: grant.login,
                version: negotiated.version,
                password_version: grant.password_version,
            });
        }
        match reached {
            Ok(ReachedSession::Local(claim)) if is_sent_back => {
                Ok(ReachedSession::EndAndSendBack(claim))
            }
            Ok(reached) => Ok(reached),
            Err(LocateError::Moved) => Ok(ReachedSession::SendBack),
            Err(error) => {
                let failure = Failure::new(ReasonCode::ServerUnavailable, error.to_string());
                Err(Refusal::new(negotiated, failure))
            }
        }
    }

    /// Returns the value for [`SessionRequest::may_be_foreign`].
    ///
    /// # Errors
    /// The client requests a persistent session, and another client has a clean one with its ID on this node. The search
    /// would enter the persistent session in the metadata log, where it would stay after the refusal.
    fn session_may_be_foreign(
        &self,
        negotiated: &Negotiated,
        grant: &Grant,
    ) -> Result<bool, Refusal> {
        let limits = self.listener.limits.load();
        let tenant = negotiated.options().mount_point.tenant();
        let claimant = ClientClaimant::new(self, &limits, grant, tenant);
        if !claimant.may_be_refused() {
            return Ok(false);
        }
        if negotiated.session_expiry > 0
            && let Some(session) = self.worker.router.session(&negotiated.client_id)
            && !session.is_stored()
            && let Err(error) = claimant.check(&session)
        {
            return Err(Refusal::new(negotiated, self.count_attach_error(&error)));
        }
        Ok(true)
    }

    /// Relays bytes in both directions until the other node closes the connection, a connection fails, the client
    /// doesn't read for too long or moves to an address that it may not use, its certificate is revoked, its password
    /// changes, or this broker shuts down. Returns the client if its session has moved to this node instead.
    pub async fn relay(
        mut self,
        Relay {
            forwarding,
            checked,
            revocation,
        }: Relay,
    ) -> Option<(Self, Box<Continuation>)> {
        let worker = self.worker.clone();
        worker.counters.add(Counter::RelaysOpened, 1);
        // Twice the usual timeout, so that the node that has the session closes a slow client first, with a reason
        // code.
        let read_timeout = 2 * self.listener.limits.load().slow_consumer_timeout;
        let mut input = std::mem::take(&mut self.input);
        let certificate = revocation.and_then(|request| RelayedCertificate::new(&self, request));
        let (moved, last_bytes) = if let Some(client) = checked {
            let mut stream = CheckedStream::new(&mut self, client);
            let moved = {
                let relaying = pin!(forwarding.run(&mut stream, &mut input, read_timeout));
                until_shutdown(until_revoked(relaying, certificate), &worker).await
            };
            (moved, stream.finish())
        } else {
            let relaying = pin!(forwarding.run(&mut self.stream, &mut input, read_timeout));
            let relaying = until_revoked(relaying, certificate);
            (until_shutdown(relaying, &worker).await, Vec::new())
        };
        let continued = if let Some(continuation) = moved {
            self.input = input;
            Some((self, continuation))
        } else {
            // `close` has a timeout, so a vanished client doesn't count towards the connection limits any longer. TCP
            // would need up to 15 minutes to notice.
            close(self.stream, self.peer.protocol, [&last_bytes[..]]).await;
            None
        };
        worker.counters.add(Counter::RelaysClosed, 1);
        continued
    }
}

async fn until_shutdown<T>(
    relaying: impl Future<Output = io::Result<T>>,
    worker: &Worker,
) -> Option<T> {
    tokio::select! {
        biased;
        // An error is ignored: the node with the session logs the cause.
        moved = relaying => moved.ok(),
        () = worker.router.wait_for_shutdown() => None,
    }
}

/// Finds a client's session. If another node has it, forwards `connect_packet` and waits for the first response, which
/// shows that the other node works. `connect_packet` is an error if the client can't be relayed.
async fn locate_and_forward_connect(
    sessions: &dyn SessionLocator,
    request: SessionRequest<'_>,
    connect_packet: Result<&[u8], LocateError>,
) -> Result<ReachedSession, LocateError> {
    let mut pause = MIN_RETRY_INTERVAL;
    loop {
        let (mut remote, revocation) = match sessions.locate(request).await? {
            SessionLocation::Local(claim) => return Ok(ReachedSession::Local(claim)),
            SessionLocation::Remote(remote, revocation) => (remote, revocation),
        };
        let connect_packet = match connect_packet {
            Ok(packet) => packet,
            Err(error) => return Err(error),
        };
        let mut response = Vec::new();
        let exchange = async {
            remote.write_all(connect_packet).await?;
            remote.flush().await?;
            remote.read_buf(&mut response).await
        };
        // No timeout here: the other node may have to wait for a third node. If the other node itself hangs, the cluster
        // link to it ends, and so does this stream.
        match exchange.await {
            Ok(1..) => {
                return Ok(ReachedSession::Remote(Relay {
                    forwarding: Forwarding {
                        remote,
                        unsent: response,
                        forwarded_bytes: connect_packet.len() as u64,
                        registration: None,
                    },
                    checked: None,
                    revocation,
                }));
            }
            // A node that is stopping closes the stream before other nodes know that it is down.
            Ok(0) | Err(_) => drop(remote),
        }
        sleep(pause).await;
        pause = MAX_RETRY_INTERVAL.min(pause * 2);
    }
}
