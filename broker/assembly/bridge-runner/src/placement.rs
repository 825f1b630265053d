//! What bridges need from the cluster. `dunlin-cluster-runtime` implements it, also for a broker that belongs to no cluster.

use dunlin_os::blocking::LocalFuture;

/// Decides which node runs a bridge or webhook. The methods identify it by its client ID.
pub trait BridgePlacement: Send + Sync {
    /// Waits until the node is ready, and so knows the sessions of the others. Returns `false` if it is stopping.
    fn wait_until_sessions_are_known(&self) -> LocalFuture<'_, bool>;

    /// Returns whether this node should run a bridge. If several nodes have the same bridge configured, only one of them
    /// runs it. The node must be ready.
    fn claim_bridge<'a>(&'a self, client_id: &'a str) -> LocalFuture<'a, bool>;

    /// In a failover instance, returns the host name of the node that its store belongs to, or else that of this machine.
    /// Returns `None` in all other processes.
    fn host_name_of_failed_node(&self) -> LocalFuture<'_, Option<String>> {
        Box::pin(async { None })
    }

    /// Lets other nodes run a bridge after the bridge's session on this node has ended.
    fn let_other_nodes_run_bridge<'a>(&'a self, client_id: &'a str) -> LocalFuture<'a, ()>;

    /// Waits until the session of a bridge that runs on this node is about to move to another node. The caller must
    /// then stop the bridge.
    fn wait_until_bridge_must_move<'a>(&'a self, client_id: &'a str) -> LocalFuture<'a, ()>;

    /// Reports that a bridge doesn't run on this node any more, so that its session can move.
    fn unpin_bridge_session(&self, client_id: &str);

    /// Waits until the session of a stopped bridge has moved, or must continue here.
    fn wait_until_move_has_ended<'a>(&'a self, client_id: &'a str) -> LocalFuture<'a, ()>;

    /// Returns whether this process is ready, and keeps the sessions in its store for good. That is not yet the case
    /// for a failover instance while the failed node is still a member and could take the sessions back, or while other
    /// nodes could still take over the failed node's bridges with their sessions.
    fn is_permanent_owner_of_local_sessions(&self) -> LocalFuture<'_, bool>;
}
