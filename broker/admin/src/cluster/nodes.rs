//! `nodes`: state of each node, and moving clients between nodes.

use std::time::Duration;

use dunlin_router::Listing;
use dunlin_subsystems::clients::drain;
use dunlin_subsystems::process::usage::resident_memory_bytes;
use dunlin_subsystems::{version, wiring};
use hyper::StatusCode;
use serde_json::{Map, Value, json};

use crate::call::Call;
use crate::context::Admin;
use crate::http::parameter::NODE;
use crate::http::reply::{self, Reply};
use crate::overview::census;
use crate::peers::replies::{NodeReplies, NodeReply};
use crate::route::Route;

/// Time over which a drained node disconnects its clients.
const DRAIN_DURATION: Duration = Duration::from_secs(10);
/// Number of clients per second that a node disconnects when an operator moves some of its clients to other nodes.
const SHED_PER_SECOND: usize = 200;
const NO_OTHER_NODE: &str = "no other node is available for the clients";

pub const ROUTES: &[Route] = &[
    Route::get("nodes", "Nodes and their state", |call| {
        Box::pin(list(call))
    })
    .with_parameters(&[NODE])
    .on_all_nodes(merge_nodes),
    Route::post(
        "nodes/{node}/drain",
        "Gradually move all clients of a node to other nodes",
        |call| Box::pin(async move { drain(&call) }),
    ),
    Route::post(
        "nodes/{node}/shed/{count}",
        "Gradually move some clients of a node to other nodes",
        |call| Box::pin(async move { shed(&call) }),
    ),
    Route::post(
        "nodes/{node}/resume",
        "Let a drained node accept clients again",
        |call| {
            Box::pin(async move {
                call.admin.listeners.borrow().set_draining(false);
                reply::json(&json!({}))
            })
        },
    ),
];

async fn list(call: Call) -> Reply {
    let admin = &call.admin;
    let mut own = local_stats(admin).await;
    let view = admin.cluster.view(&admin.router).await;
    let (cluster, others) = match view {
        Some(view) => {
            own.extend(view.own);
            (view.cluster, view.others)
        }
        None => (Value::Null, Vec::new()),
    };
    reply::json(&json!({
        "nodes": [own],
        "cluster": cluster,
        "missing": [],
        // What this node knows about the other nodes. The response uses it for nodes that don't reply themselves.
        "others": others,
    }))
}

async fn local_stats(admin: &Admin) -> Map<String, Value> {
    let (router, config) = (&admin.router, admin.config.running());
    let state = match admin.unready_reason() {
        None if router.is_short_of_memory() || router.is_storage_low() => "short",
        None => "ready",
        Some(_) if admin.is_draining() => "draining",
        Some(_) if router.is_short_of_memory() || router.is_storage_low() => "short",
        Some(_) => "starting",
    };
    let (clients, all) = (
        Listing::of(router).connected(),
        Listing::of(router).sessions(),
    );
    let queued = census::current(admin).queued().for_clients;
    let stats = json!({
        "name": admin.name,
        "id": null,
        "this": true,
        "state": state,
        "status": if admin.unready_reason().is_none() { "ready" } else { "unready" },
        "unready_reason": admin.unready_reason(),
        "role": "alone",
        "zone": null,
        "version": version::NUMBER,
        "commit": version::commit(),
        "uptime_seconds": router.now().monotonic.0 / 1000,
        "cpu_percent": admin.cpu.percent(),
        "memory_bytes": resident_memory_bytes(),
        "memory_limit_bytes": wiring::effective_limits(&config.current.config).memory_bytes,
        "clients": clients,
        "sessions": all,
        "subscriptions": router.total_subscriptions(),
        "retained": router.total_retained().0,
        "queued_messages": queued,
        "applied": null,
        "round_trips": [],
        "waiting_for": [],
        "error": null,
    });
    match stats {
        Value::Object(stats) => stats,
        _ => Map::new(),
    }
}

/// Merges the replies of all nodes into one list of nodes, which includes those that didn't reply.
fn merge_nodes(mut answers: NodeReplies) -> Reply {
    let known = answers
        .replies
        .first_mut()
        .map(|own| own.value["others"].take());
    let known = known.as_ref().and_then(Value::as_array);
    for NodeReply { value, .. } in answers.replies.iter_mut().skip(1) {
        if let Some(node) = value.pointer_mut("/nodes/0") {
            node["this"] = false.into();
            // The status is the view of this node, as in `GET cluster`. Nodes of version 0.1 don't report their own.
            if let Some(known) = known
                .into_iter()
                .flatten()
                .find(|it| it["id"] == node["id"])
            {
                for field in ["status", "unready_reason", "failover_instance"] {
                    node[field] = known[field].clone();
                }
            }
        }
    }
    let is_missing = |node: &&Value| answers.missing.iter().any(|name| node["name"] == **name);
    let missing = known.into_iter().flatten().filter(is_missing);
    let missing: Vec<_> = missing.map(unreachable).collect();
    if let Some(own) = answers.replies.first_mut() {
        if let Some(nodes) = own.value["nodes"].as_array_mut() {
            nodes.extend(missing);
        }
        if let Some(own) = own.value.as_object_mut() {
            own.remove("others");
        }
    }
    let name = |node: &Value| node["name"].as_str().unwrap_or_default().to_owned();
    answers.limit = usize::MAX;
    answers.merge_lists("nodes", Some(name))
}

/// Describes a node that didn't reply, in the same format as nodes that did. `known` is what this node knows about it.
fn unreachable(known: &Value) -> Value {
    let mut node = json!({
        "this": false,
        "state": "away",
        "uptime_seconds": null,
        "cpu_percent": null,
        "memory_bytes": null,
        "memory_limit_bytes": null,
        "clients": null,
        "sessions": null,
        "subscriptions": null,
        "retained": null,
        "queued_messages": null,
        "round_trips": [],
        "waiting_for": [],
    });
    if let (Some(node), Some(known)) = (node.as_object_mut(), known.as_object()) {
        node.extend(known.clone());
    }
    if node["status"] != "down" {
        node["status"] = "unreachable".into();
    }
    node
}

fn drain(call: &Call) -> Reply {
    let admin = &call.admin;
    if !admin.cluster.has_live_peers() {
        return reply::error(StatusCode::CONFLICT, NO_OTHER_NODE);
    }
    admin.listeners.borrow().set_draining(true);
    let clients = drain::drainable_sessions(&admin.router);
    let listeners = admin.listeners.clone();
    tokio::task::spawn_local(async move {
        let is_drained = || listeners.borrow().is_draining();
        let what = "the node is being drained";
        drain::disconnect_gradually(&clients, what, DRAIN_DURATION, is_drained).await;
    });
    reply::json(&json!({}))
}

fn shed(call: &Call) -> Reply {
    let count = call.text("count").and_then(|count| count.parse().ok());
    let Some(count) = count else {
        return reply::bad_request("count: must be an integer");
    };
    let admin = &call.admin;
    if !admin.cluster.has_live_peers() {
        return reply::error(StatusCode::CONFLICT, NO_OTHER_NODE);
    }
    let mut clients = drain::drainable_sessions(&admin.router);
    clients.truncate(count);
    let time = Duration::from_secs((clients.len() / SHED_PER_SECOND) as u64 + 1);
    let count = clients.len();
    tokio::task::spawn_local(async move {
        let what = "rebalancing clients between nodes";
        drain::disconnect_gradually(&clients, what, time, || true).await;
    });
    reply::json(&json!({ "clients": count }))
}
