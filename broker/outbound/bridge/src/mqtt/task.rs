//! The task of a running bridge. It drives both connections and both directions.
//!
//! The local connection stays open while the remote broker is unreachable. The local broker then sends no more messages
//! than the Receive Maximum allows, and keeps the others in the session's queue. This limits the memory use of the
//! bridge. It also lets lazy bridges notice queued messages, and the bridge can publish its status.
//!
//! The task always reads from the local broker. When too many messages are queued, it pauses reading only from the
//! remote broker. So the two connections can't block each other.

mod notifications;
mod relaying;
mod remote_events;
mod transfer;

use std::sync::Arc;
use std::time::Duration;

use dunlin_codec::RetainHandling;
use dunlin_time::{Monotonic, Now};

use super::dialer::Dialer;
use super::features::Features;
use super::isolation::RejectedMessageFinder;
use super::pipe::Pipe;
use super::remote::{RemoteBroker, RemoteEvent};
use super::settings::{BridgeSettings, StartMode};
use crate::client::capabilities::Capabilities;
use crate::client::connection::Connection;
use crate::client::error::ConnectionError;
use crate::client::handshake::Established;
use crate::client::link::LinkEvent;
use crate::session::acknowledgements::Acknowledgements;
use crate::session::local::LocalSession;
use crate::session::retained::RETAINED_REQUEST_ID;
use crate::system::blocking::{BlockingMessage, SkipOutcome};
use crate::system::kind::LogEvent;
use crate::system::life_cycle::{Context, GaveUp, Task};
use crate::topics::{BrokerSide, Topics};

/// The state of a running bridge.
pub(super) struct BridgeTask {
    context: Context,
    settings: Arc<BridgeSettings>,
    topics: Topics,
    /// Name that identifies the bridge in messages that have crossed it.
    identity: String,
    notification_topic: String,
    local: LocalSession,
    remote: RemoteBroker,
    /// Messages from the local to the remote broker.
    egress: Pipe,
    /// Messages from the remote to the local broker.
    ingress: Pipe,
    /// Value for [`crate::LocalBroker::set_relay_mark`], which identifies the remote session and the relayed directions.
    /// `None` if the bridge relays no QoS 2 exchanges.
    mark: Option<u64>,
    /// Whether the mark was set since the last new connection.
    is_marked: bool,
    /// Whether the last process has relayed with another configuration. The remote broker may wait for its PUBREL packets
    /// before it delivers messages.
    has_foreign_mark: bool,
    isolation: RejectedMessageFinder,
    /// Whether the bridge reconnects without backoff, to find out whether a message has ended the last connection.
    is_reconnecting_fast: bool,
    /// Whether the search for a rejected message was already logged since the bridge last logged a successful
    /// connection.
    has_logged_search: bool,
    /// Whether the last connection to the remote broker has failed or was lost.
    is_cut_off: bool,
    /// Whether to request retained messages from the local broker again, because the remote broker may have lost them.
    resend_retained: bool,
    /// Whether the remote broker has resumed the session on the last connection.
    was_resumed: bool,
    /// Time when the last message arrived from either broker.
    last_message: Monotonic,
    is_stopping: bool,
}

/// Event that a [`BridgeTask`] waits for.
pub(super) enum BridgeEvent {
    Local(LinkEvent),
    Remote(RemoteEvent),
}

impl BridgeTask {
    pub fn new(
        context: Context,
        settings: Arc<BridgeSettings>,
        topics: Topics,
        dialer: Dialer,
    ) -> Self {
        let mut task = BridgeTask {
            identity: settings.remote_id(),
            notification_topic: settings.notification_topic(),
            topics: topics.with_filters_already_subscribed_locally(context.broker.subscriptions()),
            local: LocalSession::new(&context),
            remote: RemoteBroker::new(&context, settings.clone(), dialer),
            egress: Pipe::new(&context, BrokerSide::Local),
            ingress: Pipe::new(&context, BrokerSide::Remote),
            mark: None,
            is_marked: false,
            has_foreign_mark: false,
            isolation: RejectedMessageFinder::new(
                Duration::from_secs(settings.keep_alive.into()),
                settings.notification_topic(),
            ),
            is_reconnecting_fast: false,
            has_logged_search: false,
            is_cut_off: false,
            resend_retained: false,
            was_resumed: false,
            last_message: Monotonic(0),
            is_stopping: false,
            settings,
            context,
        };
        task.start_relaying();
        task.notify(false);
        task
    }

    /// Opens connections that are due, and closes the remote connection of an idle bridge that connects on demand.
    fn manage_connections(&mut self, now: Now) {
        let (settings, topics) = (&self.settings, &self.topics);
        let relays = self.mark.is_some();
        self.local.connect_if_due(now, || {
            let mut handshake =
                settings.handshake(BrokerSide::Local, Capabilities::ALL, Features::NONE);
            handshake.release_packet_ids = topics.uses_exactly_once(BrokerSide::Remote);
            self.ingress.relay.prepare_handshake(
                &mut handshake,
                &self.context.broker,
                relays,
                true,
            );
            handshake
        });
        if let StartMode::Lazy { threshold, .. } = self.settings.start {
            if self.remote.link.is_idle && self.egress.queued() >= threshold.into() {
                self.remote.link.is_idle = false;
            }
            if self.idle_at().is_some_and(|at| at <= now.monotonic) {
                self.disconnect_idle();
            }
        }
        if self.may_connect_to_remote() {
            let may_hold_ids =
                self.has_foreign_mark || self.topics.uses_exactly_once(BrokerSide::Local);
            let releases_ids = may_hold_ids && !self.isolation.rejects_pubrel();
            let may_be_source =
                self.has_foreign_mark || self.topics.uses_exactly_once(BrokerSide::Remote);
            self.remote.connect_if_due(now, releases_ids, |handshake| {
                self.egress.relay.prepare_handshake(
                    handshake,
                    &self.context.broker,
                    relays,
                    may_be_source,
                );
            });
        }
        self.remote.probe_if_due(now);
    }

    fn on_local_event(&mut self, now: Now, event: LinkEvent) {
        match event {
            LinkEvent::Connected(established) => self.on_local_connected(now, *established),
            LinkEvent::Failed(failure) => {
                self.egress.relay.source_failed(&failure.error);
                self.local.on_failed(now, failure);
            }
            LinkEvent::Ready => {
                if let Err(error) = self.receive(BrokerSide::Local, now) {
                    self.on_local_lost(now, error);
                }
            }
            LinkEvent::Lost(error) => self.on_local_lost(now, error),
        }
    }

    fn on_local_connected(&mut self, now: Now, established: Established) {
        let Established {
            mut connection,
            resumed,
            too_large,
        } = established;
        self.relay_on(BrokerSide::Local, &mut connection);
        self.egress
            .intake
            .acknowledgements
            .source_connected(resumed);
        self.ingress.destination_connected(now, resumed, &too_large);
        for pipe in [&mut self.egress, &mut self.ingress] {
            pipe.intake
                .dead_letters
                .on_local_connected(now.monotonic, resumed);
        }
        let retained = RetainHandling::DoNotSend;
        self.local
            .on_connected(now, connection, resumed, &self.topics, retained);
        self.resend_retained |= !resumed;
        if self.remote.is_up() {
            // The will of the previous connection reported the bridge as disconnected, so publish its status again.
            self.notify_local(true);
        }
        self.request_retained(now);
    }

    fn on_local_lost(&mut self, now: Now, error: ConnectionError) {
        if error.is_purge() {
            self.egress.discard_pending();
            self.egress.intake.acknowledgements.forget_all();
        }
        if self.local.on_lost(now, error) {
            self.egress.intake.acknowledgements.source_lost();
        }
    }

    /// Removes the open connection to the remote broker and returns it, so that the caller can close it.
    fn take_remote(&mut self) -> Option<Connection> {
        let connection = self.remote.take()?;
        self.ingress.intake.acknowledgements.source_lost();
        self.notify(false);
        Some(connection)
    }

    /// Requests retained messages from the local broker again, if the remote broker may have lost them.
    fn request_retained(&mut self, now: Now) {
        if !self.resend_retained || !self.remote.is_up() {
            return;
        }
        if let Some(local) = self.local.connection() {
            self.egress.prepare_for_resent_retained_messages();
            local.request_retained(now, &self.topics, RETAINED_REQUEST_ID);
            self.resend_retained = false;
        }
    }

    /// Handles the result of checking the preferred address of the remote broker. Reconnects to this address if it
    /// accepts connections.
    fn on_probe_done(&mut self, now: Now, accepts: bool) {
        self.remote.on_probe_done(now);
        if !accepts {
            return;
        }
        if let Some(connection) = self.take_remote() {
            tracing::info!(
                bridge = self.settings.name,
                "preferred address is available again, bridge reconnects to it"
            );
            let state = self.close_in_background(connection);
            self.remote.use_preferred_address(now, state);
        }
    }

    /// Disconnects a bridge that connects on demand ([`StartMode::Lazy`]) from the remote broker, because it is idle.
    fn disconnect_idle(&mut self) {
        if let Some(connection) = self.take_remote() {
            tracing::info!(
                bridge = self.settings.name,
                "bridge disconnected because it is idle, reconnecting when there are messages to forward"
            );
            let state = self.close_in_background(connection);
            self.remote.link.set_idle(state);
        }
    }

    /// Returns when a bridge that connects on demand disconnects, or `None` while it has undelivered messages.
    fn idle_at(&self) -> Option<Monotonic> {
        let StartMode::Lazy { idle_timeout, .. } = self.settings.start else {
            return None;
        };
        let open_messages =
            self.egress.queued() + self.egress.in_flight() + self.ingress.in_flight();
        (self.remote.is_up() && open_messages == 0).then(|| self.last_message + idle_timeout)
    }

    /// Returns the times at which the bridge must act. Omits actions that aren't possible now, because their time would
    /// stay in the past and wake the task continuously.
    fn deadlines(&self) -> [Option<Monotonic>; 7] {
        let reads_remote = self.should_read_remote();
        let is_running = !self.is_stopping;
        let connects = self.may_connect_to_remote() && is_running;
        let (is_local_up, remote) = (self.local.is_up(), self.remote.link.connection_ref());
        [
            self.egress
                .next_retry_deadline(is_running && self.remote.is_up(), is_local_up),
            self.ingress
                .next_retry_deadline(is_running && is_local_up, is_local_up),
            remote
                .and_then(|it| self.isolation.deadline(it))
                .filter(|_| is_running),
            self.egress
                .id_wait_deadline()
                .filter(|_| is_running && self.remote.is_up()),
            self.remote.link.deadline(reads_remote).filter(|_| connects),
            self.remote.next_probe_at().filter(|_| is_running),
            self.idle_at().filter(|_| is_running),
        ]
    }
}

impl Task for BridgeTask {
    type Event = BridgeEvent;

    fn run_due_work_and_get_max_wait(&mut self, now: Now) -> Duration {
        self.local.link.keep_alive(now);
        if self.should_read_remote() {
            self.remote.link.keep_alive(now);
        }
        if !self.is_stopping {
            self.manage_connections(now);
        }
        self.transfer(now);
        let accepts_qos_0 = self.accepts_qos_0();
        self.local
            .report_readiness_and_count_refused_qos_0(accepts_qos_0);
        self.local.max_wait(now, self.deadlines())
    }

    async fn next_event(&mut self) -> BridgeEvent {
        let read_remote = self.should_read_remote();
        tokio::select! {
            event = self.local.next_event() => BridgeEvent::Local(event),
            event = self.remote.next_event(read_remote) => BridgeEvent::Remote(event),
        }
    }

    fn on_event(&mut self, now: Now, event: BridgeEvent) -> Result<(), GaveUp> {
        match event {
            BridgeEvent::Local(event) => self.on_local_event(now, event),
            BridgeEvent::Remote(RemoteEvent::Link(event)) => self.on_remote_event(now, event)?,
            BridgeEvent::Remote(RemoteEvent::PreferredAddress(accepts)) => {
                self.on_probe_done(now, accepts);
            }
        }
        Ok(())
    }

    fn taken_messages(&self) -> &Acknowledgements {
        &self.egress.intake.acknowledgements
    }

    fn message_blocking_delivery(&self, now: Monotonic) -> Option<BlockingMessage> {
        let outgoing = self
            .egress
            .message_blocking_delivery(now, self.remote.is_up());
        outgoing.or_else(|| {
            self.ingress
                .message_blocking_delivery(now, self.local.is_up())
        })
    }

    fn skip_message_blocking_delivery(&mut self, now: Now) -> Option<SkipOutcome> {
        let outgoing = self
            .egress
            .skip_message_blocking_delivery(now, self.remote.is_up());
        let skipped = outgoing.or_else(|| {
            self.ingress
                .skip_message_blocking_delivery(now, self.local.is_up())
        });
        skipped.or(Some(SkipOutcome::NotBlocked))
    }

    fn start_draining(&mut self) {
        self.is_stopping = true;
    }

    fn is_drained(&self) -> bool {
        let is_local_up = self.local.is_up();
        let is_remote_up = self.remote.is_up();
        let has_dead_letters = |pipe: &Pipe| !pipe.intake.dead_letters.is_empty();
        let has_dead_letters = has_dead_letters(&self.egress) || has_dead_letters(&self.ingress);
        let waits_for_local =
            is_local_up && (has_dead_letters || self.ingress.can_complete_message(is_remote_up));
        let waits_for_remote = is_remote_up && self.egress.can_complete_message(is_local_up);
        !waits_for_remote && !waits_for_local
    }

    async fn disconnect(mut self) {
        if let Some(connection) = self.remote.take() {
            let (stream, _) = self.prepare_close(connection, BrokerSide::Remote);
            stream.close().await;
        }
        if let Some(connection) = self.local.take() {
            let (stream, _) = self.prepare_close(connection, BrokerSide::Local);
            stream.close().await;
        }
        self.context.id.log(&LogEvent::Stopped);
    }
}
