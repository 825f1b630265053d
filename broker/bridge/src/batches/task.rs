//! Sends the messages of the local broker to a remote system, one batch at a time.

use std::collections::VecDeque;
use std::time::Duration;

use dunlin_time::{Monotonic, Now};

use super::protocol::{BatchProtocol, Outcome, PendingOutcome};
use super::settings::BatchSettings;
use super::source::BatchSource;
use crate::backoff::Backoff;
use crate::client::link::LinkEvent;
use crate::system::blocking::{BlockingMessage, SkipOutcome};
use crate::system::kind::LogEvent;
use crate::system::life_cycle::{Context, GaveUp, Task};
use crate::system::mapper::TransitMessage;
use crate::topics::Topics;

/// Messages that are sent together.
struct Batch<R> {
    messages: Vec<TransitMessage>,
    request: R,
}

/// The state of a running remote system that receives messages in batches.
pub(super) struct BatchTask<P: BatchProtocol> {
    context: Context,
    source: BatchSource,
    protocol: P,
    /// Minimum delay before a batch is sent again.
    min_pause: Duration,
    /// Batches that the remote system has not accepted yet: a single one, or the remaining parts of a batch that
    /// needs several requests. The first one is being sent or will be sent next.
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
    /// Error of the last request, if it will be sent again and one of its messages can be the cause.
    blocking_error: Option<String>,
    /// Set while an operator waits for a message to be skipped: the number of batches behind the one that has failed.
    search: Option<usize>,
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
            protocol,
            min_pause: settings.restart.base,
            batches: VecDeque::new(),
            open_request: None,
            sent_at: Monotonic(0),
            backoff: Backoff::new(settings.restart),
            retry_at: Monotonic(0),
            is_failing: false,
            blocking_error: None,
            search: None,
            is_stopping: false,
            source: BatchSource::new(&context, settings, topics),
            context,
        }
    }

    fn on_local_event(&mut self, now: Now, event: LinkEvent) {
        let messages = self.batches.iter().flat_map(|batch| &batch.messages);
        let ahead = messages.map(TransitMessage::memory_bytes).sum();
        self.source.on_event(now, event, ahead, |_, _| {});
    }

    /// Sends the next batch, unless a request is open or the delay after a failed request has not passed.
    fn send_next(&mut self, now: Now) {
        if self.is_stopping || self.open_request.is_some() || now.monotonic < self.retry_at {
            return;
        }
        if self.batches.is_empty() && self.source.is_batch_due(now.monotonic) {
            let messages = self.source.take_batch(now);
            self.add_requests(now, messages);
        }
        if let Some(batch) = self.batches.front() {
            self.open_request = Some(self.protocol.send(&batch.request));
            self.sent_at = now.monotonic;
            self.context.status.set_in_flight(batch.messages.len());
        }
    }

    /// Returns the time at which the next batch can be sent, if there are messages and no request is open.
    fn next_request_at(&self) -> Option<Monotonic> {
        if self.is_stopping || self.open_request.is_some() {
            return None;
        }
        if !self.batches.is_empty() {
            return Some(self.retry_at);
        }
        Some(self.source.next_batch_at()?.max(self.retry_at))
    }

    /// Divides new messages into requests. Skips those that the protocol can't send.
    fn add_requests(&mut self, now: Now, mut messages: Vec<TransitMessage>) {
        messages.retain(|message| {
            let checked = self.protocol.check(message);
            checked
                .inspect_err(|error| self.skip(now, message, error))
                .is_ok()
        });
        let mut starts = Vec::new();
        let mut start = 0;
        while start < messages.len() {
            starts.push(start);
            start += self.protocol.request_len(&messages[start..]).max(1);
        }
        // Each batch is added at the front.
        for start in starts.into_iter().rev() {
            self.add_batch(now, messages.drain(start..).collect());
        }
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
        (self.is_failing, self.blocking_error) = (false, None);
        match outcome {
            Outcome::Delivered => self.on_delivered(batch.messages),
            Outcome::Retry { error, after } => {
                self.batches.push_front(batch);
                self.on_failed(now, &error, after);
            }
            Outcome::Unreachable(error) => {
                self.batches.push_front(batch);
                self.schedule_retry(now, &error, None);
                self.end_search(&SkipOutcome::Unreachable(error));
            }
            Outcome::Rejected { error, divisible } => {
                self.backoff.reset();
                self.on_rejected(now, batch.messages, &error, divisible);
            }
            Outcome::PerMessage(outcomes) => self.on_each_answered(now, batch.messages, &outcomes),
        }
        if self.search.is_some_and(|later| self.batches.len() <= later) {
            self.end_search(&SkipOutcome::NotBlocked);
        }
    }

    /// Handles a separate outcome for each message of a request.
    fn on_each_answered(&mut self, now: Now, messages: Vec<TransitMessage>, outcomes: &[Outcome]) {
        let (mut delivered, mut remaining) = (Vec::new(), Vec::new());
        let mut retry = ("the response has no result for a message", None);
        for (index, message) in messages.into_iter().enumerate() {
            match outcomes.get(index) {
                Some(Outcome::Delivered) => delivered.push(message),
                Some(Outcome::Rejected { error, .. }) => self.skip(now, &message, error),
                Some(Outcome::Retry { error, after }) => {
                    retry = (error, *after);
                    remaining.push(message);
                }
                Some(Outcome::PerMessage(_) | Outcome::Unreachable(_)) | None => {
                    remaining.push(message)
                }
            }
        }
        if !delivered.is_empty() {
            self.on_delivered(delivered);
        }
        if !remaining.is_empty() {
            self.add_batch(now, remaining);
            self.on_failed(now, retry.0, retry.1);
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
            self.source.intake.deliver_message(message.origin, bytes);
        }
    }

    /// Handles a failure of the first batch that one of its messages may have caused. In a search for that message, it
    /// splits the batch or skips its only message.
    fn on_failed(&mut self, now: Now, error: &str, after: Option<Duration>) {
        self.blocking_error = Some(error.to_owned());
        let is_searched = self.search.is_some_and(|later| self.batches.len() > later);
        let Some(blocking) = self.blocking_batch().filter(|_| is_searched) else {
            return self.schedule_retry(now, error, after);
        };
        if let Some(batch) = self.batches.pop_front() {
            self.on_rejected(now, batch.messages, &blocking.skip_reason(), true);
        }
        if blocking.messages == 1 {
            self.blocking_error = None;
            self.backoff.reset();
            self.end_search(&SkipOutcome::Skipped(blocking));
        }
    }

    fn blocking_batch(&self) -> Option<BlockingMessage> {
        let (messages, error) = (
            &self.batches.front()?.messages,
            self.blocking_error.as_ref()?,
        );
        Some(BlockingMessage::new(
            messages.first()?,
            messages.len(),
            error,
        ))
    }

    fn end_search(&mut self, outcome: &SkipOutcome) {
        if self.search.take().is_some() {
            self.context.status.answer_skip(outcome);
        }
    }

    /// Schedules another attempt after a failed request.
    fn schedule_retry(&mut self, now: Now, error: &str, after: Option<Duration>) {
        self.is_failing = true;
        let pause = match after {
            Some(after) => after.max(self.min_pause),
            None => self.backoff.next(),
        };
        self.retry_at = now.monotonic + pause;
        self.context.status.set_disconnected();
        let server = &self.protocol.address();
        self.context.id.log(&LogEvent::DeliveryFailed {
            server,
            error,
            pause,
            blocking: self.blocking_batch().as_ref(),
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
        for message in &messages {
            self.skip(now, message, error);
        }
    }

    fn skip(&mut self, now: Now, message: &TransitMessage, error: &str) {
        let server = self.protocol.address();
        self.context.status.set_remote_error(&server, error);
        let intake = &mut self.source.intake;
        intake.skip_message(now.monotonic, message.into(), error);
    }
}

impl<P: BatchProtocol> Task for BatchTask<P> {
    type Event = BatchEvent;

    fn advance(&mut self, now: Now) -> Duration {
        self.source.stay_connected(now, self.is_stopping);
        self.send_next(now);
        self.source.acknowledge(now);
        self.source.update_broker(self.is_failing);
        self.source.max_wait(now, [self.next_request_at()])
    }

    async fn next_event(&mut self) -> BatchEvent {
        tokio::select! {
            event = self.source.local.next_event() => BatchEvent::Local(event),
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

    fn taken(&mut self) -> usize {
        self.source.intake.acknowledgements().unacknowledged()
    }

    fn blocking(&self, _: Monotonic) -> Option<BlockingMessage> {
        let batch = self.blocking_batch();
        batch.or_else(|| self.source.intake.blocking())
    }

    fn skip_blocking(&mut self, now: Now) -> Option<SkipOutcome> {
        if self.search.is_none() && !self.is_failing {
            let skipped = self.source.intake.skip_blocking(now.monotonic);
            return skipped.or(Some(SkipOutcome::NotBlocked));
        }
        // The unchanged request comes first, because the remote system may have recovered.
        let later = self.batches.len().saturating_sub(1);
        self.search.get_or_insert(later);
        self.retry_at = now.monotonic;
        None
    }

    fn start_draining(&mut self) {
        self.is_stopping = true;
    }

    fn is_drained(&mut self) -> bool {
        self.open_request.is_none() && !self.source.has_dead_letters()
    }

    async fn disconnect(mut self) {
        for batch in &self.batches {
            self.source.count_lost(&batch.messages);
        }
        self.source.disconnect().await;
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
