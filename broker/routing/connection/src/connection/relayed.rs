//! Connection that another node relays to this one, and that is parked while its session moves to that node.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use dunlin_metrics::Counter;
use dunlin_net::{ByteStream, Stream};
use dunlin_router::Presence;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

use crate::close_reason::CloseReason;
use crate::connection::Connection;
use crate::connection::running::RunningConnection;
use crate::output::socket::close;
use crate::relays::{ConnectionState, ParkRequest, ParkedConnection, Relays};

/// Extra state of a connection that another node relays to this one. It lets the connection pause while its session
/// moves to that node.
pub(crate) struct RelayEnd {
    relays: Arc<Relays>,
    id: u64,
    counts: Arc<ByteCounts>,
    phase: Phase,
}

enum Phase {
    Running(oneshot::Receiver<ParkRequest>),
    /// The relaying node wants to take the session over, and has asked this connection to pause (park). The connection
    /// first finishes handling the packets that were already relayed, and then becomes `Parked`.
    Parking(ParkRequest),
    Parked(oneshot::Receiver<()>),
    /// The connection serves its client, but isn't registered for requests to pause (park), with which the relaying
    /// node starts to take the session over. It registers on its next poll.
    Idle,
    /// The relaying node has opened another stream for this client. Requests to pause for moving the session to that
    /// node no longer reach this connection.
    Replaced,
}

impl RelayEnd {
    /// Wraps a relay's stream to count its bytes. Nothing must have been read from the stream yet.
    pub fn new(relays: Arc<Relays>, id: u64, stream: Stream) -> (Box<Self>, Stream) {
        let counts = Arc::<ByteCounts>::default();
        let stream = Stream::Boxed(Box::new(CountedStream(stream, counts.clone())));
        let phase = Phase::Idle;
        (
            Box::new(RelayEnd {
                relays,
                id,
                counts,
                phase,
            }),
            stream,
        )
    }

    /// Runs a turn of the connection unless it is parked. Returns the reason when the connection must end, or `None` if
    /// its session has moved.
    pub fn poll(
        &mut self,
        running: &RunningConnection,
        context: &mut Context<'_>,
    ) -> Poll<Option<CloseReason>> {
        loop {
            self.phase = match std::mem::replace(&mut self.phase, Phase::Idle) {
                Phase::Idle => Phase::Running(self.relays.register_incoming_relay(self.id)),
                Phase::Replaced => {
                    self.phase = Phase::Replaced;
                    return running.poll(context).map(Some);
                }
                Phase::Running(mut requests) => match Pin::new(&mut requests).poll(context) {
                    Poll::Ready(request) => request.map_or(Phase::Replaced, Phase::Parking),
                    Poll::Pending => {
                        self.phase = Phase::Running(requests);
                        return running.poll(context).map(Some);
                    }
                },
                Phase::Parking(mut request) => {
                    if request.reply.poll_closed(context).is_ready() {
                        continue;
                    }
                    if let Poll::Ready(reason) = running.poll(context) {
                        return Poll::Ready(Some(reason));
                    }
                    let received = self.counts.received.load(Ordering::Relaxed);
                    let has_all_input = received == request.forwarded_bytes;
                    if has_all_input && running.with(|it| awaits_acks_for_feeds(it)) {
                        // The paused relay holds them back, so waiting would only stall the client.
                        continue;
                    }
                    if !has_all_input || !running.with(|it| has_no_pending_input_or_output(it)) {
                        self.phase = Phase::Parking(request);
                        return Poll::Pending;
                    }
                    running.with(|connection| self.park(connection, request))
                }
                Phase::Parked(mut has_moved) => match Pin::new(&mut has_moved).poll(context) {
                    Poll::Ready(Ok(())) => return Poll::Ready(None),
                    Poll::Ready(Err(_)) => {
                        running.with(|it| {
                            it.client.mqtt.reset_keep_alive(it.worker.now());
                            Presence(&it.worker.router)
                                .track_connection_again_if_online(&it.client.session);
                        });
                        Phase::Idle
                    }
                    Poll::Pending => {
                        self.phase = Phase::Parked(has_moved);
                        return Poll::Pending;
                    }
                },
            };
        }
    }

    fn park(&self, connection: &Connection, request: ParkRequest) -> Phase {
        // A failure of this node after the move must not report the client as offline.
        Presence(&connection.worker.router).withdraw(&connection.client.session);
        let (has_moved, outcome) = oneshot::channel();
        let mqtt = &connection.client.mqtt;
        // If the request to pause for a session move was withdrawn, sending fails and drops `has_moved`. `outcome` then
        // reports a closed channel, on which the connection resumes.
        let _ = request.reply.send(ParkedConnection {
            relay_id: self.id,
            session: connection.client.session.clone(),
            inflight: mqtt.inflight().clone(),
            state: ConnectionState {
                sent_bytes: self.counts.sent.load(Ordering::Relaxed),
                aliases: mqtt
                    .client_aliases()
                    .map(|(alias, topic)| (alias, topic.into()))
                    .collect(),
            },
            has_moved,
        });
        Phase::Parked(outcome)
    }
}

impl Drop for RelayEnd {
    fn drop(&mut self) {
        self.phase = Phase::Idle;
        self.relays.forget(self.id);
    }
}

/// Returns whether the connection has answered all packets that it has read, and has no unsent output.
fn has_no_pending_input_or_output(connection: &Connection) -> bool {
    connection.partial_packet.is_empty()
        && !connection.draining.is_active()
        && !connection.publisher.back_pressure.is_blocked()
        && connection.client.mqtt.deferred_len() == 0
        && !connection.subscriber.may_have_retained
        && connection.output.is_empty()
}

/// Returns whether the client has unacknowledged messages from queues or streams, which can't move with its session.
fn awaits_acks_for_feeds(connection: &Connection) -> bool {
    let consumers = connection.client.consumers.as_ref();
    consumers.is_some_and(|consumers| !consumers.inflight.is_empty())
}

/// Ends a connection that was paused (parked) to move its session, after the session has moved to the node to which the
/// client is directly connected. Publishes no will and sends no DISCONNECT.
pub(crate) async fn close_after_session_moved(mut connection: Connection) {
    let worker = &connection.worker;
    worker.timers.disarm(&mut connection.timer);
    worker.counters.add(Counter::ConnectionsClosed, 1);
    worker.count_connection(-1);
    close(connection.socket.stream, connection.client.protocol, []).await;
}

#[derive(Default)]
struct ByteCounts {
    received: AtomicU64,
    sent: AtomicU64,
}

struct CountedStream(Stream, Arc<ByteCounts>);

impl ByteStream for CountedStream {}

impl AsyncRead for CountedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.0).poll_read(context, buffer))?;
        let count = buffer.filled().len() - before;
        self.1.received.fetch_add(count as u64, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for CountedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let count = ready!(Pin::new(&mut self.0).poll_write(context, bytes))?;
        self.1.sent.fetch_add(count as u64, Ordering::Relaxed);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
