//! Choice of the node that runs a bridge or webhook.

use std::future::pending;

use dunlin_bridge_runner::placement::BridgePlacement;
use dunlin_os::blocking::LocalFuture;

use super::membership::Cluster;

impl BridgePlacement for Cluster {
    fn wait_until_sessions_are_known(&self) -> LocalFuture<'_, bool> {
        Box::pin(async move {
            match self.node() {
                Some(node) => node.wait_until_ready().await.is_ok(),
                None => true,
            }
        })
    }

    fn claim_bridge<'a>(&'a self, client_id: &'a str) -> LocalFuture<'a, bool> {
        Box::pin(async move {
            match self.node() {
                Some(node) => node.claim_bridge(client_id).await,
                None => true,
            }
        })
    }

    fn let_other_nodes_run_bridge<'a>(&'a self, client_id: &'a str) -> LocalFuture<'a, ()> {
        Box::pin(async move {
            if let Some(node) = self.node() {
                node.let_other_nodes_run_bridge(client_id).await;
            }
        })
    }

    fn wait_until_bridge_must_move<'a>(&'a self, client_id: &'a str) -> LocalFuture<'a, ()> {
        Box::pin(async move {
            match self.node() {
                Some(node) => node.moves().wait_until_bridge_must_move(client_id).await,
                None => pending().await,
            }
        })
    }

    fn unpin_bridge_session(&self, client_id: &str) {
        self.node()
            .inspect(|node| node.moves().unpin_bridge_session(client_id));
    }

    fn wait_until_move_has_ended<'a>(&'a self, client_id: &'a str) -> LocalFuture<'a, ()> {
        Box::pin(async move {
            if let Some(node) = self.node() {
                dunlin_node::wait_until_session_moved_away(node, client_id).await;
            }
        })
    }

    fn is_permanent_owner_of_local_sessions(&self) -> LocalFuture<'_, bool> {
        Box::pin(async move {
            match self.node() {
                Some(node) => dunlin_node::is_permanent_owner_of_local_sessions(node).await,
                None => true,
            }
        })
    }
}
