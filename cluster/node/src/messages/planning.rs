//! Decision which other nodes get a message: now, later from a queue on this node, or not at all.

#[cfg(test)]
mod tests;

use dunlin_codec::Qos;
use dunlin_meta::{Interest, StoreId};
use dunlin_router::ports::{
    GroupDelivery, GroupDestination, LocalMembers, MemberCounts, OfflineDestination, PlanRequest,
    RemoteMembers, RemotePlan, StoreAction, StoreDelivery,
};
use dunlin_router::{PartitionCache, Recipients, ShareStrategy};
use dunlin_topic::MatchCache;

use crate::messages::groups::RemoteGroup;
use crate::messages::link::Link;
use crate::messages::routes::Route;
use crate::messages::routing_table::RoutingTable;

/// Decides which other nodes get a message. Looks up the routes to other nodes once. Only
/// returns the decision, and neither sends nor queues the message.
pub(crate) fn plan(
    routing: &RoutingTable,
    cache: &mut MatchCache<Route>,
    request: &PlanRequest<'_>,
) -> RemotePlan {
    let mut plan = follow_routes(routing, cache, request);
    if request.message.retain && request.group.is_none() {
        queue_retained_without_routes(routing, request, &mut plan);
    }
    plan
}

fn follow_routes(
    routing: &RoutingTable,
    cache: &mut MatchCache<Route>,
    request: &PlanRequest<'_>,
) -> RemotePlan {
    let mut plan = RemotePlan::default();
    let mut add_store = |id: StoreId, link: &Link, interest: Interest| {
        // Several filters with subscribers in this store may match. Each one can raise the QoS, and thereby
        // change whether the message is sent, queued or dropped.
        let store = find_or_add(&mut plan.stores, id, link);
        let qos = |subscribed| delivery_qos(subscribed, request.message.qos);
        store.clean = store.clean.max(qos(interest.clean));
        store.persistent = store.persistent.max(qos(interest.persistent));
        store.action = choose_delivery_to_store(routing, store, link, request);
    };
    if request.group.is_none() {
        routing.hashed.lookup(request.topic, |store, interest| {
            let links = routing.store_links();
            if let Some(link) = links.get(&store) {
                add_store(store, link, interest);
            }
        });
    }
    if routing.routes.is_empty() {
        return plan;
    }
    let partitions = PartitionCache::default();
    for route in routing.routes.lookup(request.topic, cache).iter() {
        let route = match route {
            Route::Group(group) => {
                plan.groups.extend(plan_group(routing, group, request));
                continue;
            }
            _ if request.group.is_some() => continue,
            Route::Store(route) => route,
            Route::Partition(route) if partitions.accepts(&route.partition, request.message) => {
                &route.store
            }
            Route::Partition(_) => continue,
        };
        add_store(route.store, &route.link, route.interest);
    }
    plan
}

/// Adds the nodes without known subscribers for which a retained message must be queued. Earlier messages in such a
/// queue go to whoever subscribes by then, so the newest one must follow them.
#[cold]
fn queue_retained_without_routes(
    routing: &RoutingTable,
    request: &PlanRequest<'_>,
    plan: &mut RemotePlan,
) {
    let message = request.message;
    for link in routing.links.load().values().filter(|link| link.is_up()) {
        let store_id = link.store.get();
        let must_queue = match message.qos {
            Qos::AtMostOnce => false,
            Qos::AtLeastOnce => !link.is_responsive(),
            Qos::ExactlyOnce => routing
                .queued
                .may_have_messages(store_id, message.publisher),
        };
        if !must_queue {
            continue;
        }
        let store = find_or_add(&mut plan.stores, link.store, link);
        if store.action == StoreAction::Drop {
            store.node = link.node.0;
            store.action = StoreAction::Queue(OfflineDestination {
                store_id,
                qos: message.qos,
                recipients: Recipients::Unshared,
            });
        }
    }
}

/// Returns the delivery to a store. `stores` stay sorted, so that a plan doesn't depend on the random order of routes.
fn find_or_add<'p>(
    stores: &'p mut Vec<StoreDelivery>,
    id: StoreId,
    link: &Link,
) -> &'p mut StoreDelivery {
    let store_id = id.get();
    let at = stores.binary_search_by_key(&store_id, |store| store.store_id);
    let at = at.unwrap_or_else(|at| {
        let store = StoreDelivery {
            store_id,
            node: link.node.0,
            clean: None,
            persistent: None,
            action: StoreAction::Drop,
        };
        stores.insert(at, store);
        at
    });
    &mut stores[at]
}

fn delivery_qos(subscribed: Option<u8>, published: Qos) -> Option<Qos> {
    let subscribed = Qos::from_u8(subscribed?).unwrap_or(Qos::ExactlyOnce);
    Some(subscribed.min(published))
}

/// Decides how the subscribers in a session store get a message.
fn choose_delivery_to_store(
    routing: &RoutingTable,
    store: &StoreDelivery,
    link: &Link,
    request: &PlanRequest<'_>,
) -> StoreAction {
    let is_up = link.is_up();
    let queued = match request.message.qos {
        Qos::AtMostOnce => None,
        Qos::AtLeastOnce if link.is_responsive() => None,
        Qos::AtLeastOnce => offline_destination(store.store_id, store.persistent, is_up),
        // The message is queued with QoS 2 even if no subscriber has QoS 2. All QoS 2 messages of a publisher thus take
        // the same route, and none overtakes another when a subscriber changes its QoS.
        Qos::ExactlyOnce => {
            let is_persistent = store.persistent > Some(Qos::AtMostOnce);
            // The message must not overtake earlier ones that were queued for a session that has unsubscribed since.
            let has_earlier = || {
                routing
                    .queued
                    .may_have_messages(store.store_id, request.message.publisher)
            };
            (is_persistent || is_up && (request.is_recorded || has_earlier())).then_some(
                OfflineDestination {
                    store_id: store.store_id,
                    qos: Qos::ExactlyOnce,
                    recipients: Recipients::Unshared,
                },
            )
        }
    };
    match queued {
        Some(destination) => StoreAction::Queue(destination),
        None if is_up => StoreAction::Send,
        None => StoreAction::Drop,
    }
}

/// Returns the destination of a QoS 1 message for a store whose node is down or behind. `persistent` is the highest QoS of
/// the store's persistent subscribers. Returns `None` if no subscriber needs the message later.
pub(crate) fn offline_destination(
    store_id: u16,
    persistent: Option<Qos>,
    is_up: bool,
) -> Option<OfflineDestination> {
    // If the node is down, its clean sessions have ended, and its clients are offline.
    let recipients = if is_up {
        Recipients::Unshared
    } else if persistent > Some(Qos::AtMostOnce) {
        Recipients::Persistent
    } else {
        return None;
    };
    Some(OfflineDestination {
        store_id,
        qos: Qos::AtLeastOnce,
        recipients,
    })
}

/// Decides which node delivers a message to a member of a shared subscription. Returns `None` if a
/// member on this node gets it.
fn plan_group(
    routing: &RoutingTable,
    group: &RemoteGroup,
    request: &PlanRequest<'_>,
) -> Option<GroupDelivery> {
    let (groups, strategy) = (&routing.groups, request.strategy);
    let local = match request.group {
        Some(identifier) => (group.identifier() == identifier).then_some(LocalMembers::None)?,
        None => (request.local_members)(&group.subscription),
    };
    let local = match local {
        LocalMembers::Offline
            if groups.availability(&group.subscription) != RemoteMembers::Available =>
        {
            return None;
        }
        LocalMembers::Connected(counts) if strategy == ShareStrategy::Local && counts.ready > 0 => {
            return None;
        }
        LocalMembers::Connected(counts) => counts,
        LocalMembers::None | LocalMembers::Offline => MemberCounts::default(),
    };
    let turn = match strategy.key(request.message) {
        Some(key) => groups.pick_by_key(group, (routing.me, local), key),
        None if request.is_preview => {
            groups.pick_round_robin(group, local, group.round_robin_position())
        }
        None => groups.pick_round_robin(group, local, group.next_turn()),
    }?;
    let qos = request.message.qos;
    if request.must_stay_stored && qos == Qos::ExactlyOnce {
        let queue = groups.choose_durable_queue(group, turn);
        return Some(GroupDelivery {
            subscription: group.subscription.clone(),
            destination: queue.map_or(GroupDestination::Unavailable, GroupDestination::Queue),
        });
    }
    // A QoS 2 message goes through this node's stored queue for the member's node, so that it is delivered exactly once
    // even if nodes fail.
    let is_queued = request.is_recorded || qos == Qos::ExactlyOnce;
    let queue = is_queued.then(|| groups.choose_queue(group, turn, request.is_recorded));
    Some(GroupDelivery {
        subscription: group.subscription.clone(),
        destination: match queue.flatten() {
            Some(destination) => GroupDestination::Queue(destination),
            None => groups.choose(group, turn, qos),
        },
    })
}
