//! Overview of this node.

use dunlin_router::Listing;
use dunlin_subsystems::process::usage::resident_memory_bytes;
use dunlin_subsystems::version;
use serde_json::{Value, json};

use super::problems::{self, Problem};
use super::{census, members};
use crate::bridge_state;
use crate::clients::busiest;
use crate::context::Admin;

/// Collects this node's overview, without the samples of [`LiveStats`](crate::context::LiveStats).
pub async fn collect(admin: &Admin) -> Value {
    let router = &admin.router;
    let listing = Listing::of(router);
    let (clients, session_count) = (listing.connected(), listing.sessions());
    let (sessions, in_queues) = {
        let census = census::current(admin);
        (census.notable(), census.queued().for_clients)
    };
    let attention = problems::current(admin, &sessions).await;
    let status = admin.cluster.status().await;
    let busiest_clients = busiest::collect(admin, &sessions).await;
    let in_bridges: usize = bridge_state::all(admin).iter().map(|it| it.taken).sum();
    let (retained, retained_system) = router.retained_counts();
    json!({
        "version": version::NUMBER,
        "commit": version::commit(),
        "uptime_seconds": router.now().monotonic.0 / 1000,
        "nodes": [{ "name": admin.name, "clients": clients }],
        "attention": attention.iter().map(Problem::to_json).collect::<Vec<_>>(),
        "sessions": session_count,
        "subscriptions": router.total_subscriptions(),
        "retained": retained + retained_system,
        "retained_system": retained_system,
        "busiest_clients": busiest_clients,
        "queued_messages": in_queues + in_bridges,
        "dropped_today": admin.live_stats.dropped_today(router.metrics()),
        "memory_bytes": resident_memory_bytes(),
        "members": status.as_ref().map(members::list).unwrap_or_default(),
        "missing": [],
    })
}
