//! Places of logs in a node's data directory: replicas, and the stores of failover instances.

pub(crate) mod directories;
