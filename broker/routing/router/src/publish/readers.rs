//! Counts of the subscribers that may and may not read a message. Publishers don't need them, so they are not a result of
//! publishing.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::delivery_options::{DeliveryOptions, MessageFlags};
use super::plan::{LocalDelivery, Plan};
use crate::ports::{
    Forwarder, LocalMembers, PlanRequest, PluginTime, ReadDecision, ReadRequest, StoreAction,
};
use crate::publication::Publication;
use crate::router::Router;
use crate::sessions::access;
use crate::sessions::session::Session;
use crate::subscriptions::groups::{Group, MAX_FALLBACK_MEMBERS};
use crate::subscriptions::subscriber::SessionTarget;
use crate::subscriptions::target::Target;

/// Number of subscriptions that one call of [`Router::count_readers`] checks.
const STEP_SUBSCRIPTIONS: usize = 512;
/// Number of members from which a shared subscription never counts as denied, because all are checked in one step.
const MAX_CHECKED_MEMBERS: usize = 10_000;

/// Subscribers of a message on this node, or a part of them. Like in [`Published`](crate::Published), a client counts once
/// for each copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Readers {
    /// Number of non-shared subscribers that may read the message, or whose permission can't be decided now.
    pub allowed: usize,
    /// Number of non-shared subscribers that may not read the message.
    pub denied: usize,
    /// Shared subscriptions of which no member on this node may read the message.
    pub denied_groups: Vec<String>,
    /// Value of `after` for the remaining subscribers; `None` if there are none.
    pub next: Option<u64>,
}

/// Session stores on other nodes that have subscribers of a message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RemoteReaders {
    /// Stores with non-shared subscriptions.
    pub stores: Vec<u16>,
    /// Shared subscriptions with members on other nodes.
    pub groups: Vec<GroupStores>,
    /// Stores in `stores` and `groups` whose nodes aren't known to be silent or far behind.
    pub responsive: BTreeSet<u16>,
}

/// Places at which a shared subscription has members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStores {
    /// Subscription as text: `$share/name/filter`.
    pub subscription: Arc<str>,
    pub has_local_members: bool,
    /// Session stores on other nodes.
    pub stores: Vec<u16>,
}

impl Router {
    /// Checks the read permissions of the next subscribers of a message on this node, which takes about a millisecond.
    /// `after` is `None`, or [`Readers::next`] of the previous call. Nothing is queued, logged or counted in metrics.
    pub fn count_readers(&self, publication: &Publication<'_>, after: Option<u64>) -> Readers {
        let topic = publication.topic;
        let unloaded = &self.sessions.directory.unloaded;
        unloaded.load_subscribers_of_topic(topic.as_str());
        let after = after.map(|key| key.min(u64::MAX - 1));
        let index = &self.subscriptions.index;
        let page = index.page(topic, after, u64::MAX, STEP_SUBSCRIPTIONS);
        // The key of a message may depend on parts that the caller lacks, so any partition may be the one that gets it.
        let partitions = page.matches.iter().filter_map(|target| match target {
            Target::Partition(target) => Some(target.subscriber.session.id),
            Target::Session(_) | Target::Group(_) | Target::Observer(_) => None,
        });
        let partitions = Vec::from_iter(partitions);
        let mut readers = Readers {
            allowed: usize::from(!partitions.is_empty()),
            next: page.next,
            ..Readers::default()
        };
        let parts = publication.parts();
        let origin = publication.origin;
        let plan = Plan::for_subscription_batch(self, topic, &parts, &page.matches, origin, false);
        let mut time = self.queues.capacity.plugin_time();
        let mut last = None;
        plan.for_each_local(|local| {
            let key = match &local {
                LocalDelivery::Session(session, _) => session.id.get(),
                LocalDelivery::Shared(group) => group.key(),
                LocalDelivery::Observer(_) => return,
            };
            // The next call has a new time budget, without which the decisions of plugins would be missing.
            if time.should_yield() && last != Some(key) {
                readers.next = last;
                return;
            }
            last = Some(key);
            match local {
                LocalDelivery::Session(session, _) if partitions.contains(&session.id) => {}
                LocalDelivery::Session(session, Some(options))
                    if is_denied(session, topic.as_str(), &options, &mut time) =>
                {
                    readers.denied += 1;
                }
                LocalDelivery::Session(..) => readers.allowed += 1,
                LocalDelivery::Shared(group) if are_members_denied(group, &plan, &mut time) => {
                    readers.denied_groups.push(group.subscription().into());
                }
                LocalDelivery::Shared(_) | LocalDelivery::Observer(_) => {}
            }
        });
        readers
    }
}

impl RemoteReaders {
    pub(super) fn new(
        router: &Router,
        forwarder: &mut dyn Forwarder,
        publication: &Publication<'_>,
    ) -> Self {
        let plan = forwarder.plan(PlanRequest {
            topic: publication.topic,
            message: &publication.parts(),
            is_recorded: false,
            must_stay_stored: false,
            group: None,
            // The plan would otherwise lack the shared subscriptions in which a member on this node has its turn.
            local_members: &|_| LocalMembers::None,
            strategy: router.settings().share_strategy,
            is_preview: true,
        });
        let mut remote = RemoteReaders::default();
        for store in plan.stores {
            // A retained message also goes to stores without subscribers.
            let has_subscribers = store.clean.is_some() || store.persistent.is_some();
            if has_subscribers && store.action != StoreAction::Drop {
                remote.stores.push(store.store_id);
                remote.responsive.insert(store.store_id);
            }
        }
        for group in plan.groups {
            let stores = forwarder.stores_of_group(&group.subscription);
            remote.responsive.extend(&stores);
            let local = router.subscriptions.groups.find(&group.subscription);
            remote.groups.push(GroupStores {
                subscription: group.subscription,
                has_local_members: local.is_some(),
                stores,
            });
        }
        remote.responsive.retain(|&store_id| {
            let queue = router.node_queue(store_id);
            !forwarder.is_silent(store_id) && queue.is_none_or(|queue| !queue.is_congested())
        });
        remote
    }
}

/// Returns whether the access rules keep a delivery from the queue of a session.
pub(super) fn is_denied(
    session: &Session,
    topic: &str,
    options: &DeliveryOptions,
    time: &mut PluginTime,
) -> bool {
    let request = ReadRequest {
        topic,
        qos: options.qos,
        retain: options.retain,
    };
    access::needs_read_permission_check(session, options.unchecked)
        && access::decide(session, request, time) == ReadDecision::Denied
}

/// Returns whether a shared subscription has members on this node, and none of them may read a message.
fn are_members_denied(group: &Group, plan: &Plan<'_>, time: &mut PluginTime) -> bool {
    let message = MessageFlags::from(plan.message);
    let mut is_member_denied = |member: &SessionTarget| {
        DeliveryOptions::new(member, message)
            .is_some_and(|options| is_denied(&member.session, plan.message.topic, &options, time))
    };
    // Usually, one of the first members may read the message, so that the others needn't be copied.
    for limit in [MAX_FALLBACK_MEMBERS, MAX_CHECKED_MEMBERS] {
        let members = group.first_members(limit);
        if !members.iter().all(&mut is_member_denied) {
            return false;
        }
        if members.len() < limit {
            return !members.is_empty();
        }
    }
    false
}
