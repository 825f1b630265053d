//! Owned form of a routing plan, for display and for tests.

use std::num::NonZeroU32;
use std::sync::Arc;

use dunlin_codec::Qos;

use super::delay::is_refused_by_other_node;
use super::delivery_options::{DeliveryOptions, MessageFlags};
use super::plan::{LocalDelivery, Plan, RetainedPlan};
use super::readers;
use crate::admission::{Shortage, Verdict};
use crate::ports::{GroupDestination, StoreAction, StoreDelivery};
use crate::publication::Origin;
use crate::router::Router;
use crate::sessions::session::Session;
use crate::subscriptions::groups::FIRST_GROUP_KEY;

/// Number of subscriptions that are read from the topic index with one lock, if a message has very many.
const PAGE_SESSIONS: usize = 1024;

/// Decision about one message: which clients and nodes get it, and whether it is retained. Returned by
/// [`Dispatch::plan`](crate::Dispatch::plan).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoutingPlan {
    /// Sessions on this node with matching non-shared subscriptions, sorted by client ID. Each session appears once.
    pub sessions: Vec<PlannedSession>,
    /// Sorted client IDs of the sessions that have matching non-shared subscriptions, but may not read the message.
    /// They are not in `sessions`.
    pub denied: Vec<Arc<str>>,
    /// Matching shared subscriptions, sorted by name. One member of each gets the message.
    pub groups: Vec<PlannedGroup>,
    /// Other nodes with matching non-shared subscriptions, sorted by the ID of their session store.
    pub nodes: Vec<NodeDelivery>,
    /// Whether the message is refused, and reaches no subscriber, because a queue on another node is full.
    pub is_refused_by_other_node: bool,
    /// Effect on the retained message of the topic.
    pub retained: RetainedPlan,
}

/// Session on this node with a matching subscription.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedSession {
    pub client_id: Arc<str>,
    /// Highest QoS with which the client gets the message. `None` if the client doesn't get it: the client has published
    /// the message itself and subscribed with No Local, or another node may already have sent the message.
    pub qos: Option<Qos>,
    /// Subscription Identifiers of the matching subscriptions, sorted. A client gets one copy for each.
    pub identifiers: Vec<NonZeroU32>,
    /// Queue in which the message waits for the client. Describes the copy with the highest QoS.
    pub queue: QueueState,
}

/// State of a session's queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueState {
    pub is_connected: bool,
    /// Whether the queue doesn't take the message, because the client is offline and would get it with QoS 0.
    pub is_skipped: bool,
    /// Whether a queue limit is reached.
    pub is_full: bool,
    /// Decision about the message (accept, delay, refuse or drop) and the resource that is short, if the queue is full.
    pub verdict: Option<(Verdict, Shortage)>,
    /// Number of queued messages, which the client gets first.
    pub messages: usize,
}

/// Shared subscription that matches the message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedGroup {
    /// Subscription as text: `$share/name/filter`.
    pub subscription: Arc<str>,
    pub target: ShareTarget,
}

/// Member of a shared subscription that gets a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareTarget {
    /// Member on this node. Its queue is only full if those of all members that may read the message are.
    Member(PlannedSession),
    /// The message goes to another node, which chooses one of its own members of the shared subscription.
    Node(NodeDelivery),
    /// No member can get the message, because their nodes are down or they may not read it.
    Unavailable,
}

/// Delivery of a message to subscribers on another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeDelivery {
    /// ID of the session store with the subscribers. [`Cluster::node_name`](crate::ports::Cluster::node_name) returns
    /// the name of its node.
    pub store_id: u16,
    /// Maximum QoS with which subscribers get the message.
    pub qos: Qos,
    pub state: NodeDeliveryState,
}

/// Whether a message for another node is sent now, queued, refused or dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeDeliveryState {
    /// The message is sent to the node now.
    Sent,
    /// The message is queued on this node until the other node has received it. The other node may be down or slow. All
    /// messages with QoS 2 for persistent sessions are sent in this way.
    Queued,
    /// The message would be queued, but the queue is full and refuses it.
    Refused,
    /// The node is down, and no subscriber needs the message later.
    Dropped,
}

impl RoutingPlan {
    pub(crate) fn new(plan: &Plan<'_>, origin: Origin, router: &Router) -> Self {
        let message = MessageFlags::from(plan.message);
        let mut sessions = Vec::new();
        let mut denied: Vec<Arc<str>> = Vec::new();
        let mut groups = Vec::new();
        let time = &mut router.queues.capacity.plugin_time();
        let mut is_denied = |session: &Session, options: &DeliveryOptions| {
            readers::is_denied(session, plan.message.topic, options, time)
        };
        let published = (plan.message.topic, message.qos);
        let mut add = |local: LocalDelivery<'_>| match local {
            LocalDelivery::Session(session, Some(options)) if is_denied(session, &options) => {
                denied.push(session.client_id.clone());
            }
            LocalDelivery::Session(session, options) => {
                sessions.push(PlannedSession::new(session, options, published, router));
            }
            LocalDelivery::Shared(group) => {
                let members = group.connected_and_offline_members().into_iter().flatten();
                let mut readers = members.filter_map(|member| {
                    let options = DeliveryOptions::new(&member, message)?;
                    let may_read = !is_denied(&member.session, &options);
                    may_read.then(|| {
                        PlannedSession::new(&member.session, Some(options), published, router)
                    })
                });
                let member = match readers.next() {
                    Some(first) if first.queue.is_full => {
                        readers.find(|other| !other.queue.is_full).or(Some(first))
                    }
                    first => first,
                };
                groups.push(PlannedGroup {
                    subscription: group.subscription().into(),
                    target: member.map_or(ShareTarget::Unavailable, ShareTarget::Member),
                });
            }
            LocalDelivery::Observer(_) => {}
        };
        plan.for_each_local(&mut add);
        let mut after = None;
        let mut has_more = plan.matches.unlisted > 0;
        while has_more {
            let index = &router.subscriptions.index;
            let page = index.page(plan.topic, after, FIRST_GROUP_KEY, PAGE_SESSIONS);
            Plan::for_subscription_batch(
                router,
                plan.topic,
                plan.message,
                &page.matches,
                origin,
                plan.is_from_node,
            )
            .for_each_local(&mut add);
            after = page.next;
            has_more = page.next.is_some();
        }
        let remote = plan.remote.iter().flat_map(|remote| &remote.groups);
        groups.extend(remote.map(|group| PlannedGroup {
            subscription: group.subscription.clone(),
            target: match group.destination {
                GroupDestination::Node { store_id, qos, .. } => ShareTarget::Node(NodeDelivery {
                    store_id,
                    qos,
                    state: NodeDeliveryState::Sent,
                }),
                GroupDestination::Queue(destination) => ShareTarget::Node(NodeDelivery {
                    store_id: destination.store_id,
                    qos: destination.qos.min(message.qos),
                    state: NodeDeliveryState::Queued,
                }),
                GroupDestination::Unavailable => ShareTarget::Unavailable,
            },
        }));
        let stores = plan.remote.iter().flat_map(|remote| &remote.stores);
        let mut nodes: Vec<_> = stores.map(NodeDelivery::new).collect();
        for node in &mut nodes {
            node.check_queue(published, router);
        }
        sessions.sort_by(|one, other| one.client_id.cmp(&other.client_id));
        groups.sort_by(|one, other| one.subscription.cmp(&other.subscription));
        nodes.sort_by_key(|node| node.store_id);
        sessions.dedup_by(PlannedSession::merge_into);
        denied.sort_unstable();
        denied.dedup();
        // Access rules can depend on the QoS, and thus deny only some copies.
        denied.retain(|client_id| {
            sessions
                .binary_search_by(|session| session.client_id.cmp(client_id))
                .is_err()
        });
        RoutingPlan {
            sessions,
            denied,
            groups,
            nodes,
            is_refused_by_other_node: is_refused_by_other_node(router, plan),
            retained: plan.retained,
        }
    }
}

impl PlannedSession {
    fn new(
        session: &Session,
        options: Option<DeliveryOptions>,
        (topic, qos): (&str, Qos),
        router: &Router,
    ) -> Self {
        let delivery_qos = options.as_ref().map_or(qos, |options| options.qos);
        let identifiers = options
            .as_ref()
            .map(|options| options.identifiers.as_slice());
        let mut identifiers = identifiers.unwrap_or_default().to_vec();
        identifiers.sort_unstable();
        PlannedSession {
            client_id: session.client_id.clone(),
            qos: options.map(|options| options.qos),
            identifiers,
            queue: QueueState::new(router, session, (topic, qos), delivery_qos),
        }
    }

    /// Adds this copy of the message to `earlier` if both are for the same client. Returns whether they are.
    fn merge_into(&mut self, earlier: &mut Self) -> bool {
        if self.client_id != earlier.client_id {
            return false;
        }
        if self.qos > earlier.qos {
            earlier.qos = self.qos;
            earlier.queue = self.queue;
        }
        earlier.identifiers.append(&mut self.identifiers);
        earlier.identifiers.sort_unstable();
        true
    }
}

impl QueueState {
    /// Returns what a session's queue would do now with a message that has this topic and QoS, and that the client would
    /// get with `delivery_qos`.
    pub fn new(
        router: &Router,
        session: &Session,
        (topic, qos): (&str, Qos),
        delivery_qos: Qos,
    ) -> Self {
        let capacity = &router.queues.capacity;
        let verdict = capacity.verdict(session, topic, qos, delivery_qos);
        let is_connected = session.is_connected();
        QueueState {
            is_connected,
            is_skipped: capacity
                .limits_of(session)
                .skips(delivery_qos, is_connected),
            is_full: verdict.is_some(),
            verdict,
            messages: session.usage().total.messages,
        }
    }
}

impl NodeDelivery {
    fn check_queue(&mut self, (topic, qos): (&str, Qos), router: &Router) {
        let qos = qos.min(self.qos);
        if self.state == NodeDeliveryState::Queued
            && let Some(queue) = router.node_queue(self.store_id)
            && let Some((Verdict::Refuse, _)) =
                router.queues.capacity.verdict(&queue, topic, qos, qos)
        {
            self.state = NodeDeliveryState::Refused;
        }
    }

    fn new(store: &StoreDelivery) -> Self {
        let highest = store.clean.max(store.persistent);
        NodeDelivery {
            store_id: store.store_id,
            qos: highest.unwrap_or(Qos::AtMostOnce),
            state: match store.action {
                StoreAction::Send => NodeDeliveryState::Sent,
                StoreAction::Queue(_) => NodeDeliveryState::Queued,
                StoreAction::Drop => NodeDeliveryState::Dropped,
            },
        }
    }
}
