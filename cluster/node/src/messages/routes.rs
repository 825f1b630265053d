//! Index of the subscriptions on other nodes that `hashed_routes.rs` doesn't cover.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use dunlin_meta::{Interest, RouteName, StoreId};
use dunlin_router::Partition;
use dunlin_topic::{SubscriptionBuf, SubscriptionIndex, Target};

use crate::messages::groups::{GroupChange, RemoteGroup, RemoteGroups};
use crate::messages::link::Link;

/// Destination on another node for messages that match a filter.
#[derive(Clone)]
pub(crate) enum Route {
    Store(StoreRoute),
    /// Message goes to the store only if it belongs to the partition.
    Partition(Arc<PartitionRoute>),
    /// Message goes to one member of a shared subscription.
    Group(Arc<RemoteGroup>),
}

/// Session store of another node with subscribers to a filter.
#[derive(Clone)]
pub(crate) struct StoreRoute {
    pub store: StoreId,
    /// Link to the node that serves the store.
    pub link: Arc<Link>,
    /// Highest QoS of the store's subscribers, separately for clean and persistent sessions.
    pub interest: Interest,
}

/// Partition on another node that subscribes to a filter.
pub(crate) struct PartitionRoute {
    pub store: StoreRoute,
    pub partition: Partition,
    key: u64,
}

impl Route {
    /// Returns the key in the subscription index for a partition in a store. The highest bit sets it apart from other routes.
    fn index_key_of_partition(store: StoreId, client_id: &str) -> u64 {
        let mut hasher = DefaultHasher::new();
        (store, client_id).hash(&mut hasher);
        1 << 63 | hasher.finish()
    }

    /// Returns the key in the subscription index for the shared subscription with this number.
    pub fn index_key_of_shared_subscription(number: u32) -> u64 {
        1 << 32 | u64::from(number)
    }
}

impl Target for Route {
    type Key = u64;

    fn key(&self) -> u64 {
        match self {
            Route::Store(route) => route.store.get().into(),
            Route::Partition(route) => route.key,
            Route::Group(group) => Route::index_key_of_shared_subscription(group.number),
        }
    }
}

/// Sets the highest QoS with which sessions in another node's store subscribe to a filter. An empty
/// interest removes the store from the index.
pub(crate) fn set_route(
    index: &SubscriptionIndex<Route>,
    groups: &RemoteGroups,
    store: StoreId,
    link: &Arc<Link>,
    name: RouteName<'_>,
    interest: Interest,
) {
    // The filter was validated when a client subscribed, so this never fails.
    let Ok(subscription) = SubscriptionBuf::new(name.filter) else {
        return;
    };
    let filter = subscription.as_subscription().filter;
    if subscription.as_subscription().share.is_some() {
        groups.set(
            &subscription,
            store,
            link,
            interest,
            |change| match change {
                GroupChange::Created(group) => {
                    index.insert(filter, Route::Group(group.clone()));
                }
                GroupChange::Removed(group) => {
                    index.remove(
                        filter,
                        &Route::index_key_of_shared_subscription(group.number),
                    );
                }
            },
        );
    } else if let Some(client_id) = name.partition
        && let Some(partition) = Partition::from_client_id(client_id)
    {
        let key = Route::index_key_of_partition(store, client_id);
        if interest == Interest::default() {
            index.remove(filter, &key);
        } else {
            let store = StoreRoute {
                store,
                link: link.clone(),
                interest,
            };
            index.insert(
                filter,
                Route::Partition(Arc::new(PartitionRoute {
                    store,
                    partition,
                    key,
                })),
            );
        }
    } else if interest == Interest::default() {
        index.remove(filter, &store.get().into());
    } else {
        let link = link.clone();
        index.insert(
            filter,
            Route::Store(StoreRoute {
                store,
                link,
                interest,
            }),
        );
    }
}
