//! Routing plan: the decision about one message, made before anything happens to the message.

use std::collections::HashSet;
use std::sync::Arc;

use dunlin_codec::Qos;
use dunlin_session::MessageParts;
use dunlin_topic::{MatchCache, Matches, Target as _, TopicName};

use super::delivery_options::{DeliveryOptions, MessageFlags};
use crate::partitions::PartitionCache;
use crate::ports::recipients::Recipients;
use crate::ports::{Forwarder, LocalMembers, PlanRequest, RemotePlan};
use crate::publication::Origin;
use crate::retained::limits::RetainedLimit;
use crate::retained::store::TopicLock;
use crate::retained::values::is_local_sys_message;
use crate::router::Router;
use crate::sessions::session::{QueueOwner, Session};
use crate::store_log::StoreLog;
use crate::subscriptions::groups::Group;
use crate::subscriptions::observer::Observer;
use crate::subscriptions::replaced::ReplacedGroups;
use crate::subscriptions::strategy::ShareStrategy;
use crate::subscriptions::target::{PartitionTarget, Target};

/// Decision about one message: which sessions on this node get it, which other nodes get it now or later, and what is
/// retained.
///
/// The plan has no list of the deliveries on this node. [`Plan::for_each_local`] computes them from the matching
/// subscriptions whenever they are needed, so that a plan adds no cost for most messages.
pub(crate) struct Plan<'m> {
    pub topic: TopicName<'m>,
    /// The message. It keeps its RETAIN flag even if it isn't retained [MQTT-3.3.1-13].
    pub message: &'m MessageParts<'m>,
    pub matches: &'m Matches<Target>,
    pub retained: RetainedPlan,
    /// Lock that keeps other publishers and new subscriptions of the topic waiting until this message is retained and
    /// queued. `None` unless this message replaces or clears the topic's retained message.
    pub topic_lock: Option<TopicLock<'m>>,
    /// Other nodes that get the message; `None` if it stays on this node.
    pub remote: Option<RemotePlan>,
    strategy: ShareStrategy,
    replaced: &'m ReplacedGroups,
    /// Local sessions that get the message.
    recipients: Recipients,
    /// Whether another node has sent the message. That node has also chosen the members of shared subscriptions.
    pub is_from_node: bool,
    /// Whether the message is queued in the background, for one batch (slice) of subscribers at a time. That happens if
    /// it has very many subscribers, or an earlier message with the same topic is still being queued in this way.
    /// `matches` may then list only the shared subscriptions.
    pub is_sliced: bool,
}

/// Effect of a message on the retained message of its topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RetainedPlan {
    /// The retained message stays as it is.
    #[default]
    Unchanged,
    /// The message becomes the retained message of its topic.
    Replaced,
    /// The retained message is removed, because the new message has no payload.
    Cleared,
    /// The message isn't retained, because this limit is reached. An older retained message of the topic is removed,
    /// because new subscribers would mistake it for the latest.
    Refused(RetainedLimit),
}

impl RetainedPlan {
    /// Returns whether the message replaces or clears the retained message of its topic.
    #[inline]
    pub(crate) fn changes_retained_message(self) -> bool {
        matches!(self, RetainedPlan::Replaced | RetainedPlan::Cleared)
    }
}

/// Recipient of a message on this node.
pub(crate) enum LocalDelivery<'m> {
    /// Session with one or more matching subscriptions, which are merged into one delivery. A client has one delivery for
    /// each Subscription Identifier. The options are `None` if the session matches but doesn't get the message, for
    /// example because of No Local.
    Session(&'m Arc<Session>, Option<DeliveryOptions>),
    /// Shared subscription: one of its members on this node gets the message.
    Shared(&'m Arc<Group>),
    Observer(&'m Arc<Observer>),
}

impl<'m> Plan<'m> {
    /// Decides what happens to a message on this node. Changes nothing, but loads the stored sessions that may get it,
    /// and locks the topic of a retained message.
    #[inline(always)]
    pub fn new(
        router: &'m Router,
        cache: &'m mut MatchCache<Target>,
        topic: TopicName<'m>,
        message: &'m MessageParts<'m>,
        origin: Origin,
        is_from_peer: bool,
    ) -> Self {
        let unloaded = &router.sessions.directory.unloaded;
        unloaded.load_subscribers_of_topic(topic.as_str());
        let is_from_node = is_from_peer || origin.is_from_other_node();
        let retained = if message.retain {
            plan_retained(router, message, origin, is_from_node)
        } else {
            RetainedPlan::Unchanged
        };
        // The lock precedes the lookup, so that a new subscription either matches the message or finds it retained.
        let topic_lock = if retained.changes_retained_message() {
            Some(router.retained.lock_topic(topic))
        } else {
            None
        };
        let matches = router.subscriptions.index.lookup(topic, cache);
        Plan {
            retained,
            topic_lock,
            is_sliced: matches.unlisted > 0 || router.large_fan_outs.has_topic(topic.as_str()),
            ..Plan::for_subscription_batch(router, topic, message, matches, origin, is_from_node)
        }
    }

    /// Returns the plan for delivering a message to the subscriptions in `matches`, which can be one batch (page) of a
    /// very long list of matching subscriptions. The plan retains nothing and includes no other nodes.
    #[inline]
    pub fn for_subscription_batch(
        router: &'m Router,
        topic: TopicName<'m>,
        message: &'m MessageParts<'m>,
        matches: &'m Matches<Target>,
        origin: Origin,
        is_from_node: bool,
    ) -> Self {
        Plan {
            topic,
            message,
            matches,
            retained: RetainedPlan::Unchanged,
            topic_lock: None,
            remote: None,
            strategy: router.settings().share_strategy,
            replaced: &router.subscriptions.replaced,
            recipients: origin.recipients(),
            is_from_node,
            is_sliced: false,
        }
    }

    /// Decides which other nodes get the message, unless it must stay on this node. `is_preview` is set if the message
    /// won't be sent.
    #[inline(never)]
    pub fn add_remote(&mut self, forwarder: &mut dyn Forwarder, origin: Origin, is_preview: bool) {
        let group = match origin {
            // The message was meant for a member on this node, but the last one has left.
            Origin::Node {
                recipients: Recipients::GroupMember(group),
                ..
            } if !self.groups().any(|local| local.identifier() == group) => Some(group),
            _ if self.may_leave_node(origin) => None,
            _ => return,
        };
        let mut remote = forwarder.plan(PlanRequest {
            topic: self.topic,
            message: self.message,
            is_recorded: must_store_until_forwarded(origin),
            must_stay_stored: false,
            group,
            local_members: &|subscription| {
                let mut groups = self.groups();
                let group = groups.find(|group| *group.subscription() == *subscription);
                group.map_or(LocalMembers::None, |group| group.availability())
            },
            strategy: self.strategy,
            is_preview,
        });
        if group.is_none() {
            remote.groups.retain(|delivery| {
                !self
                    .replaced
                    .is_served_by_declared_queue(&delivery.subscription, self.topic)
            });
        }
        // Every other node gets a retained message, with or without subscribers.
        self.remote = Some(remote)
            .filter(|remote| !remote.is_empty() || self.retained.changes_retained_message());
    }

    /// Decides which other node gets the message for a shared subscription, because no member on this node has accepted
    /// it. Does nothing for the server's own `$SYS` messages, which stay on this node.
    #[cold]
    pub fn add_remote_group(
        &mut self,
        forwarder: &mut dyn Forwarder,
        group: &Group,
        origin: Origin,
    ) {
        if is_local_sys_message(self.message) {
            return;
        }
        let remote = forwarder.plan(PlanRequest {
            topic: self.topic,
            message: self.message,
            is_recorded: must_store_until_forwarded(origin),
            must_stay_stored: false,
            group: Some(group.identifier()),
            local_members: &|_| LocalMembers::None,
            strategy: self.strategy,
            is_preview: false,
        });
        let planned = self.remote.get_or_insert_default();
        planned.groups.extend(remote.groups);
    }

    /// Returns whether the message may go to other nodes. The server's own `$SYS` messages and messages from other
    /// nodes stay on this node.
    fn may_leave_node(&self, origin: Origin) -> bool {
        !is_local_sys_message(self.message) && !origin.is_from_other_node()
    }

    /// Returns whether the message must wait, because it has to be stored and the store has a backlog of uncommitted
    /// changes.
    #[inline(always)]
    pub fn must_wait_for_busy_store(&self, store: &StoreLog, origin: Origin) -> bool {
        let message = self.message;
        let is_retained = self.retained.changes_retained_message();
        (message.qos != Qos::AtMostOnce || is_retained)
            && store.is_busy()
            && (is_retained && !is_local_sys_message(message)
                || origin.may_record_packet_id_or_will_deletion()
                || self.has_stored_recipient())
    }

    /// Returns whether any matching subscriber has a session that is stored on disk. Also returns `true` if there are
    /// too many matches to list them all.
    #[cold]
    fn has_stored_recipient(&self) -> bool {
        self.matches.unlisted > 0
            || self.matches.iter().any(|target| match target {
                Target::Session(target) => target.session.is_stored(),
                Target::Partition(target) => target.subscriber.session.is_stored(),
                Target::Group(group) => group.is_stored(),
                Target::Observer(_) => false,
            })
    }

    /// Returns the shared subscriptions with members on this node that match the message.
    fn groups(&self) -> impl Iterator<Item = &'m Arc<Group>> {
        self.matches.iter().filter_map(|target| match target {
            Target::Group(group) => Some(group),
            Target::Session(_) | Target::Partition(_) | Target::Observer(_) => None,
        })
    }

    /// Returns whether the message must be copied out of its packet, because this node delivers, retains or queues it.
    #[inline]
    pub fn needs_owned_message(&self) -> bool {
        let mut remote = self.remote.iter();
        !self.matches.is_empty()
            || self.retained.changes_retained_message()
            || remote.any(|remote| remote.unnumbered_destinations().next().is_some())
    }

    /// Returns whether [`Plan::for_each_local`] has at most one delivery for each session and Subscription Identifier.
    /// Slow: only for assertions.
    pub fn has_distinct_deliveries(&self) -> bool {
        let mut deliveries = HashSet::new();
        let mut are_distinct = true;
        self.for_each_local(|local| {
            if let LocalDelivery::Session(session, Some(options)) = local {
                let identifier = options.identifiers.as_slice().first().copied();
                let is_new = deliveries.insert((session.id, identifier));
                if !is_new {
                    are_distinct = false;
                }
            }
        });
        are_distinct
    }

    /// Calls `visit` for each delivery on this node. Those of one session follow each other.
    #[inline(always)]
    pub fn for_each_local(&self, mut visit: impl FnMut(LocalDelivery<'m>)) {
        let exact = self.matches.exact.as_deref().unwrap_or_default();
        let wildcard = self.matches.wildcard.as_deref().unwrap_or_default();
        let message = MessageFlags::from(self.message);
        if self.matches.has_duplicates {
            return self.for_each_recipient_deduplicated(exact, wildcard, message, visit);
        }
        let partitions = PartitionCache::default();
        for target in exact.iter().chain(wildcard) {
            let local = match target {
                Target::Partition(target) => self.partition_delivery(target, &partitions),
                Target::Session(target) => {
                    self.session_delivery(&target.session, || DeliveryOptions::new(target, message))
                }
                Target::Group(group) => self.group_delivery(group),
                Target::Observer(observer) => self.observer_delivery(observer),
            };
            if let Some(local) = local {
                visit(local);
            }
        }
    }

    #[cold]
    fn for_each_recipient_deduplicated(
        &self,
        exact: &'m [Target],
        wildcard: &'m [Target],
        message: MessageFlags,
        mut visit: impl FnMut(LocalDelivery<'m>),
    ) {
        let mut all: Vec<&Target> = exact.iter().chain(wildcard).collect();
        all.sort_by_key(|target| target.key());
        for targets_of_session in all.chunk_by(|one, other| one.key() == other.key()) {
            let subscribers = targets_of_session
                .iter()
                .filter_map(|target| target.subscriber());
            // Bridges use identifiers for requests to the broker, and must forward each message once.
            if let Target::Session(first) = targets_of_session[0]
                && first.session.owner() == QueueOwner::Client
                && subscribers
                    .clone()
                    .any(|other| other.identifier != first.identifier)
            {
                let copies = DeliveryOptions::per_identifier(subscribers.clone(), message);
                if !copies.is_empty() {
                    for options in copies {
                        if let Some(local) = self.session_delivery(&first.session, || Some(options))
                        {
                            visit(local);
                        }
                    }
                    continue;
                }
            }
            let merged = || DeliveryOptions::merge(subscribers, message);
            let local = match targets_of_session[0] {
                Target::Session(first) => self.session_delivery(&first.session, merged),
                Target::Partition(first) if first.partition.accepts(self.message) => {
                    self.session_delivery(&first.subscriber.session, merged)
                }
                Target::Partition(_) => None,
                Target::Group(group) => self.group_delivery(group),
                Target::Observer(observer) => self.observer_delivery(observer),
            };
            if let Some(local) = local {
                visit(local);
            }
        }
    }

    /// Returns the delivery to a session with matching subscriptions, or `None` if the message's [`Recipients`] exclude
    /// the session.
    #[inline]
    fn session_delivery(
        &self,
        session: &'m Arc<Session>,
        options: impl FnOnce() -> Option<DeliveryOptions>,
    ) -> Option<LocalDelivery<'m>> {
        let is_included = match self.recipients {
            Recipients::All | Recipients::Unshared => true,
            Recipients::Persistent => session.is_stored(),
            Recipients::Shared | Recipients::RetainedOnly | Recipients::GroupMember(_) => false,
        };
        is_included.then(|| LocalDelivery::Session(session, options()))
    }

    /// Returns the delivery to a partition, or `None` if the message belongs to another one.
    #[inline(never)]
    fn partition_delivery(
        &self,
        target: &'m PartitionTarget,
        cache: &PartitionCache<'m>,
    ) -> Option<LocalDelivery<'m>> {
        if !cache.accepts(&target.partition, self.message) {
            return None;
        }
        let options = || DeliveryOptions::new(&target.subscriber, self.message.into());
        self.session_delivery(&target.subscriber.session, options)
    }

    /// Returns the delivery to a member of a shared subscription on this node, or `None` if no member here gets the
    /// message.
    fn group_delivery(&self, group: &'m Arc<Group>) -> Option<LocalDelivery<'m>> {
        let is_local = match self.recipients {
            Recipients::All | Recipients::Shared => {
                let mut remote = self.remote.iter().flat_map(|remote| &remote.groups);
                !self.is_from_node
                    && !remote.any(|delivery| *delivery.subscription == *group.subscription())
                    && !self
                        .replaced
                        .is_served_by_declared_queue(group.subscription(), self.topic)
            }
            Recipients::GroupMember(identifier) => group.identifier() == identifier,
            _ => false,
        };
        is_local.then_some(LocalDelivery::Shared(group))
    }

    /// Returns the delivery to an observer, which lets an operator watch published messages. Returns `None` if the
    /// message is only for some kinds of recipients, such as one shared subscription: another node can send the same
    /// message once for each kind, and the observer must not see it twice.
    fn observer_delivery(&self, observer: &'m Arc<Observer>) -> Option<LocalDelivery<'m>> {
        let is_first = matches!(self.recipients, Recipients::All | Recipients::Unshared);
        is_first.then_some(LocalDelivery::Observer(observer))
    }
}

/// Decides whether a message replaces, clears or leaves the retained message of its topic. The limits for retained
/// messages don't apply to messages from other nodes, because the publisher's node has checked them. A message that
/// another node had queued changes nothing, because that node has sent the retained message separately.
#[cold]
fn plan_retained(
    router: &Router,
    message: &MessageParts<'_>,
    origin: Origin,
    is_from_node: bool,
) -> RetainedPlan {
    if let Origin::Node { .. }
    | Origin::Forwarded {
        is_retained: false, ..
    } = origin
    {
        return RetainedPlan::Unchanged;
    }
    if !is_from_node && let Err(limit) = router.check_retained(message) {
        RetainedPlan::Refused(limit)
    } else if message.payload.is_empty() {
        RetainedPlan::Cleared
    } else {
        RetainedPlan::Replaced
    }
}

/// Returns whether a message must be stored until the other nodes have it. This is the case if its packet ID is stored,
/// or if this node has taken the message from another node's queue.
fn must_store_until_forwarded(origin: Origin) -> bool {
    matches!(origin, Origin::Received { .. } | Origin::Node { .. })
}
