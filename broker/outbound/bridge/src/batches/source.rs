//! Takes batches of messages from the session of a remote system on the local broker.
//!
//! The source always reads from the local broker. The Receive Maximum limits the number of QoS 1 and 2 messages in
//! memory. Further ones remain in the session's queue on the local broker, which usually treats QoS 0 messages in the same
//! way. Those that it sends with QoS 0 are dropped above a limit.

use std::time::Duration;

use dunlin_codec::{PacketId, ReasonCode, RetainHandling};
use dunlin_session::client::Event;
use dunlin_time::{Monotonic, Now};

use super::settings::BatchSettings;
use crate::client::error::ConnectionError;
use crate::client::handshake::Established;
use crate::client::link::LinkEvent;
use crate::session::intake::Intake;
use crate::session::local::LocalSession;
use crate::session::policy::IntakePolicy;
use crate::system::kind::LogEvent;
use crate::system::life_cycle::Context;
use crate::system::mapper::TransitMessage;
use crate::topics::{BrokerSide, Topics};

/// The session on the local broker, and the messages from it that are not part of a batch yet.
pub(crate) struct BatchSource {
    pub local: LocalSession,
    pub intake: Intake,
    context: Context,
    pub settings: BatchSettings,
    topics: Topics,
    /// Whether the local broker has refused a subscription on the current connection.
    has_refused_subscription: bool,
}

impl BatchSource {
    pub fn new(context: &Context, mut settings: BatchSettings, topics: Topics) -> Self {
        if let Some(client_id) = context.broker.client_id_of_partition() {
            settings.local_client_id = Some(client_id);
        }
        BatchSource {
            local: LocalSession::new(context),
            intake: Intake::new(context, BrokerSide::Local),
            topics: topics.with_filters_already_subscribed_locally(context.broker.subscriptions()),
            context: context.clone(),
            settings,
            has_refused_subscription: false,
        }
    }

    /// Whether neither the local broker, nor the mapper plugin, nor a pending dead letter holds up messages.
    pub fn is_working(&self) -> bool {
        self.local.is_up()
            && !self.has_refused_subscription
            && !self.has_dead_letters()
            && self.intake.message_blocking_delivery().is_none()
    }

    /// Keeps the connection to the local broker alive, and opens it again unless the remote system `is_stopping`.
    pub fn keep_alive_or_reconnect_to_local_broker(&mut self, now: Now, is_stopping: bool) {
        self.local.link.keep_alive(now);
        if !is_stopping {
            let (settings, id) = (&self.settings, &self.context.id);
            self.local.connect_if_due(now, || settings.handshake(id));
        }
    }

    /// Handles an event of the connection to the local broker. `ahead` is the memory use of the batches that the remote
    /// system has not accepted yet. `on_published` gets the acknowledgements of the local broker. Returns whether an
    /// operator has purged the queue, so that the caller must drop its batches too.
    pub fn on_event(
        &mut self,
        now: Now,
        event: LinkEvent,
        ahead: usize,
        on_published: impl FnMut(PacketId, ReasonCode),
    ) -> bool {
        let mut is_purged = false;
        match event {
            LinkEvent::Connected(established) => self.on_connected(now, *established),
            LinkEvent::Failed(failure) => self.local.on_failed(now, failure),
            LinkEvent::Ready => {
                if let Err(error) = self.receive(now, ahead, on_published) {
                    is_purged = error.is_purge();
                    self.on_lost(now, error);
                }
            }
            LinkEvent::Lost(error) => self.on_lost(now, error),
        }
        if is_purged {
            self.discard_queued();
            self.intake.acknowledgements.forget_all();
        }
        is_purged
    }

    fn on_connected(&mut self, now: Now, established: Established) {
        let Established {
            connection,
            resumed,
            ..
        } = established;
        self.has_refused_subscription = false;
        self.intake.acknowledgements.source_connected(resumed);
        let dead_letters = &mut self.intake.dead_letters;
        dead_letters.on_local_connected(now.monotonic, resumed);
        // Request retained messages only for new sessions and new topic filters.
        let retained = RetainHandling::SendIfNew;
        self.local
            .on_connected(now, connection, resumed, &self.topics, retained);
    }

    fn on_lost(&mut self, now: Now, error: ConnectionError) {
        if self.local.on_lost(now, error) {
            self.intake.acknowledgements.source_lost();
        }
    }

    /// Processes the packets received from the local broker.
    fn receive(
        &mut self,
        now: Now,
        ahead: usize,
        mut on_published: impl FnMut(PacketId, ReasonCode),
    ) -> Result<(), ConnectionError> {
        let policy = IntakePolicy {
            now: now.monotonic,
            topics: &self.topics,
            identity: "",
            loop_detection: false,
            keep_retain: true,
            queue_messages: true,
            queue_qos_0: true,
            pending_bytes: self.settings.pending_bytes,
        };
        let intake = &mut self.intake;
        let result = self
            .local
            .link
            .receive(now, |event, client, output| match event {
                Event::Message(incoming) => intake.accept(incoming, &policy, ahead, client, output),
                Event::Published { packet_id, reason } => {
                    let dead_letters = &mut intake.dead_letters;
                    dead_letters.on_ack(now.monotonic, packet_id, reason);
                    on_published(packet_id, reason);
                }
                _ => {}
            });
        let connection = self.local.connection();
        let refused = connection.map(|connection| connection.subscriptions.take_refused());
        for (topic, reason) in refused.unwrap_or_default() {
            self.has_refused_subscription = true;
            let reason = reason.name();
            self.context.status.set_error(format!(
                "local broker: refused the subscription to {topic:?}: {reason}"
            ));
            self.context.id.log(&LogEvent::SubscriptionRefused {
                topic: &topic,
                reason,
            });
        }
        result
    }

    /// Returns the time at which the next batch is due unless more messages arrive, or `None` if there are no messages.
    pub fn next_batch_at(&self) -> Option<Monotonic> {
        let arrived = self.intake.oldest_arrival()?;
        let (_, is_full) = self.next_batch_len_and_is_full();
        // Small messages can fill the window before they fill a batch, and no more arrive then.
        let window_bytes = self.settings.window_bytes;
        let fills_window = window_bytes.is_some_and(|bytes| self.intake.bytes() >= bytes / 2);
        let full_at = if is_full || fills_window {
            arrived
        } else {
            arrived + self.settings.batch_delay
        };
        Some(full_at.max(self.intake.deadline().unwrap_or_default()))
    }

    /// Returns the next batch, after the mapper plugin has processed it. It may be empty.
    pub fn take_batch(&mut self, now: Now) -> Vec<TransitMessage> {
        let (count, _) = self.next_batch_len_and_is_full();
        self.intake.map(now, count, &*self.context.map)
    }

    fn next_batch_len_and_is_full(&self) -> (usize, bool) {
        let most = usize::from(self.settings.batch_messages);
        self.intake
            .next_batch_len_and_is_full(most, self.settings.batch_bytes)
    }

    /// Publishes dead letters, and acknowledges the finished messages to the local broker. Returns whether it has
    /// acknowledged a message.
    pub fn acknowledge(&mut self, now: Now) -> bool {
        self.intake
            .publish_dead_letters(now, self.local.connection());
        self.intake.acknowledgements.send(self.local.connection())
    }

    /// Acknowledges finished messages without waiting for earlier ones, so that a slow topic doesn't keep the messages
    /// of other topics unacknowledged and exhaust the Receive Maximum.
    pub fn send_acknowledgements_out_of_order(&mut self) {
        // A skipped message stays unacknowledged until its dead letter is stored, so nothing is acknowledged out of
        // order before then. Otherwise later messages of its topic would be acknowledged first, and after a crash the
        // local broker would redeliver only the skipped message, which would then arrive after newer ones.
        if !self.has_dead_letters()
            && let Some(local) = self.local.connection()
        {
            local
                .client
                .acknowledge_out_of_order(&mut local.wire.output);
        }
    }

    /// Makes the local broker refuse QoS 0 messages for this session while two conditions hold: `is_remote_failing` is
    /// set, and the session's Receive Maximum is used up by unacknowledged QoS 1 and 2 messages. At other times, QoS 0
    /// messages are queued in this source, up to `pending_bytes`.
    pub fn update_qos_0_admission(&mut self, is_remote_failing: bool) {
        let unacknowledged = self.intake.acknowledgements.unacknowledged();
        let is_stuck = is_remote_failing && unacknowledged >= self.settings.window().into();
        let refused = self
            .local
            .report_readiness_and_count_refused_qos_0(!is_stuck);
        self.intake
            .log_dropped_qos_0(self.context.clock.now().monotonic, refused);
    }

    /// Whether dead letters still have to be published or stored, and the local broker can still accept them.
    pub fn has_dead_letters(&self) -> bool {
        self.local.is_up() && !self.intake.dead_letters.is_empty()
    }

    /// Returns how long the task may sleep before this source has work to do, or before the earliest of the caller's
    /// deadlines in `others`.
    pub fn max_wait(
        &self,
        now: Now,
        others: impl IntoIterator<Item = Option<Monotonic>>,
    ) -> Duration {
        let dead_letters = self.intake.dead_letters.deadline(self.local.is_up());
        self.local
            .max_wait(now, others.into_iter().chain([dead_letters]))
    }

    /// Discards the messages that are not part of a batch. The local broker sends those with QoS 1 and 2 again on the
    /// next connection.
    pub fn discard_queued(&mut self) {
        let queued = self.intake.take_queued();
        self.count_lost(&queued);
        for message in queued {
            self.intake.acknowledgements.forget(message.origin);
        }
    }

    /// Counts the undelivered messages with QoS 0 as dropped. The others remain in the session.
    pub fn count_lost<'m>(&self, messages: impl IntoIterator<Item = &'m TransitMessage>) {
        for message in messages {
            if message.origin.packet_id.is_none() {
                self.intake.traffic.count_dropped();
            }
        }
    }

    /// Closes the connection to the local broker.
    pub async fn disconnect(&mut self) {
        self.discard_queued();
        self.local.disconnect().await;
    }
}
