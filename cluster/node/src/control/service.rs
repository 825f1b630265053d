//! Whether this node accepts clients.

use dunlin_meta::Refusal;
use tokio::sync::watch;

/// Whether this node accepts clients, and if not, why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeState {
    /// Not accepting clients yet, because this node is still joining the cluster or catching up
    /// with it.
    Starting,
    /// Accepting clients.
    Ready,
    /// Not accepting clients, because the connection to the majority of voters or to another live
    /// node was lost.
    Disconnected,
    /// Removed from the cluster.
    Removed,
}

/// Reason why a node will not accept clients any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadyError {
    /// The node was removed from the cluster.
    #[error("{}", Refusal::Removed)]
    Removed,
    /// The metadata log has stopped, because the node is stopping or has failed.
    #[error(
        "this node will not accept clients: its metadata log has stopped being processed, because the node is shutting down or has failed; unless you stopped the node, look for an earlier error in its log and restart it"
    )]
    Stopped,
}

/// Waits until the node accepts clients, also after it has lost the connection to the cluster.
pub(crate) async fn wait_until_ready(
    mut state: watch::Receiver<NodeState>,
) -> Result<(), ReadyError> {
    let is_settled = |state: &NodeState| match state {
        NodeState::Ready | NodeState::Removed => true,
        NodeState::Starting | NodeState::Disconnected => false,
    };
    match state.wait_for(is_settled).await.map(|state| *state) {
        Ok(NodeState::Removed) => Err(ReadyError::Removed),
        Ok(_) => Ok(()),
        Err(_) => Err(ReadyError::Stopped),
    }
}

/// Event that affects the clients of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServiceChange {
    /// The node must disconnect its clients.
    Interrupted,
    /// The node accepts clients again after an interruption.
    Resumed,
}

/// Publishes the [`NodeState`] to all threads.
pub(crate) struct NodeStatePublisher(watch::Sender<NodeState>);

impl NodeStatePublisher {
    pub fn new() -> Self {
        NodeStatePublisher(watch::Sender::new(NodeState::Starting))
    }

    pub fn subscribe(&self) -> watch::Receiver<NodeState> {
        self.0.subscribe()
    }

    /// Sets this node's state to removed from the cluster. The state never changes afterwards.
    pub fn mark_node_removed(&self) {
        self.0.send_replace(NodeState::Removed);
    }

    /// Returns whether this node accepts clients.
    pub fn is_ready(&self) -> bool {
        *self.0.borrow() == NodeState::Ready
    }

    pub fn is_removed(&self) -> bool {
        *self.0.borrow() == NodeState::Removed
    }

    /// Updates the state after a check whether this node may serve clients.
    pub fn update(&self, may_serve_clients: bool) -> Option<ServiceChange> {
        let before = *self.0.borrow();
        let state = match before {
            NodeState::Removed => NodeState::Removed,
            _ if may_serve_clients => NodeState::Ready,
            NodeState::Ready | NodeState::Disconnected => NodeState::Disconnected,
            NodeState::Starting => NodeState::Starting,
        };
        if state != before {
            self.0.send_replace(state);
        }
        match (before, state) {
            (NodeState::Ready, NodeState::Disconnected) => Some(ServiceChange::Interrupted),
            (NodeState::Disconnected, NodeState::Ready) => Some(ServiceChange::Resumed),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_node_never_serves_again() {
        let service = NodeStatePublisher::new();
        assert_eq!(service.update(false), None);
        assert_eq!(service.update(true), None);
        assert_eq!(service.update(false), Some(ServiceChange::Interrupted));
        assert_eq!(service.update(true), Some(ServiceChange::Resumed));
        service.mark_node_removed();
        assert_eq!(service.update(true), None);
        assert_eq!(*service.subscribe().borrow(), NodeState::Removed);
    }

    #[tokio::test]
    async fn a_disconnected_node_becomes_ready_later() {
        let service = NodeStatePublisher::new();
        service.update(true);
        service.update(false);
        let ready = tokio::spawn(wait_until_ready(service.subscribe()));
        tokio::task::yield_now().await;
        assert!(!ready.is_finished());
        service.update(true);
        assert_eq!(ready.await.expect("no panic"), Ok(()));
        service.mark_node_removed();
        let ready = wait_until_ready(service.subscribe()).await;
        assert_eq!(ready, Err(ReadyError::Removed));
    }
}
