//! Removal of a member at an operator's request.

use std::time::Duration;

use dunlin_failover::{RemovalObstacle, complete_removal, removal_obstacles};
use dunlin_node::{
    ClusterHealth, ClusterView, Command, MemberState, Node, NodeId, ProposeError, Refusal,
};
use tokio::time::{Instant, sleep};

use crate::error::CommandError;

/// Maximum time for which an operator's request to remove a node waits until that node's data is copied to the
/// remaining nodes. If copying takes longer, the request returns, and the leader completes the removal later.
const TIMEOUT: Duration = Duration::from_secs(25);
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Removal of the member `id`, which the operator has called `name`.
pub struct Removal<'a> {
    node: &'a Node,
    id: NodeId,
    name: &'a str,
}

impl<'a> Removal<'a> {
    pub fn new(node: &'a Node, id: NodeId, name: &'a str) -> Self {
        Removal { node, id, name }
    }

    /// Removes the member: at once if it is down or unreachable, or else after its data is copied.
    pub async fn complete(&self) -> Result<(), CommandError> {
        let view = self.view().await?;
        self.check_voters(&view)?;
        let health = ClusterHealth {
            view: &view,
            peers: &self.node.peers(),
        };
        let state = view
            .state
            .member(self.id)
            .map(|member| health.state(member));
        if matches!(state, Ok(MemberState::Down | MemberState::Unreachable)) {
            return self.remove().await;
        }
        self.begin().await?;
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let obstacles = self.try_remove().await?;
            if obstacles.is_empty() {
                return Ok(());
            }
            if Instant::now() >= deadline {
                let texts: Vec<_> = obstacles.iter().map(ToString::to_string).collect();
                return Err(CommandError::RemovalPending(
                    self.name.into(),
                    texts.join("; "),
                ));
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Marks the member as leaving, and removes it if there is nothing to wait for.
    pub async fn begin(&self) -> Result<(), CommandError> {
        let view = self.view().await?;
        self.check_voters(&view)?;
        // A failover instance has no disk of its own.
        if view.state.failover_parent(self.id).is_some() || view.state.members().count() == 1 {
            return self.remove().await;
        }
        if !view.state.is_leaving(self.id) {
            self.set_leaving(true).await?;
            tracing::info!(node = %self.id, "copying the data of a node to the remaining nodes before its removal");
        }
        self.try_remove().await.map(drop)
    }

    pub async fn cancel(&self) -> Result<(), CommandError> {
        if !self.view().await?.state.is_leaving(self.id) {
            return Err(CommandError::NotLeaving(self.name.into()));
        }
        self.set_leaving(false).await
    }

    /// Removes the leaving member, or returns what prevents this.
    async fn try_remove(&self) -> Result<Vec<RemovalObstacle>, CommandError> {
        let view = self.view().await?;
        if view.state.member(self.id).is_err() {
            return Ok(Vec::new());
        }
        if !view.state.is_leaving(self.id) {
            return Err(CommandError::RemovalCancelled(self.name.into()));
        }
        let obstacles = removal_obstacles(&view, self.id);
        if obstacles.is_empty() && !complete_removal(self.node, self.id).await? {
            return Ok(vec![RemovalObstacle::Lease]);
        }
        Ok(obstacles)
    }

    async fn remove(&self) -> Result<(), CommandError> {
        match self.node.propose(Command::Remove { node: self.id }).await {
            // The leader or another request has already removed the member.
            Err(ProposeError::Refused(Refusal::Removed)) => Ok(()),
            result => Ok(result?),
        }
    }

    async fn set_leaving(&self, is_leaving: bool) -> Result<(), CommandError> {
        let command = Command::SetLeaving {
            node: self.id,
            is_leaving,
        };
        Ok(self.node.propose(command).await?)
    }

    fn check_voters(&self, view: &ClusterView) -> Result<(), CommandError> {
        if view.voters == [self.id] && view.state.members().count() > 1 {
            return Err(CommandError::OnlyVoter(self.name.into()));
        }
        Ok(())
    }

    async fn view(&self) -> Result<ClusterView, CommandError> {
        self.node.view().await.ok_or(CommandError::Stopping)
    }
}
