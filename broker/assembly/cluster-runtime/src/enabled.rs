//! Implementation for builds with the feature `cluster`. `disabled.rs` must have the same interface.
//!
//! ```text
//!  membership                      `Cluster`, the interface for the rest of the broker
//!    start   peers                 connects to the cluster, and serves the connections of other nodes
//!    waiting                       tells what a starting node waits for, and lets operators remove it
//!    removal                       restarts this process, also to rejoin the cluster
//!    commands   leaving            carry out the commands of operators
//!    replication                   replicas of sessions, here and on other nodes
//!    port                          UDP port of a node without a configured address
//!    bootstrap   join   addresses  creates and joins clusters
//!    restored                      first start with data from a backup
//!    bridges   moves               place bridges and persistent sessions on nodes
//!    stores                        lists the stores for a backup
//!    scrub                         checks and repairs replicas and metadata
//!    status   nodes   metrics      describe the cluster to operators
//!  failover                        `Failover`, the interface for moving sessions between machines
//!    instances   instance          child processes that serve the sessions of other nodes
//!    shared_tables                 one copy of the filters and locations for all these processes
//!  recover   remains               new cluster from the stores and replicas on a surviving node
//!  returning   copier              take the sessions of this node back before it starts
//!    loader                        reads the store and the metadata log meanwhile
//!    readiness                     checks first that the node could serve them
//! ```

mod addresses;
mod bootstrap;
mod bridges;
mod commands;
mod copier;
mod data_dir;
mod exit_notifier;
mod failover;
mod failover_port;
mod instance;
mod instances;
mod join;
mod leaving;
mod loader;
mod members;
mod membership;
mod metrics;
mod moves;
mod nodes;
mod peers;
mod port;
mod problems;
mod readiness;
mod recover;
mod remains;
mod removal;
mod repair;
mod replication;
mod restored;
mod returning;
mod scrub;
mod shared_tables;
mod start;
mod status;
mod stores;
mod waiting;

pub use bootstrap::init;
pub use copier::{is_store_copier_process, run as run_store_copier_process};
pub use data_dir::prepare_data_dir;
pub use dunlin_failover::SessionMove;
pub use dunlin_node::MAX_TOKEN_NODES;
pub use exit_notifier::run as run_exit_notifier;
pub use failover::Failover;
pub use members::Member;
pub use membership::Cluster;
pub use recover::recover;
pub use shared_tables::{ParentSocket, ParentTables};
