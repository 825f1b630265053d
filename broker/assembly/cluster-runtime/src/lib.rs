//! Makes a broker a member of a cluster: joins it, connects the broker's store and clients to the node, runs the
//! processes of failovers, and carries out the commands of operators.
//!
//! Raft, links, routing and the rules of failover are not implemented here, but in `dunlin-node`, `dunlin-peer` and
//! `dunlin-failover`. The parts of the broker don't depend on this crate: [`Cluster`] implements
//! [`dunlin_data_dir::ports`] and [`dunlin_bridge_runner::placement`] for them.
//!
//! ```text
//!  uploads         fetches and serves the files of managed settings
//!  enabled         implementation for builds for Linux with the feature `cluster`
//!  disabled        the same interface for all other builds
//!  wait_requests   requests of operators to a node that is still starting
//!  view   error    types of the interface
//! ```
//!
//! Start reading at [`Cluster`]. `enabled.rs` has a map of the other files.

#[cfg(not(all(feature = "cluster", target_os = "linux")))]
mod disabled;
#[cfg(all(feature = "cluster", target_os = "linux"))]
mod enabled;
mod error;
mod metadata_preload;
mod uploads;
mod view;
mod wait_requests;

#[cfg(not(all(feature = "cluster", target_os = "linux")))]
pub use disabled::*;
#[cfg(all(feature = "cluster", target_os = "linux"))]
pub use enabled::*;
pub use error::{ClusterError, CommandError};
pub use metadata_preload::MetadataPreload;
pub use view::{
    ClusterCommand, LocalNodeHealth, OtherNodesCapacity, Recovery, StartupWaitReason, leader_metric,
};
pub use wait_requests::{CopierCall, CopierRequests, WaitAnswer, WaitError, WaitRequest};
