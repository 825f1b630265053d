//! Forwarding of messages to other nodes, with one forwarder per thread.

use std::num::NonZeroU64;
use std::sync::Arc;

use dunlin_codec::Qos;
use dunlin_meta::NodeId;
use dunlin_router::Recipients;
use dunlin_router::ports::{
    self, Forwarded, GroupDelivery, GroupDestination, PendingAcks, PlanRequest, RemotePlan,
    ShareOutcome, StoreAction, StoreDelivery,
};
use dunlin_session::{MessageParts, SessionId};
use dunlin_topic::{CacheLimits, MatchCache};

use crate::frames::messages::{BatchHeader, Envelope, put_message};
use crate::messages::groups::RemoteGroup;
use crate::messages::link::{DeliveryClass, LaneKey, Link};
use crate::messages::ordered::OrderKey;
use crate::messages::planning::{self, offline_destination};
use crate::messages::routes::Route;
use crate::messages::routing_table::RoutingTable;

pub(crate) struct Forwarder {
    routing: Arc<RoutingTable>,
    thread: u16,
    cache: MatchCache<Route>,
    acks: Option<Arc<PendingAcks>>,
    /// Acknowledgements for retained messages of QoS 0. Every node must get these messages, but no
    /// publisher waits for them.
    retained_acks: Arc<PendingAcks>,
    /// Links to other nodes with unsent messages.
    unsent_links: Vec<Arc<Link>>,
    /// Links on which retained QoS 1 messages have bypassed the queue, and may be unconfirmed.
    bypassed_links: Vec<Arc<Link>>,
    /// Links that needed credit when this thread last sent over them. Messages needn't look at other links.
    congested_links: Vec<Arc<Link>>,
}

impl Forwarder {
    pub fn new(routing: Arc<RoutingTable>, thread: u16) -> Self {
        Forwarder {
            routing,
            thread,
            cache: MatchCache::new(CacheLimits::default()),
            acks: None,
            retained_acks: Arc::default(),
            unsent_links: Vec::new(),
            bypassed_links: Vec::new(),
            congested_links: Vec::new(),
        }
    }

    fn header(&self) -> BatchHeader {
        BatchHeader {
            epoch: self.routing.links.own_epoch(),
            receiver_epoch: Default::default(),
            thread: self.thread,
            number: 0,
        }
    }

    /// Adds a message to the next batch for a node. `subscribed` is the highest QoS with which
    /// known subscribers get it, or `None` if it is only sent to be retained. Returns `false` if the link does
    /// not accept it.
    fn add(
        &mut self,
        link: &Arc<Link>,
        message: &MessageParts<'_>,
        envelope: Envelope<'_>,
        subscribed: Option<Qos>,
    ) -> bool {
        let qos = confirmed_qos(message, envelope.stamp, subscribed);
        // Only subscribers above QoS 0 get messages from the queue for their node.
        let may_be_queued = subscribed > Some(Qos::AtMostOnce);
        let header = self.header();
        // The delivery class depends on the publisher's QoS, so that messages of a publisher stay
        // in order.
        let class = match message.qos {
            Qos::AtLeastOnce if envelope.recipients == Recipients::RetainedOnly => {
                DeliveryClass::Awaited
            }
            // A retained message is also delivered without a known subscriber: a client may be subscribing right now, and
            // may have read the previous one.
            Qos::AtLeastOnce if !may_be_queued && link.must_queue_qos_1_messages(self.thread) => {
                if envelope.stamp.is_some() {
                    add_once(&mut self.bypassed_links, link);
                }
                DeliveryClass::Ordered(OrderKey::of(message))
            }
            Qos::AtLeastOnce if envelope.stamp.is_some() => DeliveryClass::Retained,
            Qos::AtLeastOnce => DeliveryClass::Queued,
            Qos::ExactlyOnce if subscribed.is_some() && envelope.shared.is_none() => {
                DeliveryClass::Ordered(OrderKey::of(message))
            }
            Qos::ExactlyOnce => DeliveryClass::Awaited,
            Qos::AtMostOnce => DeliveryClass::AtMostOnce,
        };
        let acks = match qos {
            Qos::AtMostOnce if envelope.stamp.is_some() => Some(&self.retained_acks),
            Qos::AtMostOnce => None,
            _ => Some(&*self.acks.get_or_insert_default()),
        };
        let now = match message.expires {
            Some(_) => self.routing.clock.now().wall,
            None => Default::default(),
        };
        let put = |out: &mut Vec<u8>| {
            let stored_in = envelope.stamp.and_then(|_| self.routing.retained_store());
            put_message(
                message,
                Envelope {
                    stored_in,
                    ..envelope
                },
                now,
                out,
            );
        };
        let key = LaneKey::of(message);
        let is_accepted = link.add(header, class, Some(key), acks, put);
        if !is_accepted && let Some(stamp) = envelope.stamp {
            match envelope.recipients {
                // The link has started queueing since the class was chosen.
                _ if class == DeliveryClass::Retained && !may_be_queued && link.is_up() => {
                    return self.add(link, message, envelope, subscribed);
                }
                // Subscribers on the node get a QoS 1 message later from the queue, but the node's
                // retained message must be updated now.
                Recipients::All if link.is_up() => {
                    self.send_retained(link, message, stamp, Recipients::RetainedOnly);
                }
                _ => link.mark_retained_missed(),
            }
        }
        if is_accepted {
            add_once(&mut self.unsent_links, link);
            if link.needs_credit() {
                add_once(&mut self.congested_links, link);
            }
        }
        is_accepted
    }

    /// Sends a retained message to a node without known subscribers, or to a node whose subscribers
    /// get the message in another way.
    fn send_retained(
        &mut self,
        link: &Arc<Link>,
        message: &MessageParts<'_>,
        stamp: u64,
        recipients: Recipients,
    ) {
        let envelope = Envelope {
            stamp: Some(stamp),
            recipients,
            ..Envelope::default()
        };
        self.add(link, message, envelope, None);
    }

    /// Sends a message to another node for one member of a shared subscription. `tries` is the
    /// number of nodes that had no available member.
    pub fn send_to_group(
        &mut self,
        message: &MessageParts<'_>,
        group: &RemoteGroup,
        tries: u8,
    ) -> ShareOutcome {
        let routing = self.routing.clone();
        let turn = group.next_turn();
        match routing.groups.choose(group, turn, message.qos) {
            GroupDestination::Node { node, qos, .. } => {
                self.add_for_group(message, &group.subscription, (node, qos), tries)
            }
            GroupDestination::Queue(destination) => ShareOutcome::Queue(destination),
            GroupDestination::Unavailable => ShareOutcome::NoMembers,
        }
    }

    /// Sends a message for a shared subscription to another node, because no member on the node `me` has accepted it.
    ///
    /// After `MAX_PREFERRED_NODES_TRIED` nodes, the message visits every reachable node with members, because the only
    /// member that may read it can be on any of them. That member can also be on an unreachable node, which perhaps
    /// only one visited node has noticed. So the message makes a second round, in which the first node that knows of an
    /// unreachable node queues the message for it.
    pub fn forward_to_next_group_node(
        &mut self,
        message: &MessageParts<'_>,
        group: &RemoteGroup,
        me: NodeId,
        tries: u8,
    ) -> ShareOutcome {
        let Some(visited) = tries.checked_sub(MAX_PREFERRED_NODES_TRIED) else {
            return self.send_to_group(message, group, tries);
        };
        let groups = &self.routing.groups;
        let others = group.store_count();
        let next = groups.next_node(group, me).filter(|_| tries < u8::MAX);
        if next.is_none() || usize::from(visited) >= others {
            if let Some(queue) = groups.queue_for_unreachable_member_node(group, message.qos) {
                return ShareOutcome::Queue(queue);
            }
            let needs_second_round = others > 1 && message.qos != Qos::AtMostOnce;
            if !needs_second_round || usize::from(visited) > 2 * others {
                return ShareOutcome::NoMembers;
            }
        }
        let Some((node, qos)) = next else {
            return ShareOutcome::NoMembers;
        };
        let destination = (node.0, qos.min(message.qos));
        self.add_for_group(message, &group.subscription, destination, tries)
    }

    /// Adds a message for one member of a shared subscription to the next batch for a node. If the
    /// link does not accept it, for example because the node has become unresponsive in the meantime,
    /// the message must be queued.
    fn add_for_group(
        &mut self,
        message: &MessageParts<'_>,
        subscription: &str,
        (node, qos): (NonZeroU64, Qos),
        tries: u8,
    ) -> ShareOutcome {
        let envelope = Envelope {
            shared: Some((subscription, tries)),
            ..Envelope::default()
        };
        let link = self.routing.links.get(NodeId(node));
        if link.is_some_and(|link| self.add(&link, message, envelope, Some(qos))) {
            return ShareOutcome::Sent;
        }
        let groups = &self.routing.groups;
        let queue = |group: Arc<RemoteGroup>| groups.choose_queue(&group, group.next_turn(), true);
        let destination = groups.get(subscription).and_then(queue);
        destination.map_or(ShareOutcome::NoMembers, ShareOutcome::Queue)
    }
}

fn add_once(links: &mut Vec<Arc<Link>>, link: &Arc<Link>) {
    if !links.iter().any(|other| Arc::ptr_eq(other, link)) {
        links.push(link.clone());
    }
}

/// Returns whether a plan sends its message to a node now, and the publisher waits for the confirmation.
fn awaits_node(plan: &RemotePlan, other: NodeId) -> bool {
    let is_awaited_store = |store: &StoreDelivery| {
        store.node == other.0
            && store.action == StoreAction::Send
            && store.clean.max(store.persistent) > Some(Qos::AtMostOnce)
    };
    let is_awaited_group = |group: &GroupDelivery| match group.destination {
        GroupDestination::Node { node, qos, .. } => node == other.0 && qos != Qos::AtMostOnce,
        GroupDestination::Queue(_) | GroupDestination::Unavailable => false,
    };
    plan.stores.iter().any(is_awaited_store) || plan.groups.iter().any(is_awaited_group)
}

/// Returns the QoS that decides whether a publisher waits for another node. A retained message, which has a `stamp`,
/// keeps the publisher's QoS even if all subscribers have a lower one.
fn confirmed_qos(message: &MessageParts<'_>, stamp: Option<u64>, subscribed: Option<Qos>) -> Qos {
    let highest = subscribed.filter(|_| stamp.is_none());
    highest.unwrap_or(message.qos)
}

/// Maximum number of nodes that are chosen by load balancing for a shared subscription's message. If none of them has
/// an available member, the message visits the nodes in the order of their IDs.
const MAX_PREFERRED_NODES_TRIED: u8 = 4;

impl ports::Forwarder for Forwarder {
    fn plan(&mut self, request: PlanRequest<'_>) -> RemotePlan {
        planning::plan(&self.routing, &mut self.cache, self.thread, &request)
    }

    fn send(
        &mut self,
        message: &MessageParts<'_>,
        stamp: Option<u64>,
        plan: &RemotePlan,
    ) -> Forwarded {
        let mut forwarded = Forwarded::default();
        let links = self.routing.links.load();
        if let Some(stamp) = stamp {
            // Every node keeps retained messages, with or without subscribers.
            for link in links.values().filter(|link| link.is_up()) {
                // After a failover, the routes of a store may still name its previous node.
                let mut stores = plan.stores.iter();
                let store = stores.find(|store| store.store_id == link.store.get());
                let recipients = match store.map(|store| store.action) {
                    Some(StoreAction::Send) if store.is_some_and(|it| it.node == link.node.0) => {
                        continue;
                    }
                    Some(StoreAction::Send) => Recipients::RetainedOnly,
                    // The node's subscribers get the message later, from this node's queue for that node. The retained
                    // copy is sent now, because all nodes that are up must have it before the publisher is
                    // acknowledged.
                    Some(StoreAction::Queue(_)) => Recipients::RetainedOnly,
                    Some(StoreAction::Drop) | None => Recipients::All,
                };
                self.send_retained(link, message, stamp, recipients);
            }
        }
        for store in &plan.stores {
            let subscribed = store.clean.max(store.persistent);
            let link = match store.action {
                StoreAction::Send => links.get(&NodeId(store.node)),
                StoreAction::Drop => None,
                StoreAction::Queue(_) => continue,
            };
            let envelope = Envelope {
                stamp,
                ..Envelope::default()
            };
            if link.is_some_and(|link| self.add(link, message, envelope, subscribed)) {
                forwarded.matched += 1;
                continue;
            }
            // If the node has gone down or become unresponsive since the message was planned, the
            // message is queued.
            let is_up = link.is_some_and(|link| link.is_up());
            match offline_destination(store, is_up) {
                Some(destination) => {
                    link.inspect(|link| link.block_during_mode_change());
                    forwarded.offline.push(destination);
                }
                None => {
                    forwarded.matched += 1;
                    let qos = confirmed_qos(message, stamp, subscribed);
                    forwarded.full += usize::from(qos != Qos::AtMostOnce);
                }
            }
        }
        for group in &plan.groups {
            let outcome = match group.destination {
                GroupDestination::Node { node, qos, .. } => {
                    self.add_for_group(message, &group.subscription, (node, qos), 0)
                }
                GroupDestination::Unavailable => ShareOutcome::NoMembers,
                GroupDestination::Queue(_) => continue,
            };
            match outcome {
                ShareOutcome::Queue(destination) => forwarded.offline.push(destination),
                ShareOutcome::Sent => forwarded.matched += 1,
                ShareOutcome::NoMembers => {
                    forwarded.matched += 1;
                    forwarded.full += 1;
                }
            }
        }
        forwarded
    }

    fn wait_for_sent_messages(
        &mut self,
        message: &MessageParts<'_>,
        plan: &RemotePlan,
    ) -> Option<Arc<PendingAcks>> {
        let is_queued = |store: &&StoreDelivery| matches!(store.action, StoreAction::Queue(_));
        let queued_for = || {
            plan.stores
                .iter()
                .filter(is_queued)
                .map(|store| NodeId(store.node))
        };
        let thread = self.thread;
        let mut acks = None;
        let mut wait_for =
            |link: &Link| link.wait_for_ordered_messages(thread, OrderKey::of(message), &mut acks);
        if message.qos == Qos::ExactlyOnce {
            for node in queued_for() {
                if let Some(link) = self.routing.links.load().get(&node) {
                    wait_for(link);
                }
            }
        } else if !self.bypassed_links.is_empty() {
            self.bypassed_links
                .retain(|link| link.has_ordered_qos_1_messages(thread));
            for link in &self.bypassed_links {
                // A message that bypasses the queue too follows the earlier ones in their lane.
                if !link.must_queue_qos_1_messages(thread)
                    || queued_for().any(|node| node == link.node)
                {
                    wait_for(link);
                }
            }
        }
        acks
    }

    fn wait_for_credit(
        &mut self,
        message: &MessageParts<'_>,
        plan: &RemotePlan,
        is_retained: bool,
    ) -> Option<Arc<PendingAcks>> {
        self.congested_links.retain(|link| link.needs_credit());
        self.congested_links.sort_unstable_by_key(|link| link.node);
        // See `Credit::has_turn`.
        let has_turn_after = |node: NodeId| {
            let links = self.routing.links.load();
            links
                .values()
                .any(|link| link.node > node && link.has_turn(message.publisher))
        };
        self.congested_links
            .iter()
            .filter(|link| is_retained || awaits_node(plan, link.node))
            .find_map(|link| {
                let wait = link.request_credit(self.thread, message);
                wait.filter(|_| !has_turn_after(link.node))
            })
    }

    fn is_silent(&self, store_id: u16) -> bool {
        let links = self.routing.links.load();
        links
            .values()
            .any(|link| link.store.get() == store_id && link.is_silent())
    }

    fn replace_retained(&mut self, message: &MessageParts<'_>, stamp: u64) {
        let routing = self.routing.clone();
        for link in routing.links.load().values().filter(|link| link.is_up()) {
            self.send_retained(link, message, stamp, Recipients::RetainedOnly);
        }
    }

    fn forward_to_group(&mut self, message: &MessageParts<'_>, subscription: &str) -> ShareOutcome {
        let group = self.routing.groups.get(subscription);
        group.map_or(ShareOutcome::NoMembers, |group| {
            self.send_to_group(message, &group, 0)
        })
    }

    fn request_all_acks(&mut self) {
        let header = self.header();
        let acks = self.acks.get_or_insert_default();
        for link in self
            .routing
            .links
            .load()
            .values()
            .filter(|link| link.is_up())
        {
            // The other node confirms an empty batch only after all earlier batches of the same
            // lane, which is an ordered sequence.
            for class in [DeliveryClass::Queued, DeliveryClass::Awaited] {
                link.add(header, class, None, Some(acks), |_| ());
            }
            link.wait_for_all_threads(acks);
            link.flush(self.thread);
        }
    }

    fn connection_ended(&mut self, client_id: &Arc<str>, publisher: SessionId) {
        let links = &self.routing.links;
        links.reconnects.connection_ended(client_id, |acks| {
            for link in links.load().values().filter(|link| link.is_responsive()) {
                link.track_unconfirmed_messages_of(self.thread, publisher, acks);
            }
        });
    }

    fn take_pending_acks(&mut self) -> Option<Arc<PendingAcks>> {
        self.acks.take()
    }

    fn has_unsent(&self) -> bool {
        !self.unsent_links.is_empty()
    }

    fn flush(&mut self) {
        let thread = self.thread;
        self.unsent_links
            .drain(..)
            .for_each(|link| link.flush(thread));
    }
}
