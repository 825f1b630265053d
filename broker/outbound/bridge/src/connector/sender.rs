//! Delivers the messages of the local broker to the sending instance of a connector, one batch at a time.

use dunlin_time::{Monotonic, Now};

use super::barrier::Barrier;
use super::batch::Batch;
use super::plugin::{CallError, MessageOutcome};
use super::renewal::Renewal;
use super::runner::Runner;
use super::thread::Reply;
use crate::batches::source::BatchSource;
use crate::system::blocking::{BlockingMessage, SkipOutcome};
use crate::system::life_cycle::Context;

/// The sending direction of a connector.
pub(super) struct Sender {
    pub runner: Runner<Vec<MessageOutcome>>,
    context: Context,
    batch: Option<Batch>,
    /// Number of messages that the running call has to deliver.
    in_flight: usize,
    /// Start of the running call.
    sent_at: Monotonic,
    barrier: Barrier,
    /// Whether the next batch is due, and only waits until the acknowledgements of the previous batch are durable.
    waits_for_barrier: bool,
    blocking: Option<BlockingMessage>,
    search: Option<FailingMessageSearch>,
    renewal: Renewal,
}

/// Binary search for the message that makes a delivery fail, after an operator has asked to skip that message. The
/// failed messages are split into two deliveries, again and again, until a single message fails.
///
/// Only an operator can start the search, because it can cause duplicates: the halves get new delivery IDs, so the
/// plugin can't recognize messages that an earlier, unanswered attempt has already stored.
#[derive(Clone, Copy)]
struct FailingMessageSearch {
    /// Number of deliveries that were queued behind the failed one when the search for the failing message began. When
    /// only these are left, all of the failed messages were delivered after all, and the search ends.
    later_parts: usize,
    /// Whether the plugin instance was reopened since the search for the failing message began. A successful `open`
    /// shows that the remote system is reachable, so that later failures can be blamed on a message.
    has_new_instance: bool,
}

/// Event that a [`Sender`] waits for.
pub(super) enum SenderEvent {
    Replied(Reply<Vec<MessageOutcome>>),
    BarrierOpened,
}

impl Sender {
    pub fn new(context: &Context, runner: Runner<Vec<MessageOutcome>>) -> Self {
        Sender {
            runner,
            context: context.clone(),
            batch: None,
            in_flight: 0,
            sent_at: Monotonic(0),
            // Starts closed, because acknowledgements that an earlier run of this connector has sent may not be durable
            // yet.
            barrier: Barrier::Closed,
            waits_for_barrier: false,
            blocking: None,
            search: None,
            renewal: Renewal::default(),
        }
    }

    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Returns the memory use of the batch in progress.
    pub fn batch_bytes(&self) -> usize {
        self.batch.as_ref().map_or(0, Batch::memory_bytes)
    }

    pub fn has_batch(&self) -> bool {
        self.batch.is_some()
    }

    /// Returns the next time after `now` at which the plugin instance may have to be called or replaced.
    pub fn deadline(&self, now: Monotonic) -> Option<Monotonic> {
        let renewal = self.renewal.deadline(now).filter(|_| !self.has_batch());
        renewal.into_iter().chain(self.runner.deadline(now)).min()
    }

    /// Acknowledges the finished messages to the local broker.
    pub fn acknowledge(&mut self, now: Now, source: &mut BatchSource) {
        if source.acknowledge(now) {
            self.barrier = Barrier::Closed;
        }
        let local = source.local.connection();
        self.barrier
            .confirm_acknowledgements_with_ping(local, &*self.context.broker);
    }

    /// Calls the plugin to open it or to deliver a batch, if that is due and this node `may_call` the plugin. Starts no
    /// new batch if the connector `is_stopping`. Returns the time at which the next batch is due if the sender is only
    /// waiting for that time, and `None` otherwise.
    pub fn advance(
        &mut self,
        now: Now,
        source: &mut BatchSource,
        may_call: bool,
        is_stopping: bool,
    ) -> Option<Monotonic> {
        self.waits_for_barrier = false;
        self.runner
            .switch_to_new_plugin_version_if_ready(now.monotonic, self.has_batch());
        let has_work = self.has_batch() || !is_stopping;
        if !may_call || !has_work || !self.runner.ensure_plugin_is_callable(now.monotonic) {
            return None;
        }
        if !self.has_batch() {
            let has_memory_pressure = self.context.broker.has_memory_pressure();
            if self
                .renewal
                .start_if_due(now.monotonic, has_memory_pressure)
            {
                self.runner.restart();
                return Some(now.monotonic);
            }
            // Starts no batch while a dead letter is pending, because no later message can be acknowledged until the
            // dead letter is stored.
            if source.has_dead_letters() {
                return None;
            }
            let Some(due_at) = source.next_batch_at() else {
                // The instance is open, and no delivery is left that could show a recovery.
                self.runner.on_success();
                return None;
            };
            if now.monotonic < due_at {
                return Some(due_at);
            }
            self.waits_for_barrier = !self.barrier.is_open();
            if self.waits_for_barrier {
                return None;
            }
            self.batch = self.take_batch(now, source);
        }
        let Some((call, messages)) = self.batch.as_mut().and_then(Batch::next_attempt) else {
            return source.next_batch_at();
        };
        (self.in_flight, self.sent_at) = (messages, now.monotonic);
        self.runner.call(call);
        None
    }

    /// Creates the next batch, unless all of its messages are filtered or too large for the plugin.
    fn take_batch(&self, now: Now, source: &mut BatchSource) -> Option<Batch> {
        let (plugin, mut messages) = (self.runner.plugin(), source.take_batch(now));
        let mut sizes = Vec::with_capacity(messages.len());
        messages.retain(|message| match plugin.message_bytes(message) {
            Ok(bytes) => {
                sizes.push(bytes);
                true
            }
            Err(reason) => {
                let intake = &mut source.intake;
                intake.skip_message(now.monotonic, message.into(), &reason.to_string());
                false
            }
        });
        (!messages.is_empty()).then(|| Batch::new(messages, &sizes, plugin.max_delivery_bytes()))
    }

    /// Waits for the next event. Cancel safe.
    pub async fn next_event(&mut self) -> SenderEvent {
        tokio::select! {
            reply = self.runner.reply() => SenderEvent::Replied(reply),
            () = self.barrier.commit(), if self.waits_for_barrier => SenderEvent::BarrierOpened,
        }
    }

    pub fn on_event(&mut self, now: Monotonic, event: SenderEvent, source: &mut BatchSource) {
        let SenderEvent::Replied(reply) = event else {
            return;
        };
        self.renewal.on_reply(now, self.runner.grown_bytes());
        if let Reply::Opened(Err(error)) = &reply {
            self.end_search_for_message_to_skip(&SkipOutcome::Unreachable(error.text().into()));
        }
        let (Some(result), Some(batch)) = (self.runner.on_reply(now, reply), &mut self.batch)
        else {
            return;
        };
        (self.in_flight, self.blocking) = (0, None);
        source.intake.traffic.record_latency(now - self.sent_at);
        let mut skipped = None;
        match result.and_then(|it| batch.on_outcomes(it).map_err(CallError::Returned)) {
            Ok(()) => self.runner.on_success(),
            Err(error) => skipped = self.on_failure(now, &error),
        }
        let Some(batch) = &mut self.batch else {
            return;
        };
        // Acknowledges a skipped message without waiting for the end of its batch, because another message may block
        // the rest of the batch.
        if batch.is_finished() || skipped.is_some() {
            for (message, outcome) in batch.take_settled() {
                let intake = &mut source.intake;
                match outcome {
                    MessageOutcome::Rejected(reason) => {
                        intake.skip_message(now, message.into(), reason);
                    }
                    _ => intake.deliver_message(message.origin, message.content_bytes()),
                }
            }
        }
        let parts_left = batch.parts_left();
        self.batch.take_if(|batch| batch.is_finished());
        if let Some(skipped) = skipped {
            self.blocking = None;
            self.runner.on_skipped();
            self.end_search_for_message_to_skip(&SkipOutcome::Skipped(skipped));
        } else if self.search.is_some_and(|it| parts_left <= it.later_parts) {
            self.end_search_for_message_to_skip(&SkipOutcome::NotBlocked);
        }
    }

    /// Handles a failed delivery. If an operator has asked to skip the failing message and the failure is now narrowed
    /// down to a single message, marks that message as rejected and returns it.
    fn on_failure(&mut self, now: Monotonic, error: &CallError) -> Option<BlockingMessage> {
        let (batch, text) = (self.batch.as_mut()?, error.text());
        let blocking = batch.message_blocking_delivery(text);
        let keeps_dead_letters = self.context.dead_letter_topic.is_some();
        let has_other_messages = self.search.is_none()
            && matches!(error, CallError::Trapped(_))
            && batch.on_trap(text, keeps_dead_letters);
        if has_other_messages {
            self.runner.reset_delay();
        }
        self.runner.on_failure(now, text, blocking.as_ref());
        self.blocking = blocking.filter(|_| !has_other_messages);
        let search = self.search.as_mut()?;
        // To find the failing message, the next attempt may contain only half of the messages. Use a new plugin
        // instance, because the old one may expect a retry to contain the same messages.
        self.runner.restart();
        if std::mem::replace(&mut search.has_new_instance, true) {
            batch.split_or_reject(text)
        } else {
            None
        }
    }

    /// If the last delivery has failed, returns its first message, which blocks all later messages while it is retried.
    pub fn message_blocking_delivery(&self) -> Option<&BlockingMessage> {
        self.blocking.as_ref()
    }

    /// Handles an operator's request to skip the message that makes a delivery fail. A delivery contains many messages,
    /// so this starts a search for the failing one. Returns `false` if no delivery is failing, so there is nothing to
    /// skip.
    pub fn start_search_for_message_to_skip(&mut self) -> bool {
        if let (None, Some(_), Some(batch)) = (self.search, &self.blocking, &self.batch) {
            let has_new_instance = !self.runner.is_calling();
            if has_new_instance {
                self.runner.restart();
            }
            self.search = Some(FailingMessageSearch {
                later_parts: batch.parts_left() - 1,
                has_new_instance,
            });
        }
        self.search.is_some()
    }

    fn end_search_for_message_to_skip(&mut self, outcome: &SkipOutcome) {
        if self.search.take().is_some() {
            self.context.status.reply_to_skip_requests(outcome);
        }
    }

    /// Drops the batch in progress, because an operator has purged the queue.
    pub fn on_purged(&mut self, source: &mut BatchSource) {
        if !self.has_batch() {
            return;
        }
        self.abandon_batch(source);
        self.in_flight = 0;
        self.blocking = None;
        self.end_search_for_message_to_skip(&SkipOutcome::NotBlocked);
        // The old instance may expect the same messages again.
        self.runner.restart();
        self.runner.on_skipped();
    }

    /// Gives up an unfinished batch before the connection to the local broker is closed. Only the messages that the
    /// remote system hasn't stored remain in the session.
    pub fn abandon_batch(&mut self, source: &mut BatchSource) {
        let Some(batch) = self.batch.take() else {
            return;
        };
        for (message, outcome) in batch.outcomes() {
            if outcome != Some(&MessageOutcome::Done) {
                source.count_lost([message]);
                continue;
            }
            let intake = &mut source.intake;
            intake.traffic.count_delivered(message.content_bytes());
            if let Some(local) = source.local.connection() {
                let acknowledgements = &mut intake.acknowledgements;
                acknowledgements.send_out_of_order(message.origin, local);
            }
        }
    }
}
