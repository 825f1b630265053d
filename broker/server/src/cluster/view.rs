//! State of a cluster's nodes, as this node sees them.

use serde_json::{Map, Value};

/// State of this node and of the other cluster members, in the format of `GET nodes`.
pub struct ClusterNodes {
    pub own: Map<String, Value>,
    pub others: Vec<Value>,
    pub cluster: Value,
}

/// Condition of this broker, which it reports to the other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnCondition {
    /// Value of `cluster.machine`, or else the kernel's boot ID. Empty if neither is known.
    pub machine: String,
    /// Reason why `/readyz` fails.
    pub unready_reason: Option<&'static str>,
    /// Whether the disk is full or below `limits.disk_reserve`.
    pub is_disk_full: bool,
    /// Error of the last reload, if it was refused.
    pub configuration_error: Option<String>,
}
