//! `cluster`: state and membership of the cluster.

use dunlin_config::AdminRole;
use dunlin_subsystems::cluster::MAX_TOKEN_NODES;
use hyper::StatusCode;
use serde_json::json;

use crate::call::Call;
use crate::http::parameter::{Parameter, ParameterType};
use crate::http::reply::{self, Reply};
use crate::peers::request::NodeRequest;
use crate::route::Route;

const NODES: Parameter = Parameter::new(
    "nodes",
    ParameterType::Count(MAX_TOKEN_NODES as u64),
    "Number of nodes that may join with the token; default 1",
);

pub const ROUTES: &[Route] = &[
    Route::get("cluster", "State and members of the cluster", |call| {
        Box::pin(status(call))
    }),
    Route::post(
        "cluster/token",
        "Create a token that lets nodes join within a day",
        |call| Box::pin(token(call)),
    )
    .with_parameters(&[NODES])
    .with_role(AdminRole::Admin),
    Route::post(
        "cluster/remove/{member}",
        "Remove a node permanently, by name or ID",
        |call| Box::pin(command(call, "remove", "member")),
    )
    .with_role(AdminRole::Admin),
    Route::post(
        "cluster/transfer-leader",
        "Transfer leadership to another node",
        |call| Box::pin(command(call, "transfer-leader", "")),
    )
    .with_role(AdminRole::Admin),
    Route::post(
        "cluster/rotate-ca/{overlap}",
        "Replace the cluster's certificate authority; both are trusted for the given time, such as 7d",
        |call| Box::pin(command(call, "rotate-ca", "overlap")),
    )
    .with_role(AdminRole::Admin),
    Route::post(
        "cluster/voters/{voters}",
        "Set the number of voters: 1, 3 or 5",
        |call| Box::pin(command(call, "voters", "voters")),
    )
    .with_role(AdminRole::Admin),
];

async fn status(call: Call) -> Reply {
    let Some(mut status) = call.admin.cluster.status().await else {
        return reply::not_found("this broker is not in a cluster: see `dunlin cluster init`");
    };
    // From cluster version 2, nodes report a full disk to each other, and the status already contains it.
    if status["cluster_version"] == 1
        && let Some(troubles) = status["troubles"].as_array_mut()
    {
        let short = short_of_storage(&call).await.into_iter();
        troubles.extend(short.map(|node| full_disk(&node).into()));
    }
    reply::json(&status)
}

/// Returns the names of other nodes whose disk is full or has less free space than `limits.disk_reserve`. Nodes that
/// don't respond are left out.
async fn short_of_storage(call: &Call) -> Vec<String> {
    if call.caller.is_node {
        return Vec::new();
    }
    let question = NodeRequest::get(&call.caller, "/api/v1/stats".into());
    let (answers, _) = question.send_to_all(&call.admin.cluster).await;
    let answers = answers.into_iter();
    let short = answers.filter(|it| it.value["gauges"]["short_of_storage"] == 1);
    short.map(|answer| answer.node).collect()
}

fn full_disk(node: &str) -> String {
    format!(
        "the disk of {node} is full or below limits.disk_reserve: the node rejects retained messages and messages above \
         QoS 0. Free some disk space there"
    )
}

async fn token(call: Call) -> Reply {
    // The number fits into `u16`, because the route limits it to `MAX_TOKEN_NODES`.
    let nodes = call.count("nodes").map_or(1, |nodes| nodes as u16);
    match call.admin.cluster.create_token(nodes).await {
        Ok(token) => reply::json(&json!({ "token": token })),
        Err(what) => reply::error(StatusCode::CONFLICT, &what),
    }
}

async fn command(call: Call, what: &str, argument: &str) -> Reply {
    let argument = call.text(argument).unwrap_or_default();
    match call.admin.cluster.command(what, argument).await {
        Ok(()) => reply::json(&json!({})),
        Err(what) => reply::error(StatusCode::CONFLICT, &what),
    }
}
