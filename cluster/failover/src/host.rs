//! Interface to the processes and replicas on a node's machine.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use dunlin_meta::{NodeId, StoreId};
use dunlin_node::Node;
use dunlin_session::Message;

use crate::repair::CheckDepth;

/// Processes and replicas on a node's machine. All processes end with the node's process.
#[allow(async_fn_in_trait, reason = "all calls are made on one thread")]
pub trait FailoverHost {
    /// Returns the session stores of which this machine has a replica, complete or not.
    fn replicas(&self) -> io::Result<Vec<StoreId>>;

    /// Deletes a replica.
    fn delete_replica(&self, store: StoreId) -> io::Result<()>;

    /// Calls [`dunlin_log::trim_replica`] for an outdated replica. Fails if no complete log remains.
    async fn trim_replica(&self, store: StoreId) -> io::Result<()>;

    /// Calls [`check_before_serving`](crate::check_before_serving) for the replica of a store, or for the log of its
    /// failover instance.
    async fn check_copy(
        &self,
        node: &Arc<Node>,
        store: StoreId,
        depth: CheckDepth,
    ) -> io::Result<()>;

    /// Returns the retained messages in a replica. Neither locks nor changes it, so that a takeover can proceed.
    async fn read_retained(&self, store: StoreId) -> io::Result<Vec<Message>>;

    /// Starts a process that loads a replica and follows it as it grows.
    fn start_standby(&self, store: StoreId, options: &InstanceOptions) -> io::Result<()>;

    /// Returns the state of the standby process for a replica.
    fn standby(&self, store: StoreId) -> StandbyState;

    /// Kills the standby process for a replica, if there is one.
    fn kill_standby(&self, store: StoreId);

    /// Adds a failover instance (an extra process that serves the store of a down node) with this name to the cluster,
    /// with [`Command::StartFailover`](dunlin_meta::Command). The local replica of `store` becomes the instance's own
    /// store, and is no longer among the [`replicas`](Self::replicas). If a standby process has preloaded the replica,
    /// that process becomes the instance.
    async fn create_instance(&self, node: &Node, store: StoreId, name: &str) -> io::Result<()>;

    /// Returns the failover instances whose data is on this machine.
    fn instances(&self) -> io::Result<Vec<InstanceState>>;

    /// Starts the process of a failover instance.
    fn start_instance(&self, instance: NodeId, options: &InstanceOptions) -> io::Result<()>;

    /// Kills the process of a failover instance that was removed from the cluster, and makes its store a replica again.
    /// Until then, the host must not accept another replica of the store, or the whole store would be sent.
    fn retire_instance(&self, instance: NodeId) -> io::Result<()>;

    /// Tells all failover instances to stop, like an operator does with a node.
    fn stop_instances(&self);

    /// Returns whether the memory limit leaves room for more sessions. Standby processes count.
    fn has_spare_memory(&self) -> bool;
}

/// Settings for the process of a failover instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceOptions {
    /// Name of the instance in the cluster.
    pub name: String,
    /// Minimum time for which the failover instance serves the store before it gives the store back, even if the
    /// original owner has already returned. [`Failback`](crate::Failback) applies this delay.
    pub min_run_time: Duration,
}

/// State of the process that loads a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StandbyState {
    /// The process was not started, or has exited.
    NotRunning,
    Loading,
    /// The process has reached the end of the replica, and follows it.
    Loaded,
}

/// Failover instance whose data is on this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InstanceState {
    pub id: NodeId,
    pub is_running: bool,
}
