//! Forwarding of messages to other nodes, with one forwarder per thread.

use std::num::NonZeroU64;
use std::sync::Arc;

use dunlin_codec::Qos;
use dunlin_meta::{NodeId, StoreId};
use dunlin_router::Recipients;
use dunlin_router::ports::{
    self, Forwarded, GroupDelivery, GroupDestination, PendingAcks, PlanRequest, RemotePlan,
    ShareOutcome, StoreAction, StoreDelivery,
};
use dunlin_session::{MessageParts, SessionId};
use dunlin_topic::{CacheLimits, MatchCache};

use crate::frames::messages::{BatchHeader, Envelope, put_message};
use crate::messages::groups::RemoteGroup;
use crate::messages::link::{DeliveryClass, LaneKey, Link, NotSent, Stage};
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
            congested_links: Vec::new(),
        }
    }

    fn header(&self) -> BatchHeader {
        BatchHeader {
            epoch: self.routing.links.own_epoch(),
            thread: self.thread,
            ..BatchHeader::default()
        }
    }

    /// Adds a message to the next batch for a node. `subscribed` is the highest QoS with which
    /// known subscribers get it, or `None` if it is only sent to be retained.
    fn add(
        &mut self,
        link: &Arc<Link>,
        message: &MessageParts<'_>,
        envelope: Envelope<'_>,
        subscribed: Option<Qos>,
    ) -> Result<(), NotSent> {
        let is_numbered = envelope.is_numbered(message.qos);
        let is_retained = envelope.stamp.is_some();
        let header = self.header();
        // The delivery class depends on the publisher's QoS, so that messages of a publisher stay
        // in order.
        let class = match message.qos {
            _ if is_numbered => DeliveryClass::Numbered { is_retained },
            Qos::AtMostOnce => DeliveryClass::AtMostOnce,
            _ if envelope.recipients == Recipients::RetainedOnly => DeliveryClass::Awaited,
            Qos::AtLeastOnce => DeliveryClass::Shared,
            Qos::ExactlyOnce if envelope.shared.is_some() => DeliveryClass::Awaited,
            Qos::ExactlyOnce => DeliveryClass::Qos2,
        };
        let qos = if is_numbered {
            message.qos
        } else {
            confirmed_qos(message, envelope.stamp, subscribed)
        };
        let acks = match qos {
            Qos::AtMostOnce if is_retained => Some(&self.retained_acks),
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
        let added = link.add(header, class, Some(key), acks, put);
        match (added, envelope.stamp) {
            (Ok(()), _) => {
                add_once(&mut self.unsent_links, link);
                if link.needs_credit() {
                    add_once(&mut self.congested_links, link);
                }
            }
            // Subscribers on the node get a QoS 1 message later from the queue, but its value must be updated now.
            (Err(_), Some(stamp)) if envelope.recipients == Recipients::All && link.is_up() => {
                self.send_value(link, message, stamp);
            }
            (Err(_), Some(_)) => link.mark_retained_missed(),
            (Err(_), None) => {}
        }
        added
    }

    /// Sends a retained message to a node without delivering it to subscribers.
    fn send_value(&mut self, link: &Arc<Link>, message: &MessageParts<'_>, stamp: u64) {
        let envelope = Envelope {
            stamp: Some(stamp),
            recipients: Recipients::RetainedOnly,
            ..Envelope::default()
        };
        // If the link refuses the value, its node is told to fetch it.
        let _ = self.add(link, message, envelope, None);
    }

    /// Sends a retained message to the nodes that are up, except those to which `plan` sends it anyway.
    fn send_retained(
        &mut self,
        message: &MessageParts<'_>,
        stamp: u64,
        plan: &RemotePlan,
        forwarded: &mut Forwarded,
    ) {
        let links = self.routing.links.load();
        for link in links.values().filter(|link| link.is_up()) {
            let mut stores = plan.stores.iter();
            let store = stores.find(|store| store.store_id == link.store.get());
            match store.filter(|store| store.action != StoreAction::Drop) {
                // After a failover, the routes of a store may still name its previous node.
                Some(store) if passes_link(store) && store.node == link.node.0 => {}
                Some(_) => self.send_value(link, message, stamp),
                // The message is also delivered without a known subscriber: a client may be subscribing right now, and
                // may have read the previous one.
                None => {
                    let envelope = Envelope {
                        stamp: Some(stamp),
                        ..Envelope::default()
                    };
                    if let Err(NotSent { number }) = self.add(link, message, envelope, None)
                        && message.qos == Qos::AtLeastOnce
                        && let Some(queue) =
                            offline_destination(link.store.get(), None, link.is_up())
                    {
                        forwarded.offline.push((queue, number));
                    }
                }
            }
        }
    }

    /// Returns the link that only numbers the messages for a store that no node serves.
    #[cold]
    fn link_of_unserved_store(&self, store: u16) -> Option<Arc<Link>> {
        let links = self.routing.store_links();
        let link = links.get(&StoreId::new(store)?)?;
        (link.node == self.routing.me).then(|| link.clone())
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
        if link.is_some_and(|link| self.add(&link, message, envelope, Some(qos)).is_ok()) {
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

/// Returns whether a message is added to the link for its store, which sends it or gives it a number for the queue.
fn passes_link(store: &StoreDelivery) -> bool {
    match store.action {
        StoreAction::Send => true,
        StoreAction::Queue(destination) => destination.is_numbered(),
        StoreAction::Drop => false,
    }
}

/// Returns whether a plan sends its message to a node now, and the publisher waits for the confirmation.
fn awaits_node(plan: &RemotePlan, qos: Qos, other: NodeId) -> bool {
    let is_awaited_store = |store: &StoreDelivery| {
        store.node == other.0
            && store.action == StoreAction::Send
            && (qos == Qos::AtLeastOnce
                || store.clean.max(store.persistent) > Some(Qos::AtMostOnce))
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
        planning::plan(&self.routing, &mut self.cache, &request)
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
            self.send_retained(message, stamp, plan, &mut forwarded);
        }
        for store in &plan.stores {
            let subscribed = store.clean.max(store.persistent);
            let unserved;
            let link = match links.get(&NodeId(store.node)) {
                _ if store.action == StoreAction::Drop => None,
                _ if !passes_link(store) => continue,
                Some(link) => Some(link),
                None => {
                    unserved = self.link_of_unserved_store(store.store_id);
                    unserved.as_ref()
                }
            };
            let envelope = Envelope {
                stamp,
                ..Envelope::default()
            };
            let number = match link.map(|link| self.add(link, message, envelope, subscribed)) {
                Some(Ok(())) => {
                    forwarded.matched += 1;
                    continue;
                }
                Some(Err(NotSent { number })) => number,
                None => None,
            };
            let is_up = link.is_some_and(|link| link.is_up());
            match offline_destination(store.store_id, store.persistent, is_up) {
                Some(queue) if message.qos == Qos::AtLeastOnce => {
                    forwarded.offline.push((queue, number));
                }
                _ => {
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
                ShareOutcome::Queue(destination) => forwarded.offline.push((destination, None)),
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
        let mut acks = None;
        for store in &plan.stores {
            if let StoreAction::Queue(_) = store.action
                && let Some(link) = self.routing.links.load().get(&NodeId(store.node))
            {
                link.wait_for_qos_2_messages(self.thread, message.publisher, &mut acks);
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
            .filter(|link| is_retained || awaits_node(plan, message.qos, link.node))
            .find_map(|link| {
                let wait = link.request_credit(self.thread, message);
                wait.filter(|_| !has_turn_after(link.node))
            })
    }

    fn is_silent(&self, store_id: u16) -> bool {
        let links = self.routing.links.load();
        links
            .values()
            .any(|link| link.store.get() == store_id && link.stage() == Stage::Silent)
    }

    fn stores_of_group(&self, subscription: &str) -> Vec<u16> {
        let group = self.routing.groups.get(subscription);
        group.map(|group| group.store_ids()).unwrap_or_default()
    }

    fn replace_retained(&mut self, message: &MessageParts<'_>, stamp: u64) {
        let routing = self.routing.clone();
        for link in routing.links.load().values().filter(|link| link.is_up()) {
            self.send_value(link, message, stamp);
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
            for class in [DeliveryClass::Shared, DeliveryClass::Awaited] {
                let _ = link.add(header, class, None, Some(acks), |_| ());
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
