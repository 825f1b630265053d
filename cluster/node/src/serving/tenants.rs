//! Reports of the tenants' usage to other nodes, so that quotas apply to the whole cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dunlin_router::{Router, TenantUsage};
use tokio::time::sleep;

use crate::frames::messages::encode_usage;
use crate::node::Node;

/// Interval at which changes are reported.
const INTERVAL: Duration = Duration::from_millis(100);
/// Number of intervals after which all reports are repeated, because they expire and may be lost.
const REPEAT_AFTER: u32 = 10;
const MAX_TENANTS_PER_FRAME: usize = 256;

/// Reports the usage on this node. Never returns.
pub(super) async fn report_usage(node: Arc<Node>, router: Arc<Router>) {
    let mut reported = BTreeMap::<Box<str>, TenantUsage>::new();
    for round in (0..REPEAT_AFTER).cycle() {
        sleep(INTERVAL).await;
        let Some(store) = node.store_id() else {
            continue;
        };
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
            node.send_to_version_4(&encode_usage(store.get(), part));
        }
        reported = current;
    }
}
