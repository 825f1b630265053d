//! Commands that change the cluster, for the command line, the API and the dashboard.

use std::time::Duration;

use dunlin_config::schema::scalar::Scalar;
use dunlin_node::{ClusterHealth, Command, Node, NodeId};

use super::leaving::Removal;
use crate::error::CommandError;
use crate::view::ClusterCommand;

/// Minimum time during which nodes trust both the old and the new certificate authority. Every running node gets a
/// certificate of the new authority within this time.
const MIN_OVERLAP: Duration = Duration::from_secs(30);

/// Executes an operator's command.
///
/// # Errors
/// The command is invalid, or the cluster rejects it.
pub async fn execute(node: &Node, command: ClusterCommand<'_>) -> Result<(), CommandError> {
    let command = match command {
        ClusterCommand::TransferLeader => {
            node.transfer_leadership();
            return Ok(());
        }
        ClusterCommand::RotateAuthority { overlap } => {
            let overlap = Duration::from_text(overlap).filter(|it| *it >= MIN_OVERLAP);
            let overlap = overlap.ok_or(CommandError::Overlap)?;
            return Ok(node.replace_authority(overlap).await?);
        }
        ClusterCommand::SetVoters(count) => Command::Voters { count },
        ClusterCommand::Promote(member) => {
            let owner = find_member(node, member).await?;
            let (view, peers) = (
                &node.view().await.ok_or(CommandError::Stopping)?,
                &node.peers(),
            );
            let mut stores = view
                .state
                .stores()
                .filter(|(_, store)| store.owner == owner);
            let best = stores.find_map(|(store, _)| {
                Some((
                    store,
                    ClusterHealth { view, peers }
                        .newest_reachable_outdated_replica(store)?
                        .node,
                ))
            });
            let (store, node) =
                best.ok_or_else(|| CommandError::NoOutdatedReplica(member.into()))?;
            Command::Promote { store, node }
        }
        ClusterCommand::Remove(member) => {
            let id = find_member(node, member).await?;
            return Removal::new(node, id, member).complete().await;
        }
        ClusterCommand::BeginRemoval(member) => {
            let id = find_member(node, member).await?;
            return Removal::new(node, id, member).begin().await;
        }
        ClusterCommand::CancelRemoval(member) => {
            let id = find_member(node, member).await?;
            return Removal::new(node, id, member).cancel().await;
        }
    };
    Ok(node.propose(command).await?)
}

/// Finds a member of the cluster by its name or ID.
async fn find_member(node: &Node, text: &str) -> Result<NodeId, CommandError> {
    let view = node.view().await.ok_or(CommandError::Stopping)?;
    let members = view.state.members().map(|member| &member.node);
    let members = members.filter(|node| node.name == text || node.id.to_string() == text);
    match members.collect::<Vec<_>>()[..] {
        [node] => Ok(node.id),
        [] => Err(CommandError::UnknownNode(text.into())),
        _ => Err(CommandError::AmbiguousNode(text.into())),
    }
}
