//! The other nodes that have a copy of a store.

use std::io;
use std::time::Duration;

use dunlin_log::segment_name;
use dunlin_meta::{NodeId, StoreId};
use dunlin_node::{ClusterView, FailoverRecord, Node};
use dunlin_peer::LinkStream;
use dunlin_replication::{RemoteCopy, Repair};
use dunlin_service::Request;
use tokio::time::{sleep, timeout};

/// Timeout for another node to describe its copy, if the local copy is known to need a repair.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which absent nodes are looked for.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Pause before asking a node again that is connected but didn't answer.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The machines with a copy of a store according to the metadata log. A node answers for its failover instances.
pub(super) struct NodesWithCopy<'a> {
    pub node: &'a Node,
    pub store: StoreId,
    view: ClusterView,
    /// Whether the copy on this machine has all acknowledged changes, unless it is damaged.
    pub is_own_current: bool,
    /// Whether the store is assigned to this node or to one of its failover instances.
    pub is_owner_here: bool,
    /// Other machines with a current copy, starting with that of the owner.
    pub current: Vec<NodeId>,
    pub outdated: Vec<NodeId>,
}

impl<'a> NodesWithCopy<'a> {
    pub async fn find(node: &'a Node, store: StoreId) -> io::Result<Self> {
        let view = node.view().await.ok_or(io::ErrorKind::NotConnected)?;
        let mut current = Vec::new();
        let mut outdated = Vec::new();
        if let Some(record) = view.state.store(store) {
            outdated.extend(record.outdated.iter().map(|replica| replica.node));
            // The owner's copy counts as up to date, unless the owner was promoted: when a store's owner is removed,
            // the store can be assigned to a node that only has an outdated replica.
            if !record.is_promoted(record.owner) {
                current.push(view.state.machine_of(record.owner));
            }
            current.extend(&record.followers);
        }
        let own = view.state.machine_of(view.me);
        let is_owner_here = view
            .state
            .store(store)
            .is_some_and(|record| view.state.machine_of(record.owner) == own);
        let is_own_current = current.contains(&own);
        current.retain(|node| *node != own);
        outdated.retain(|node| *node != own && !current.contains(node));
        Ok(NodesWithCopy {
            node,
            store,
            view,
            is_own_current,
            is_owner_here,
            current,
            outdated,
        })
    }

    pub fn all(&self) -> Vec<NodeId> {
        [&*self.current, &self.outdated].concat()
    }

    /// Returns a record of the failover if another member owns the store.
    pub fn failover_record_if_owned_elsewhere(&self) -> Option<FailoverRecord> {
        let record = self.view.state.store(self.store)?;
        (record.owner != self.view.me).then_some(FailoverRecord {
            store: self.store,
            since: record.incarnation,
        })
    }

    /// Opens the copies on `nodes`, and adds each one to the sources of a repair if its node answers within `limit`.
    pub async fn connect(
        &self,
        repair: &mut Repair<'_, LinkStream>,
        nodes: &[NodeId],
        limit: Duration,
    ) {
        for &node in nodes.iter().filter(|node| self.node.is_connected(**node)) {
            match timeout(limit, self.open(node))
                .await
                .map_err(io::Error::from)
                .flatten()
            {
                Ok(source) => drop(repair.sources.insert(node, source)),
                Err(error) => {
                    tracing::debug!(%node, %error, "cannot read the copy of a store on another node")
                }
            }
        }
    }

    async fn open(&self, node: NodeId) -> io::Result<RemoteCopy<LinkStream>> {
        let call = self.node.call(node, &Request::Repair {}).await?;
        let stream = call.into_stream();
        let is_current = self.current.contains(&node);
        RemoteCopy::open(stream, self.store, is_current).await
    }

    /// Waits until it is worth retrying a repair, because one of the `absent` nodes is back or the copies have changed,
    /// or until `is_over` returns `true`.
    pub async fn wait_for_any(&self, absent: &[NodeId], is_over: impl Fn() -> bool) {
        if absent.iter().any(|node| self.node.is_connected(*node)) {
            return sleep(RETRY_INTERVAL).await;
        }
        while !is_over()
            && let Ok(now) = NodesWithCopy::find(self.node, self.store).await
            && (now.all(), now.failover_record_if_owned_elsewhere())
                == (self.all(), self.failover_record_if_owned_elsewhere())
            && !absent.iter().any(|node| self.node.is_connected(*node))
        {
            sleep(POLL_INTERVAL).await;
        }
    }

    pub fn names(&self, nodes: &[NodeId]) -> Vec<String> {
        let members = nodes
            .iter()
            .filter_map(|node| self.view.state.member(*node).ok());
        members.map(|member| member.node.name.clone()).collect()
    }

    /// Counts and logs a finished repair. If `was_damaged` is `false`, the repair has only fetched the end of the log.
    pub fn report(&self, repair: &Repair<'_, LinkStream>, was_damaged: bool) {
        let files = repair.changed().len() as u64;
        let bytes = repair.fetched_bytes();
        self.node.replica_streams().count_repair(bytes);
        let Some(file) = repair.changed().first().copied().map(segment_name) else {
            return;
        };
        let store = self.store.get();
        if was_damaged {
            tracing::warn!(
                store,
                file,
                files,
                bytes,
                "repaired a damaged file in this node's data_dir with an intact copy from another node: check the \
                 disk of this node"
            );
        } else {
            tracing::warn!(
                store,
                file,
                files,
                bytes,
                "this node's copy of a session store lacked the latest changes, after a power failure or a rollback \
                 of data_dir; fetched the missing changes from another node"
            );
        }
    }
}

/// Returns the nodes in `nodes` that have not answered the repair's requests, and so may have data that the repair
/// didn't get.
pub(super) fn absent(repair: &Repair<'_, LinkStream>, nodes: &[NodeId]) -> Vec<NodeId> {
    let has_answered = |node: &NodeId| {
        repair
            .sources
            .get(node)
            .is_some_and(RemoteCopy::has_answered)
    };
    nodes
        .iter()
        .copied()
        .filter(|node| !has_answered(node))
        .collect()
}
