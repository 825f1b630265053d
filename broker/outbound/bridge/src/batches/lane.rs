//! Sends one batch at a time to a remote system: repeats it, splits it, and skips the messages that are rejected.

use std::collections::VecDeque;
use std::task::{self, Poll};
use std::time::Duration;

use dunlin_time::{Monotonic, Now};

use super::protocol::{BatchProtocol, Outcome, PendingOutcome};
use super::source::BatchSource;
use crate::backoff::{Backoff, RestartDelay};
use crate::system::blocking::{BlockingMessage, SkipOutcome};
use crate::system::kind::LogEvent;
use crate::system::life_cycle::Context;
use crate::system::mapper::TransitMessage;

/// State that all concurrent requests to a remote system share: the source of the messages and the protocol that sends
/// them.
pub(super) struct SharedState<P> {
    pub context: Context,
    pub source: BatchSource,
    pub protocol: P,
}

impl<P: BatchProtocol> SharedState<P> {
    fn drop_or_dead_letter(&mut self, now: Now, message: &TransitMessage, error: &str) {
        let server = self.protocol.address();
        self.context.status.set_remote_error(&server, error);
        let intake = &mut self.source.intake;
        intake.skip_message(now.monotonic, message.into(), error);
    }
}

/// Messages that are sent together.
struct Batch<R> {
    messages: Vec<TransitMessage>,
    request: R,
}

/// Sends batches to a remote system, one request at a time. A remote system has one lane for each concurrent request.
pub(super) struct Lane<P: BatchProtocol> {
    /// Topics of this lane's messages. To keep the order within a topic, no other lane may send them until this lane is
    /// idle.
    pub topics: Vec<String>,
    /// Batches that the remote system has not accepted yet: a single one, or the remaining parts of a batch that
    /// needs several requests. The first one is being sent or will be sent next.
    batches: VecDeque<Batch<P::Request>>,
    /// Future for the outcome of the request in progress, which contains the first entry of `batches`.
    open_request: Option<PendingOutcome>,
    /// Time at which the open request was sent.
    sent_at: Monotonic,
    backoff: Backoff,
    /// Earliest time for the next request.
    retry_at: Monotonic,
    /// Whether the last request failed and will be sent again.
    is_failing: bool,
    /// Error of the last request, if that request will be retried and one of its messages may have caused the error.
    /// `None` if the remote system was unreachable.
    blocking_error: Option<String>,
    /// Set while a failed batch is split into smaller requests, to find the message that an operator wants to skip.
    /// Contains the number of batches that were queued behind the failed batch: when only these are left, all parts of
    /// the failed batch were delivered, and the search ends.
    search: Option<usize>,
}

impl<P: BatchProtocol> Lane<P> {
    pub fn new(restart: RestartDelay) -> Self {
        Lane {
            topics: Vec::new(),
            batches: VecDeque::new(),
            open_request: None,
            sent_at: Monotonic(0),
            backoff: Backoff::new(restart),
            retry_at: Monotonic(0),
            is_failing: false,
            blocking_error: None,
            search: None,
        }
    }

    pub fn is_idle(&self) -> bool {
        self.batches.is_empty()
    }

    pub fn is_failing(&self) -> bool {
        self.is_failing && !self.is_idle()
    }

    pub fn is_searching_for_message_to_skip(&self) -> bool {
        self.search.is_some()
    }

    /// Returns the messages that the remote system has not accepted yet.
    pub fn messages(&self) -> impl Iterator<Item = &TransitMessage> {
        self.batches.iter().flat_map(|batch| &batch.messages)
    }

    /// Returns the number of messages in the open request.
    pub fn in_flight(&self) -> usize {
        let open = self.batches.front().filter(|_| self.open_request.is_some());
        open.map_or(0, |batch| batch.messages.len())
    }

    /// Returns the time at which the next batch can be sent, if there is one and no request is open.
    pub fn next_request_at(&self) -> Option<Monotonic> {
        (self.open_request.is_none() && !self.is_idle()).then_some(self.retry_at)
    }

    pub fn send_if_due(&mut self, protocol: &mut P, now: Monotonic) {
        if self.next_request_at().is_some_and(|at| at <= now) {
            self.open_request = self.batches.front().map(|it| protocol.send(&it.request));
            self.sent_at = now;
        }
    }

    /// Polls the open request. Its outcome must be passed to [`Lane::on_answered`].
    pub fn poll_outcome(&mut self, context: &mut task::Context<'_>) -> Option<Outcome> {
        let Poll::Ready(outcome) = self.open_request.as_mut()?.as_mut().poll(context) else {
            return None;
        };
        self.open_request = None;
        Some(outcome)
    }

    /// Starts the search for the message that an operator wants to skip.
    pub fn start_search_for_message_to_skip(&mut self, now: Monotonic) {
        // Retries the whole batch once before splitting it, because the remote system may have recovered.
        self.search
            .get_or_insert(self.batches.len().saturating_sub(1));
        self.retry_at = now;
    }

    /// Divides new messages into requests. Skips those that the protocol can't send.
    pub fn add_requests(
        &mut self,
        shared: &mut SharedState<P>,
        now: Now,
        mut messages: Vec<TransitMessage>,
    ) {
        messages.retain(|message| {
            let checked = shared.protocol.check(message);
            checked
                .inspect_err(|error| shared.drop_or_dead_letter(now, message, &error.to_string()))
                .is_ok()
        });
        let mut starts = Vec::new();
        let mut start = 0;
        while start < messages.len() {
            starts.push(start);
            start += shared.protocol.request_len(&messages[start..]).max(1);
        }
        // `add_batch` prepends to the queue, so iterate in reverse to keep the order of the messages.
        for start in starts.into_iter().rev() {
            self.add_batch(shared, now, messages.drain(start..).collect());
        }
    }

    /// Creates the batch to send next from new messages or half of a rejected batch. Skips messages that can't be
    /// encoded.
    fn add_batch(&mut self, shared: &mut SharedState<P>, now: Now, messages: Vec<TransitMessage>) {
        if messages.is_empty() {
            return;
        }
        match shared.protocol.encode(&messages) {
            Ok(request) => self.batches.push_front(Batch { messages, request }),
            Err(error) => self.on_rejected(shared, now, messages, &error.to_string(), true),
        }
    }

    /// Handles the outcome of a request.
    pub fn on_answered(&mut self, shared: &mut SharedState<P>, now: Now, outcome: Outcome) {
        shared
            .context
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
            Outcome::Delivered => self.on_delivered(shared, batch.messages),
            Outcome::Retry { error, after } => {
                self.batches.push_front(batch);
                self.on_failed(shared, now, &error, after);
            }
            Outcome::Unreachable(error) => {
                self.batches.push_front(batch);
                self.schedule_retry(shared, now, &error, None);
                self.end_search_for_message_to_skip(shared, &SkipOutcome::Unreachable(error));
            }
            Outcome::Rejected { error, divisible } => {
                self.backoff.reset();
                self.on_rejected(shared, now, batch.messages, &error, divisible);
            }
            Outcome::PerMessage(outcomes) => {
                self.on_per_message_outcomes(shared, now, batch.messages, &outcomes)
            }
        }
        if self.search.is_some_and(|later| self.batches.len() <= later) {
            self.end_search_for_message_to_skip(shared, &SkipOutcome::NotBlocked);
        }
    }

    /// Handles a separate outcome for each message of a request.
    fn on_per_message_outcomes(
        &mut self,
        shared: &mut SharedState<P>,
        now: Now,
        messages: Vec<TransitMessage>,
        outcomes: &[Outcome],
    ) {
        let (mut delivered, mut remaining) = (Vec::new(), Vec::new());
        let mut retry = ("the response has no result for a message", None);
        for (index, message) in messages.into_iter().enumerate() {
            match outcomes.get(index) {
                Some(Outcome::Delivered) => delivered.push(message),
                Some(Outcome::Rejected { error, .. }) => {
                    shared.drop_or_dead_letter(now, &message, error)
                }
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
            self.on_delivered(shared, delivered);
        }
        if !remaining.is_empty() {
            self.add_batch(shared, now, remaining);
            self.on_failed(shared, now, retry.0, retry.1);
        }
    }

    fn on_delivered(&mut self, shared: &mut SharedState<P>, messages: Vec<TransitMessage>) {
        self.backoff.reset();
        for message in messages {
            let bytes = message.content_bytes();
            shared.source.intake.deliver_message(message.origin, bytes);
        }
    }

    /// Handles a failed request for the oldest queued batch, when a message in the batch may have caused the error. If
    /// an operator has asked to skip the failing message, splits the batch to find that message, or skips the batch's
    /// only message. Otherwise schedules a retry.
    fn on_failed(
        &mut self,
        shared: &mut SharedState<P>,
        now: Now,
        error: &str,
        after: Option<Duration>,
    ) {
        self.blocking_error = Some(error.to_owned());
        let is_searched = self.search.is_some_and(|later| self.batches.len() > later);
        let Some(blocking) = self.blocking_batch().filter(|_| is_searched) else {
            return self.schedule_retry(shared, now, error, after);
        };
        if let Some(batch) = self.batches.pop_front() {
            self.on_rejected(shared, now, batch.messages, &blocking.skip_reason(), true);
        }
        if blocking.messages == 1 {
            self.blocking_error = None;
            self.backoff.reset();
            self.end_search_for_message_to_skip(shared, &SkipOutcome::Skipped(blocking));
        }
    }

    pub fn blocking_batch(&self) -> Option<BlockingMessage> {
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

    fn end_search_for_message_to_skip(&mut self, shared: &SharedState<P>, outcome: &SkipOutcome) {
        if self.search.take().is_some() {
            shared.context.status.reply_to_skip_requests(outcome);
        }
    }

    /// Schedules another attempt after a failed request.
    fn schedule_retry(
        &mut self,
        shared: &SharedState<P>,
        now: Now,
        error: &str,
        after: Option<Duration>,
    ) {
        self.is_failing = true;
        let pause = match after {
            Some(after) => after.max(shared.source.settings.restart.base),
            None => self.backoff.next(),
        };
        self.retry_at = now.monotonic + pause;
        shared.context.status.set_disconnected();
        let server = &shared.protocol.address();
        shared.context.id.log(&LogEvent::DeliveryFailed {
            server,
            error,
            pause,
            blocking: self.blocking_batch().as_ref(),
        });
        shared.context.status.set_remote_error(server, error);
    }

    /// Handles messages that the remote system rejects or that can't be encoded: splits them into two batches if they
    /// are `divisible`, and otherwise skips them.
    fn on_rejected(
        &mut self,
        shared: &mut SharedState<P>,
        now: Now,
        mut messages: Vec<TransitMessage>,
        error: &str,
        divisible: bool,
    ) {
        if divisible && messages.len() > 1 {
            let second = messages.split_off(messages.len() / 2);
            self.add_batch(shared, now, second);
            return self.add_batch(shared, now, messages);
        }
        for message in &messages {
            shared.drop_or_dead_letter(now, message, error);
        }
    }
}
