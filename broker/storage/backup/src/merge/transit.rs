//! Delivers the messages in the queues between nodes to the sessions that don't have them yet.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::num::NonZeroU32;

use dunlin_codec::{PacketId, Qos};
use dunlin_journal::{Change, DeliveryState, PageEntry, QueueEntry, SubscriptionState};
use dunlin_router::{
    BRIDGE_CLIENT_ID_PREFIX, Partition, Recipients, SHARED_MESSAGES_ON_DISK_QUEUE_ID,
    group_identifier,
};
use dunlin_session::{Delivery, Message, MessageId, Provenance, SessionId};
use dunlin_topic::{
    CacheLimits, LEVELS_CEILING, MatchCache, Subscription, SubscriptionIndex, Target, TopicName,
};

use super::scan::{InTransit, Scan, queued, target_store_of_node_queue};
use super::sessions::Sessions;

/// Time and serial number of a message, which it keeps on all nodes.
type GlobalId = (u64, u64);

/// Records which messages have already arrived in which session, so that the merge doesn't add them a second time. Only
/// tracks messages that the backup also contains in a queue between nodes, or in a duplicate of a moving session.
pub(super) struct Arrivals<'a> {
    scans: &'a [Scan],
    in_transit: HashSet<GlobalId>,
    /// Messages that were added to a session's queue. Each entry has the message ID, the index of the session in
    /// `Sessions::list`, and the shared subscription through which the message came.
    arrived: BTreeSet<(GlobalId, usize, Option<NonZeroU32>)>,
}

impl<'a> Arrivals<'a> {
    pub fn new(scans: &'a [Scan], sessions: &Sessions<'_>) -> Self {
        let in_transit = scans.iter().flat_map(|scan| {
            let messages = scan.in_transit.iter();
            messages.filter_map(|it| global_id_in(scan, it.message))
        });
        let shared = sessions.shared_messages_in_duplicates();
        let shared = shared.filter_map(|(source, id)| global_id_in(&scans[source], id));
        Arrivals {
            scans,
            in_transit: in_transit.chain(shared).collect(),
            arrived: BTreeSet::new(),
        }
    }

    /// Notes the messages that a change in the log of a source adds to queues, even if they are delivered later.
    pub fn record_arrivals_from_log(
        &mut self,
        source: usize,
        change: &Change<'_>,
        sessions: &Sessions<'_>,
    ) {
        let mut add = |message: MessageId, session: SessionId, entry: &QueueEntry| {
            let id = global_id_in(&self.scans[source], message);
            if let Some(id) = id.filter(|id| self.in_transit.contains(id))
                && let Some(position) = sessions.position(source, session)
                && !may_be_retained_message_for_new_subscription(entry)
            {
                self.arrived.insert((id, position, entry.group));
            }
        };
        if let Some((message, queued)) = queued(change) {
            for one in queued {
                add(message, one.session, &one.entry);
            }
        } else if let Change::SessionSnapshot { session, record } = change {
            for entry in record.entries() {
                if let Some(message) = entry.message {
                    add(message, *session, entry);
                }
            }
        }
    }

    /// Notes a message in a page of the backlog of the session at `position`.
    pub fn record_arrival_from_backlog_page(&mut self, position: usize, page_entry: &PageEntry) {
        let PageEntry { message, entry, .. } = page_entry;
        if let Some(id) = global_id(message).filter(|id| self.in_transit.contains(id))
            && !may_be_retained_message_for_new_subscription(entry)
        {
            self.arrived.insert((id, position, entry.group));
        }
    }

    fn contains(&self, id: Option<GlobalId>, position: usize, group: Option<NonZeroU32>) -> bool {
        let Some(id) = id else {
            return false;
        };
        let mut arrived = self
            .arrived
            .range((id, position, None)..=(id, position, Some(NonZeroU32::MAX)));
        arrived.any(|(_, _, other)| Delivery::may_be_same_group(group, *other))
    }
}

/// Returns whether a queue entry may be a retained message that was sent in response to a SUBSCRIBE. Such an entry
/// doesn't prove that the session also got the message when it was published. With Retain As Published, a normal
/// delivery has the RETAIN flag too, so that message may be restored twice rather than lost.
fn may_be_retained_message_for_new_subscription(entry: &QueueEntry) -> bool {
    entry.retain
}

/// A subscription of a selected session.
#[derive(Clone)]
struct Subscriber {
    /// Index of the subscribing session in `Sessions::list`.
    position: usize,
    /// Identifier of the shared subscription, if it is one.
    group: Option<NonZeroU32>,
    options: SubscriptionState,
    partition: Option<Partition>,
}

impl Target for Subscriber {
    type Key = (usize, Option<NonZeroU32>);

    fn key(&self) -> Self::Key {
        (self.position, self.group)
    }
}

/// Appends to each restored session the messages of shared subscriptions that are only queued in a duplicate of the
/// session in another store. Such duplicates exist while a session moves between stores.
pub(super) fn add_shared_messages_from_duplicate_sessions(
    sessions: &mut Sessions<'_>,
    arrivals: &mut Arrivals<'_>,
    new_id: impl Fn(usize, MessageId) -> Option<MessageId>,
) {
    for (position, session) in sessions.list.iter_mut().enumerate() {
        for &(source, entry) in &session.shared_messages_in_duplicates {
            let Some(message) = entry.message else {
                continue;
            };
            let id = global_id_in(&arrivals.scans[source], message);
            // Add the message unless the session already has it, with or without its shared subscription. A move between
            // stores clears that field in the messages that it transfers.
            if !arrivals.contains(id, position, entry.group)
                && !arrivals.contains(id, position, None)
            {
                let message = new_id(source, message);
                debug_assert!(message.is_some(), "a shared message was not copied");
                session.delivered.push(QueueEntry {
                    message,
                    ..entry.clone()
                });
                arrivals
                    .arrived
                    .extend(id.map(|id| (id, position, entry.group)));
            }
        }
    }
}

/// Adds the messages in transit to the sessions that they are meant for. `new_id` returns the ID that a message of a
/// source has in the new store. Returns the number of messages for stores that are not among the sources.
pub(super) fn deliver(
    scans: &[Scan],
    sessions: &mut Sessions<'_>,
    mut arrivals: Arrivals<'_>,
    new_id: impl Fn(usize, MessageId) -> Option<MessageId>,
) -> usize {
    if scans.iter().all(|scan| scan.in_transit.is_empty()) {
        return 0;
    }
    let (index, unreleased) = (subscribers(sessions), unreleased_packets(scans));
    let mut cache = MatchCache::new(CacheLimits::default());
    let mut undeliverable = 0;
    for (source, scan) in scans.iter().enumerate() {
        for (turn, transit) in scan.in_transit.iter().enumerate() {
            let Some(message) = scan.state.message(transit.message) else {
                continue;
            };
            let Ok(topic) = TopicName::new_bounded(message.topic(), usize::MAX) else {
                continue;
            };
            let (id, group) = (global_id(message), group_of(transit));
            let (publisher, shared) = (
                sessions.position(source, message.publisher()),
                group.is_some(),
            );
            let mut matching = BTreeMap::<usize, Vec<SubscriptionState>>::new();
            for it in index.lookup(topic, &mut cache).iter() {
                let is_own = it.options.flags.no_local() && publisher == Some(it.position);
                // Any member of a shared subscription can receive a message that was queued for this subscription.
                let is_meant =
                    shared || sessions.list[it.position].stores.contains(&transit.target);
                let is_accepted = it
                    .partition
                    .as_ref()
                    .is_none_or(|partition| partition.accepts(&message.parts()));
                if it.group == group && is_meant && is_accepted && !is_own {
                    matching.entry(it.position).or_default().push(it.options);
                }
            }
            // The target node has received this QoS 2 message if it is waiting for the PUBREL with the message's packet
            // ID. This also works if the message has no cluster-wide ID, or compaction has removed the record of its
            // arrival.
            let is_unreleased = matches!(transit.entry.state, DeliveryState::Sent(packet_id)
                if unreleased.contains(&(scan.store, transit.target, packet_id)));
            let is_original = transit.target == SHARED_MESSAGES_ON_DISK_QUEUE_ID;
            let has_arrived = |position: &usize| {
                let session = &sessions.list[*position];
                let is_in_target =
                    session.exists_at_end_of_log && scans[session.source].store == transit.target;
                // This session may have received the message and then handed it over to another member of its shared
                // subscription. In that case, the record of the arrival doesn't prove that the session still has the
                // message.
                let may_be_donor = is_original || shared && session.source == source;
                !may_be_donor && arrivals.contains(id, *position, group)
                    || is_unreleased && is_in_target
            };
            let mut recipients: Vec<_> = matching.keys().copied().collect();
            if !shared {
                recipients.retain(|position| !has_arrived(position));
            } else if is_unreleased || recipients.iter().any(has_arrived) {
                continue;
            } else if !recipients.is_empty() {
                recipients = vec![recipients[turn % recipients.len()]];
            }
            if recipients.is_empty()
                && !is_original
                && scans.iter().all(|it| it.store != transit.target)
            {
                undeliverable += 1;
            }
            for position in recipients {
                let message = new_id(source, transit.message);
                debug_assert!(message.is_some(), "a message in transit was not copied");
                let session = &mut sessions.list[position];
                for copy in copies_for(transit, &session.record.client_id, &matching[&position]) {
                    session.delivered.push(QueueEntry {
                        message,
                        group,
                        ..copy
                    });
                    arrivals.arrived.extend(id.map(|id| (id, position, group)));
                }
            }
        }
    }
    undeliverable
}

/// Returns the entries that the router would queue for the matching subscriptions of an offline session, in its order:
/// one for each Subscription Identifier of a client [MQTT-3.3.4-5], and none with QoS 0.
fn copies_for(
    transit: &InTransit,
    client_id: &str,
    subscriptions: &[SubscriptionState],
) -> Vec<QueueEntry> {
    let is_bridge = client_id.starts_with(BRIDGE_CLIENT_ID_PREFIX);
    let mut subscriptions = subscriptions.to_vec();
    subscriptions.sort_by_key(|subscription| subscription.identifier);
    let mut copies: Vec<QueueEntry> = subscriptions
        .chunk_by(|one, other| is_bridge || one.identifier == other.identifier)
        .map(|same| entry_for(transit, same))
        .filter(|copy| copy.qos != Qos::AtMostOnce)
        .collect();
    copies.sort_by_key(|copy| Reverse(copy.qos));
    copies
}

/// Returns one delivery through several subscriptions of a session [MQTT-3.3.4-2] [MQTT-3.3.4-4].
fn entry_for(transit: &InTransit, subscriptions: &[SubscriptionState]) -> QueueEntry {
    let flags = || subscriptions.iter().map(|it| it.flags);
    let qos = flags().map(|it| it.delivery_qos(transit.entry.qos)).max();
    let mut identifiers = Vec::from_iter(subscriptions.iter().filter_map(|it| it.identifier));
    identifiers.dedup();
    QueueEntry {
        identifiers: identifiers.into(),
        state: DeliveryState::Pending,
        qos: qos.unwrap_or(Qos::AtMostOnce),
        retain: transit.entry.retain && flags().any(|it| it.retain_as_published()),
        ..transit.entry.clone()
    }
}

fn subscribers(sessions: &Sessions<'_>) -> SubscriptionIndex<Subscriber> {
    let index = SubscriptionIndex::new();
    for (position, session) in sessions.list.iter().enumerate() {
        for (text, options) in &session.record.subscriptions {
            // All filters were validated when the client subscribed.
            if let Ok(subscription) = Subscription::new_bounded(text, LEVELS_CEILING) {
                let subscriber = Subscriber {
                    position,
                    group: subscription.share.map(|_| group_identifier(text)),
                    options: *options,
                    partition: Partition::from_client_id(&session.record.client_id),
                };
                index.insert(subscription.filter, subscriber);
            }
        }
    }
    index
}

/// Returns sending store, receiving store and packet ID of the QoS 2 messages between nodes that wait for PUBREL.
fn unreleased_packets(scans: &[Scan]) -> HashSet<(u16, u16, PacketId)> {
    let mut packets = HashSet::new();
    for scan in scans {
        for session in scan.state.sessions.values() {
            if let Some(sender) = target_store_of_node_queue(&session.client_id) {
                packets.extend(session.received.iter().map(|id| (sender, scan.store, *id)));
            }
        }
    }
    packets
}

/// Returns the identifier of the shared subscription for which a message was queued.
fn group_of(transit: &InTransit) -> Option<NonZeroU32> {
    Recipients::of_queued(&transit.entry.identifiers).group()
}

fn global_id_in(scan: &Scan, message: MessageId) -> Option<GlobalId> {
    global_id(scan.state.message(message)?)
}

fn global_id(message: &Message) -> Option<GlobalId> {
    Provenance::decode(message.provenance()).map(|it| (it.accepted_ms, it.serial))
}
