//! Delivery of retained messages for new subscriptions (MQTT 5, section 3.3.1.3), in small steps.
//!
//! The first steps run immediately after the subscription, so that retained messages usually precede newly published
//! ones. If the queue is a quarter full or the scan takes long, its state stays in the session, and the client's next
//! connection can continue it.

use std::borrow::Cow;

use dunlin_codec::Qos;
use dunlin_journal::{Change, QueuedDelivery, RetainedChange};
use dunlin_metrics::WorkerCounters;
use dunlin_session::{Delivery, Identifiers, Message};
use dunlin_time::WallTime;
use dunlin_topic::{Cursor, TopicName};

use super::store::Retained;
use crate::partitions::Partition;
use crate::ports::{PluginTime, Urgency};
use crate::queues::backlogs::QueueMemory;
use crate::queues::limits::QueueLimits;
use crate::sessions::access;
use crate::sessions::session::Session;
use crate::sessions::subscriptions::RetainedScan;

/// Number of retained topics that one call of [`Dispatch::queue_retained`](crate::Dispatch::queue_retained) visits.
pub const RETAINED_TOPICS_PER_STEP: usize = 32;

/// Divisor for a queue's limits that gives the part that retained messages may fill. Publishers wait for a queue that
/// is more than half full, so retained messages must stay below that level.
const QUEUE_LIMIT_DIVISOR: usize = 4;

/// Limits that accept every message, passed when a retained message is queued. The scan applies its own limit instead:
/// it stops once the queue is a quarter full. With the normal byte limit, a large retained message might never fit.
const UNLIMITED: QueueLimits = QueueLimits::UNLIMITED;

/// Progress of queueing retained messages for a session's new subscriptions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanOutcome {
    /// All retained messages are queued.
    Done,
    /// More retained messages may follow: continue with the next step.
    More,
    /// More retained messages may follow: continue when the client has received some of its queued messages.
    NoRoom,
    /// More retained messages may follow: continue when the store has committed its backlog of changes.
    StoreBusy,
    /// This node may lack retained messages for the subscription: continue after
    /// [`Router::wake_when_scan_is_fetched`](crate::Router::wake_when_scan_is_fetched).
    Fetching,
}

/// Work counter and plugin time budget of the connection for which retained messages are queued.
pub(crate) struct ScanTurn<'a> {
    pub wall: WallTime,
    /// Counter of the thread's work, which increases with each visited topic.
    pub scanned: &'a mut usize,
    pub plugin_time: &'a mut PluginTime,
    pub counters: &'a WorkerCounters,
}

/// Returns whether the session's client published a message, in this session or in an earlier one [MQTT-3.8.3-3].
/// Messages from earlier sessions are recognized only if they contain the client ID of their publisher.
fn is_published_by(message: &Message, session: &Session) -> bool {
    let source = message
        .publisher_client_id_and_user()
        .map(|(client_id, _)| client_id);
    message.publisher() == session.id || source == Some(&*session.client_id)
}

impl Retained {
    /// Queues retained messages for a session's new subscriptions while its queue is less than a quarter full. Only the
    /// session's own connection may call this.
    pub fn queue_for_new_subscriptions(
        &self,
        session: &Session,
        limits: &QueueLimits,
        turn: &mut ScanTurn<'_>,
    ) -> ScanOutcome {
        let until = *turn.scanned + RETAINED_TOPICS_PER_STEP;
        loop {
            let Some(mut scan) = session.subscriptions.lock().next_scan() else {
                return ScanOutcome::Done;
            };
            let outcome = match queue_room_for_retained_messages(session, limits) {
                _ if *turn.scanned >= until || turn.plugin_time.should_yield() => {
                    Some(ScanOutcome::More)
                }
                _ if self.must_fetch_for(&scan) => Some(ScanOutcome::Fetching),
                0 => Some(ScanOutcome::NoRoom),
                _ if session.is_stored() && self.store.is_busy() => Some(ScanOutcome::StoreBusy),
                quota => {
                    let names = RETAINED_TOPICS_PER_STEP.min(quota);
                    *turn.scanned += self.scan(&mut scan, session, limits, turn, names);
                    None
                }
            };
            if outcome.is_some() || scan.from.is_some() {
                session.subscriptions.lock().continue_scan(scan);
            }
            if let Some(outcome) = outcome {
                return outcome;
            }
        }
    }

    fn must_fetch_for(&self, scan: &RetainedScan) -> bool {
        let is_running = scan.fetch.as_ref().is_some_and(|fetch| !fetch.is_done());
        self.fetches.is_needed() && (is_running || scan.fetch_period != self.fetches.period())
    }

    /// Continues a scan: visits up to `names` more topics and queues matching retained messages until the session's
    /// queue is a quarter full. Returns an estimate of the visited topics, which is at least 1.
    fn scan(
        &self,
        scan: &mut RetainedScan,
        session: &Session,
        limits: &QueueLimits,
        turn: &mut ScanTurn<'_>,
        names: usize,
    ) -> usize {
        let filter = scan.subscription.as_subscription().filter;
        // The lock is held while the messages are queued, so that a concurrent PUBLISH replaces a retained message
        // either before or after this step, never in between.
        let _topics = self.lock_all_topics();
        let step = self
            .lock()
            .scan_for_subscriber(filter, scan.from.as_ref(), names);
        scan.from = step.next;
        let matched = step.matches.len();
        let partition = Partition::from_client_id(&session.client_id);
        for (_, message) in step.matches {
            let now = self.store.time_for(&message, None, turn.wall);
            let is_expired = message.expires().is_some_and(|at| at <= now);
            let is_own = scan.flags.no_local() && is_published_by(&message, session);
            let is_for_other_partition = partition
                .as_ref()
                .is_some_and(|partition| !partition.accepts(&message.parts()));
            if is_expired || is_own || is_for_other_partition {
                continue;
            }
            if queue_room_for_retained_messages(session, limits) == 0
                || turn.plugin_time.should_yield()
            {
                let topic = TopicName::new_bounded(message.topic(), usize::MAX);
                scan.from = topic.ok().map(Cursor::at);
                break;
            }
            let mut delivery = Delivery {
                identifiers: scan.identifier.map_or(Identifiers::None, Identifiers::One),
                group: None,
                qos: scan.flags.delivery_qos(message.qos()),
                retain: true,
                unchecked: scan.flags.needs_access_check(),
                stored: false,
                message,
            };
            if access::needs_read_permission_check(session, delivery.unchecked) {
                let is_admitted =
                    access::admit(session, &mut delivery, turn.plugin_time, turn.counters);
                if !is_admitted {
                    continue;
                }
            }
            if !session.is_stored() || delivery.qos == Qos::AtMostOnce {
                // This returns no error: there is no limit, and only the calling connection can end the session.
                let _ = session.push(delivery, &UNLIMITED);
            } else {
                self.store_retained(session, delivery);
            }
        }
        match scan.from {
            Some(_) => names,
            None => matched.max(1),
        }
    }

    fn store_retained(&self, session: &Session, mut delivery: Delivery) {
        // `QueueMemory::UNLIMITED` is passed so that a retained message never starts a backlog on disk. If the session
        // already has a backlog, the message still joins it, so that it doesn't overtake older messages.
        let memory = Some(QueueMemory::UNLIMITED);
        let queued = match session.reserve_or_defer(&delivery, &UNLIMITED, memory) {
            (outcome, _) if !outcome.is_queued() => return,
            (_, true) => [QueuedDelivery::for_backlog(session.id, &delivery)],
            (_, false) => [QueuedDelivery::new(session.id, &delivery)],
        };
        let change = Change::Published {
            message: Cow::Borrowed(&delivery.message),
            retained: RetainedChange::Untouched,
            queued: queued[..].into(),
        };
        self.store.record(&[change], Urgency::Now);
        if !queued[0].goes_to_backlog() {
            delivery.stored = true;
            // Adding the delivery can't fail here, because only the calling connection can end the session.
            session.push_reserved(delivery);
        }
    }
}

/// Returns how many retained messages may still be queued for a session until its queue is a quarter full.
fn queue_room_for_retained_messages(session: &Session, limits: &QueueLimits) -> usize {
    let (queued, bytes) = session.queue_usage();
    if bytes > limits.bytes / QUEUE_LIMIT_DIVISOR {
        0
    } else {
        (limits.messages / QUEUE_LIMIT_DIVISOR)
            .max(1)
            .saturating_sub(queued)
    }
}
