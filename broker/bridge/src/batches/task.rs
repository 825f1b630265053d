//! Sends the messages of the local broker to a remote system, one batch at a time.
//!
//! The task always reads from the local broker. The Receive Maximum limits the number of QoS 1 and 2 messages in
//! memory, and QoS 0 messages are dropped above a limit. Further QoS 1 and 2 messages remain in the session's queue on
//! the local broker.

use std::collections::VecDeque;
use std::time::Duration;

use dunlin_codec::RetainHandling;
use dunlin_session::client::Event;
use dunlin_time::{Monotonic, Now};

use super::protocol::{BatchProtocol, Outcome, PendingOutcome};
use super::settings::BatchSettings;
use crate::backoff::Backoff;
use crate::client::error::ConnectionError;
use crate::client::handshake::Established;
use crate::client::link::LinkEvent;
use crate::session::intake::Intake;
use crate::session::local::LocalSession;
use crate::session::policy::IntakePolicy;
use crate::system::kind::LogEvent;
use crate::system::life_cycle::{Context, GaveUp, Task};
use crate::system::mapper::TransitMessage;
use crate::topics::{BrokerSide, Topics};

/// Messages that are sent together.
struct Batch<R> {
    messages: Vec<TransitMessage>,
    request: R,
}

/// The state of a running remote system that receives messages in batches.
pub(super) struct BatchTask<P: BatchProtocol> {
    context: Context,
    settings: BatchSettings,
    topics: Topics,
    protocol: P,
    local: LocalSession,
    intake: Intake,
    /// Batches that the remote system has not accepted yet: a single one, or the remaining parts of a batch that was
    /// split. The first one is being sent or will be sent next.
    batches: VecDeque<Batch<P::Request>>,
    /// Outcome of sending the first batch.
    open_request: Option<PendingOutcome>,
    /// Time at which the open request was sent.
    sent_at: Monotonic,
    backoff: Backoff,
    /// Earliest time for the next request.
    retry_at: Monotonic,
    /// Whether the last request failed and will be sent again.
    is_failing: bool,
    is_stopping: bool,
}

/// Event that a [`BatchTask`] waits for.
pub(super) enum BatchEvent {
    Local(LinkEvent),
    Answered(Outcome),
}

impl<P: BatchProtocol> BatchTask<P> {
    pub fn new(context: Context, settings: BatchSettings, topics: Topics, protocol: P) -> Self {
        BatchTask {
            topics: topics.with_existing_filters(context.broker.subscriptions()),
            protocol,
            local: LocalSession::new(&context),
            intake: Intake::new(&context, BrokerSide::Local),
            context,
            batches: VecDeque::new(),
            open_request: None,
            sent_at: Monotonic(0),
            backoff: Backoff::new(settings.restart),
            retry_at: Monotonic(0),
            is_failing: false,
            is_stopping: false,
            settings,
        }
    }

    fn on_local_event(&mut self, now: Now, event: LinkEvent) {
        match event {
            LinkEvent::Connected(established) => self.on_connected(now, *established),
            LinkEvent::Failed(failure) => self.local.on_failed(now, failure),
            LinkEvent::Ready => {
                if let Err(error) = self.receive(now) {
                    self.on_lost(now, error);
                }
            }
            LinkEvent::Lost(error) => self.on_lost(now, error),
        }
    }

    fn on_connected(&mut self, now: Now, established: Established) {
        let Established {
            connection,
            resumed,
            ..
        } = established;
        self.intake.acknowledgements().source_connected(resumed);
        let dead_letters = self.intake.dead_letters();
        dead_letters.on_local_connected(now.monotonic, resumed);
        // Request retained messages only for new sessions and new topic filters.
        let retained = RetainHandling::SendIfNew;
        self.local
            .on_connected(now, connection, resumed, &self.topics, retained);
    }

    fn on_lost(&mut self, now: Now, error: ConnectionError) {
        if self.local.on_lost(now, error) {
            self.intake.acknowledgements().source_lost();
        }
    }

    /// Processes the packets received from the local broker.
    fn receive(&mut self, now: Now) -> Result<(), ConnectionError> {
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
        let messages = self.batches.iter().flat_map(|batch| &batch.messages);
        let ahead = messages.map(TransitMessage::memory_bytes).sum();
        let intake = &mut self.intake;
        let result = self
            .local
            .receive(now, |event, client, output| match event {
                Event::Message(incoming) => intake.accept(incoming, &policy, ahead, client, output),
                Event::Published { packet_id, reason } => {
                    intake
                        .dead_letters()
                        .on_ack(now.monotonic, packet_id, reason);
                }
                _ => {}
            });
        let connection = self.local.connection();
        let refused = connection.map(|connection| connection.subscriptions.take_refused());
        for (topic, reason) in refused.unwrap_or_default() {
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

    /// Sends the next batch, unless a request is open or the delay after a failed request has not passed.
    fn send_next(&mut self, now: Now) {
        if self.is_stopping || self.open_request.is_some() || now.monotonic < self.retry_at {
            return;
        }
        if self.batches.is_empty()
            && let Some(count) = self.next_batch_size(now.monotonic)
        {
            let messages = self.intake.map(now, count, &*self.context.map);
            self.add_batch(now, messages);
        }
        if let Some(batch) = self.batches.front() {
            self.open_request = Some(self.protocol.send(&batch.request));
            self.sent_at = now.monotonic;
            self.context.status.set_in_flight(batch.messages.len());
        }
    }

    /// Returns the number of messages in the next batch, or `None` if the task should wait for more messages.
    fn next_batch_size(&self, now: Monotonic) -> Option<usize> {
        let most = usize::from(self.settings.batch_messages);
        let (count, is_full) = self.intake.next_batch_len(most, self.settings.batch_bytes);
        let waited = self.intake.oldest_arrival()? + self.settings.batch_delay <= now;
        (is_full || waited).then_some(count)
    }

    /// Returns the time at which the next batch can be sent, if there are messages and no request is open.
    fn next_request_at(&self) -> Option<Monotonic> {
        if self.is_stopping || self.open_request.is_some() {
            return None;
        }
        if !self.batches.is_empty() {
            return Some(self.retry_at);
        }
        let full_at = self.intake.oldest_arrival()? + self.settings.batch_delay;
        let map_at = self.intake.deadline().unwrap_or_default();
        Some(map_at.max(full_at).max(self.retry_at))
    }

    /// Creates the batch to send next from new messages or half of a rejected batch. Skips messages that can't be
    /// encoded.
    fn add_batch(&mut self, now: Now, messages: Vec<TransitMessage>) {
        if messages.is_empty() {
            return;
        }
        match self.protocol.encode(&messages) {
            Ok(request) => self.batches.push_front(Batch { messages, request }),
            Err(error) => self.on_rejected(now, messages, &error, true),
        }
    }

    /// Handles the outcome of a request.
    fn on_answered(&mut self, now: Now, outcome: Outcome) {
        self.context.status.set_in_flight(0);
        self.context
            .status
            .outgoing()
            .record_latency(now.monotonic - self.sent_at);
        let batch = self.batches.pop_front();
        debug_assert!(
            batch.is_some(),
            "an open request belongs to the first batch"
        );
        let Some(batch) = batch else {
            return;
        };
        self.is_failing = matches!(outcome, Outcome::Retry { .. });
        match outcome {
            Outcome::Delivered => self.on_delivered(batch.messages),
            Outcome::Retry { error, after } => {
                self.batches.push_front(batch);
                self.schedule_retry(now, &error, after);
            }
            Outcome::Rejected { error, divisible } => {
                self.backoff.reset();
                self.on_rejected(now, batch.messages, &error, divisible);
            }
        }
    }

    fn on_delivered(&mut self, messages: Vec<TransitMessage>) {
        self.backoff.reset();
        if self.context.status.set_connected() {
            let server = &self.protocol.address();
            self.context.id.log(&LogEvent::Delivering { server });
        }
        for message in messages {
            let bytes = message.content_bytes();
            self.intake.deliver_message(message.origin, bytes);
        }
    }

    /// Schedules another attempt after a failed request.
    fn schedule_retry(&mut self, now: Now, error: &str, after: Option<Duration>) {
        let pause = match after {
            Some(after) => after.max(self.settings.restart.base),
            None => self.backoff.next(),
        };
        self.retry_at = now.monotonic + pause;
        self.context.status.set_disconnected();
        let server = &self.protocol.address();
        self.context.id.log(&LogEvent::DeliveryFailed {
            server,
            error,
            pause,
        });
        self.context.status.set_remote_error(server, error);
    }

    /// Handles messages that the remote system rejects or that can't be encoded: splits them into two batches if they
    /// are `divisible`, and otherwise skips them.
    fn on_rejected(
        &mut self,
        now: Now,
        mut messages: Vec<TransitMessage>,
        error: &str,
        divisible: bool,
    ) {
        if divisible && messages.len() > 1 {
            let second = messages.split_off(messages.len() / 2);
            self.add_batch(now, second);
            return self.add_batch(now, messages);
        }
        let server = self.protocol.address();
        self.context.status.set_remote_error(&server, error);
        for message in &messages {
            self.intake
                .skip_message(now.monotonic, message.into(), error);
        }
    }
}

impl<P: BatchProtocol> Task for BatchTask<P> {
    type Event = BatchEvent;

    fn advance(&mut self, now: Now) -> Duration {
        self.local.keep_alive(now);
        if !self.is_stopping {
            let (settings, id) = (&self.settings, &self.context.id);
            self.local.connect_if_due(now, || settings.handshake(id));
        }
        self.send_next(now);
        self.intake
            .publish_dead_letters(now, self.local.connection());
        let acknowledgements = self.intake.acknowledgements();
        acknowledgements.send(self.local.connection());
        let unacknowledged = acknowledgements.unacknowledged();
        // Refuse QoS 0 messages if the remote system is failing and the local broker may send no more QoS 1 and 2
        // messages. Until then, this task queues QoS 0 messages itself, up to `pending_bytes`.
        let is_stuck = self.is_failing && unacknowledged >= self.settings.window().into();
        self.local.update_broker(!is_stuck);
        let dead_letters = self.intake.dead_letter_deadline(self.local.is_up());
        self.local
            .max_wait(now, [self.next_request_at(), dead_letters])
    }

    async fn next_event(&mut self) -> BatchEvent {
        tokio::select! {
            event = self.local.next_event() => BatchEvent::Local(event),
            outcome = await_outcome(&mut self.open_request) => BatchEvent::Answered(outcome),
        }
    }

    fn on_event(&mut self, now: Now, event: BatchEvent) -> Result<(), GaveUp> {
        match event {
            BatchEvent::Local(event) => self.on_local_event(now, event),
            BatchEvent::Answered(outcome) => self.on_answered(now, outcome),
        }
        Ok(())
    }

    fn start_draining(&mut self) {
        self.is_stopping = true;
    }

    fn is_drained(&mut self) -> bool {
        let has_dead_letters = self.local.is_up() && !self.intake.dead_letters().is_empty();
        self.open_request.is_none() && !has_dead_letters
    }

    async fn disconnect(mut self) {
        // QoS 1 and 2 messages remain in the session, QoS 0 messages are lost.
        let waiting = self.batches.drain(..).flat_map(|batch| batch.messages);
        for message in waiting.chain(self.intake.take_queued()) {
            if message.origin.packet_id.is_none() {
                self.context.status.outgoing().count_dropped();
            }
        }
        self.local.disconnect().await;
        self.context.status.set_disconnected();
        self.context.id.log(&LogEvent::Stopped);
    }
}

/// Waits for the outcome of the open request. Never completes if there is none.
async fn await_outcome(open: &mut Option<PendingOutcome>) -> Outcome {
    let Some(request) = open else {
        return std::future::pending().await;
    };
    let outcome = request.await;
    *open = None;
    outcome
}
