//! `cluster`: state and membership of the cluster.

use dunlin_api::Nothing;
use dunlin_api::cluster::{Cluster, Token};
use dunlin_cluster_runtime::{ClusterCommand, CommandError, MAX_TOKEN_NODES};
use dunlin_config::AdminRole;
use hyper::StatusCode;

use crate::call::Call;
use crate::http::parameter::{Parameter, ParameterType};
use crate::http::reply::{self, Answer};
use crate::route::Route;

const NODES: Parameter = Parameter::new(
    "nodes",
    ParameterType::Count(MAX_TOKEN_NODES as u64),
    "Number of nodes that may join with the token; default 1",
);

const REMOVE_IN_BACKGROUND: Parameter = Parameter::new(
    "background",
    ParameterType::Flag,
    "Respond at once; the node is `leaving` until its data has enough copies, even if it is down",
);

pub fn routes() -> Vec<Route> {
    vec![
        Route::get("cluster", "State and members of the cluster", status),
        Route::post(
            "cluster/token",
            "Create a token that lets nodes join within a day",
            token,
        )
        .with_parameters(&[NODES])
        .with_role(AdminRole::Admin),
        command(
            "cluster/remove/{member}",
            "Remove a node permanently, by name or ID, after copying its data if it is reachable; continues after a 504",
            remove,
        )
        .with_parameters(&[REMOVE_IN_BACKGROUND]),
        command(
            "cluster/cancel-removal/{member}",
            "Keep a node whose removal still waits for copies",
            |call| ClusterCommand::CancelRemoval(call.text("member").unwrap_or_default()),
        ),
        command(
            "cluster/promote/{member}",
            "Serve the sessions of a node that is down from an outdated replica; later changes are lost",
            |call| ClusterCommand::Promote(call.text("member").unwrap_or_default()),
        ),
        command(
            "cluster/transfer-leader",
            "Transfer leadership to another node",
            |_| ClusterCommand::TransferLeader,
        ),
        command(
            "cluster/rotate-ca/{overlap}",
            "Replace the cluster's certificate authority; both are trusted for the given time, such as 7d",
            |call| ClusterCommand::RotateAuthority {
                overlap: call.text("overlap").unwrap_or_default(),
            },
        ),
        command(
            "cluster/voters/{voters}",
            "Set the number of voters: 1, 3 or 5",
            |call| ClusterCommand::SetVoters(call.count("voters").unwrap_or_default() as u16),
        ),
    ]
}

/// Creates a route that runs the cluster command that `of` builds from the request.
fn command(path: &'static str, about: &'static str, of: fn(&Call) -> ClusterCommand<'_>) -> Route {
    let execute = async move |call: &Call| match call.admin.cluster.command(of(call)).await {
        Ok(()) => Ok(Nothing {}),
        Err(error @ CommandError::RemovalPending(..)) => Err(reply::error(
            StatusCode::GATEWAY_TIMEOUT,
            &error.to_string(),
        )),
        Err(error) => Err(reply::conflict(&error.to_string())),
    };
    Route::post(path, about, execute).with_role(AdminRole::Admin)
}

fn remove(call: &Call) -> ClusterCommand<'_> {
    let member = call.text("member").unwrap_or_default();
    if call.flag("background") == Some(true) {
        ClusterCommand::BeginRemoval(member)
    } else {
        ClusterCommand::Remove(member)
    }
}

async fn status(call: &Call) -> Answer<Cluster> {
    let what = "this broker is not in a cluster: see `dunlin cluster init`";
    let status = call.admin.cluster.status().await;
    status.ok_or_else(|| reply::not_found(what))
}

async fn token(call: &Call) -> Answer<Token> {
    // The number fits into `u16`, because the route limits it to `MAX_TOKEN_NODES`.
    let nodes = call.count("nodes").map_or(1, |nodes| nodes as u16);
    match call.admin.cluster.create_token(nodes).await {
        Ok(token) => Ok(Token { token }),
        Err(error) => Err(reply::conflict(&error.to_string())),
    }
}
