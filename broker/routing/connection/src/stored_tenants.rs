//! Tenants that exist according to the broker's data, whatever its configuration says.

use std::collections::BTreeSet;

use dunlin_queues::{Catalog, Feeds};
use dunlin_router::Router;
use dunlin_topic::tenant;

/// Returns the tenants that have sessions, retained messages, queues or streams, or clients on other nodes.
pub fn stored_tenants(router: &Router, feeds: &Feeds) -> BTreeSet<String> {
    let mut names = tenants_of_feeds(&feeds.catalog());
    for (name, account) in router.tenants().all() {
        let remote = account.remote();
        let stored_here = account.sessions.get() + account.retained_messages.get();
        if stored_here + remote.sessions + remote.connections > 0 {
            names.insert(name.into());
        }
    }
    names
}

/// Returns the tenants that the topics of queues and streams name.
pub fn tenants_of_feeds(catalog: &Catalog) -> BTreeSet<String> {
    let filters = catalog.values().flat_map(|feed| &feed.topics);
    let names = filters.filter_map(|filter| tenant::of(filter.as_str()));
    names.map(str::to_owned).collect()
}
