//! `cluster`: state and membership of the cluster.

use dunlin_api::cluster::{Cluster, JoinToken};
use dunlin_api::{ErrorCode, Nothing};
use dunlin_cluster_runtime::{ClusterCommand, CommandError, MAX_TOKEN_NODES};

use crate::call::Call;
use crate::http::reply::{self, Answer};

// The cluster does not depend on the API, so each declares this limit.
const _: () = assert!(dunlin_api::cluster::MAX_TOKEN_NODES == MAX_TOKEN_NODES);

pub async fn status(call: &Call) -> Answer<Cluster> {
    let what = "this broker is not in a cluster: see `dunlin cluster init`";
    let status = call.admin.cluster.status().await;
    status.ok_or_else(|| reply::not_found(what))
}

pub async fn token(call: &Call) -> Answer<JoinToken> {
    // The number fits into `u16`, because the route limits it to `MAX_TOKEN_NODES`.
    let nodes = call.number("nodes").unwrap_or(1);
    match call.admin.cluster.create_token(nodes).await {
        Ok(token) => Ok(JoinToken { token }),
        Err(error) => Err(reply::conflict(&error.to_string())),
    }
}

pub async fn remove(call: &Call) -> Answer<Nothing> {
    let command = if call.flag("background") == Some(true) {
        ClusterCommand::BeginRemoval(member(call))
    } else {
        ClusterCommand::Remove(member(call))
    };
    execute(call, command).await
}

pub async fn cancel_removal(call: &Call) -> Answer<Nothing> {
    execute(call, ClusterCommand::CancelRemoval(member(call))).await
}

pub async fn promote(call: &Call) -> Answer<Nothing> {
    execute(call, ClusterCommand::Promote(member(call))).await
}

pub async fn transfer_leader(call: &Call) -> Answer<Nothing> {
    execute(call, ClusterCommand::TransferLeader).await
}

pub async fn rotate_authority(call: &Call) -> Answer<Nothing> {
    let overlap = call.text("overlap").unwrap_or_default();
    execute(call, ClusterCommand::RotateAuthority { overlap }).await
}

pub async fn set_voters(call: &Call) -> Answer<Nothing> {
    let voters = call.number("voters").unwrap_or_default();
    execute(call, ClusterCommand::SetVoters(voters)).await
}

fn member(call: &Call) -> &str {
    call.text("member").unwrap_or_default()
}

async fn execute(call: &Call, command: ClusterCommand<'_>) -> Answer<Nothing> {
    match call.admin.cluster.command(command).await {
        Ok(()) => Ok(Nothing {}),
        Err(error @ CommandError::RemovalPending(..)) => {
            Err(reply::error(ErrorCode::Unconfirmed, &error.to_string()))
        }
        Err(error) => Err(reply::conflict(&error.to_string())),
    }
}
