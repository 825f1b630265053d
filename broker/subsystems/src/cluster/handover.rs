//! Both sides of a handover, which moves the sessions of a stopping node to a failover instance on its follower.

use std::io;
use std::path::Path;
use std::time::Duration;

use dunlin_net::ByteStream;
use dunlin_node::{
    HandoverObstacle, IncomingHandover, Node, OrphanedStore, OutgoingHandover, handover_target,
    move_replica, replica_directory,
};
use dunlin_router::{MemoryPressure, Router};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::instances::Instances;

/// Maximum time for which a stopping node waits for a new replica, or for another node to become ready.
const OBSTACLE_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for the first frame of a stopping node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which both nodes check the conditions for a handover.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Asks this node's follower to load the replica of its sessions. Returns `None` if no handover is needed or possible,
/// or if the follower is not done by `deadline`.
pub async fn prepare(node: &Node, deadline: Instant) -> Option<OutgoingHandover> {
    let prepared = timeout_at(deadline, request(node)).await;
    let too_slow = "the replica was not loaded in time: increase drain_timeout";
    let prepared = prepared.unwrap_or_else(|_| Err(too_slow.into()));
    prepared.inspect_err(|error| log_failure(error)).ok()?
}

/// Logs why the sessions of this stopping node stay here.
pub fn log_failure(error: &str) {
    tracing::warn!(
        error,
        "cannot hand persistent sessions over to another node, they are unavailable until this node returns or another node takes them over"
    );
}

async fn request(node: &Node) -> Result<Option<OutgoingHandover>, String> {
    let give_up_at = Instant::now() + OBSTACLE_TIMEOUT;
    loop {
        let view = node.view().await.ok_or("the metadata log has stopped")?;
        let obstacle = match handover_target(&view, node.id(), |other| node.is_connected(other)) {
            Ok((store, follower)) => {
                // The handover needs a leader that continues after this node is down.
                if view.leader == Some(node.id()) {
                    node.transfer_leadership();
                }
                let prepared = OutgoingHandover::prepare(node, store, follower).await;
                return prepared.map(Some).map_err(|error| error.to_string());
            }
            Err(HandoverObstacle::NoSessions) => return Ok(None),
            Err(HandoverObstacle::Impossible(reason)) => return Err(reason.into()),
            Err(HandoverObstacle::NoReplica) => "no other node has a complete replica",
            Err(HandoverObstacle::NodeStarting) => "too few other nodes are ready",
        };
        if Instant::now() >= give_up_at {
            return Err(obstacle.into());
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// The node that takes over the sessions of a stopping node.
pub struct Follower<'a> {
    pub node: &'a Node,
    pub router: &'a Router,
    pub instances: &'a Instances,
    pub data_dir: &'a Path,
}

impl Follower<'_> {
    /// Takes over the sessions of the stopping node that has opened this stream.
    pub async fn serve(&self, stream: Box<dyn ByteStream>) {
        let mut handover = IncomingHandover(stream);
        if let Err(error) = self.take_over(&mut handover).await {
            tracing::info!(%error, "not taking over the sessions of a node that is stopping");
            handover.refuse(error.to_string()).await;
        }
    }

    async fn take_over(
        &self,
        handover: &mut IncomingHandover<Box<dyn ByteStream>>,
    ) -> io::Result<()> {
        let store = timeout(REQUEST_TIMEOUT, handover.receive(self.node)).await??;
        let name = self.instance_name(&store).await?;
        let replica = replica_directory(self.data_dir, store.store);
        self.check()?;
        if self.instances.contains(&replica) {
            return Err(io::Error::other(
                "another handover of these sessions is in progress",
            ));
        }
        let report = self.instances.start(&replica, name, true)?;
        let moved = async {
            tokio::select! {
                stopped = handover.stand_by(report.wait()) => stopped?,
                obstacle = self.wait_for_obstacle() => return Err(obstacle),
            }
            self.check()?;
            self.node.prepare_failover(&store, self.data_dir).await?;
            move_replica(self.data_dir, store.store)
        };
        let moved = moved.await.inspect_err(|_| self.instances.kill(&replica))?;
        self.instances.promote(&replica, moved);
        tracing::info!(
            node = store.name,
            "this node now serves the sessions of a node that has stopped"
        );
        handover.confirm(self.node, store.store).await;
        Ok(())
    }

    async fn instance_name(&self, store: &OrphanedStore) -> io::Result<String> {
        let view = self.node.view().await.ok_or(io::ErrorKind::NotConnected)?;
        let own = view
            .state
            .member(self.node.id())
            .map_err(io::Error::other)?;
        Ok(store.instance_name(&own.node.name))
    }

    async fn wait_for_obstacle(&self) -> io::Error {
        loop {
            if let Err(obstacle) = self.check() {
                return obstacle;
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Checks that this machine can serve more sessions. The memory pressure includes the standby instance.
    fn check(&self) -> io::Result<()> {
        let obstacle = if self.instances.is_stopping() {
            "the node with the replica is stopping too"
        } else if self.router.memory_pressure() >= MemoryPressure::High {
            "the sessions of both nodes don't fit into limits.memory of the node with the replica"
        } else {
            return Ok(());
        };
        Err(io::Error::other(obstacle))
    }
}
