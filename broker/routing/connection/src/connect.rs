//! Start of a connection: from an accepted socket to an accepted or refused client.

mod abandoned;
mod accept;
mod admission_checks;
mod attach;
mod authenticate;
mod claimant;
mod connecting;
mod deadline;
mod presence;
mod relay;
mod request;
mod send_back;
mod tenants;
mod verification;

use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use dunlin_codec::ReasonCode;
use dunlin_metrics::{Counter, Incident};
use dunlin_net::{AcceptedConnection, HandshakeError, Transport, handshake};
use dunlin_router::{Labels, MemoryPressure};
use tokio::time::Instant;

use crate::Admission;
use crate::close_reason::CloseReason;
use crate::connection::Connection;
use crate::connection::finish::finish;
use crate::connection::migration::follow_address;
use crate::connection::relayed::{RelayEnd, close_after_session_moved};
use crate::connection::running::RunningConnection;
use crate::listener::ListenerContext;
use crate::session_locator::PreAuthenticated;
use crate::worker::Worker;
use authenticate::{AcceptedLogin, ConnectOutcome};
use connecting::{ConnectingClient, Refusal};
use deadline::Deadline;
use relay::Relay;

/// Accepted socket, before any handshake.
pub struct NewConnection {
    /// Listener that accepted the socket.
    pub listener: Arc<ListenerContext>,
    pub accepted: AcceptedConnection,
    /// Admission of the connection, which is held until the connection ends.
    pub admission: Admission,
    /// Set if another cluster node has authenticated the client and relays its bytes to this node, which has its
    /// session.
    pub pre_authenticated: Option<Box<PreAuthenticated>>,
}

/// Runs a connection from accept to close. Workers spawn it as a task.
pub fn serve(worker: Rc<Worker>, connection: NewConnection) -> impl Future<Output = ()> {
    Stage::Establishing(Box::pin(establish(worker, connection)))
}

/// Connection that has a session. If another node relays the client to this node, and the session can move to that
/// other node, the second element is the local end of the relay.
type Established = (Connection, Option<Box<RelayEnd>>);

/// Phase of a connection. Each one is boxed to keep the tasks of idle clients small.
enum Stage {
    Establishing(Pin<Box<dyn Future<Output = Option<Established>>>>),
    Running(Option<RunningConnection>, Option<Box<RelayEnd>>),
    Finishing(Pin<Box<dyn Future<Output = ()>>>),
}

impl Future for Stage {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        loop {
            let next = match &mut *self {
                Stage::Establishing(future) => match ready!(future.as_mut().poll(context)) {
                    Some(established) => Stage::start(established, context),
                    None => return Poll::Ready(()),
                },
                Stage::Running(running, relay) => {
                    let Some(connection) = running else {
                        return Poll::Ready(());
                    };
                    let reason = match relay {
                        None => Some(ready!(connection.poll(context))),
                        Some(relay) => ready!(relay.poll(connection, context)),
                    };
                    match (running.take().map(RunningConnection::into_inner), reason) {
                        (Some(connection), Some(reason)) => Stage::finish(connection, reason),
                        (Some(connection), None) => {
                            Stage::Finishing(Box::pin(close_after_session_moved(connection)))
                        }
                        (None, _) => return Poll::Ready(()),
                    }
                }
                Stage::Finishing(future) => return future.as_mut().poll(context),
            };
            *self = next;
        }
    }
}

impl Stage {
    /// Starts a connection that has a session.
    #[inline(never)]
    fn start((mut connection, relay): Established, context: &mut Context<'_>) -> Self {
        let followed = follow_address(&mut connection, context).map_err(CloseReason::from);
        match followed.and_then(|()| connection.handle_early_packets()) {
            Ok(()) => Stage::Running(
                Some(RunningConnection::new(connection, context.waker())),
                relay,
            ),
            Err(reason) => Stage::finish(connection, reason),
        }
    }

    /// Ends a connection. If the client caused an abnormal end, it counts for automatic bans. A takeover doesn't count.
    #[inline(never)]
    fn finish(connection: Connection, reason: CloseReason) -> Self {
        if reason.is_abnormal() {
            let Connection {
                client,
                admission,
                worker,
                ..
            } = &connection;
            let from = client.address().map(|address| address.ip());
            let bans = admission.bans();
            bans.connection_broken(&client.session.client_id, from, worker.now());
        }
        Stage::Finishing(Box::pin(finish(connection, reason)))
    }
}

/// Performs the handshakes, authenticates the client and attaches it to its session. Returns `None` unless the client
/// gets a session on this node. The futures of rare steps are boxed, because this future is allocated and copied for
/// each client.
async fn establish(worker: Rc<Worker>, connection: NewConnection) -> Option<Established> {
    let NewConnection {
        listener,
        accepted,
        mut admission,
        pre_authenticated,
    } = connection;
    // The relaying node has counted the socket.
    if pre_authenticated.is_none() {
        worker.counters.add(Counter::SocketsAccepted, 1);
    }
    let limits = listener.limits.load_full();
    let deadline = Deadline::new(Instant::now() + limits.connect_timeout);
    let plain = Transport::plain();
    let transport = match &pre_authenticated {
        // The relaying node has already handled TLS and WebSocket.
        Some(_) => &plain,
        None => &listener.transport,
    };
    let address = accepted.address().map(|address| address.ip());
    let was_unvalidated = accepted.has_unvalidated_address();
    let handshaken = tokio::select! {
        biased;
        handshaken = handshake(accepted, transport) => handshaken,
        () = worker.router.wait_for_shutdown() => return None,
    };
    let (mut stream, mut peer) = match handshaken {
        Ok(handshaken) => handshaken,
        Err(error) => {
            if matches!(error, HandshakeError::Timeout(_)) {
                worker.counters.add(Counter::ConnectTimeouts, 1);
            }
            worker.counters.add(Counter::HandshakesFailed, 1);
            if !matches!(error, HandshakeError::NoData) {
                let cause = error.to_string();
                let incidents = worker.counters.incidents();
                incidents.record(address, cause.clone(), || Incident {
                    event: "handshake failed",
                    address,
                    listener: Some(listener.name.to_string()),
                    cause,
                    ..Incident::default()
                });
            }
            return None;
        }
    };
    if was_unvalidated && worker.router.memory_pressure() < MemoryPressure::Exhausted {
        admission.try_take_slot();
    }
    let mut relay_end = None;
    let mut relay_listener = None;
    let certificate = peer.certificate.as_mut();
    let mut certificate_serial = certificate.and_then(|certificate| certificate.serial.take());
    if let Some(pre_authenticated) = &pre_authenticated {
        certificate_serial.clone_from(&pre_authenticated.certificate_serial);
        let name = pre_authenticated.listener_name.as_ref();
        relay_listener = name.filter(|name| **name != listener.name).cloned();
        if let (Some(id), Some(locator)) = (pre_authenticated.relay_id, &worker.session_locator) {
            let (end, counted) = RelayEnd::new(locator.relays().clone(), id, stream);
            (relay_end, stream) = (Some(end), counted);
        }
        (peer.address, peer.is_loopback) = pre_authenticated.client_address_and_is_local();
        // Derive the client's protocol from this node's listener, because the client has connected to the corresponding
        // listener (same position in the configuration) of the relaying node.
        peer.protocol = listener
            .transport
            .protocol(pre_authenticated.address.is_none());
    }
    let mut connecting = ConnectingClient {
        worker,
        listener,
        stream,
        peer,
        certificate_serial,
        input: Vec::new(),
        connect_packet: Vec::new(),
        admission,
        is_relayed: pre_authenticated.is_some(),
        relay_listener,
        number: 0,
        login: None,
        event_properties: None,
        labels: Labels::default(),
        pre_authenticated,
    };
    // The connect timeout only covers authentication, because attaching the client to its session must not be
    // cancelled.
    let worker = connecting.worker.clone();
    let authenticated = {
        let authenticate = pin!(connecting.authenticate(&limits, &deadline));
        tokio::select! {
            biased;
            authenticated = deadline.limit(authenticate) => authenticated,
            () = worker.router.wait_for_shutdown() => return None,
        }
    };
    let refusal = match authenticated {
        Some(Ok(ConnectOutcome::Local(authenticated))) => {
            return Some((connecting.attach(*authenticated, &limits).await?, relay_end));
        }
        Some(Ok(ConnectOutcome::Remote(relay, login))) => {
            return Some((
                Box::pin(relay_until_moved(connecting, relay, *login)).await?,
                None,
            ));
        }
        Some(Ok(ConnectOutcome::SendBack)) => {
            Box::pin(connecting.send_back()).await;
            return None;
        }
        Some(Ok(ConnectOutcome::EndAndSendBack(authenticated))) => {
            Box::pin(connecting.end_session_and_send_back(*authenticated, &limits)).await;
            return None;
        }
        Some(Err(refusal)) => refusal,
        None => {
            worker.counters.add(Counter::ConnectTimeouts, 1);
            Refusal::without_connack(
                ReasonCode::KeepAliveTimeout,
                "no complete CONNECT within limits.connect_timeout",
            )
        }
    };
    Box::pin(connecting.refuse(refusal)).await;
    None
}

/// Relays a client to the node that has its session. Returns a connection if the session moves to this node.
async fn relay_until_moved(
    connecting: ConnectingClient,
    relay: Relay,
    mut login: AcceptedLogin,
) -> Option<Connection> {
    let since = Instant::now();
    let (connecting, continuation) = connecting.relay(relay).await?;
    login.negotiated.clean_start = false;
    let expires_in = &mut login.grant.expires_in;
    *expires_in = expires_in.map(|time| time.saturating_sub(since.elapsed()));
    let mut authenticated = connecting.identify(login, None);
    authenticated.continuation = Some(continuation);
    let limits = connecting.listener.limits.load_full();
    connecting.attach(authenticated, &limits).await
}
