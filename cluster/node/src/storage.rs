//! Places of logs in a node's data directory: its own log, replicas, and the stores of failover instances.

pub(crate) mod directories;
pub(crate) mod own_log;
