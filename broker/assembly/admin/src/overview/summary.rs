//! `overview`: summary of the whole broker.

use dunlin_api::overview::{NodeClients, Overview, Summary};
use dunlin_process::usage::resident_memory_bytes;
use dunlin_process::version;
use dunlin_router::Listing;

use super::{census, members, problems};
use crate::bridge_state;
use crate::call::Call;
use crate::clients::busiest;
use crate::context::Admin;
use crate::http::reply::Answer;

pub async fn overview(call: &Call) -> Answer<Overview> {
    let summary = collect(&call.admin).await;
    let figures = call.admin.live_stats.history();
    Ok(Overview { summary, figures })
}

/// Collects this node's overview, without the samples of [`LiveStats`](crate::context::LiveStats).
pub async fn collect(admin: &Admin) -> Summary {
    let router = &admin.router;
    let listing = Listing::of(router);
    let (clients, session_count) = (listing.connected(), listing.sessions());
    let (sessions, in_queues) = {
        let census = census::current(admin);
        (
            census.busiest_and_nearly_full_sessions(),
            census.queued().for_clients,
        )
    };
    let attention = problems::current(admin, &sessions).await;
    let status = admin.cluster.status().await;
    let busiest_clients = busiest::collect(admin, &sessions).await;
    // The census already has the messages in flight of offline sessions.
    let bridges = bridge_state::all(admin).into_iter();
    let bridges = bridges.filter(|bridge| bridge.is_session_connected);
    let in_bridges: usize = bridges.map(|bridge| bridge.taken).sum();
    let (retained, retained_system) = router.normal_and_dollar_topic_retained_counts();
    let name = admin.name.clone();
    Summary {
        version: version::NUMBER.into(),
        commit: Some(version::commit().map(Into::into)),
        uptime_seconds: router.now().monotonic.0 / 1000,
        nodes: vec![NodeClients { name, clients }],
        attention,
        sessions: session_count,
        subscriptions: router.total_subscriptions(),
        retained: retained + retained_system,
        retained_system: Some(retained_system),
        busiest_clients: Some(busiest_clients),
        queued_messages: in_queues + in_bridges,
        dropped_today: admin.live_stats.dropped_today(router.metrics()),
        memory_bytes: resident_memory_bytes(),
        members: Some(status.map(members::list).unwrap_or_default()),
        missing: Vec::new(),
    }
}
