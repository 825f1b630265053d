//! Reports of the tenants' usage to other nodes, so that quotas apply to the whole cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dunlin_meta::StoreId;
use dunlin_router::{Router, TenantUsage};

use crate::frames::messages::encode_usage;
use crate::node::Node;

/// Interval at which changes of the tenants' usage are reported to other nodes.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// Number of intervals after which all reports are repeated, because they expire and may be lost.
const INTERVALS_PER_FULL_REPORT: u32 = 10;
/// Number of [`REPORT_INTERVAL`]s after which this node postpones the expiry of the last tenant usage reports from
/// nodes that are down.
const INTERVALS_PER_DOWN_NODE_USAGE_REFRESH: u32 = 5;
const MAX_TENANTS_PER_FRAME: usize = 256;
/// Maximum time for which a process waits for the first report of each store. It is long enough for a takeover after a
/// restart of the whole cluster.
const FIRST_REPORTS_TIMEOUT: Duration = Duration::from_secs(30);

/// Periodically reports the tenants' usage on this node to the other nodes. Never returns.
pub(super) async fn report_usage(node: Arc<Node>, router: Arc<Router>) {
    let mut reported = BTreeMap::<Box<str>, TenantUsage>::new();
    for round in (0..INTERVALS_PER_FULL_REPORT).cycle() {
        if router.tenants().has_accounts() || !reported.is_empty() {
            router.ticks().next(REPORT_INTERVAL).await;
        } else {
            router.ticks().next_poll(REPORT_INTERVAL).await;
        }
        let Some(store) = node.store_id() else {
            continue;
        };
        if round % INTERVALS_PER_DOWN_NODE_USAGE_REFRESH == 0 {
            keep_tenant_usage_of_down_nodes(&node, &router, store).await;
        }
        let accounts = router.tenants().all().into_iter();
        let usage = accounts.map(|(name, account)| (name, account.local()));
        let current: BTreeMap<_, _> = usage
            .filter(|(_, it)| *it != TenantUsage::default())
            .collect();
        let changed = current
            .iter()
            .filter(|(name, usage)| round == 0 || reported.get(*name) != Some(usage));
        let gone = reported.keys().filter(|name| !current.contains_key(*name));
        let mut due = Vec::from_iter(changed.map(|(name, usage)| (&**name, *usage)));
        due.extend(gone.map(|name| (&**name, TenantUsage::default())));
        for part in due.chunks(MAX_TENANTS_PER_FRAME) {
            node.broadcast(&encode_usage(store.get(), part));
        }
        if round == 0 && router.tenants().configured_count() > 0 {
            node.broadcast(&encode_usage(store.get(), &[]));
        }
        reported = current;
    }
}

/// Lets tenants with a session quota create sessions once the usage in all other stores is known, or after
/// [`FIRST_REPORTS_TIMEOUT`]. Reports are only kept in memory, so the sessions of a store that has been missing since the
/// start of this process don't count.
pub(super) async fn wait_for_first_reports(node: Arc<Node>, router: Arc<Router>) {
    let deadline = router.now().monotonic + FIRST_REPORTS_TIMEOUT;
    while router.now().monotonic < deadline && !has_all_reports(&node, &router).await {
        router.ticks().next(REPORT_INTERVAL).await;
    }
    router.tenants().set_awaits_reports(false);
}

async fn has_all_reports(node: &Node, router: &Router) -> bool {
    let tenants = router.tenants();
    if tenants.configured_count() == 0 {
        return true;
    }
    let Some(view) = node.view().await else {
        return false;
    };
    let own = node.store_id();
    let mut stores = view.state.stores();
    stores.all(|(store, _)| Some(store) == own || tenants.has_complete_report(store.get()))
}

/// Keeps the last usage reports of stores whose node is down. Otherwise, the data in these stores would not count
/// towards the tenants' quotas until the failover.
async fn keep_tenant_usage_of_down_nodes(node: &Node, router: &Router, own: StoreId) {
    if router.tenants().configured_count() == 0 {
        return;
    }
    let Some(view) = node.view().await else {
        return;
    };
    let live = node.live_peers();
    let stores = view.state.stores().map(|(store, _)| store);
    let absent =
        stores.filter(|store| *store != own && live.iter().all(|(_, other)| other != store));
    let absent = Vec::from_iter(absent.map(|store| store.get()));
    (router.tenants())
        .postpone_expiry_of_usage_reports(|store| absent.contains(&store), router.now().monotonic);
}
