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
use crate::system::blocking::{BlockingMessage, SkipOutcome};
use crate::system::kind::LogEvent;
use crate::system::life_cycle::{Context, GaveUp, Task};
use crate::system::mapper::TransitMessage;
use crate::topics::Topics;

/// The state of a running remote system that receives messages in batches.
pub(super) struct BatchTask<P: BatchProtocol> {
    ends: SharedState<P>,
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
            ends: SharedState {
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
        self.ends.source.on_event(now, event, ahead, |_, _| {});
    }

    /// Returns the time at which the next batch is taken from the source, if there are messages and room for them.
    fn next_batch_at(&self) -> Option<Monotonic> {
        let source = &self.ends.source;
        let has_room = self.lanes.iter().any(Lane::is_idle)
            && self.waiting.len() < source.settings.window().into();
        has_room.then(|| source.next_batch_at())?
    }

    /// Gives new batches to idle lanes, and sends the requests that are due.
    fn send_next(&mut self, now: Now) {
        while self.next_batch_at().is_some_and(|at| at <= now.monotonic) {
            let messages = self.ends.source.take_batch(now);
            if let [lane] = &mut self.lanes[..] {
                lane.add_requests(&mut self.ends, now, messages);
                break;
            }
            messages.into_iter().for_each(|it| self.waiting.push(it));
        }
        while self.waiting.has_free_topic()
            && let Some(index) = self.lanes.iter().position(Lane::is_idle)
        {
            self.fill_lane(now, index);
        }
        for lane in &mut self.lanes {
            lane.send_if_due(&mut self.ends.protocol, now.monotonic);
        }
    }

    /// Moves the waiting messages for one request into an idle lane.
    fn fill_lane(&mut self, now: Now, index: usize) {
        let SharedState {
            source, protocol, ..
        } = &mut self.ends;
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
        self.lanes[index].topics = topics;
        self.lanes[index].add_requests(&mut self.ends, now, messages);
        self.release_if_idle(index);
    }

    fn release_if_idle(&mut self, index: usize) {
        let lane = &mut self.lanes[index];
        if lane.is_idle() {
            lane.topics
                .drain(..)
                .for_each(|it| self.waiting.release(it));
        }
    }

    fn on_answered(&mut self, now: Now, index: usize, outcome: Outcome) {
        let has_delivered = match &outcome {
            Outcome::PerMessage(outcomes) => outcomes.contains(&Outcome::Delivered),
            outcome => *outcome == Outcome::Delivered,
        };
        // Reports the remote system as connected only if no other request is failing, so that a success on one topic
        // doesn't hide that another topic is stuck.
        let mut lanes = self.lanes.iter().enumerate();
        let others_fail = lanes.any(|(other, lane)| other != index && lane.is_failing());
        if has_delivered && !others_fail && self.ends.context.status.set_connected() {
            let server = &self.ends.protocol.address();
            self.ends.context.id.log(&LogEvent::Delivering { server });
        }
        self.lanes[index].on_answered(&mut self.ends, now, outcome);
        self.release_if_idle(index);
    }

    /// Returns the index of the lane whose blocking message operators see and can skip. Prefers a lane that is already
    /// searching for the message to skip, then failing lanes in which a message can be the cause, then the lane with
    /// the oldest message.
    fn blocked_lane(&self) -> Option<usize> {
        let lanes = self.lanes.iter().enumerate();
        let blocked = lanes.filter(|(_, it)| it.is_searching() || it.is_failing());
        let first = blocked.min_by_key(|(_, lane)| {
            let oldest = lane.messages().next().map(|it| it.origin.number);
            (
                !lane.is_searching(),
                lane.blocking_batch().is_none(),
                oldest,
            )
        });
        first.map(|(index, _)| index)
    }

    fn in_flight(&self) -> usize {
        self.lanes.iter().map(Lane::in_flight).sum()
    }
}

impl<P: BatchProtocol> Task for BatchTask<P> {
    type Event = BatchEvent;

    fn advance(&mut self, now: Now) -> Duration {
        self.ends.source.stay_connected(now, self.is_stopping);
        let mut next_at = None;
        if !self.is_stopping {
            self.send_next(now);
            let retries = self.lanes.iter().filter_map(Lane::next_request_at);
            next_at = retries.chain(self.next_batch_at()).min();
        }
        self.ends.context.status.set_in_flight(self.in_flight());
        let source = &mut self.ends.source;
        source.acknowledge(now);
        if self.lanes.len() > 1 {
            source.acknowledge_out_of_order();
        }
        source.update_broker(self.lanes.iter().any(Lane::is_failing));
        source.max_wait(now, [next_at])
    }

    async fn next_event(&mut self) -> BatchEvent {
        let answered = poll_fn(|context| {
            let lanes = self.lanes.iter_mut().enumerate();
            let outcomes = lanes.filter_map(|(index, it)| Some((index, it.poll_outcome(context)?)));
            let outcomes = Vec::from_iter(outcomes);
            if outcomes.is_empty() {
                Poll::Pending
            } else {
                Poll::Ready(outcomes)
            }
        });
        tokio::select! {
            event = self.ends.source.local.next_event() => BatchEvent::Local(event),
            outcomes = answered => BatchEvent::Answered(outcomes),
        }
    }

    fn on_event(&mut self, now: Now, event: BatchEvent) -> Result<(), GaveUp> {
        match event {
            BatchEvent::Local(event) => self.on_local_event(now, event),
            BatchEvent::Answered(outcomes) => {
                for (index, outcome) in outcomes {
                    self.on_answered(now, index, outcome);
                }
            }
        }
        Ok(())
    }

    fn unacknowledged_count(&mut self) -> usize {
        self.ends.source.intake.acknowledgements().unacknowledged()
    }

    fn blocking(&self, _: Monotonic) -> Option<BlockingMessage> {
        let batch = self
            .blocked_lane()
            .and_then(|it| self.lanes[it].blocking_batch());
        batch.or_else(|| self.ends.source.intake.blocking())
    }

    fn skip_blocking(&mut self, now: Now) -> Option<SkipOutcome> {
        let Some(index) = self.blocked_lane() else {
            let skipped = self.ends.source.intake.skip_blocking(now.monotonic);
            return skipped.or(Some(SkipOutcome::NotBlocked));
        };
        self.lanes[index].start_search(now.monotonic);
        None
    }

    fn start_draining(&mut self) {
        self.is_stopping = true;
    }

    fn is_drained(&mut self) -> bool {
        self.in_flight() == 0 && !self.ends.source.has_dead_letters()
    }

    async fn disconnect(mut self) {
        let SharedState {
            context, source, ..
        } = &mut self.ends;
        source.count_lost(self.lanes.iter().flat_map(Lane::messages));
        source.count_lost(self.waiting.messages());
        source.disconnect().await;
        context.status.set_disconnected();
        context.id.log(&LogEvent::Stopped);
    }
}
