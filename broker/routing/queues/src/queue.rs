//! Host of a queue: feeds the [`Schedule`] from the queue's session, and carries out its effects.
//!
//! A message stays in the store until a consumer has acknowledged it or it is a dead letter. Leases are only in memory: after a
//! crash, all stored messages are delivered again, in their order.
//!
//! The log records consumption and failures, and one record replaces a message by its dead letter. A key passes to its
//! next message when the removal of the previous one is durable, because a failover could otherwise reorder them.
//!
//! A retry is a new PUBLISH, because MQTT 5 forbids retransmissions on a live connection (MQTT-4.4.0-1). A resumed
//! session gets new packets too, so deliveries have QoS 1 at most. A message that a `$share/` member rejects becomes a
//! dead letter at once (MQTT-4.8.2-6).

mod consumer;
mod dead_letters;
mod effects;
mod expiry;
mod jobs;
mod lease_numbers;
mod lookahead;
mod merger;
mod pace;
mod schedule;
mod size;
mod window;

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::future::poll_fn;
use std::hash::BuildHasher;
use std::pin::pin;
use std::task::{Poll, Waker};
use std::time::Duration;

use dunlin_metrics::Counter;
use dunlin_router::ports::Commit;
use dunlin_router::{FeedSession, Partition, QueueLimits, WhenFull};
use dunlin_session::{Message, MessageId};
use dunlin_time::{Monotonic, Now};
use dunlin_topic::tenant;
use foldhash::quality::FixedState;
use tokio::time::{Instant, sleep};

pub(crate) use self::dead_letters::{DeadLetters, Destination};
use self::jobs::KeyHash;
pub(crate) use self::merger::Merger;
pub use self::schedule::draining::MAX_DRAIN_TIME;
use self::schedule::draining::Postponement;
use self::schedule::{ConsumerId, Departure, Schedule};
use self::window::{Progress, Window};
use crate::annotation::accepted_ms;
use crate::definition::QueueSettings;
use crate::excerpt::Reader;
use crate::failures::FailureObserver;
use crate::link::{Answer, Consumer, FrameToConsumer, Outcome, Peer, Sender};
use crate::management::{FeedStatus, ManageError, Selection};

/// Maximum number of messages that are taken from the queue's session at once.
const MAX_BATCH: usize = 256;
/// Maximum number of batches of messages that are taken from the queue's session in one step.
const MAX_BATCHES: usize = 16;

/// Precision of timeouts and retry delays.
const TICK: Duration = Duration::from_millis(20);

/// Interval between searches for expired messages.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Queue {
    pub session: FeedSession,
    pub dead_letters: DeadLetters,
    observer: FailureObserver,
    state: RefCell<State>,
}

struct State {
    schedule: Schedule,
    /// Whether the queue is declared, in the configuration or through the API. If not, its messages stay stored but
    /// aren't delivered.
    is_declared: bool,

    links: BTreeMap<ConsumerId, Sender<FrameToConsumer>>,
    /// Number of failed deliveries that the store has recorded for each message. An entry is removed when its message
    /// is loaded for delivery.
    failures: BTreeMap<MessageId, u32>,
    /// Ordering keys of acknowledged or dropped messages, grouped by the commit that makes the removal of these
    /// messages durable. After that commit, the keys are unlocked, so that the next message with each key can be
    /// delivered.
    releases: VecDeque<(Commit, Vec<KeyHash>)>,
    /// Bytes that were last subtracted from `max_bytes` to get the size limit of the queue's session. They belong to
    /// messages outside the session that also count towards `max_bytes`: those loaded for delivery, and possibly dead
    /// letters.
    bytes_outside_session: Option<usize>,
    window: Window,
    /// Whether messages were taken from the session in the current step.
    has_received: bool,
    next_tick: Monotonic,
    next_expiry: Monotonic,
    waker: Option<Waker>,
}

impl Queue {
    pub fn new(reader: Reader, dead_letters: DeadLetters, observer: FailureObserver) -> Self {
        let Reader { session, memory } = reader;
        // Derive the first packet ID from the queue's client ID and the time. A late PUBACK for another queue, or from
        // before this queue was reopened, is then unlikely to match a new delivery.
        let origin = (&*session.session().client_id, session.router().system_ms());
        let seed = FixedState::default().hash_one(origin) as u16;
        let mut schedule = Schedule::new(QueueSettings::default(), seed);
        if let Some(partition) = Partition::from_client_id(&session.session().client_id) {
            schedule.set_partition(&partition);
        }
        let state = RefCell::new(State {
            schedule,

            is_declared: false,
            links: BTreeMap::new(),
            failures: session
                .router()
                .stored_read_state(session.session())
                .failures,
            releases: VecDeque::new(),
            bytes_outside_session: None,
            window: Window::new(session.clone(), memory),
            has_received: false,
            next_tick: Monotonic::default(),
            next_expiry: Monotonic::default(),
            waker: None,
        });
        Queue {
            session,
            dead_letters,
            observer,
            state,
        }
    }

    /// Applies new settings. The ordering key (`settings.key`) must not differ from that of earlier calls.
    pub fn configure(&self, settings: &QueueSettings) {
        // In a queue that refuses messages, the dead letters count towards the limit of the queue instead.
        let dead_letter_limits = match settings.max_bytes {
            Some(bytes) if settings.when_full != WhenFull::Refuse => Some(QueueLimits {
                bytes,
                when_full: WhenFull::DropOldest,
                ..QueueLimits::FEED
            }),
            _ => None,
        };
        self.dead_letters.session().set_limits(dead_letter_limits);
        self.update_state(|state| {
            state.schedule.settings = settings.clone();
            state.is_declared = true;
            state.bytes_outside_session = None;
            state.window.set_ordering_key(settings.key.as_ref());
            self.apply_limits(state);
        });
    }

    /// Assigns messages to consumers, and handles timeouts, retries and expiry. Never returns.
    pub async fn run(&self) -> Infallible {
        let mut timer = pin!(sleep(Duration::ZERO));
        poll_fn(|context| {
            let deadline =
                Instant::now() + self.step(&mut self.state.borrow_mut(), context.waker());
            if timer.is_elapsed() || deadline < timer.deadline() {
                timer.as_mut().reset(deadline);
            }
            if timer.as_mut().poll(context).is_ready() {
                context.waker().wake_by_ref();
            }
            Poll::Pending
        })
        .await
    }

    /// Serves a consumer until it leaves.
    pub async fn serve(&self, mut peer: Peer, consumer: Consumer, window: u16) {
        let router = self.session.router();
        let id = self.update_state(|state| {
            let id = state.schedule.join(consumer.clone(), window);
            if peer.is_local {
                state.schedule.mark_local(id);
            }
            state.window.join(id, &consumer);
            state.links.insert(id, peer.offers.clone());
            id
        });
        // If this node closes the connections, the interrupted deliveries don't count as failures of their messages.
        let is_node_closing =
            || router.is_shutting_down() || !router.may_serve(router.now().monotonic);
        let departure = loop {
            match peer.receive_answer().await {
                Some(Answer::Leave) | None if is_node_closing() => break Departure::EndedByNode,
                Some(Answer::Leave) => break Departure::Left,
                None => break Departure::LinkLost,
                Some(mut answer) => {
                    if let Answer::Settled(outcomes) = &mut answer {
                        outcomes
                            .retain(|(_, outcome)| *outcome != Outcome::Lost || !is_node_closing());
                    }
                    self.update_state(|state| {
                        state.schedule.apply(id, answer, router.now().monotonic)
                    });
                }
            }
        };
        self.update_state(|state| state.schedule.leave(id, departure, router.now().monotonic));
        self.update_state(|state| state.links.remove(&id));
        self.update_state(|state| state.window.leave(id));
    }

    /// Stops delivering once the consumers have answered their messages, which a move would deliver again. After an error, the
    /// queue continues as before.
    pub async fn drain(&self) -> Result<(), Postponement> {
        loop {
            let now = self.session.router().now().monotonic;
            let has_backlog = self.session.session().queue_len() > 0;
            let progress =
                self.update_state(|state| state.schedule.continue_draining(has_backlog, now));
            if let Poll::Ready(outcome) = progress {
                return outcome;
            }
            sleep(TICK).await;
        }
    }

    /// Drops the messages that were loaded into memory for delivery, except those in flight to a consumer. Returns the
    /// number of dropped messages.
    pub fn purge_loaded_messages(&self) -> u64 {
        let purged = self.update_state(|state| state.schedule.drop_waiting(|_| true));
        self.update_state(|state| self.record_effects(state));
        self.session.counters().add(Counter::DroppedPurged, purged);
        purged
    }

    /// Drops the messages of a tenant that are in memory, and its dead letters. Returns their number.
    pub async fn delete_messages_of_tenant(&self, name: &str) -> Result<u64, ManageError> {
        let is_own = |message: &Message| tenant::of(message.topic()) == Some(name);
        let dropped = self.update_state(|state| {
            self.schedule_all(state, false, Waker::noop());
            let dropped = state.schedule.drop_matching_even_if_in_flight(is_own);
            self.record_effects(state);
            dropped
        });
        self.session.counters().add(Counter::DroppedPurged, dropped);
        let dead = self
            .dead_letters
            .remove(Selection::Tenant(name.into()), Destination::Nowhere);
        Ok(dropped + dead.await?)
    }

    pub fn describe(&self, status: &mut FeedStatus) {
        let state = self.state.borrow();
        let router = self.session.router();
        let schedule = &state.schedule;
        let own = self.session.session();
        let dead = self.dead_letters.session().session();
        status.messages += schedule.jobs.len() as u64;
        status.bytes += schedule.jobs.bytes() as u64;
        // So far, `oldest_ms` only covers the messages that are not scheduled yet.
        let scheduled = schedule
            .jobs
            .waiting_since_ms(schedule.settings.ack_timeout);
        status.waiting_since_ms = scheduled.into_iter().chain(status.oldest_ms).min();
        status.oldest_ms = schedule
            .jobs
            .messages()
            .map(accepted_ms)
            .chain(status.oldest_ms)
            .min();
        status.is_full = router.queue_limits(own).are_reached(own.usage());
        status.is_blocked = state.window.is_blocked();
        status.retrying = schedule.jobs.paused_count() as u64;
        status.dead_letters = dead.queue_len() as u64;
        status.consumers = schedule.describe_consumers();
        status.totals = schedule.totals;
        status.totals.dropped = router.dropped_message_count(&dead.client_id);
    }

    /// Applies `change` to the queue's state, and wakes [`Queue::run`].
    fn update_state<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let state = &mut *self.state.borrow_mut();
        if let Some(waker) = state.waker.take() {
            waker.wake();
        }
        change(state)
    }

    /// Does all work that is due, such as deliveries and timeouts. Returns the maximum time until the next step.
    fn step(&self, state: &mut State, waker: &Waker) -> Duration {
        let router = self.session.router();
        let now = router.now();
        state.waker = Some(waker.clone());
        if !state.is_declared || !router.may_serve(now.monotonic) {
            self.send_to_consumers(state, now.monotonic);
            return 5 * TICK;
        }
        let is_tick = now.monotonic >= state.next_tick;
        if is_tick {
            state.next_tick = tick_after(now.monotonic);
            state.schedule.tick(now.monotonic);
            self.drop_oldest(state);
        }
        let mut may_take_from_session = false;
        if !state.window.is_unloading() {
            let has_freed = self.free_memory(state, now, waker);
            may_take_from_session = !has_freed;
        }
        let mut has_expired = false;
        if may_take_from_session && now.monotonic >= state.next_expiry {
            has_expired = self.expire(state, now, waker);
        }
        self.record_effects(state);
        let is_committed = |(commit, _): &mut (Commit, _)| !router.wake_on_commit(*commit, waker);
        while let Some((_, keys)) = state.releases.pop_front_if(is_committed) {
            for key in keys {
                state.schedule.jobs.release(key);
            }
        }
        if self.assign_messages_to_consumers(state, may_take_from_session, now, waker) {
            waker.wake_by_ref();
        }
        self.send_to_consumers(state, now.monotonic);
        self.apply_limits(state);
        let progress = Progress {
            has_received: std::mem::take(&mut state.has_received),
            is_tick,
            expiry: has_expired.then(|| self.age_limit(state)),
        };
        // While new messages arrive in the backlog on disk, run this function again at every tick, so that the search
        // for deliverable messages in the backlog keeps up.
        let was_behind = state.window.has_backlog_grown();
        state
            .window
            .update(&mut state.schedule, progress, now.monotonic, waker);
        let is_busy = state.schedule.jobs.len() > 0 || !state.schedule.effects.dead.is_empty();
        if is_busy || has_expired || was_behind || state.window.has_backlog_grown() {
            state.next_tick - now.monotonic
        } else {
            EXPIRY_INTERVAL
        }
    }

    /// Gives messages to all consumers that have room. Returns whether there is more to do.
    fn assign_messages_to_consumers(
        &self,
        state: &mut State,
        may_take_from_session: bool,
        now: Now,
        waker: &Waker,
    ) -> bool {
        for _ in 0..MAX_BATCHES {
            let requested = state.schedule.assign(now.monotonic);
            if requested == 0 || !may_take_from_session {
                return false;
            }
            let Some(messages) =
                self.take_unexpired_messages(state, requested.min(MAX_BATCH), true, waker)
            else {
                return false;
            };
            self.schedule(state, messages);
        }
        true
    }

    fn schedule(&self, state: &mut State, messages: Vec<Message>) {
        for message in messages {
            debug_assert!(
                message.id().is_some(),
                "a queue has a message that is not stored"
            );
            let failures = message.id().and_then(|id| state.failures.remove(&id));
            state.schedule.add(message, failures.unwrap_or(0));
        }
    }

    /// Moves all messages that the session has in memory into the schedule.
    fn schedule_all(&self, state: &mut State, may_withhold: bool, waker: &Waker) {
        let messages = self.take_unexpired_messages(state, usize::MAX, may_withhold, waker);
        self.schedule(state, messages.unwrap_or_default());
    }

    /// Returns messages to the backlog if the queue has far more in memory than its share. Returns whether any messages were
    /// moved.
    fn free_memory(&self, state: &mut State, now: Now, waker: &Waker) -> bool {
        if !state.schedule.unloaded.is_empty() && self.session.session().queue_len() == 0 {
            state.schedule.unloaded.clear();
        }
        let Some(surplus) = state
            .window
            .bytes_to_move_back_to_disk(&state.schedule, now.monotonic)
        else {
            return false;
        };
        self.schedule_all(state, true, waker);
        let messages = state.schedule.remove_newest_waiting(surplus);
        if messages.is_empty() {
            return false;
        }
        self.session.put_back(messages.into_iter());
        state.window.unload();
        true
    }
}

impl Drop for Queue {
    /// Puts the messages that were loaded for delivery back into the queue's session, so that they are still there when
    /// the queue is reopened or moves to another node.
    fn drop(&mut self) {
        let state = &mut *self.state.borrow_mut();
        self.record_effects(state);
        let failed = state
            .schedule
            .effects
            .dead
            .drain(..)
            .map(|failure| failure.job.message);
        let messages = Vec::from_iter(failed.chain(state.schedule.jobs.take_all()));
        self.session.put_back(messages.into_iter());
        for session in [&self.session, self.dead_letters.session()] {
            session.set_loads_backlog_without_client(false);
            session.set_full(false);
            session.set_limits(None);
        }
    }
}

/// Returns the time of the next tick. It is the same for all queues and partitions, so that their thread wakes up once.
fn tick_after(now: Monotonic) -> Monotonic {
    let tick_ms = TICK.as_millis() as u64;
    Monotonic((now.0 + 1).next_multiple_of(tick_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_that_step_at_different_times_share_their_next_tick() {
        for now in [40, 41, 59] {
            assert_eq!(tick_after(Monotonic(now)), Monotonic(60));
        }
    }
}
