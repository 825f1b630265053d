//! Messages between a node and a failover instance, its child process.
//!
//! The standard input of the instance is a unix socket, on which each message is a line of JSON. Both processes run
//! the same program file, so the format has no version. A space before a line may carry shared memory.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// First message to a failover instance. A [`ToInstance::Config`] follows.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct InstanceStart {
    /// Name of the instance in the cluster and in its log lines.
    pub name: String,
    /// Number that no other running instance of the node has. It selects the UDP port.
    pub number: u16,
    /// Whether another node still serves the sessions. The instance then only reads the replica, until it gets
    /// [`ToInstance::TakeOver`].
    pub is_standby: bool,
    /// Minimum time for which the instance keeps the sessions, even if their original node is back.
    pub min_run_time: Duration,
}

/// Message from a node to its failover instance.
#[derive(Debug, Deserialize, Serialize)]
pub enum ToInstance {
    /// The node has accepted a configuration. A snapshot of this size follows the line.
    Config { bytes: usize },
    /// The log file may have been rotated.
    ReopenLog,
    /// Memory use of the node and its other instances, which share `limits.memory` with this instance.
    OtherMemory { bytes: u64 },
    /// Tells the standby failover instance to start serving the failed node's sessions. The node has moved the replica
    /// that the instance was reading to `data_dir`, which the instance now uses as its data directory.
    TakeOver { data_dir: PathBuf },
}

/// Byte that a standby instance sends to its node when it has loaded the replica.
pub const LOADED: u8 = b'L';

/// Environment variable that makes `dunlin serve` run as the copier: a child process that fetches this node's session
/// store from other nodes before the broker starts. Its standard input is then a socket to the parent process.
pub const COPIER_VARIABLE: &str = "_DUNLIN_COPIER";
