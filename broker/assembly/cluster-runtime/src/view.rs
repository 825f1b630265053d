//! State of a cluster's nodes, as this node sees them.

use std::path::PathBuf;

use dunlin_api::cluster::{Log, Node};
use dunlin_text::prometheus::{labelled_metric, metric_family};
use prometheus::proto::{MetricFamily, MetricType};
use serde::{Deserialize, Serialize};

use crate::metadata_preload::MetadataPreload;

/// State of the store in a data directory that is ready to be opened.
#[derive(Default)]
pub struct PreparedStore {
    /// The part of the store that was already read.
    pub preload: Option<dunlin_store::Preload>,
    /// The part of the metadata log that was already read.
    pub metadata: Option<MetadataPreload>,
    /// The catalog, if it was already read.
    pub catalog: Option<dunlin_managed::catalog::file::Preloaded>,
    /// Whether the store still has to be compared with its copies on other nodes.
    pub is_unchecked: bool,
}

/// State of this node and of the other cluster members, in the format of `GET nodes`.
pub struct ClusterNodes {
    /// This node, without its name, state and load.
    pub own: Node,
    /// The other members, as far as this node knows them without asking. `GET nodes` returns these entries for members
    /// that don't answer the request for their own state.
    pub others: Vec<Node>,
    pub log: Log,
}

/// Change of the cluster that an operator requests.
#[derive(Clone, Copy, Debug)]
pub enum ClusterCommand<'a> {
    /// Makes another node the leader.
    TransferLeader,
    /// Replaces the certificate authority. The old and the new authority are both trusted for `overlap`, a duration
    /// such as `7d`.
    RotateAuthority { overlap: &'a str },
    /// Sets the number of voters.
    SetVoters(u16),
    /// Serves the sessions of the member with this name or ID from their newest reachable outdated replica.
    Promote(&'a str),
    /// Removes the member with this name or ID. If it is reachable, waits until the other nodes have its data.
    Remove(&'a str),
    /// Lets the cluster remove the member with this name or ID once the other nodes have its data.
    BeginRemoval(&'a str),
    /// Keeps the leaving member with this name or ID in the cluster.
    CancelRemoval(&'a str),
}

/// Options of `dunlin cluster recover`.
#[derive(Clone, Debug)]
pub struct Recovery {
    /// Whether to perform the recovery instead of only describing it.
    pub is_confirmed: bool,
    /// Whether the node is going to join a cluster that another surviving node has created.
    pub rejoins: bool,
    /// Data directories of other surviving nodes, whose sessions this node takes over.
    pub from: Vec<PathBuf>,
    /// Names of the nodes whose replicas are not used.
    pub without: Vec<String>,
    /// Number of other nodes that may join with the token of the new cluster.
    pub nodes: u16,
}

/// Condition of this broker, which it reports to the other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalNodeHealth {
    /// Value of `cluster.machine`, or else the kernel's boot ID. Empty if neither is known.
    pub machine: String,
    /// Reason why `/readyz` fails.
    pub unready_reason: Option<&'static str>,
    /// Whether the disk is full or below `limits.disk_reserve`.
    pub is_disk_full: bool,
    /// Error of the last reload, if it was refused.
    pub configuration_error: Option<String>,
}

/// Capacity of the other nodes for clients that this node sends away.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OtherNodesCapacity {
    /// Whether this is a node of a cluster in which no other node accepts clients and has free disk space.
    pub is_last_resort: bool,
    /// Whether another node accepts clients and has enough memory for new sessions.
    pub has_node_with_memory: bool,
}

/// Reason why a starting node can't serve clients yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartupWaitReason {
    /// What the node waits for, such as `waiting for two and three: ...`.
    pub text: String,
    pub has_leader: bool,
    /// Whether the node waits for another node that has a copy of its store, or for longer than usual, as for a missing store.
    /// The operator may have to remove a lost node.
    pub awaits_copy: bool,
}

/// Returns the metric that tells whether this node is connected to a majority.
pub fn leader_metric(has_leader: bool) -> MetricFamily {
    let value = labelled_metric(MetricType::GAUGE, u8::from(has_leader).into(), &[]);
    let help = "1 if this node knows the cluster's leader.";
    metric_family(MetricType::GAUGE, "cluster_has_leader", help, vec![value])
}
