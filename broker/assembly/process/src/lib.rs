//! The broker's process: its threads, log and signals, its version and name, and the files through which commands find it.
//!
//! ```text
//!  workers  accept_thread                    threads that serve and accept clients
//!  signals  supervisor  instance_channel     control by the system, by a service manager, and by a parent node
//!  logging                                   format and destination of log messages
//!  pid_file  local_nodes  local_token        files through which commands find the brokers of this machine
//!  node_identity  version  usage             name of this node · build · memory and CPU time
//! ```
//!
//! What differs between operating systems is in `dunlin-os`, and the order of a start in `dunlin-runtime`.
//! Start reading at [`workers`].

pub mod accept_thread;
pub mod instance_channel;
pub mod local_nodes;
pub mod local_token;
pub mod logging;
#[cfg(not(all(feature = "cluster", target_os = "linux")))]
#[path = "node_identity/disabled.rs"]
pub mod node_identity;
#[cfg(all(feature = "cluster", target_os = "linux"))]
pub mod node_identity;
pub mod pid_file;
pub mod signals;
#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
pub mod static_resolver;
pub mod supervisor;
pub mod usage;
pub mod version;
pub mod workers;
