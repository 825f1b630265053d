//! Steps at the end of a connection: send DISCONNECT, release the session, publish the will and close the socket.

use std::borrow::Cow;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use dunlin_codec::ReasonCode;
use dunlin_metrics::Counter;
use dunlin_net::{Protocol, Stream};
use dunlin_router::{DetachRequest, DisconnectRecord, EventDetails, Session};

use crate::client::Client;
use crate::close_reason::{CloseReason, limit_counter};
use crate::connection::Connection;
use crate::connection::partial_packet::PartialPacket;
use crate::listener::ClientKind;
use crate::output::socket::close;
use crate::worker::Worker;

/// Units of [work](crate::worker::budget) for closing a socket.
const SOCKET_CLOSE_BUDGET_COST: usize = 8;

/// Ends a connection that was told to close before its first turn, without handling any of its packets.
pub(crate) async fn close_without_handling_packets(mut connection: Connection) {
    // Take the close reason from the request that told this connection to close. If a newer connection has withdrawn
    // its takeover request in the meantime, there is no such request, and the reason defaults to `TakenOver`.
    let reason = connection.handle_controls().err();
    finish(
        connection,
        reason.unwrap_or(CloseReason::TakenOver {
            is_clean_start: false,
        }),
    )
    .await;
}

/// Sends DISCONNECT, releases the session, publishes the will and closes the socket.
pub(crate) async fn finish(mut connection: Connection, reason: CloseReason) {
    let worker = connection.worker.clone();
    worker.timers.disarm(&mut connection.timer);
    // Free the buffer of an incomplete packet now: closing can take long, and other clients' packets may wait for this
    // memory.
    connection.partial_packet = PartialPacket::default();
    let previous = match connection.output.release_confirmed_output(&worker) {
        // No other packet may precede CONNACK [MQTT-3.2.0-1].
        Some(unconfirmed) if unconfirmed.has_connack() => unconfirmed.previous,
        _ => {
            connection.send_disconnect(&reason);
            None
        }
    };
    let is_moving = worker.router.is_moving();
    // Unsent output is written without waiting for the client, because a newer connection may be waiting for the
    // session.
    poll_fn(|context| {
        let Connection { output, socket, .. } = &mut connection;
        if !is_moving {
            // A write error can be ignored here: it will occur again when the socket is closed.
            let _ = output.sender.send_final(&mut socket.stream, context);
        }
        connection
            .publisher
            .back_pressure
            .cancel_wait_for_consumer(context);
        Poll::Ready(())
    })
    .await;
    // The will and the client's next connection must not overtake its last message.
    poll_fn(|context| {
        let Connection {
            client, publisher, ..
        } = &mut connection;
        publisher
            .back_pressure
            .poll_fan_out_after_disconnect(client, &worker, context)
    })
    .await;
    let recent = connection.admission.recent_rates();
    connection
        .client
        .remember_rates(recent, worker.now().monotonic);
    connection.count_close(&reason);
    connection.client.report_closed(&worker.counters, &reason);
    connection.log_close(reason.cause());
    let Connection {
        mut client,
        mut publisher,
        socket,
        output,
        admission: _admission,
        ..
    } = connection;
    let mut session_expiry = client.mqtt.session_expiry();
    let will = if let Some(previous) = previous {
        // The relaying node repeats a CONNECT that gets no response, and the client doesn't notice that. So this attempt
        // must not shorten the session, publish its own will or cancel an earlier one.
        session_expiry = session_expiry.max(previous.session_expiry);
        client.session.set_persistent(session_expiry > 0);
        let is_revoked = client.session.revocation().is_some();
        previous.will.filter(|_| !is_revoked).map(|will| *will)
    } else {
        publisher.take_due_will(&mut client, &worker, &reason)
    };
    if let Some(consumers) = client.consumers.take() {
        consumers.close(&worker.router, &client.session, &mut client.mqtt, &reason);
    }
    report_disconnect(&client, &worker, &reason);
    let request = DetachRequest {
        session_expiry,
        state: client.mqtt.into_state(),
        will,
    };
    detach(&worker, &client.session, request);
    worker.count_connection(-1);
    drop((client.session, client.rates));
    // The client reconnects as soon as it is disconnected, so its session must have moved by then.
    if is_moving {
        worker.router.wait_until_moved().await;
    }
    let needs_orderly_close = match (reason, &socket.stream) {
        // The client may still read after it has finished its stream, and dropping a QUIC connection discards the
        // output that is on its way.
        (CloseReason::Closed, _) if client.protocol == Protocol::Quic => true,
        (CloseReason::Closed | CloseReason::Io(_), _) => false,
        // The client has sent DISCONNECT, so the socket can be dropped if all output was sent.
        (CloseReason::Disconnected(..), Stream::Tcp(..) | Stream::Unix(..)) => {
            output.unsent().next().is_some()
        }
        _ => true,
    };
    if needs_orderly_close {
        // Boxed, because the future contains a buffer that most connections don't need.
        Box::pin(close(socket.stream, client.protocol, output.unsent())).await;
    } else {
        // Wait for the worker's budget before the socket is closed at the end of this function. Closing is expensive,
        // and would delay other clients if thousands of connections broke at once. The will is published above without
        // this wait, because otherwise the client could reconnect and publish before its will appears.
        worker.close_budget.acquire(SOCKET_CLOSE_BUDGET_COST).await;
    }
}

/// Publishes the disconnect event, if the connection had a connect event.
fn report_disconnect(client: &Client, worker: &Worker, reason: &CloseReason) {
    let properties = match reason {
        CloseReason::Disconnected(_, properties) => properties.as_ref(),
        _ => None,
    };
    if properties.is_some_and(EventDetails::is_truncated) {
        client.report_truncated_event(&worker.counters);
    }
    let name = reason.event_name(client.listener.limits.load().event_content.report_discarded);
    let mut dispatch = worker.dispatch.borrow_mut();
    dispatch.report_disconnect(&client.session, name, properties);
}

fn detach(worker: &Worker, session: &Arc<Session>, request: DetachRequest) {
    let mut dispatch = worker.dispatch.borrow_mut();
    let router = &worker.router;
    router.detach(session, request, worker.now(), &mut dispatch);
    // The client that published this will is gone, so no acknowledgement is sent.
    drop(dispatch.take_pending_acks());
    dispatch.flush();
}

impl Connection {
    fn send_disconnect(&mut self, reason: &CloseReason) {
        let mut out = Vec::new();
        let mqtt = &self.client.mqtt;
        let options = self.client.listener.options.load();
        match reason {
            CloseReason::Failed(failure)
                if failure.reason == ReasonCode::UseAnotherServer
                    && let Some(other) = &options.server_reference =>
            {
                mqtt.redirect(other, &mut out);
            }
            CloseReason::Failed(failure) => {
                mqtt.disconnect(failure.reason, &failure.message, &mut out);
            }
            CloseReason::TakenOver { .. } => mqtt.disconnect(
                ReasonCode::SessionTakenOver,
                "another connection uses the same client ID",
                &mut out,
            ),
            CloseReason::Closed | CloseReason::Io(_) | CloseReason::Disconnected(..) => {}
        }
        self.output.push_without_waiting_for_commit(&out);
    }

    fn count_close(&self, reason: &CloseReason) {
        let counters = &self.worker.counters;
        if self.client.kind == ClientKind::Ordinary {
            counters.add(Counter::ConnectionsClosed, 1);
            counters.record_disconnect(reason.kind());
        }
        match reason {
            CloseReason::Failed(failure) => {
                if failure.is_peer_fault() {
                    counters.add(Counter::ProtocolErrors, 1);
                }
                if let Some(limit) = limit_counter(failure.reason) {
                    counters.add(limit, 1);
                }
            }
            CloseReason::TakenOver { .. } => counters.add(Counter::TakeOvers, 1),
            _ => {}
        }
    }

    /// Logs the end of the connection, and adds it to the list of recent disconnects for operators.
    fn log_close(&self, cause: Cow<'static, str>) {
        let client = &self.client;
        let address = client.address();
        if client.listener.limits.load().log_connections {
            let relay_listener = client.session.client_info().relay_listener;
            let listener = relay_listener.as_ref().unwrap_or(&client.listener.name);
            tracing::info!(
                client_id = client.permissions.principal.client_id(),
                address = address.map(tracing::field::display),
                %listener,
                protocol = %client.protocol,
                cause = &*cause,
                "client disconnected"
            );
        }
        self.worker.router.record_disconnect(DisconnectRecord {
            client_id: client.session.client_id.clone(),
            cause,
            at: self.worker.now().wall,
        });
    }
}
