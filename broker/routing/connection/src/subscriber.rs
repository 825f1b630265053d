//! Delivery of queued messages to the client.

mod burst;
pub(crate) mod consuming;
pub(crate) mod feeds;
mod filter;
mod latency;
pub(crate) mod node_refusals;
pub(crate) mod releases;
mod retransmission;
pub(crate) mod subscribe;
mod writing;

use std::collections::VecDeque;
use std::num::NonZeroU32;

use dunlin_auth::Decision;
use dunlin_codec::Qos;
use dunlin_metrics::Counter;
use dunlin_queues::Start;
use dunlin_router::{
    CLOCK_CHECK_INTERVAL, CheckScope, RETAINED_TOPICS_PER_STEP, ScanOutcome, report_expired,
};
use dunlin_session::{Delivery, SendOutcome};
use dunlin_time::Monotonic;

use crate::client::Client;
use crate::output::Output;
use crate::publisher::back_pressure::BackPressure;
use crate::worker::turn::{MAX_TURN_BYTES, Turn};
use feeds::ACCESS_RETRY_INTERVAL;
use node_refusals::report_dropped;

/// Maximum number of messages that are taken from a session's queue at once.
const MAX_BATCH: usize = 128;
/// Minimum number of seconds after a change of the access rules during which all messages are checked on delivery.
/// Messages that other threads have allowed just before the change may not be in the session's queue yet.
const RECHECK_SECONDS: u32 = 10;

/// Client as a subscriber, which receives the messages in its session's queue.
pub(crate) struct Subscriber {
    /// Time at which the client was accepted, in microseconds of the process clock. For latency metrics, earlier
    /// messages have waited for an offline client.
    connected_at_us: u64,
    /// Time until which delivery is paused for the reason in `wait`.
    wait_until: Monotonic,
    /// After the access rules have changed, every message is authorized again before it is sent. That ends when this
    /// time, in whole [`Monotonic`] seconds, has passed and the client's queue is empty. `None` if only messages that
    /// are marked as unchecked need authorization.
    recheck_until: Option<NonZeroU32>,
    /// Whether there may be new subscriptions whose retained messages haven't been queued yet.
    pub may_have_retained: bool,
    /// Whether the session may have retained messages that are older than their subscription. They look like new ones for
    /// Retain As Published, so no delivery with the RETAIN flag counts for latency metrics meanwhile.
    may_hold_old_retained: bool,
    /// Reason why messages wait, at most until `wait_until`. The two are separate fields, because one `Option` of both would
    /// enlarge each connection.
    wait: Option<Wait>,
}

/// Reason why the next message of a client isn't sent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Wait {
    /// The next message waits because an access plugin couldn't decide whether the client may receive it.
    Access,
    /// The next message has QoS 2 and waits for a free packet ID: the broker has sent PUBREL to free the ID, and the
    /// client hasn't sent PUBCOMP yet.
    Release,
    /// The next message is withheld, because it has expired unless the system clock is wrong.
    Clock,
    /// The unacknowledged messages of an earlier connection aren't retransmitted yet, because one of them is withheld.
    Retransmission,
}

/// Result of sending queued messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeliverOutcome {
    /// No more messages can be sent in this turn.
    Done,
    /// The session has control messages for the connection, such as a session takeover. They must be handled before
    /// more messages are sent.
    HasControl,
}

impl Subscriber {
    /// Creates the state of a client that was accepted at `connected_at_us`, in microseconds of the process clock.
    pub fn new(connected_at_us: u64) -> Self {
        Subscriber {
            connected_at_us,
            wait_until: Monotonic(0),
            recheck_until: None,
            // The session's previous connection may have ended before all retained messages for its subscriptions were
            // queued.
            may_have_retained: true,
            may_hold_old_retained: true,
            wait: None,
        }
    }

    /// Returns the time at which [`Subscriber::deliver`] must be called even if there are no new messages.
    pub fn deadline(&self) -> Option<Monotonic> {
        self.wait.map(|_| self.wait_until)
    }

    /// Retransmits the unacknowledged messages of an earlier connection, now or when none of them is withheld any more.
    pub fn resume(&mut self, client: &mut Client, turn: &mut Turn<'_, '_>) {
        if retransmission::must_wait_for_clock(client, turn) {
            self.wait = Some(Wait::Retransmission);
            self.wait_until = turn.now.monotonic + CLOCK_CHECK_INTERVAL;
        } else {
            retransmission::retransmit_inflight(client, turn);
        }
    }

    /// Sends queued messages as far as the client's Receive Maximum and the socket permit.
    pub fn deliver(
        &mut self,
        client: &mut Client,
        output: &Output,
        turn: &mut Turn<'_, '_>,
    ) -> DeliverOutcome {
        let worker = turn.worker;
        let mut batch = worker.batch.borrow_mut();
        if client.permissions.take_rules_changed() {
            client.install_read_permissions(CheckScope::All);
            let until = whole_seconds(turn.now.monotonic).saturating_add(RECHECK_SECONDS);
            self.recheck_until = NonZeroU32::new(until);
            feeds::sync_consumers_with_subscriptions(client, worker, Start::Earliest);
        }
        let check_all = self.recheck_until.is_some();
        match self.wait.take_if(|_| self.wait_until <= turn.now.monotonic) {
            Some(Wait::Release) => {
                releases::stop_waiting_for_pubcomp(client, worker);
            }
            Some(Wait::Retransmission) => self.resume(client, turn),
            Some(Wait::Access | Wait::Clock) | None => {}
        }
        loop {
            let accepts =
                output.accepts_messages() && matches!(self.wait, None | Some(Wait::Release));
            let bytes = client.room_for_inflight(&worker.router).min(MAX_TURN_BYTES);
            let limit = if accepts && bytes > 0 && !turn.is_output_full() {
                client.mqtt.send_quota().min(MAX_BATCH)
            } else {
                0
            };
            let taken = client
                .session
                .take(limit, bytes, &mut batch, turn.context.waker());
            if taken.has_backlog {
                worker.router.read_ahead(&client.session);
            }
            if taken.has_stall_changed {
                worker.router.note_stall_change(&client.session);
            }
            if taken.has_control {
                // Return unsent messages to the session's queue. If this connection must end, the next one sends them.
                client.session.put_back(batch.drain(..));
                return DeliverOutcome::HasControl;
            }
            let sent = batch.len();
            self.send_batch(client, output, turn, &mut batch, check_all);
            if !batch.is_empty() {
                client.session.put_back(batch.drain(..));
                if self.wait.is_none() && releases::may_never_get_pubcomp(client) {
                    self.wait_until = turn.now.monotonic + releases::TIMEOUT;
                    self.wait = Some(Wait::Release);
                }
                return DeliverOutcome::Done;
            }
            if check_all && sent == 0 && !taken.has_deliveries {
                let now = whole_seconds(turn.now.monotonic);
                self.recheck_until.take_if(|until| until.get() < now);
            }
            if sent > 0 && self.may_have_retained && !worker.budget.is_waiting(turn.context.waker())
            {
                // After these messages were sent, the queue has space for more retained messages.
                turn.schedule_next_poll();
            }
            if limit == 0 {
                if turn.is_output_full() && accepts {
                    turn.schedule_next_poll();
                }
                return DeliverOutcome::Done;
            }
            // If the queue is empty, the connection is woken by the next message.
            if sent == 0 || !taken.has_deliveries && !check_all && self.wait.is_none() {
                if self.may_hold_old_retained {
                    self.check_old_retained_are_delivered(client);
                }
                return DeliverOutcome::Done;
            }
        }
    }

    /// Sends the messages in `batch`. Leaves those in it that must wait for an acknowledgement from the client.
    fn send_batch(
        &mut self,
        client: &mut Client,
        output: &Output,
        turn: &mut Turn<'_, '_>,
        batch: &mut VecDeque<Delivery>,
        check_all: bool,
    ) {
        let mut has_message_behind_withheld = false;
        while let Some(delivery) = batch.pop_front() {
            if delivery.message.count() > 1 {
                has_message_behind_withheld = false;
                if check_all || !self.send_burst(client, output, turn, &delivery) {
                    let singles = delivery.split().into_iter().rev();
                    singles.for_each(|single| batch.push_front(single));
                }
                continue;
            }
            let router = &turn.worker.router;
            let is_withheld =
                |delivery: &Delivery| router.is_withheld(&client.session, delivery, turn.now.wall);
            if !is_withheld(&delivery) {
                has_message_behind_withheld = false;
            } else if !has_message_behind_withheld {
                if let Some(pause) =
                    router.pause_at_withheld_message(&client.session, batch, is_withheld)
                {
                    batch.push_front(delivery);
                    client.session.put_back(batch.drain(..));
                    self.wait = Some(Wait::Clock);
                    self.wait_until = turn.now.monotonic + pause;
                    return;
                }
                // The search needn't be repeated for the withheld messages that follow directly.
                has_message_behind_withheld = true;
            }
            if delivery.qos == Qos::ExactlyOnce && !client.mqtt.try_choose_qos_2_packet_id(turn.out)
            {
                return batch.push_front(delivery);
            }
            let now = turn.now.monotonic;
            let decision = if delivery.unchecked || check_all {
                client.permissions.may_receive(&delivery, now)
            } else {
                Decision::Allow
            };
            match decision {
                Decision::Allow => self.send(client, output, turn, delivery),
                Decision::Unavailable if delivery.qos != Qos::AtMostOnce => {
                    // A plugin can't decide about the message yet. Its publisher got an acknowledgement, so the message
                    // isn't dropped but goes back to the front of the queue.
                    batch.push_front(delivery);
                    client.session.put_back(batch.drain(..));
                    self.wait = Some(Wait::Access);
                    self.wait_until = now + ACCESS_RETRY_INTERVAL;
                }
                _ => {
                    let counters = &turn.worker.counters;
                    counters.add(Counter::DeliveriesDenied, 1);
                    client.report_undelivered(counters, delivery.message.topic());
                    if delivery.group.is_some() && decision == Decision::Deny {
                        let mut dispatch = turn.worker.dispatch.borrow_mut();
                        dispatch.reassign_denied_shared_delivery(&client.session, &delivery);
                    } else {
                        client.record_dropped(turn, &delivery);
                    }
                }
            }
        }
    }

    fn send(
        &mut self,
        client: &mut Client,
        output: &Output,
        turn: &mut Turn<'_, '_>,
        delivery: Delivery,
    ) {
        let mount_point = &client.mqtt.options().mount_point;
        if !mount_point.contains(delivery.message.topic_bytes()) {
            // The topic can be outside the listener's mount point: the filter `#` below it also matches its parent
            // topic, or the subscription was made through a listener with another mount point.
            return client.record_dropped(turn, &delivery);
        }
        if delivery.message.is_held_until_durable() {
            hold_until_packet_id_is_durable(turn);
        }
        // Other deliveries are measured when the client acknowledges them.
        let measurement = match delivery.qos {
            Qos::AtMostOnce => self.sample(turn.worker, client.kind, &delivery),
            Qos::AtLeastOnce | Qos::ExactlyOnce => None,
        };
        let for_node = client.is_node().then(|| delivery.message.clone());
        let sent = writing::write(client, output, turn, delivery);
        let counters = &turn.worker.counters;
        match sent {
            SendOutcome::Sent => {
                if let Some(measurement) = measurement {
                    turn.worker.delivery_meter.finish(measurement);
                }
            }
            SendOutcome::Expired => report_expired(&client.session, None, counters),
            SendOutcome::TooLarge => match for_node {
                Some(message) => {
                    let reason = "the packet is too large";
                    report_dropped(client, turn.worker, message.topic(), reason);
                }
                None => {
                    counters.add(Counter::DroppedTooLarge, 1);
                    client.report_too_large(counters);
                }
            },
        }
    }

    /// Queues retained messages for new subscriptions until the session's queue is a quarter full or the worker's budget
    /// is spent.
    pub fn queue_retained(
        &mut self,
        client: &Client,
        back_pressure: &mut BackPressure,
        turn: &mut Turn<'_, '_>,
    ) {
        let worker = turn.worker;
        if !self.may_have_retained || worker.budget.is_waiting(turn.context.waker()) {
            return;
        }
        let mut dispatch = worker.dispatch.borrow_mut();
        // The first step doesn't wait for the budget, because most subscriptions need only one step.
        let outcome = loop {
            let outcome = dispatch.queue_retained(&client.session, turn.now.wall);
            if outcome != ScanOutcome::More || dispatch.should_yield() {
                break outcome;
            }
            turn.spend(RETAINED_TOPICS_PER_STEP);
            if !turn.may_work(RETAINED_TOPICS_PER_STEP) {
                return;
            }
        };
        drop(dispatch);
        match outcome {
            ScanOutcome::Done => self.may_have_retained = false,
            ScanOutcome::More => turn.schedule_next_poll(),
            // The next retained messages are queued after the client has received some messages.
            ScanOutcome::NoRoom => {}
            ScanOutcome::StoreBusy if !back_pressure.is_blocked() => {
                back_pressure.wait_for_store(&worker.counters);
                turn.context.waker().wake_by_ref();
            }
            ScanOutcome::StoreBusy => {}
            ScanOutcome::Fetching => worker
                .router
                .wake_when_scan_is_fetched(&client.session, turn.context),
        }
    }
}

fn whole_seconds(time: Monotonic) -> u32 {
    u32::try_from(time.0 / 1000).unwrap_or(u32::MAX)
}

/// Withholds the packets that this poll sends to the subscriber until the store has committed the packet ID that a
/// publisher used for a QoS 2 message. Otherwise the publisher could send the message again after a crash, and
/// subscribers would get it twice.
fn hold_until_packet_id_is_durable(turn: &mut Turn<'_, '_>) {
    let router = &turn.worker.router;
    let recorded = router.last_recorded_log_position();
    if recorded > router.last_committed() {
        turn.conditions.hold_messages_for_commit(recorded);
    }
}
