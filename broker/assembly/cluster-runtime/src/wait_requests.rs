//! Requests of operators to a starting node that waits for the copy of its store on another node.
//!
//! If the node with the copy is lost, all other nodes may be waiting too. The operator then has no running broker
//! through which to remove the lost node.

use std::cell::RefCell;
use std::time::Duration;

use dunlin_api::Nothing;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::view::ClusterCommand;

/// Maximum number of operator requests that are queued for the child process that fetches this node's store at startup.
/// Further callers wait for room.
const MAX_QUEUED: usize = 4;

/// Time limit for removing a lost node, which has to wait until the leases of that node's failover instances expire. A
/// starting node answers one operator request at a time, so a removal without a limit could block all others.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(20);

/// Request that a waiting node can answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum WaitRequest {
    /// Returns the state of the cluster, in the format of `GET cluster`.
    Status,
    /// Removes the lost member with this name or ID.
    Remove(String),
}

/// Reason why a [`WaitRequest`] has failed.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
pub enum WaitError {
    #[error("this node is still connecting to the cluster")]
    Connecting,
    #[error("this node is stopping")]
    Stopping,
    #[error(
        "{0} is running or not yet marked as down, and a starting node can only remove lost nodes"
    )]
    NotLost(String),
    #[error("the cluster has not responded in time, see `dunlin cluster status`")]
    Timeout,
    /// The removal has failed. Contains only the message, because the error may come from another process.
    #[error("{0}")]
    Removal(String),
}

/// Body of the response to a [`WaitRequest`], or the reason why there is none.
pub type WaitAnswer = Result<Value, WaitError>;

/// Operator request for the child process that fetches this node's store at startup, with the channel for the answer.
pub type CopierCall = (WaitRequest, oneshot::Sender<WaitAnswer>);

impl WaitRequest {
    /// Answers an operator's request for the cluster status, or for the removal of a lost node. Call it in the process
    /// that is connected to the cluster. `status` is the state of the cluster, and `execute` runs the removal command.
    ///
    /// # Errors
    /// The node to remove is not down or is still reachable, or the cluster refuses its removal.
    pub async fn answer<E: ToString>(
        &self,
        status: Option<dunlin_api::cluster::Cluster>,
        execute: impl AsyncFnOnce(ClusterCommand<'_>) -> Result<(), E>,
    ) -> WaitAnswer {
        let status = status.ok_or(WaitError::Stopping)?;
        let WaitRequest::Remove(name) = self else {
            return Ok(json!(status));
        };
        let mut members = status.nodes.iter();
        // A starting node may only remove lost members. Other removals need a node that is up. The command itself
        // reports an unknown name.
        if let Some(member) = members.find(|member| member.name == *name || member.id == *name)
            && (member.status != "down" || member.this || member.round_trip_us.is_some())
        {
            return Err(WaitError::NotLost(name.clone()));
        }
        let removed = timeout(REMOVAL_TIMEOUT, execute(ClusterCommand::Remove(name))).await;
        let removed = removed.map_err(|_| WaitError::Timeout)?;
        removed.map_err(|error| WaitError::Removal(error.to_string()))?;
        Ok(json!(Nothing {}))
    }
}

/// Passes operator requests to the child process that fetches this node's store at startup. During that time, only the
/// child process is connected to the cluster.
#[derive(Default)]
pub struct CopierRequests(RefCell<Option<mpsc::Sender<CopierCall>>>);

impl CopierRequests {
    /// Sends an operator request to the child process that fetches this node's store at startup, and returns its
    /// answer. Returns `None` if that process isn't running.
    pub async fn ask(&self, request: WaitRequest) -> Option<WaitAnswer> {
        let copier = self.0.borrow().clone()?;
        let (reply, answer) = oneshot::channel();
        copier.send((request, reply)).await.ok()?;
        answer.await.ok()
    }

    /// Creates the request channel for a newly started child process that fetches this node's store. Returns the
    /// receiver, from which the caller forwards operator requests to that process.
    pub fn open(&self) -> mpsc::Receiver<CopierCall> {
        let (sender, calls) = mpsc::channel(MAX_QUEUED);
        self.0.replace(Some(sender));
        calls
    }
}
