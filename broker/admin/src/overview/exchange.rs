//! Keeps this node's copies of the other nodes' history up to date, also while no dashboard is open.

use std::rc::Rc;
use std::time::{Duration, SystemTime};

use dunlin_text::timestamps::unix_millis;
use hyper::StatusCode;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::members::is_running;
use crate::call::Call;
use crate::context::Admin;
use crate::context::records::Export;
use crate::http::parameter::{Parameter, ParameterType};
use crate::http::reply::{self, Reply};
use crate::peers::request::NodeRequest;
use crate::route::Route;

/// Interval between requests to another node. If that node fails, at most this much of its history is lost.
const INTERVAL: Duration = Duration::from_secs(5);
/// Interval between requests to another node while a dashboard is open.
const WATCHED_INTERVAL: Duration = Duration::from_secs(2);
/// Number of nodes that a started node asks for their copies, in addition to their own records.
const COPY_SOURCES: usize = 2;

const AFTER_AT: Parameter = Parameter::new(
    "after_at",
    ParameterType::Count(u32::MAX as u64 * 1000),
    "Only changes since this time, in milliseconds since 1970",
);
const COPIES: Parameter = Parameter::new(
    "copies",
    ParameterType::Flag,
    "Include this node's copies of the records of other nodes",
);

pub const ROUTES: &[Route] = &[Route::get(
    "history/records",
    "Statistics and alarms of this node, in the format that nodes exchange",
    |call| Box::pin(async move { export(&call) }),
)
.with_parameters(&[AFTER_AT, COPIES])];

/// Updates the copies, and removes old history. Never returns.
pub async fn run(admin: Rc<Admin>) {
    let stats = &admin.live_stats;
    loop {
        if let Some(status) = admin.cluster.brief_status().await {
            update_copies(&admin, &status).await;
        }
        let now = unix_millis(SystemTime::now());
        stats.records.borrow_mut().expire(now);
        let is_watched = stats.has_subscribers();
        sleep(if is_watched {
            WATCHED_INTERVAL
        } else {
            INTERVAL
        })
        .await;
    }
}

fn export(call: &Call) -> Reply {
    let after = call.text(AFTER_AT.name).and_then(|at| at.parse().ok());
    let with_copies = call.flag(COPIES.name).unwrap_or(false);
    let now = unix_millis(SystemTime::now());
    let records = call.admin.live_stats.records.borrow();
    let export = records.export(&call.admin.name, now, after.unwrap_or(0), with_copies);
    reply::json(&json!(export))
}

async fn update_copies(admin: &Admin, status: &Value) {
    let mut nodes = status["nodes"].as_array().into_iter().flatten();
    let own_id = nodes.find(|node| node["this"] == true);
    let own_id = own_id.and_then(|node| node["id"].as_str());
    let mut requests = JoinSet::new();
    for (id, target) in plan_requests(admin, status) {
        let cluster = admin.cluster.clone();
        requests.spawn_local(async move {
            let request = NodeRequest::from_this_node(&target);
            let reply = request.send_to(&cluster, &id).await.ok();
            // Nodes of version 0.1 respond with 404, and starting nodes with 503.
            let reply = reply.filter(|reply| reply.status == StatusCode::OK);
            let export = reply.and_then(|it| serde_json::from_value::<Export>(it.value).ok());
            (id, export)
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

/// Records which nodes are members. Returns the ID of each running one, with the request for it.
fn plan_requests(admin: &Admin, status: &Value) -> Vec<(String, String)> {
    let copies = &mut admin.live_stats.records.borrow_mut().copies;
    copies.values_mut().for_each(|copy| copy.is_member = false);
    let mut sources = copies.values().filter(|it| it.replied_at.is_some()).count();
    let mut requests = Vec::new();
    let nodes = status["nodes"].as_array().into_iter().flatten();
    for node in nodes.filter(|node| node["this"] != true) {
        let text = |key: &str| node[key].as_str().unwrap_or_default().to_owned();
        let copy = copies.entry(text("id")).or_default();
        copy.name = text("name");
        copy.is_member = true;
        copy.is_instance = node["failover_instance"] == true;
        if !is_running(node) {
            copy.count_failure();
            continue;
        }
        let query = match copy.replied_at {
            Some(at) => format!("after_at={at}"),
            None => {
                sources += 1;
                format!("copies={}", sources <= COPY_SOURCES)
            }
        };
        requests.push((text("id"), format!("/api/v1/history/records?{query}")));
    }
    requests
}
