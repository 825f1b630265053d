//! Passes the messages of the local broker to the lanes of a remote system, one for each concurrent request.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use dunlin_time::{Monotonic, Now};

use super::by_topic::TopicQueues;
use super::lane::{Lane, SharedState};
use super::protocol::{BatchProtocol, Outcome};
use super::settings::BatchSettings;
use super::source::BatchSource;
use crate::client::link::LinkEvent;
use crate::session::acknowledgements::Acknowledgements;
use crate::system::blocking::{BlockingMessage, SkipOutcome};
use crate::system::kind::LogEvent;
use crate::system::life_cycle::{Context, GaveUp, Task};
use crate::system::mapper::TransitMessage;
use crate::topics::Topics;

/// The state of a running remote system that receives messages in batches.
pub(super) struct BatchTask<P: BatchProtocol> {
    shared: SharedState<P>,
    lanes: Vec<Lane<P>>,
    /// Messages that the mapper plugin has processed and that wait to be assigned to a request. Always empty if
    /// `concurrency` is 1.
    waiting: TopicQueues,
    is_stopping: bool,
}

/// Event that a [`BatchTask`] waits for.
pub(super) enum BatchEvent {
    Local(LinkEvent),
    /// Requests have completed. Contains the outcome of each, with the index of the `Lane` that sent it.
    Answered(Vec<(usize, Outcome)>),
}

impl<P: BatchProtocol> BatchTask<P> {
    pub fn new(context: Context, settings: BatchSettings, topics: Topics, protocol: P) -> Self {
        BatchTask {
            lanes: Vec::from_iter((0..settings.concurrency).map(|_| Lane::new(settings.restart))),
            shared: SharedState {
                source: BatchSource::new(&context, settings, topics),
                context,
                protocol,
            },
            waiting: TopicQueues::default(),
            is_stopping: false,
        }
    }

    fn on_local_event(&mut self, now: Now, event: LinkEvent) {
        let messages = self.lanes.iter().flat_map(Lane::messages);
        let in_lanes: usize = messages.map(TransitMessage::memory_bytes).sum();
        let ahead = in_lanes + self.waiting.memory_bytes();
        let is_purged = self.shared.source.on_event(now, event, ahead, |_, _| {});
        if is_purged {
            self.drop_batches();
            let status = &self.shared.context.status;
            status.reply_to_skip_requests(&SkipOutcome::NotBlocked);
        }
    }

    /// Drops all messages that were taken from the source, and ignores the answers to open requests.
    fn drop_batches(&mut self) {
        let source = &self.shared.source;
        source.count_lost(self.lanes.iter().flat_map(Lane::messages));
        source.count_lost(self.waiting.messages());
        self.lanes.fill_with(|| Lane::new(source.settings.restart));
        self.waiting = TopicQueues::default();
    }

    /// Returns the time at which the next batch is taken from the source, if there are messages and room for them.
    fn next_batch_at(&self) -> Option<Monotonic> {
        let source = &self.shared.source;
        let has_room = self.lanes.iter().any(Lane::is_idle)
            && self.waiting.len() < source.settings.window().into();
        has_room.then(|| source.next_batch_at())?
    }

    /// Gives new batches to idle lanes, and sends the requests that are due.
    fn send_next(&mut self, now: Now) {
        while self.next_batch_at().is_some_and(|at| at <= now.monotonic) {
            let messages = self.shared.source.take_batch(now);
            if let [lane] = &mut self.lanes[..] {
                lane.add_requests(&mut self.shared, now, messages);
                break;
            }
            messages.into_iter().for_each(|it| self.waiting.push(it));
        }
        while self.waiting.has_topic_without_open_request()
            && let Some(lane_index) = self.lanes.iter().position(Lane::is_idle)
        {
            self.assign_messages_to_idle_lane(now, lane_index);
        }
        for lane in &mut self.lanes {
            lane.send_if_due(&mut self.shared.protocol, now.monotonic);
        }
    }

    /// Assigns waiting messages for one request to the idle lane at `lane_index`. A [`Lane`] sends one request at a
    /// time, and there is one lane for each concurrent request to the remote system.
    fn assign_messages_to_idle_lane(&mut self, now: Now, lane_index: usize) {
        let SharedState {
            source, protocol, ..
        } = &mut self.shared;
        let idle = self.lanes.iter().filter(|it| it.is_idle()).count();
        let mut bytes = 0;
        let (topics, mut messages) = self.waiting.take(idle, |batch| {
            bytes += batch.last().map_or(0, |it| it.payload.len());
            batch.len() <= source.settings.batch_messages.into()
                && bytes <= source.settings.batch_bytes
                && batch
                    .last_chunk::<2>()
                    .is_none_or(|pair| protocol.request_len(pair) == 2)
        });
        source.intake.drop_expired(now.monotonic, &mut messages);
        self.lanes[lane_index].topics = topics;
        self.lanes[lane_index].add_requests(&mut self.shared, now, messages);
        self.release_topics_if_lane_is_idle(lane_index);
    }

    fn release_topics_if_lane_is_idle(&mut self, lane_index: usize) {
        let lane = &mut self.lanes[lane_index];
        if lane.is_idle() {
            lane.topics
                .drain(..)
                .for_each(|it| self.waiting.release(it));
        }
    }

    fn on_answered(&mut self, now: Now, lane_index: usize, outcome: Outcome) {
        let has_delivered = match &outcome {
            Outcome::PerMessage(outcomes) => outcomes.contains(&Outcome::Delivered),
            outcome => *outcome == Outcome::Delivered,
        };
        // Reports the remote system as connected only if no other request is failing, so that a success on one topic
        // doesn't hide that another topic is stuck.
        let mut lanes = self.lanes.iter().enumerate();
        let others_fail = lanes.any(|(other, lane)| other != lane_index && lane.is_failing());
        if has_delivered && !others_fail && self.shared.context.status.set_connected() {
            let server = &self.shared.protocol.address();
            self.shared.context.id.log(&LogEvent::Delivering { server });
        }
        self.lanes[lane_index].on_answered(&mut self.shared, now, outcome);
        self.release_topics_if_lane_is_idle(lane_index);
    }

    /// Returns the index of the [`Lane`] (sender of one of the concurrent requests) whose failing message is shown to
    /// operators and can be skipped. Among the failing lanes, the order of preference is:
    ///
    /// 1. A lane that is already splitting its batch to find the message to skip.
    /// 2. A lane whose error may be caused by a message, as opposed to an unreachable remote system.
    /// 3. The lane with the oldest message.
    fn lane_with_failing_request(&self) -> Option<usize> {
        let lanes = self.lanes.iter().enumerate();
        let blocked =
            lanes.filter(|(_, it)| it.is_searching_for_message_to_skip() || it.is_failing());
        let first = blocked.min_by_key(|(_, lane)| {
            let oldest = lane.messages().next().map(|it| it.origin.number);
            (
                !lane.is_searching_for_message_to_skip(),
                lane.blocking_batch().is_none(),
                oldest,
            )
        });
        first.map(|(lane_index, _)| lane_index)
    }

    fn in_flight(&self) -> usize {
        self.lanes.iter().map(Lane::in_flight).sum()
    }
}

impl<P: BatchProtocol> Task for BatchTask<P> {
    type Event = BatchEvent;

    fn run_due_work_and_get_max_wait(&mut self, now: Now) -> Duration {
        self.shared
            .source
            .keep_alive_or_reconnect_to_local_broker(now, self.is_stopping);
        let mut next_at = None;
        if !self.is_stopping {
            self.send_next(now);
            let retries = self.lanes.iter().filter_map(Lane::next_request_at);
            next_at = retries.chain(self.next_batch_at()).min();
        }
        self.shared.context.status.set_in_flight(self.in_flight());
        let source = &mut self.shared.source;
        source.acknowledge(now);
        if self.lanes.len() > 1 {
            source.send_acknowledgements_out_of_order();
        }
        let is_failing = self.lanes.iter().any(Lane::is_failing);
        source.update_qos_0_admission(is_failing);
        // Without a request to retry, nothing would show that the remote system has recovered.
        if !is_failing && source.is_working() {
            self.shared.context.status.set_error_over();
        }
        source.max_wait(now, [next_at])
    }

    async fn next_event(&mut self) -> BatchEvent {
        let answered = poll_fn(|context| {
            let lanes = self.lanes.iter_mut().enumerate();
            let outcomes =
                lanes.filter_map(|(lane_index, it)| Some((lane_index, it.poll_outcome(context)?)));
            let outcomes = Vec::from_iter(outcomes);
            if outcomes.is_empty() {
                Poll::Pending
            } else {
                Poll::Ready(outcomes)
            }
        });
        tokio::select! {
            event = self.shared.source.local.next_event() => BatchEvent::Local(event),
            outcomes = answered => BatchEvent::Answered(outcomes),
        }
    }

    fn on_event(&mut self, now: Now, event: BatchEvent) -> Result<(), GaveUp> {
        match event {
            BatchEvent::Local(event) => self.on_local_event(now, event),
            BatchEvent::Answered(outcomes) => {
                for (lane_index, outcome) in outcomes {
                    self.on_answered(now, lane_index, outcome);
                }
            }
        }
        Ok(())
    }

    fn taken_messages(&self) -> &Acknowledgements {
        &self.shared.source.intake.acknowledgements
    }

    fn message_blocking_delivery(&self, _: Monotonic) -> Option<BlockingMessage> {
        let batch = self
            .lane_with_failing_request()
            .and_then(|it| self.lanes[it].blocking_batch());
        batch.or_else(|| self.shared.source.intake.message_blocking_delivery())
    }

    fn skip_message_blocking_delivery(&mut self, now: Now) -> Option<SkipOutcome> {
        let Some(lane_index) = self.lane_with_failing_request() else {
            let skipped = self
                .shared
                .source
                .intake
                .skip_message_blocking_delivery(now.monotonic);
            return skipped.or(Some(SkipOutcome::NotBlocked));
        };
        self.lanes[lane_index].start_search_for_message_to_skip(now.monotonic);
        None
    }

    fn start_draining(&mut self) {
        self.is_stopping = true;
    }

    fn is_drained(&self) -> bool {
        self.in_flight() == 0 && !self.shared.source.has_dead_letters()
    }

    async fn disconnect(mut self) {
        self.drop_batches();
        let SharedState {
            context, source, ..
        } = &mut self.shared;
        source.disconnect().await;
        context.status.set_disconnected();
        context.id.log(&LogEvent::Stopped);
    }
}
