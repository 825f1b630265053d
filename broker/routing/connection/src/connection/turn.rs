//! Turn of a connection: one poll of its task, which reads, handles packets, delivers messages and writes.

use std::rc::Weak;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use dunlin_codec::ReasonCode;
use dunlin_metrics::Counter;
use dunlin_net::Protocol;
use dunlin_queues::{FeedKind, Start};
use dunlin_router::{
    ANY_CONNECTION, ConnectionDetails, Control, NODE_ISOLATED, Revocation, ServiceState,
};
use dunlin_session::Failure;
use dunlin_time::Monotonic;

use crate::client::Client;
use crate::client::consumers::Consumers;
use crate::close_reason::CloseReason;
use crate::connection::Connection;
use crate::connection::migration::follow_address;
use crate::connection::packet_memory::PacketMemory;
use crate::subscriber::{DeliverOutcome, consuming, feeds};
use crate::worker::turn::Turn;
use crate::worker::write_batch::BatchWriter;

/// Maximum length of input that probably consists of MQTT acknowledgements only. After such input, the kernel is told
/// to send its TCP ACK immediately, because many clients send the next acknowledgement only after that.
const MAX_ACK_BYTES: usize = 16;

/// Interval at which a connection checks whether its node is still [paused](ServiceState::Paused).
const PAUSE_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// If a timer fires more than this late, the broker assumes that its process was paused.
const MAX_TIMER_DELAY: Duration = Duration::from_secs(1);

impl Connection {
    /// Handles everything that has happened since the connection was last polled, then writes once. Returns the reason
    /// when the connection must end. With a `writer`, the write may be left to the worker's batch.
    pub fn poll_input_and_output(
        &mut self,
        context: &mut Context<'_>,
        writer: Option<Weak<dyn BatchWriter>>,
    ) -> Poll<CloseReason> {
        let Some(tenant) = self.client.rates.tenant() else {
            return self.run_turn(context, writer);
        };
        let (budget, waker) = (tenant.budget.clone(), context.waker());
        let is_granted =
            self.worker.budget.is_granted(waker) || self.worker.plugins.is_granted(waker);
        if !is_granted && !budget.admit(waker) {
            return Poll::Pending;
        }
        let outcome = self.run_turn(context, writer);
        let started_us = self.worker.counters.turn_start_us();
        budget.spend(
            self.worker
                .clock
                .now_and_uptime_us()
                .1
                .saturating_sub(started_us) as usize,
        );
        outcome
    }

    fn run_turn(
        &mut self,
        context: &mut Context<'_>,
        writer: Option<Weak<dyn BatchWriter>>,
    ) -> Poll<CloseReason> {
        let worker = self.worker.clone();
        if !self.client.rates.exceeds_plugin_time() {
            worker.plugins.note_turn();
        }
        let mut out = worker.output.borrow_mut();
        out.clear();
        let turn = &mut Turn::new(&worker, context, &mut out);
        let timers = &worker.timers;
        timers.clear_expired(&mut self.timer, turn.now.monotonic);
        let (unsent, unacknowledged) = self.unsent_and_unacknowledged();
        let outcome = match worker.router.service_state(turn.now.monotonic) {
            ServiceState::Serving if self.draining.is_active() => self.drain(turn),
            ServiceState::Serving => self
                .run_steps(turn)
                .or_else(|reason| self.begin_close(turn, reason)),
            ServiceState::Paused => {
                self.output.sender.leave_batch(&worker.write_batch);
                let next_check = turn.now.monotonic + PAUSE_CHECK_INTERVAL;
                timers.arm(&mut self.timer, Some(next_check), turn.context.waker());
                return Poll::Pending;
            }
            ServiceState::Expired => {
                // Pending output is discarded, because this node is isolated and the other nodes may have taken over
                // its sessions.
                let failure = Failure::new(ReasonCode::UseAnotherServer, NODE_ISOLATED);
                return Poll::Ready(failure.into());
            }
        };
        let has_output = !turn.out.is_empty() || self.output.sender.is_batched();
        if matches!(outcome, Ok(1..=MAX_ACK_BYTES)) && !has_output {
            self.socket.stream.acknowledge_now();
        }
        self.count_messages(turn);
        turn.finish();
        self.client.trace_output(turn);
        let is_closing = outcome.is_err() || self.draining.is_active();
        let Client { mqtt, listener, .. } = &self.client;
        let (socket, writer) = (&mut self.socket, writer.filter(|_| !is_closing));
        let flushed = self
            .output
            .flush(turn, socket, mqtt.version(), listener, writer);
        let flushed = flushed.or_else(|reason| self.begin_close(turn, reason).map(drop));
        if let Err(reason) = outcome.map(drop).and(flushed) {
            return Poll::Ready(reason);
        }
        let after = self.unsent_and_unacknowledged();
        let session = &self.client.session;
        session.set_has_pending_output(after != (0, 0));
        if session.is_congested()
            && (turn.messages.sent > 0 || after.0 < unsent || after.1 < unacknowledged)
        {
            session.note_progress();
        }
        let deadline = self.deadline(turn.now.monotonic);
        timers.arm(&mut self.timer, deadline, turn.context.waker());
        Poll::Pending
    }

    /// Returns the bytes that the client's socket hasn't accepted, and the messages that the client hasn't acknowledged.
    fn unsent_and_unacknowledged(&self) -> (usize, usize) {
        (
            self.output.unsent_bytes(),
            self.client.mqtt.unacknowledged(),
        )
    }

    /// Reads and handles packets, then sends queued messages. Returns the number of bytes read from the client.
    fn run_steps(&mut self, turn: &mut Turn<'_, '_>) -> Result<usize, CloseReason> {
        self.client
            .refresh_access_rules_and_rate_limits(&self.admission, turn.now.monotonic);
        follow_address(self, turn.context)?;
        self.check_deadlines(turn)?;
        self.resume_delayed_packets(turn)?;
        let read = self.read(turn)?;
        self.reauthentication
            .poll(&mut self.client, &self.admission, turn)?;
        // `resume_delayed_packets` is called again to register a waker for packets that have just started to wait because of
        // back-pressure.
        self.resume_delayed_packets(turn)?;
        self.check_keep_alive(turn)?;
        self.deliver(turn)?;
        self.publisher
            .back_pressure
            .suppress_delivery_wakeups(&self.client.session, turn.context);
        self.client.charge_plugin_time(turn);
        Ok(read)
    }

    fn check_deadlines(&mut self, turn: &mut Turn<'_, '_>) -> Result<(), CloseReason> {
        let now = turn.now.monotonic;
        let is_stalled = |it: &Connection| it.output.deadline().is_some_and(|at| at <= now);
        // Publishers wait for a full queue only while its client keeps reading, so try a write to detect such progress.
        let must_probe =
            self.output.take_due_write_retry(now) && self.client.session.is_congested();
        if must_probe || is_stalled(self) {
            self.output
                .flush_ignoring_readiness(turn, &mut self.socket, &self.client.listener)?;
        }
        if is_stalled(self) {
            let counters = &turn.worker.counters;
            counters.add(Counter::SlowConsumersClosed, 1);
            let seconds = self
                .client
                .listener
                .limits
                .load()
                .slow_consumer_timeout
                .as_secs_f64();
            return Err(CloseReason::Failed(Failure::new(
                ReasonCode::QuotaExceeded,
                format!(
                    "the client has not read any data for {seconds} s (limits.slow_consumer_timeout)"
                ),
            )));
        }
        if self.reauthentication.is_user_removed(&self.client, turn) {
            self.publisher.will = None;
            // The session ends with the connection, which frees the client ID for other users.
            let session = &self.client.session;
            session.update_client_info(|client| client.revocation = Some(Revocation::Session));
            return Err(
                Failure::new(ReasonCode::NotAuthorized, "the client's user was removed").into(),
            );
        }
        Ok(self.reauthentication.check_expiry(now)?)
    }

    /// Fails if the client has sent nothing for too long. Called after reading, so that received data counts even if
    /// the connection is polled late. Before failing, it reads the socket once more, because after a pause of the whole
    /// process, timers expire before the runtime reports the sockets as readable.
    fn check_keep_alive(&mut self, turn: &mut Turn<'_, '_>) -> Result<(), CloseReason> {
        if self.client.mqtt.check_keep_alive(turn.now).is_ok() {
            return Ok(());
        }
        // A very late timer means that the process was paused. The thread that receives QUIC packets may not have
        // caught up yet, so QUIC clients don't time out then.
        let is_late = |at: Monotonic| at + MAX_TIMER_DELAY < turn.now.monotonic;
        let may_have_input = self.client.protocol == Protocol::Quic
            && self.client.mqtt.deadline().is_some_and(is_late);
        if may_have_input || self.is_reading_paused(turn) {
            self.client.mqtt.reset_keep_alive(turn.now);
            return Ok(());
        }
        self.read_ignoring_readiness(turn)?;
        self.resume_delayed_packets(turn)?;
        let Err(failure) = self.client.mqtt.check_keep_alive(turn.now) else {
            return Ok(());
        };
        turn.worker.counters.add(Counter::KeepAliveTimeouts, 1);
        Err(failure.into())
    }

    /// Handles control messages from other tasks, such as a session takeover. Then sends queued messages as far as the
    /// client's Receive Maximum and the socket permit.
    fn deliver(&mut self, turn: &mut Turn<'_, '_>) -> Result<(), CloseReason> {
        let Connection {
            client,
            publisher,
            subscriber,
            ..
        } = self;
        subscriber.queue_retained(client, &mut publisher.back_pressure, turn);
        // The messages of queues come first, because their `ack_timeout` is running. Those of streams come last, because a
        // stream may always have more.
        self.deliver_from_feeds(turn, Some(FeedKind::Queue))?;
        while self
            .subscriber
            .deliver(&mut self.client, &self.output, turn)
            == DeliverOutcome::HasControl
        {
            self.handle_controls()?;
        }
        self.deliver_from_feeds(turn, None)
    }

    #[inline]
    fn deliver_from_feeds(
        &mut self,
        turn: &mut Turn<'_, '_>,
        only: Option<FeedKind>,
    ) -> Result<(), CloseReason> {
        if self.client.consumers.is_some() {
            consuming::deliver(&mut self.client, &self.output, turn, only)?;
        }
        Ok(())
    }

    #[cold]
    pub(super) fn handle_controls(&mut self) -> Result<(), CloseReason> {
        while let Some(control) = self.client.session.next_control() {
            match control {
                Control::FeedsChanged => feeds::sync_consumers_with_subscriptions(
                    &mut self.client,
                    &self.worker,
                    Start::Earliest,
                ),
                Control::TakeOver { new_owner, .. } if new_owner.is_closed() => {}
                Control::TakeOver { is_clean_start, .. } => {
                    self.client.session.put_back_control(control);
                    return Err(CloseReason::TakenOver { is_clean_start });
                }
                Control::Close {
                    connection,
                    reason,
                    message,
                } if connection == self.number || connection == ANY_CONNECTION => {
                    return Err(CloseReason::Failed(Failure::new(reason, message)));
                }
                Control::Close { .. } => {}
                // Sending the reply fails if the requesting task is gone, which doesn't matter.
                Control::Describe(reply) => drop(reply.send(self.details())),
            }
        }
        Ok(())
    }

    /// Returns details about the connection that are shown to operators.
    fn details(&self) -> ConnectionDetails {
        let (mqtt, will) = (&self.client.mqtt, self.publisher.will.as_ref());
        let streams = self
            .client
            .consumers
            .as_deref()
            .map(Consumers::stream_backlogs);
        ConnectionDetails {
            keep_alive: mqtt.keep_alive(),
            session_expiry: mqtt.session_expiry(),
            inflight: mqtt.unacknowledged(),
            inflight_qos_1: mqtt.unacknowledged_qos_1(),
            inflight_limit: mqtt.window(),
            // The placeholders for messages of queues and streams have no time.
            oldest_inflight_ms: mqtt
                .inflight_deliveries()
                .find_map(|delivery| self.worker.router.accepted_ms(&delivery.message)),
            streams: streams.unwrap_or_default(),
            will: will.map(|will| (will.topic.clone(), will.delay)),
            principal: Some(Arc::new(self.client.permissions.principal.clone())),
        }
    }

    /// Returns the next time at which the connection must be polled even if there is no I/O and no delivery.
    fn deadline(&self, now: Monotonic) -> Option<Monotonic> {
        // Ignore the progress deadline of a large packet while closing: the connection may not read any more, so the
        // deadline would never be renewed.
        let memory = (self.partial_packet.memory()).filter(|_| !self.draining.is_active());
        [
            self.client.mqtt.deadline(),
            self.client.rates.blocked_until(),
            memory.map(PacketMemory::deadline),
            self.partial_packet.next_memory_check(now),
            self.output.deadline(),
            self.output.next_probe(),
            self.publisher.back_pressure.deadline(now),
            self.subscriber.deadline(),
            self.client.consumers.as_ref().and_then(|it| it.deadline()),
            self.reauthentication.deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Ends the connection: immediately if the client sent DISCONNECT or the broker closes the connection, otherwise
    /// after handling the packets that the client has already sent.
    #[cold]
    fn begin_close(
        &mut self,
        turn: &mut Turn<'_, '_>,
        reason: CloseReason,
    ) -> Result<usize, CloseReason> {
        if matches!(
            reason,
            CloseReason::Disconnected(..) | CloseReason::Failed(_)
        ) {
            return Err(reason);
        }
        if !self.draining.is_active() {
            self.publisher.back_pressure.disable(turn);
            self.draining.start(reason);
            turn.schedule_next_poll();
        }
        Ok(0)
    }

    /// Handles some of the packets that the client sent before the connection ended, then yields to other connections.
    #[cold]
    fn drain(&mut self, turn: &mut Turn<'_, '_>) -> Result<usize, CloseReason> {
        self.client
            .refresh_access_rules_and_rate_limits(&self.admission, turn.now.monotonic);
        follow_address(self, turn.context)?;
        self.resume_delayed_packets(turn)?;
        if self.publisher.back_pressure.is_blocked() {
            // `resume_delayed_packets` has registered a waker, so the connection is polled again when its packets may be handled.
            return Ok(0);
        }
        if self.read_more(turn)? {
            turn.schedule_next_poll();
            return Ok(0);
        }
        Err(self.draining.finish())
    }

    /// Reads and handles some of the packets that remain in the socket of a closing connection. Returns whether there
    /// may be more.
    fn read_more(&mut self, turn: &mut Turn<'_, '_>) -> Result<bool, CloseReason> {
        if !self.draining.try_use_read_allowance() {
            return Ok(false);
        }
        match self.read_ignoring_readiness(turn) {
            // The socket reports again that it is closed or broken, which is already known.
            Err(CloseReason::Closed | CloseReason::Io(_)) => {
                Ok(self.publisher.back_pressure.is_blocked())
            }
            read => Ok(read? > 0),
        }
    }
}
