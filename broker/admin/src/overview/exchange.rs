//! Keeps this node's copies of the other nodes' history up to date, also while no dashboard is open.

use std::rc::Rc;
use std::time::{Duration, SystemTime};

use dunlin_api::Anything;
use dunlin_api::cluster::Cluster;
use dunlin_text::timestamps::unix_millis;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::members::is_running;
use crate::call::Call;
use crate::context::Admin;
use crate::context::records::Export;
use crate::http::parameter::{Parameter, ParameterType};
use crate::http::reply::Answer;
use crate::peers::request::NodeRequest;
use crate::route::Route;

/// Interval at which another node's history is fetched. If that node fails, at most this much of its history is lost.
const INTERVAL: Duration = Duration::from_secs(5);
/// Interval between requests to another node while a dashboard is open.
const FETCH_INTERVAL_WITH_OPEN_DASHBOARD: Duration = Duration::from_secs(2);
/// Every node keeps copies of the statistics and alarms of all other nodes. A newly started node fetches these copies
/// from this many nodes, to recover its own history and that of failed nodes.
const NODES_ASKED_FOR_HISTORY_COPIES: usize = 2;

const CHANGES_SINCE_PARAMETER: Parameter = Parameter::new(
    "after_at",
    ParameterType::Count(u32::MAX as u64 * 1000),
    "Only changes since this time, in milliseconds since 1970",
);
const COPIES: Parameter = Parameter::new(
    "copies",
    ParameterType::Flag,
    "Include this node's copies of the records of other nodes",
);

pub fn routes() -> Vec<Route> {
    let about = "Statistics and alarms of this node, in the format that nodes exchange";
    vec![
        Route::get("history/records", about, export)
            .with_parameters(&[CHANGES_SINCE_PARAMETER, COPIES]),
    ]
}

/// Periodically fetches the recorded statistics and alarms of the other nodes, and removes expired ones. Never returns.
pub async fn run(admin: Rc<Admin>) {
    let stats = &admin.live_stats;
    loop {
        if let Some(status) = admin.cluster.brief_status().await {
            fetch_histories_of_other_nodes(&admin, &status).await;
        }
        let now = unix_millis(SystemTime::now());
        stats.records.borrow_mut().expire(now);
        let is_watched = stats.has_subscribers();
        sleep(if is_watched {
            FETCH_INTERVAL_WITH_OPEN_DASHBOARD
        } else {
            INTERVAL
        })
        .await;
    }
}

async fn export(call: &Call) -> Answer<Anything> {
    let after = call
        .text(CHANGES_SINCE_PARAMETER.name)
        .and_then(|at| at.parse().ok());
    let with_copies = call.flag(COPIES.name).unwrap_or(false);
    let now = unix_millis(SystemTime::now());
    let records = call.admin.live_stats.records.borrow();
    let export = records.export(&call.admin.name, now, after.unwrap_or(0), with_copies);
    Ok(Anything(json!(export)))
}

async fn fetch_histories_of_other_nodes(admin: &Admin, status: &Cluster) {
    let own = status.nodes.iter().find(|node| node.this);
    let own_id = own.map(|node| node.id.as_str());
    let mut requests = JoinSet::new();
    for (id, target) in plan_requests(admin, status) {
        let cluster = admin.cluster.clone();
        requests.spawn_local(async move {
            let request = NodeRequest::from_this_node(&target);
            let reply = request.send_to(&cluster, &id).await.ok();
            // Nodes of version 0.1 respond with 404, and starting nodes with 503.
            (id, reply.and_then(|reply| reply.parse::<Export>()))
        });
    }
    while let Some(Ok((id, export))) = requests.join_next().await {
        let mut records = admin.live_stats.records.borrow_mut();
        match export {
            Some(export) => records.import(&id, own_id.unwrap_or_default(), export),
            None => records.copies.entry(id).or_default().count_failure(),
        }
    }
}

/// Records which nodes are cluster members. Returns the ID of each running node, with the URL path and query that fetch
/// its history.
fn plan_requests(admin: &Admin, status: &Cluster) -> Vec<(String, String)> {
    let copies = &mut admin.live_stats.records.borrow_mut().copies;
    copies.values_mut().for_each(|copy| copy.is_member = false);
    let mut sources = copies.values().filter(|it| it.replied_at.is_some()).count();
    let mut requests = Vec::new();
    for node in status.nodes.iter().filter(|node| !node.this) {
        let copy = copies.entry(node.id.clone()).or_default();
        copy.name = node.name.clone();
        copy.is_member = true;
        copy.is_instance = node.failover_instance;
        if !is_running(&node.status) {
            copy.count_failure();
            continue;
        }
        let query = match copy.replied_at {
            Some(at) => format!("after_at={at}"),
            None => {
                sources += 1;
                format!("copies={}", sources <= NODES_ASKED_FOR_HISTORY_COPIES)
            }
        };
        requests.push((node.id.clone(), format!("/api/v1/history/records?{query}")));
    }
    requests
}
