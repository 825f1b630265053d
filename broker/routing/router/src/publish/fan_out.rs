//! Deliveries of one thread to sessions on this node, including the queues for other nodes, and their record in the
//! store.

use std::borrow::Cow;
use std::num::NonZeroU64;
use std::sync::Arc;

use dunlin_codec::Qos;
use dunlin_journal::{Change, QueuedDelivery, ReceivedRange, RetainedChange};
use dunlin_metrics::WorkerCounters;
use dunlin_session::{Arrival, Delivery, Message, SessionId};

use crate::ports::{Forwarder, OfflineDestination, PluginTime, Urgency};
use crate::publication::{Origin, Published};
use crate::publish::commit_pace::PublisherActivity;
use crate::queues::outbox::Outbox;
use crate::retained::values::{is_retained_durably, kept_part};
use crate::router::Router;
use crate::sessions::access;
use crate::sessions::session::Session;
use crate::subscriptions::groups::Group;

/// A thread's working state while it publishes messages.
pub(crate) struct FanOut {
    pub outbox: Outbox,
    /// Interface through which this thread sends messages to other nodes. `None` outside a cluster, and if
    /// `is_for_peers` is set.
    pub forwarder: Option<Box<dyn Forwarder>>,
    /// Whether this `FanOut` publishes the messages that other nodes (peers) have sent. The sending node has already
    /// chosen the members of shared subscriptions.
    pub is_for_peers: bool,
    /// Number of matched subscriptions and scanned retained topics since the last flush.
    pub scanned: usize,
    /// Time that plugins have needed for the permissions of subscribers since the last flush.
    pub plugin_time: PluginTime,
    pub(super) pace: PublisherActivity,
    /// Deliveries from shared subscriptions whose chosen member's session ended before they were queued. They go to
    /// other members.
    pub(super) to_reassign: Vec<Delivery>,
    /// Messages that are being moved to other members of shared subscriptions and aren't recorded in the store yet.
    /// `reassigned[i]` is the message of the new queue entry `outbox.stored[i]`.
    pub(super) reassigned: Vec<Message>,
    /// Messages of shared subscriptions that no local member accepts. They go to members on other nodes.
    pub(super) for_remote_members: Vec<(Arc<Group>, Message)>,
    /// Buffer for the messages of a burst above QoS 0. Empty between bursts.
    pub(super) burst_messages: Vec<Message>,
    /// Sequence and range that are recorded together with the stored deliveries of the current message, if another node
    /// has numbered it.
    pub(super) received: Option<(NonZeroU64, ReceivedRange)>,
}

impl FanOut {
    pub fn new(
        thread: u16,
        counters: Arc<WorkerCounters>,
        forwarder: Option<Box<dyn Forwarder>>,
        plugin_time: PluginTime,
    ) -> Self {
        FanOut {
            outbox: Outbox::new(thread, counters),
            forwarder,
            is_for_peers: false,
            scanned: 0,
            plugin_time,
            pace: PublisherActivity::default(),
            to_reassign: Vec::new(),
            reassigned: Vec::new(),
            for_remote_members: Vec::new(),
            burst_messages: Vec::new(),
            received: None,
        }
    }

    /// Sets the arrival time of a message, for latency metrics.
    #[inline]
    pub fn record_arrival(&self, message: &Message, origin: Origin) {
        message.set_arrival(Arrival {
            at_us: self.outbox.counters.turn_start_us(),
            from_node: origin.is_from_other_node(),
        });
    }

    /// Counts a session as a recipient and queues `delivery` for it. `delivery` is `None` if the session matches but
    /// doesn't get the message, for example because of No Local.
    #[inline(always)]
    pub fn queue(
        &mut self,
        router: &Router,
        session: &Arc<Session>,
        message: &Message,
        delivery: Option<Delivery>,
        is_from_node: bool,
        published: &mut Published,
    ) {
        published.matched += 1;
        let Some(mut delivery) = delivery else {
            return;
        };
        if access::needs_read_permission_check(session, delivery.unchecked) {
            let is_admitted = self.admit(router, session, &mut delivery);
            if !is_admitted {
                return;
            }
        }
        let queues = &router.queues;
        let qos = delivery.qos;
        let slow_consumer = &mut published.slow_consumer;
        let is_accepted = self
            .outbox
            .offer(queues, session, delivery, is_from_node, slow_consumer);
        if !is_accepted {
            published.full += 1;
            let capacity = &router.queues.capacity;
            capacity.report_dropped(session, message.topic(), &self.outbox.counters);
            if qos.min(message.qos()) != Qos::AtMostOnce {
                capacity.disconnect_slow_subscriber(session, &self.outbox.counters);
            }
        }
    }

    /// Returns whether the access rules let a delivery enter the session's queue.
    fn admit(&mut self, router: &Router, session: &Session, delivery: &mut Delivery) -> bool {
        if access::is_qos_0_for_offline_client(session, delivery)
            && !router.queues.capacity.limits.keep_qos_0
        {
            // The permission check is skipped, because the offline client's queue will refuse this QoS 0 message. If
            // the client connects in the meantime, the message is checked on delivery.
            delivery.unchecked = true;
            return true;
        }
        let time = &mut self.plugin_time;
        let counters = &self.outbox.counters;
        access::admit(session, delivery, time, counters)
    }

    /// Queues a message on this node for sessions on other nodes.
    pub fn queue_for_nodes(
        &mut self,
        router: &Router,
        message: &Message,
        destinations: impl Iterator<Item = OfflineDestination>,
        is_from_node: bool,
        published: &mut Published,
    ) {
        for destination in destinations {
            let delivery = Delivery {
                message: message.clone(),
                identifiers: destination.recipients.encode(),
                group: None,
                qos: message.qos().min(destination.qos),
                retain: message.retain(),
                unchecked: false,
                stored: false,
            };
            let queue = router
                .sessions
                .get_or_create_node_queue(destination.store_id);
            let delivery = Some(delivery);
            let full_before = published.full;
            self.queue(router, &queue, message, delivery, is_from_node, published);
            if let Some(cluster) = router.cluster()
                && published.full == full_before
            {
                cluster.message_queued(destination, message.publisher());
            }
        }
    }

    /// Queues a message on this node for sessions on another node, and records this in the store.
    pub fn queue_and_record_for_node(
        &mut self,
        router: &Router,
        message: &Message,
        destination: OfflineDestination,
        published: &mut Published,
    ) {
        let destinations = std::iter::once(destination);
        self.queue_for_nodes(router, message, destinations, self.is_for_peers, published);
        let retained = RetainedChange::Untouched;
        let origin = Origin::Untracked;
        self.store_and_enqueue_deliveries(router, message, retained, origin, published);
    }

    /// Records a message and its deliveries in the store, then adds the deliveries to the sessions' queues.
    pub fn store_and_enqueue_deliveries(
        &mut self,
        router: &Router,
        message: &Message,
        retained: RetainedChange,
        origin: Origin,
        published: &mut Published,
    ) {
        if !router.store.is_durable() {
            return;
        }
        let retained = if is_retained_durably(message) {
            retained
        } else {
            RetainedChange::Untouched
        };
        let origin_change = match self.received {
            Some((sequence, range)) if origin.is_from_other_node() => {
                let is_stored = !self.outbox.stored.is_empty();
                is_stored.then_some(Change::NumbersReceived { sequence, range })
            }
            _ => origin.store_change(message.publisher(), published.reason()),
        };
        let queued = &*self.outbox.stored;
        let change = match (retained, queued) {
            (RetainedChange::Untouched, []) => None,
            (RetainedChange::Cleared, []) => Some(Change::RetainedCleared {
                topic: message.topic().into(),
            }),
            (RetainedChange::Set, _) if message.payload().is_empty() => {
                Some(record_tombstone(router, message, queued))
            }
            _ => Some(Change::Published {
                message: Cow::Borrowed(message),
                retained,
                queued: queued.into(),
            }),
        };
        let urgency = match message.qos() {
            Qos::AtMostOnce => Urgency::Later,
            Qos::AtLeastOnce
                if !origin.may_record_packet_id_or_will_deletion()
                    && message.publisher() != SessionId::SERVER =>
            {
                Urgency::Soon
            }
            _ => Urgency::Now,
        };
        let commit = match (change, origin_change) {
            (Some(one), Some(other)) => router.store.record(&[one, other], urgency),
            (Some(one), None) | (None, Some(one)) => router.store.record(&[one], urgency),
            (None, None) => {
                debug_assert!(
                    self.outbox.reserved.is_empty(),
                    "each delivery with reserved space is recorded"
                );
                return;
            }
        };
        if urgency == Urgency::Soon {
            self.pace.add(
                message.publisher(),
                commit,
                self.outbox.counters.turn_start_us(),
            );
        }
        if urgency != Urgency::Later {
            published.commit = commit;
        }
        self.enqueue_stored_deliveries(router);
    }

    /// Adds deliveries that the store has recorded to their sessions' queues.
    pub(super) fn enqueue_stored_deliveries(&mut self, router: &Router) {
        let returned = &mut self.to_reassign;
        self.outbox
            .enqueue_stored_deliveries(&router.queues, returned);
    }
}

/// Returns the last change for a message that leaves a tombstone. The queues get the whole message in a second change, so
/// that the store keeps its properties only as long as they do.
#[cold]
fn record_tombstone<'c>(
    router: &Router,
    message: &'c Message,
    queued: &'c [QueuedDelivery],
) -> Change<'c> {
    let tombstone = Change::Published {
        message: kept_part(message),
        retained: RetainedChange::Set,
        queued: Cow::Borrowed(&[]),
    };
    if queued.is_empty() {
        return tombstone;
    }
    router.store.record(&[tombstone], Urgency::Later);
    Change::Published {
        message: Cow::Borrowed(message),
        retained: RetainedChange::Untouched,
        queued: queued.into(),
    }
}
